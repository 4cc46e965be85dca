package recovery

import (
	"context"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// defaultSchedule is a default schedule in a description. Its Repository is an id.
type defaultSchedule struct {
	backups.Selector
	snapshots.ScheduleSpec
}

// describeDefaults returns the default schedules, in order of precedence.
func (o *Options) describeDefaults() (out []defaultSchedule) {
	for _, d := range o.Backups.Defaults() {
		out = append(out, defaultSchedule{d.Selector, o.Backups.Portable(d.ScheduleSpec)})
	}
	return out
}

// defaultPlan is a default schedule to create.
type defaultPlan struct {
	step    *metav1.RecoveryStep
	request backups.DefaultRequest
}

// planDefaults adds the default schedules that this cluster lacks to a plan.
func (r *Recoverer) planDefaults(p *plan) {
	here := r.o.Backups.Defaults()
	for _, d := range p.src.Defaults {
		step := p.add("default-schedule", d.String(), skip, "")
		spec := r.o.Backups.Local(d.ScheduleSpec)
		same := slices.IndexFunc(here, func(o *backups.Default) bool { return o.Selector == d.Selector })
		switch {
		case same >= 0 && here[same].ScheduleSpec != spec:
			step.Action = keep
			step.Detail = "it exists with other settings, so the recovered volumes get schedules of their own"
		case same >= 0:
			step.Action = keep
			step.Detail = "it exists"
		case d.Pool != "" && !r.hasPool(d.Pool):
			step.Detail = "there is no such pool here, so its volumes get schedules of their own"
		case d.Repository != "" && !r.isWritable(d.Repository):
			step.Detail = "its repository is read-only or has not been added here"
		default:
			step.Action = create
			step.Detail = backups.ScheduleText(spec)
			p.defaults = append(p.defaults, defaultPlan{step, backups.DefaultRequest{Selector: d.Selector, ScheduleSpec: spec}})
		}
	}
}

// planReplacement says so if a recovered schedule replaces default schedules. One without backups takes over theirs.
func (p *plan) planReplacement(out *schedulePlan) {
	replaces := false
	backedUp := false
	for _, v := range out.volumes {
		spec, ok := p.local.followed[v.id]
		replaces = replaces || ok
		backedUp = backedUp || spec.Repository != ""
	}
	if !replaces {
		return
	}
	out.step.Detail += "; replaces a default schedule"
	if backedUp && out.Repository == "" {
		out.step.Detail += ", and continues its backups"
	}
	p.note("If a default schedule has taken snapshots that are beyond the rules of a recovered schedule, they stay until you delete them.")
}

// spec returns the schedule with this timing and with backups as in snapshots.ScheduleSpec.
func (t timing) spec(repository, keepBackups string) snapshots.ScheduleSpec {
	return snapshots.ScheduleSpec{
		EverySeconds: t.EverySeconds, Months: t.Months, At: t.At, Zone: t.Zone, Keep: t.Keep, Repository: repository, KeepBackups: keepBackups,
	}
}

func (r *Recoverer) isWritable(repositoryID string) bool {
	return slices.ContainsFunc(r.o.Jobs.Repositories.All(), func(o *jobs.Repository) bool { return o.ID == repositoryID && !o.ReadOnly })
}

func (r *Recoverer) hasPool(name string) bool {
	w := r.o.Catalog.Writer()
	w.RLock()
	defer w.RUnlock()
	return r.o.Catalog.Inbound.Pool(name) == name
}

// createDefaults creates the default schedules of a plan. The pending records must exist by then, because they reserve
// their volumes.
func (r *Recoverer) createDefaults(ctx context.Context, p *plan) error {
	for _, d := range p.defaults {
		result, err := r.o.Backups.SetDefault(ctx, &d.request)
		if err == nil {
			for _, note := range result.Notes {
				p.note("%s.", note)
			}
		}
		if err = rejected(err, d.step); err != nil {
			return err
		}
	}
	return nil
}

// reserved reports whether a pending record has a volume.
func (r *Recoverer) reserved(id layout.VolumeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.reserved[id] > 0
}

// awaitsLabels reports whether p follows a default schedule, and its volume has not got its labels yet.
func (r *Recoverer) awaitsLabels(p *pending) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return p.Schedule != nil && p.Schedule.Follows && r.mu.pending[(&pending{Volumes: p.Volumes}).key()] != nil
}

package recovery

import (
	"context"
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
)

// Revival looks up the settings of the volumes of one backup, for a restore with their identity. This cluster knows those of
// the volumes that it has deleted. The others are in the description of the cluster that made the backup. A restore as of
// an earlier time ignores what has changed since.
func (r *Recoverer) Revival(ctx context.Context, volumes []*metav1.VolumeBackup, asOfUnixMs int64) (*backups.Revival, error) {
	out := &backups.Revival{
		Settings: map[string]*backups.Settings{},
		Unknown:  "the repository no longer has a description with its labels, limit and schedule: set them again",
	}
	lookUp := func(find func(family string) *backups.Settings) (complete bool) {
		for _, b := range volumes {
			family := b.GetRef().GetFamily()
			if s := find(family); s != nil && out.Settings[family] == nil {
				out.Settings[family] = s
			}
		}
		return len(out.Settings) == len(volumes)
	}
	if asOfUnixMs == 0 && lookUp(r.o.Backups.SettingsOf) {
		return out, nil
	}
	for _, spec := range descriptionsFor(volumes[0], asOfUnixMs) {
		d, err := r.readDescription(ctx, volumes[0].GetRepository(), spec)
		if err != nil {
			out.Unknown = fmt.Sprintf("cannot read the description with its labels, limit and schedule (%v): set them again", err)
			return out, ctx.Err()
		}
		if lookUp(d.settingsOf) {
			break
		}
	}
	return out, nil
}

// descriptionsFor returns the questions for the descriptions that may have the volumes of a backup, best first. Those from
// the time of the backup are needed because old descriptions omit deleted volumes.
func descriptionsFor(b *metav1.VolumeBackup, asOfUnixMs int64) []*metav1.WorkSpec {
	newest := getDescriptions(b.GetRef().GetCluster())
	before := func(unixMs int64) *metav1.WorkSpec {
		work := &metav1.AsOfWork{UnixMs: unixMs, Work: &metav1.AsOfWork_GetDocument{GetDocument: newest.GetGetDocument()}}
		return &metav1.WorkSpec{Work: &metav1.WorkSpec_AsOf{AsOf: work}}
	}
	if asOfUnixMs != 0 {
		return []*metav1.WorkSpec{before(asOfUnixMs)}
	}
	return []*metav1.WorkSpec{newest, before(b.GetFinishedUnixMs() + 2*describeEvery.Milliseconds()), before(b.GetFinishedUnixMs())}
}

// readDescription returns an empty description if the repository has none.
func (r *Recoverer) readDescription(ctx context.Context, repository string, spec *metav1.WorkSpec) (*description, error) {
	result, err := r.o.Jobs.Ask(ctx, repository, spec)
	if err != nil || len(result.GetDocuments()) == 0 {
		return &description{}, err
	}
	return decodeDescription(result.GetDocuments()[0].GetContent())
}

// settingsOf returns the settings of an existing or deleted volume, or nil.
func (d *description) settingsOf(family string) *backups.Settings {
	i := slices.IndexFunc(d.Volumes, func(v volume) bool { return v.Family == family })
	if i < 0 {
		return d.deleted(family)
	}
	v := d.Volumes[i]
	out := &backups.Settings{Name: v.Name, Family: family, Labels: v.Labels, Limit: v.Limit}
	for _, s := range d.Schedules {
		if !slices.Contains(s.Families, family) {
			continue
		}
		out.Schedule = s.spec(s.Repository, s.KeepBackups)
		out.Follows = s.Follows
		out.Together = slices.DeleteFunc(slices.Clone(s.Families), func(other string) bool { return other == family })
	}
	return out
}

// deleted returns the settings of a deleted volume, or nil.
func (d *description) deleted(family string) *backups.Settings {
	i, ok := slices.BinarySearchFunc(d.Deleted, family, func(s *backups.Settings, family string) int { return strings.Compare(s.Family, family) })
	if !ok {
		return nil
	}
	return d.Deleted[i]
}

// undescribed returns a volume of which there is a backup, with the settings that it had if it is known to be deleted.
func (d *description) undescribed(b *metav1.VolumeBackup, family string) volume {
	v := volume{Name: b.GetVolume(), Family: family}
	if s := d.deleted(family); s != nil {
		v.Labels = s.Labels
		v.Limit = s.Limit
	}
	return v
}

// allSchedules returns the schedules of the existing and of the deleted volumes.
func (d *description) allSchedules() []schedule {
	out := slices.Clone(d.Schedules)
	for _, group := range backups.SharedSchedules(d.Deleted) {
		was := group[0].Schedule
		s := schedule{Repository: was.Repository, KeepBackups: was.KeepBackups, timing: timing{
			EverySeconds: was.EverySeconds, Months: was.Months, At: was.At, Zone: was.Zone, Keep: was.Keep, Follows: group[0].Follows,
		}}
		for _, member := range group {
			s.Families = append(s.Families, member.Family)
		}
		out = append(out, s)
	}
	return out
}

// describeDeleted adds the deleted volumes to d, which has the others. labelBytes is the size of their labels.
func (o *Options) describeDeleted(d *description, labelBytes int) {
	exists := map[string]bool{}
	for _, v := range d.Volumes {
		exists[v.Family] = true
	}
	for _, saved := range o.Backups.AllSettings() {
		if exists[saved.Family] {
			continue
		}
		s := *saved
		s.Repositories, s.DeletedUnixMs, s.DeletedBefore, s.DeletedUptime = nil, 0, "", 0
		for key, value := range s.Labels {
			labelBytes += len(key) + len(value) + 1
		}
		if labelBytes > labelsMax {
			return
		}
		d.Deleted = append(d.Deleted, &s)
	}
}

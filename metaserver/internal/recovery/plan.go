package recovery

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The actions of a metav1.RecoveryStep.
const (
	create = "create"
	keep   = "keep"
	skip   = "skip"
	fail   = "fail"
)

// local is the state of this cluster.
type local struct {
	view *catalog.View
	// scheduled has the volumes with a schedule of their own, and followed the schedules of the others, in portable form.
	scheduled    map[layout.VolumeID]bool
	followed     map[layout.VolumeID]snapshots.ScheduleSpec
	repositories []*jobs.Repository
	// promised has, by IQN, the volumes that an earlier recovery will map when they are complete.
	promised map[string][]layout.VolumeID
	// check returns why a backup cannot be restored under a name, or else the pool that the volume gets.
	check func(b *metav1.VolumeBackup, name string) (pool string, err error)
}

// plan is what a recovery does. It is derived without any I/O.
type plan struct {
	src   *source
	local *local
	q     *metav1.RecoverClusterRequest

	steps []*metav1.RecoveryStep
	notes []string
	// volumes has all volumes of the lost cluster, by family.
	volumes   map[string]*volumePlan
	targets   []*targetPlan
	schedules []*schedulePlan
	defaults  []defaultPlan
}

type volumePlan struct {
	step *metav1.RecoveryStep
	// One of backup and id is set for a volume that will be restored or exists.
	backup *metav1.VolumeBackup
	id     layout.VolumeID
	// luns, limit and labels are what it lacks.
	luns   []mapping
	limit  qos.Limit
	labels map[string]string
	// dependent has the steps for its LUNs, limit and labels.
	dependent []*metav1.RecoveryStep
}

func (v *volumePlan) available() bool { return v != nil && (v.step.GetAction() == create || v.id != 0) }

type targetPlan struct {
	step, access *metav1.RecoveryStep
	initiators   []initiator
}

type schedulePlan struct {
	step    *metav1.RecoveryStep
	volumes []*volumePlan
	pendingSchedule
}

func newPlan(src *source, l *local, q *metav1.RecoverClusterRequest) *plan {
	p := &plan{src: src, local: l, q: q, notes: slices.Clone(src.warnings), volumes: map[string]*volumePlan{}}
	if src.UnixMs == 0 {
		p.add("description", src.cluster, fail, missingDescription(q))
	}
	p.planVolumes()
	p.planTargets()
	p.planSchedules()
	return p
}

func missingDescription(q *metav1.RecoverClusterRequest) string {
	const effect = ", so targets, labels and schedules are not recovered, and deleted volumes are: "
	if q.GetAsOfUnixMs() == 0 {
		return "the repository has no readable one" + effect + "set those up by hand"
	}
	return "the repository has no readable one for that time" + effect + "to get those of a later time, repeat the command with that time and --no-restore"
}

func (p *plan) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(p.notes, text) {
		p.notes = append(p.notes, text)
	}
}

func (p *plan) add(kind, subject, action, detail string) *metav1.RecoveryStep {
	step := &metav1.RecoveryStep{Kind: kind, Subject: subject, Action: action, Detail: detail}
	p.steps = append(p.steps, step)
	return step
}

// candidate is a volume of the lost cluster.
type candidate struct {
	volume
	deleted bool
}

// candidates returns the described volumes, and those of which there are only backups, sorted by name. Of several with
// the same name, all but one are deleted.
func (s *source) candidates() []candidate {
	var out []candidate
	only := maps.Clone(s.latest)
	for _, v := range s.Volumes {
		out = append(out, candidate{volume: v})
		delete(only, v.Family)
	}
	for family, b := range only {
		out = append(out, candidate{s.undescribed(b, family), b.GetRef().GetId() <= s.LastBackup})
	}

	// Of the volumes with one name, the one that had it last sorts first.
	rank := func(c candidate) string {
		switch {
		case c.deleted:
			return "0" + s.latest[c.Family].GetRef().GetId()
		case only[c.Family] == nil:
			return "1"
		}
		return "2" + s.latest[c.Family].GetRef().GetId() // it got the name after the description was made
	}
	slices.SortFunc(out, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(rank(b), rank(a)), cmp.Compare(a.Family, b.Family))
	})
	for i := 1; i < len(out); i++ {
		out[i].deleted = out[i].deleted || out[i].Name == out[i-1].Name
	}
	return out
}

func (p *plan) planVolumes() {
	here := map[string]*catalog.VolumeRecord{}
	for _, v := range p.local.view.Volumes {
		if !v.Deleting {
			here[backups.Family(v)] = v
		}
	}

	all := p.src.candidates()
	for i, c := range all {
		b := p.src.latest[c.Family]
		old := here[c.Family]
		v := &volumePlan{step: p.add("volume", c.Name, skip, "")}
		p.volumes[c.Family] = v
		switch {
		case old != nil && isStandby(old):
			v.step.Detail = "it is a standby volume here: promote it first (ashlar standby list), and run this command again"
		case old != nil:
			v.id = old.ID
			v.step.Action = keep
			v.step.Detail = existing(c.Name, old)
			if p.q.GetAsOfUnixMs() != 0 && !old.Clone.Preparing() {
				p.note("A volume that exists keeps its present data. To return it to that time, delete it first, or roll it back to a snapshot.")
			}
		case c.Standby:
			v.step.Detail = "it was a standby volume: create it again with ashlar standby create"
		case b == nil:
			v.step.Detail = "it has no backup in this repository"
		case c.deleted && i > 0 && all[i-1].Name == c.Name:
			v.step.Detail = fmt.Sprintf("a newer volume has its name; its last backup is %s", b.GetRef().GetId())
		case c.deleted && !p.q.GetDeleted():
			v.step.Detail = "it had been deleted (--deleted restores it)"
		case p.q.GetNoRestore():
			v.step.Detail = "it does not exist here (--no-restore)"
		default:
			p.planRestore(v, b)
		}
	}

	for _, c := range all {
		p.planLimit(c, here[c.Family])
		p.planLabels(c, here[c.Family])
	}
}

func existing(name string, v *catalog.VolumeRecord) string {
	text := "it exists"
	if v.Clone.Preparing() {
		text = "it is being restored"
	}
	if v.Name != name {
		text += " as " + v.Name
	}
	return text
}

func (p *plan) planRestore(v *volumePlan, b *metav1.VolumeBackup) {
	name := v.step.GetSubject()
	id := b.GetRef().GetId()
	v.step.Backup = id
	v.step.TakenUnixMs = b.GetTakenUnixMs()
	v.step.Size = b.GetSize()
	if slices.ContainsFunc(p.local.view.Volumes, func(o *catalog.VolumeRecord) bool { return o.Name == name && !o.Deleting }) {
		v.step.Action = fail
		v.step.Detail = fmt.Sprintf("another volume has this name: rename it (ashlar volume rename %s NEW)", name)
		return
	}
	pool, err := p.local.check(b, name)
	if err != nil {
		v.step.Action, v.step.Detail = fail, err.Error()
		return
	}
	v.backup, v.step.Action = b, create
	if pool != b.GetPool() && p.q.GetPool() == "" {
		p.note("There is no pool %s here, so its volumes go to pool %s.", b.GetPool(), pool)
	}
	for _, other := range p.src.elsewhere[b.GetRef().GetFamily()] {
		p.note("Cluster %s also has backups of some of these volumes, which may have other writes: see ashlar backup list --scan.", other.GetRef().GetCluster())
	}
	for _, member := range b.GetGroup() {
		if other := p.src.latest[member.GetFamily()]; other != nil && other.GetRef().GetId() != id {
			p.note("Volume %s was last backed up together with %s, which has a newer backup of its own, so they are restored to different times. "+
				"To avoid that, first run ashlar backup restore %s --keep-identity.", name, member.GetVolume(), id)
			break
		}
	}
}

func (p *plan) planLimit(c candidate, old *catalog.VolumeRecord) {
	switch v := p.volumes[c.Family]; {
	case c.Limit == qos.Limit{} || !v.available():
	case old != nil && old.Limit != qos.Limit{}:
		p.add("limit", c.Name, keep, "the volume has a limit")
	default:
		v.limit, v.dependent = c.Limit, append(v.dependent, p.add("limit", c.Name, create, ""))
	}
}

func (p *plan) planLabels(c candidate, old *catalog.VolumeRecord) {
	switch v := p.volumes[c.Family]; {
	case len(c.Labels) == 0 || !v.available():
	case old != nil && len(old.Labels) > 0:
		p.add("labels", c.Name, keep, "the volume has labels")
	default:
		v.labels, v.dependent = c.Labels, append(v.dependent, p.add("labels", c.Name, create, ""))
	}
}

func (p *plan) planTargets() {
	here := map[string]*catalog.TargetRecord{}
	families := familiesOf(p.local.view)
	for _, t := range p.local.view.Targets {
		here[t.IQN] = t
	}

	newWriters := p.newWriters(families)
	for _, t := range p.src.Targets {
		out := &targetPlan{step: p.add("target", t.IQN, keep, "it exists")}
		old := here[t.IQN]
		if old == nil {
			old = &catalog.TargetRecord{}
			out.step.Action = create
			out.step.Detail = ""
		}

		// The lost cluster's hosts must not get access to a volume that the target did not have (invariant 3).
		foreign := func(id layout.VolumeID) bool {
			return families[id] != "" && !slices.ContainsFunc(t.LUNs, func(was lun) bool { return was.Family == families[id] })
		}
		if slices.ContainsFunc(p.local.promised[t.IQN], foreign) {
			out.step.Action = fail
			out.step.Detail = "another recovery is about to map other volumes there: wait for it (ashlar backup jobs), and run this command again"
			continue
		}
		if i := slices.IndexFunc(old.LUNs, func(l catalog.LUN) bool { return foreign(l.Volume) }); i >= 0 {
			if !slices.ContainsFunc(t.LUNs, func(l lun) bool { return p.volumes[l.Family].available() }) {
				out.step.Action = skip
				out.step.Detail = "it exists with other volumes, and none of its own is recovered"
				continue
			}
			out.step.Action = fail
			out.step.Detail = fmt.Sprintf("it exists with another volume, which its former hosts must not see: unmap that (ashlar target unmap %s --lun %d)",
				t.IQN, old.LUNs[i].LUN)
			continue
		}

		p.targets = append(p.targets, out)
		if t.Redirected && out.step.GetAction() == create {
			p.note("Target %s had redirects, which are not recovered.", t.IQN)
		}
		p.planAccess(out, &t, old)
		for _, l := range t.LUNs {
			p.planLUN(t.IQN, l, old, newWriters[l.Family])
		}
	}
}

func (p *plan) planAccess(out *targetPlan, t *target, old *catalog.TargetRecord) {
	extra, chap := map[string]bool{}, map[string]bool{}
	for _, g := range old.Grants {
		extra[g.Name] = true
		chap[g.Name] = g.ChapUser != ""
	}

	var lost, added, weaker, replaced []string
	rebound := t.reboundIn(old)
	for _, i := range t.Initiators {
		switch {
		case extra[i.Name]:
			delete(extra, i.Name)
			if !chap[i.Name] && (i.ChapUser != "" || i.SecretsLost) {
				weaker = append(weaker, i.Name)
			}
		case rebound && i.Binding.Number != 0:
			replaced = append(replaced, i.Binding.Host)
		case i.SecretsLost:
			lost = append(lost, i.Name)
		default:
			out.initiators, added = append(out.initiators, i), append(added, i.Name)
		}
	}

	if len(added) > 0 {
		out.access = p.add("access-list", t.IQN, create, format.Few(added, namesMax))
	} else if len(t.Initiators) > len(lost)+len(replaced) {
		p.add("access-list", t.IQN, keep, "it has all entries")
	}
	if len(lost) > 0 {
		p.add("access-list", t.IQN, skip, "the CHAP secrets of "+format.Few(lost, namesMax)+" were lost with a seal key: set new ones with ashlar target allow")
	}
	if len(replaced) > 0 {
		p.add("access-list", t.IQN, skip, "the volume was bound anew in this cluster, so it is not bound to "+format.Few(replaced, namesMax)+" again")
	}
	if len(weaker) > 0 {
		p.note("Target %s allows %s here without CHAP, which it required before: set the secrets with ashlar target allow.", t.IQN, format.Few(weaker, namesMax))
	}
	if len(extra) > 0 && len(old.LUNs) < len(t.LUNs) {
		p.note("Target %s also allows %s here, which it did not before.", t.IQN, format.Few(slices.Sorted(maps.Keys(extra)), namesMax))
	}
}

// reboundIn reports whether this cluster's target has a binding that the lost one did not have.
func (t *target) reboundIn(here *catalog.TargetRecord) bool {
	return slices.ContainsFunc(here.Grants, func(g catalog.SealedGrant) bool {
		same := func(i initiator) bool { return i.Name == g.Name && cmp.Or(i.Binding.Host, i.Name) == g.Host() }
		return g.Binding.Number != 0 && !slices.ContainsFunc(t.Initiators, same)
	})
}

// newWriters returns, for each family, a host that can write to its volume here, but could not in the lost cluster.
func (p *plan) newWriters(families map[layout.VolumeID]string) map[string]string {
	type host struct{ initiator, name string }
	before := map[string][]map[host]bool{}
	for _, t := range p.src.Targets {
		hosts := map[host]bool{}
		for _, i := range t.Initiators {
			hosts[host{i.Name, cmp.Or(i.Binding.Host, i.Name)}] = true
		}
		for _, l := range t.LUNs {
			if !l.ReadOnly {
				before[l.Family] = append(before[l.Family], hosts)
			}
		}
	}

	writers := map[string]string{}
	for _, t := range p.local.view.Targets {
		for _, l := range t.LUNs {
			family := families[l.Volume]
			isNew := func(g catalog.SealedGrant) bool {
				return !slices.ContainsFunc(before[family], func(hosts map[host]bool) bool { return hosts[host{g.Name, g.Host()}] })
			}
			if i := slices.IndexFunc(t.Grants, isNew); i >= 0 && !l.ReadOnly {
				writers[family] = t.HostOf(t.Grants[i].Name)
			}
		}
	}
	return writers
}

func (p *plan) planLUN(iqn string, l lun, old *catalog.TargetRecord, newWriter string) {
	v := p.volumes[l.Family]
	if v == nil {
		return
	}
	name := v.step.GetSubject()
	step := p.add("lun", fmt.Sprintf("%s/%d", iqn, l.LUN), create, name)
	switch {
	case !v.available():
		step.Action = skip
		step.Detail = name + " is not recovered"
	case slices.ContainsFunc(old.LUNs, func(o catalog.LUN) bool { return o.Volume == v.id }):
		step.Action = keep
		step.Detail = name + " is mapped"
	case slices.ContainsFunc(old.LUNs, func(o catalog.LUN) bool { return o.LUN == l.LUN }):
		step.Action = fail
		step.Detail = fmt.Sprintf("another volume is in the place of %s: unmap it (ashlar target unmap %s --lun %d)", name, iqn, l.LUN)
	case newWriter != "" && !l.ReadOnly:
		step.Action = skip
		step.Detail = fmt.Sprintf("%s now uses %s, and another writer would corrupt it: to map it, first take it from there (ashlar volume show %[2]s)",
			newWriter, name)
	default:
		v.luns = append(v.luns, mapping{IQN: iqn, LUN: l.LUN, ReadOnly: l.ReadOnly})
		v.dependent = append(v.dependent, step)
	}
}

func (p *plan) planSchedules() {
	for _, s := range p.src.allSchedules() {
		out := &schedulePlan{pendingSchedule: pendingSchedule{timing: s.timing}}
		var members []string
		scheduled := 0
		failed := false
		for _, family := range s.Families {
			v := p.volumes[family]
			failed = failed || (v != nil && v.step.GetAction() == fail)
			if !v.available() {
				continue
			}
			out.volumes, members = append(out.volumes, v), append(members, v.step.GetSubject())
			if p.local.scheduled[v.id] || s.Follows && p.local.followed[v.id] == s.spec(s.Repository, s.KeepBackups) {
				scheduled++
			}
		}

		subject := strings.Join(members, ",")
		switch {
		case len(members) == 0:
			continue
		case scheduled == len(members):
			p.add("schedule", subject, keep, "there is a schedule")
			continue
		case failed: // the next run creates it for the whole group
			p.add("schedule", subject, skip, "another of its volumes cannot be restored")
			continue
		case scheduled > 0:
			p.add("schedule", subject, skip, "some of these volumes have a schedule: add the others with ashlar volume snapshot schedule")
			continue
		}
		out.step = p.add("schedule", subject, create, s.text())
		p.planBackups(out, &s)
		p.planReplacement(out)
		p.schedules = append(p.schedules, out)
	}
}

// planBackups gives a recovered schedule the backups that it had, even if it cannot make them yet.
func (p *plan) planBackups(out *schedulePlan, s *schedule) {
	if s.Repository == "" {
		return
	}
	i := slices.IndexFunc(p.local.repositories, func(r *jobs.Repository) bool { return r.ID == s.Repository })
	if i < 0 {
		out.step.Detail += fmt.Sprintf(", without its backups (--keep-backups %s)", s.KeepBackups)
		p.note("Some schedules will make no backups, because their repository has not been added here. Add it before the recovery, " +
			"or afterwards set those schedules again, with --backup and --keep-backups (see ashlar volume snapshot schedule --help).")
		return
	}
	r := p.local.repositories[i]
	out.Repository = r.Name
	out.KeepBackups = s.KeepBackups
	out.step.Detail += ", backups to " + r.Name
	if r.ReadOnly {
		p.note("Repository %s is read-only here, so scheduled backups fail until you run ashlar repository update %s --read-only=false. "+
			"In a drill, leave it read-only.", r.Name, names.Shell(r.Name))
	}
}

func (t timing) text() string {
	every := events.Lasted(time.Duration(t.EverySeconds) * time.Second)
	if t.Months > 0 {
		every = fmt.Sprintf("%d mo", t.Months)
	}
	return "every " + strings.TrimSuffix(every, " 0 min") + ", keep " + t.Keep
}

// namesMax bounds the names that a message lists.
const namesMax = 3

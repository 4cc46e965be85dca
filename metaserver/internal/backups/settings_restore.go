package backups

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// scheduleChanges is the room in a transaction that a schedule needs, including the records of ids and of the call.
const scheduleChanges = 8

// Revival brings back the settings of volumes in the transaction that starts their restore. A nil Revival does nothing.
type Revival struct {
	// Settings has the known settings by family, and Unknown why those of the other volumes are not known.
	Settings map[string]*Settings
	Unknown  string
	// Steps says what has been brought back, and what has not.
	Steps []*metav1.RecoveryStep
}

func (r *Revival) restored(kind, subject, detail string) {
	r.Steps = append(r.Steps, &metav1.RecoveryStep{Kind: kind, Subject: subject, Action: "create", Detail: detail})
}

func (r *Revival) skipped(kind, subject, detail string) {
	r.Steps = append(r.Steps, &metav1.RecoveryStep{Kind: kind, Subject: subject, Action: "skip", Detail: detail})
}

// Prepare sets the labels and the limit in the record of a new volume. backedUpAs is its name in the backup.
func (r *Revival) Prepare(v *catalog.VolumeRecord, backedUpAs string) {
	if r == nil {
		return
	}
	s := r.Settings[Family(v)]
	if s == nil {
		r.skipped("settings", v.Name, r.Unknown)
		return
	}
	// Names decide what a limited user may use, so another name may be in the scope of another platform.
	renamed := v.Name != s.Name && v.Name != backedUpAs
	v.Labels = maps.Clone(s.Labels)
	var withheld []string
	for _, key := range slices.Sorted(maps.Keys(s.Labels)) {
		if renamed && labels.OfPlatform(key) {
			withheld = append(withheld, names.Shell(key+"="+s.Labels[key]))
			delete(v.Labels, key)
		}
	}
	if len(v.Labels) > 0 {
		r.restored("labels", v.Name, strings.Join(labels.Pairs(v.Labels), ","))
	}
	if len(withheld) > 0 {
		r.skipped("labels", v.Name, fmt.Sprintf("the volume has another name, so it does not get the labels of its platform. "+
			"To hand it back to that platform: ashlar volume label %s %s", v.Name, strings.Join(withheld, " ")))
	}
	v.Limit = s.Limit
	if s.Limit != (qos.Limit{}) {
		r.restored("limit", v.Name, "")
	}
	if s.Schedule == (snapshots.ScheduleSpec{}) {
		r.skipped("schedule", v.Name, "it had none")
	}
}

// RestoreSchedules adds the former schedules of new volumes to x, which has those volumes. The schedules are paused until
// the restore has ended. Their rules then apply to the existing backups as they did before.
func (b *Backups) RestoreSchedules(x *metastore.Tx, r *Revival, volumes []*catalog.VolumeRecord) {
	if r == nil {
		return
	}
	byFamily := map[string]*catalog.VolumeRecord{}
	var known []*Settings
	for _, v := range volumes {
		byFamily[Family(v)] = v
		if s := r.Settings[Family(v)]; s != nil {
			known = append(known, s)
		}
	}
	for _, group := range SharedSchedules(known) {
		var members []*catalog.VolumeRecord
		for _, s := range group {
			members = append(members, byFamily[s.Family])
		}
		b.restoreSchedule(x, r, group, members)
	}
}

// restoreSchedule adds one schedule to x. group has the settings of members.
func (b *Backups) restoreSchedule(x *metastore.Tx, r *Revival, group []*Settings, members []*catalog.VolumeRecord) {
	var ids []layout.VolumeID
	var volumes []string
	for _, v := range members {
		ids = append(ids, v.ID)
		volumes = append(volumes, v.Name)
	}
	subject := strings.Join(volumes, ",")
	spec := b.Local(group[0].Schedule)
	template, err := spec.Template()
	if err == nil {
		err = b.o.Catalog.Snapshots.Schedules.CheckLevel(template)
	}
	switch {
	case err != nil:
		r.skipped("schedule", subject, err.Error())
		return
	case b.wouldExpire(template, group):
		r.skipped("schedule", subject, "its rules may be out of date, and would delete existing backups. Check them, and run "+scheduleCommand(subject, spec))
		return
	case x.Len()+scheduleChanges > metastore.BatchMax:
		r.skipped("schedule", subject, "the backup has too many schedules to set them at once: run "+scheduleCommand(subject, spec))
		return
	}
	template.LastUnixMs = b.lastScheduled(spec.Repository, group[0].Family)
	schedules := b.o.Catalog.Snapshots.Schedules
	if d := defaultOf(b.defaults.all, members[0]); group[0].Follows && d != nil {
		schedules.PutFollower(x, ids[0], schedules.Follower(template, ids[0], nil))
		detail := "it follows a default schedule again"
		if !template.Like(d.template) {
			detail += fmt.Sprintf(" (%s), which differs from its previous one (%s)", ScheduleText(d.ScheduleSpec), ScheduleText(spec))
		}
		r.restored("schedule", subject, detail)
		return
	}
	schedules.Add(x, template, ids)
	r.restored("schedule", subject, ScheduleText(spec))
	if spec.Repository == "" && group[0].Schedule.Repository != "" {
		r.skipped("scheduled backups", subject, "their repository has not been added here: see ashlar repository list")
	}
	if _, err := b.o.Jobs.Repositories.FindWritable(spec.Repository); spec.Repository != "" && err != nil {
		r.skipped("scheduled backups", subject, err.Error())
	}
	if others := b.formerCompanions(group, template); len(others) > 0 {
		// The rules stay the same, but the group's first snapshot and backup supersede those of the current period.
		command := scheduleCommand(strings.Join(append(volumes, others...), ","), spec) + " --delete-snapshots"
		if spec.Repository != "" {
			command += " --delete-backups"
		}
		r.skipped("group", subject, fmt.Sprintf("its snapshots were taken together with %s. For that, run after the restore: %s", format.Few(others, namesMax), command))
	}
}

// lastScheduled returns the time of a family's last scheduled backup, or 0. A restored schedule continues from there. A second
// backup in the same period would make that one expire, although it may have newer data than the restored volume.
func (b *Backups) lastScheduled(repository, family string) (unixMs int64) {
	_, taken := scheduledOf(b.list(repository).chains[family], family, anyBackup)
	if len(taken) == 0 {
		return 0
	}
	return taken[len(taken)-1].UnixMilli()
}

// wouldExpire reports whether rules from a description would delete backups right away. The rules that this cluster saved
// when it deleted a volume are known to be its last ones.
func (b *Backups) wouldExpire(c *snapshots.Schedule, group []*Settings) bool {
	return c.Backup != nil && slices.ContainsFunc(group, func(s *Settings) bool {
		_, taken := scheduledOf(b.list(c.Backup.Repository).chains[s.Family], s.Family, anyBackup)
		return s != b.settings[s.Family] && slices.Contains(c.RetainedBackups(taken), false)
	})
}

// formerCompanions returns the names of the existing volumes that shared a schedule with those of a group, and still have it.
func (b *Backups) formerCompanions(group []*Settings, was *snapshots.Schedule) (out []string) {
	together := map[string]bool{}
	for _, s := range group {
		for _, family := range s.Together {
			together[family] = true
		}
	}
	for v := range b.o.Catalog.Volumes.Each() {
		c := b.o.Catalog.Snapshots.Schedules.Of(v.ID)
		if v.Trash == nil && c != nil && c.Like(was) && together[Family(v)] {
			out = append(out, v.Name)
		}
	}
	slices.Sort(out)
	return out
}

// everyText returns the interval of a schedule as the flag --every takes it.
func everyText(s snapshots.ScheduleSpec) string {
	if s.Months > 0 {
		return fmt.Sprint(s.Months, "mo")
	}
	return format.Seconds(uint64(s.EverySeconds))
}

// ScheduleText describes a schedule.
func ScheduleText(s snapshots.ScheduleSpec) string {
	text := "every " + everyText(s)
	if s.At != "" {
		text += " at " + s.At
	}
	if s.Zone != "" {
		text += " " + s.Zone
	}
	text += ", keep " + s.Keep
	if s.Repository != "" {
		text += ", backups to " + s.Repository + " (keep " + s.KeepBackups + ")"
	}
	return text
}

// scheduleCommand returns the command that gives volumes a schedule.
func scheduleCommand(volumes string, s snapshots.ScheduleSpec) string {
	text := fmt.Sprintf("ashlar volume snapshot schedule %s --every %s --keep %s", volumes, everyText(s), s.Keep)
	if s.At != "" {
		text += " --at " + action.Quote(s.At)
	}
	if s.Zone != "" {
		text += " --time-zone " + s.Zone
	}
	if s.Repository != "" {
		text += " --backup " + names.Shell(s.Repository) + " --keep-backups " + s.KeepBackups
	}
	return text
}

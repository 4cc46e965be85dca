package backups

import (
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// gap explains why no schedule backs up a volume. advice is for the command line, and may be empty.
type gap struct{ cause, advice string }

func (g gap) String() string {
	if g.advice == "" {
		return g.cause
	}
	return g.cause + ": " + g.advice
}

// gapOf returns the reason why no schedule backs up a volume, or "". The caller holds the lock.
func (b *Backups) gapOf(v *catalog.VolumeRecord) string {
	schedules := b.o.Catalog.Snapshots.Schedules
	chosen := b.lookup(v)
	c := chosen.schedule
	switch {
	case v.Clone.Inbound.Kind == snapshots.InboundStandby:
		return apistate.GapStandby
	case v.Clone.Preparing():
		return apistate.GapIncomplete
	case c != nil && c.Backup != nil && schedules.Paused(c) != "":
		return apistate.GapPaused
	case c != nil && c.Backup != nil:
		return ""
	case exempt(v):
		return apistate.GapExempt
	case chosen.obstacle != (gap{}):
		return apistate.GapBlocked
	case b.defaults.reserved(v.ID):
		return apistate.GapPending
	case c != nil:
		return apistate.GapSnapshotsOnly
	}
	return apistate.GapNoSchedule
}

// explainGap returns the detail for the result of gapOf. repository is a writable one, or empty.
func (b *Backups) explainGap(v *catalog.VolumeRecord, reason, repository string) gap {
	schedules := b.o.Catalog.Snapshots.Schedules
	chosen := b.lookup(v)
	c, d := chosen.schedule, chosen.selected
	switch {
	case reason == apistate.GapStandby:
		return gap{cause: "a standby volume is not backed up before its promotion"}
	case reason == apistate.GapIncomplete:
		return gap{cause: "the volume is still being restored, imported or cloned"}
	case reason == apistate.GapPaused:
		return gap{cause: "its schedule is paused, because " + schedules.Paused(c)}
	case reason == apistate.GapExempt:
		return gap{cause: fmt.Sprintf("the label %s=%s exempts it from default schedules", labels.DefaultSchedule, labels.Off)}
	case reason == apistate.GapBlocked:
		return chosen.obstacle
	case reason == apistate.GapPending:
		return gap{cause: "a recovery has yet to set its labels and its schedule"}
	case repository == "":
		return gap{cause: "all repositories are read-only: see ashlar repository list"}
	case c == nil:
		return gap{
			"it has no schedule, and no default schedule selects it",
			fmt.Sprintf("add one (ashlar volume snapshot schedule %s --every 1d --keep 7d --backup %s)", v.Name, names.Shell(repository)),
		}
	case c.Follows() && d != nil:
		return gap{
			fmt.Sprintf("the default schedule for %s takes only snapshots", d.Selector),
			fmt.Sprintf("add backups (%s --backup %s)", d.command(), names.Shell(repository)),
		}
	}
	var group []string
	for _, id := range c.Volumes {
		if member := b.o.Catalog.Volumes.Record(id); member != nil && !b.o.Catalog.Rests(member) {
			group = append(group, member.Name)
		}
	}
	return gap{
		"its schedule takes only snapshots",
		fmt.Sprintf("add backups (ashlar volume snapshot schedule %s --backup %s)", strings.Join(group, ","), names.Shell(repository)),
	}
}

// firstWritable returns the name of a repository that accepts backups, or "".
func (b *Backups) firstWritable() string {
	for _, r := range b.o.Jobs.Repositories.All() {
		if !r.ReadOnly {
			return r.Name
		}
	}
	return ""
}

// DescribeGaps sets the backup gaps in the messages of volumes. A nil Backups sets none.
func (b *Backups) DescribeGaps(volumes ...*metav1.Volume) {
	if b == nil || len(b.o.Jobs.Repositories.All()) == 0 {
		return
	}
	repository := b.firstWritable()
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, m := range volumes {
		v := b.o.Catalog.Volumes.Record(layout.VolumeID(m.GetId()))
		if v == nil || b.o.Catalog.Rests(v) {
			continue
		}
		if reason := b.gapOf(v); reason != "" {
			why := b.explainGap(v, reason, repository)
			m.BackupGap = &metav1.BackupGap{Reason: reason, Detail: why.String(), Cause: why.cause}
		}
	}
}

// Coverage has the sorted names of the volumes that need an administrator's attention.
type Coverage struct {
	// Uncovered have no schedule with backups, although the cluster has a writable repository and they are not exempt.
	Uncovered []string
	// Blocked cannot follow their default schedule.
	Blocked []string
}

// Coverage returns the current state. That of a nil Backups is empty.
func (b *Backups) Coverage() (out Coverage) {
	if b == nil {
		return out
	}
	writable := b.firstWritable() != ""
	b.mu.RLock()
	defer b.mu.RUnlock()
	if !writable && len(b.defaults.all) == 0 {
		return out
	}
	for v := range b.o.Catalog.Volumes.Each() {
		if b.o.Catalog.Rests(v) {
			continue
		}
		chosen := b.lookup(v)
		if chosen.obstacle != (gap{}) {
			out.Blocked = append(out.Blocked, v.Name)
		}
		covered := chosen.schedule != nil && chosen.schedule.Backup != nil
		if writable && !covered && slices.Contains([]string{apistate.GapNoSchedule, apistate.GapSnapshotsOnly, apistate.GapBlocked}, b.gapOf(v)) {
			out.Uncovered = append(out.Uncovered, v.Name)
		}
	}
	slices.Sort(out.Uncovered)
	slices.Sort(out.Blocked)
	return out
}

// DefaultInfo is a default schedule with the volumes that it selects.
type DefaultInfo struct {
	Selector Selector
	// ScheduleInfo has the template. Its Failure names a volume that is blocked.
	snapshots.ScheduleInfo
}

// ListDefaults returns the default schedules, in order of precedence. If volumes are given, it considers no others. A nil
// Backups has none.
func (b *Backups) ListDefaults(only ...layout.VolumeID) []DefaultInfo {
	if b == nil {
		return nil
	}
	b.mu.RLock()
	defer b.mu.RUnlock()
	volumes := b.o.Catalog.Volumes.Each()
	if len(only) > 0 {
		var records []*catalog.VolumeRecord
		for _, id := range only {
			if v := b.o.Catalog.Volumes.Record(id); v != nil && !v.Deleting {
				records = append(records, v)
			}
		}
		volumes = slices.Values(records)
	}
	selected := map[*Default][]*catalog.VolumeRecord{}
	for v := range volumes {
		if d := b.lookup(v).selected; d != nil {
			selected[d] = append(selected[d], v)
		}
	}
	var out []DefaultInfo
	for _, d := range b.defaults.all {
		info := DefaultInfo{d.Selector, snapshots.ScheduleInfo{Schedule: d.template, Due: b.o.Now()}}
		slices.SortFunc(selected[d], func(v, w *catalog.VolumeRecord) int { return strings.Compare(v.Name, w.Name) })
		for _, v := range selected[d] {
			info.Names = append(info.Names, v.Name)
			if why := b.lookup(v).obstacle.String(); why != "" && info.Failure == "" {
				info.Failure = fmt.Sprintf("volume %s: %s", v.Name, why)
			}
		}
		out = append(out, info)
	}
	return out
}

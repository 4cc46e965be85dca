package clusterview

import (
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

var snapshotStates = map[snapshots.State]metav1.SnapshotState{
	snapshots.Cutting:    metav1.SnapshotState_SNAPSHOT_STATE_CUTTING,
	snapshots.Ready:      metav1.SnapshotState_SNAPSHOT_STATE_READY,
	snapshots.Deleting:   metav1.SnapshotState_SNAPSHOT_STATE_DELETING,
	snapshots.Incomplete: metav1.SnapshotState_SNAPSHOT_STATE_INCOMPLETE,
}

// Snapshot converts a snapshot to its API message. counted may be nil.
func Snapshot(v *snapshots.Volume, r *snapshots.Record, counted *snapshots.SpaceCount) *metav1.Snapshot {
	out := &metav1.Snapshot{
		Volume: v.Name, VolumeId: uint64(r.Volume), Serial: v.Serial, Name: r.Name, Cut: r.Cut, State: snapshotStates[r.State],
		Size: uint64(r.Size), CreatedUnixMs: r.CreatedUnixMs, Scheduled: r.Scheduled, ForBackup: r.ForBackup, Lost: LostBlocks(r.Lost, nil),
	}
	if counted != nil && r.State == snapshots.Ready {
		if s, ok := counted.Space[r.Cut]; ok {
			out.Space = &metav1.SnapshotSpace{Used: s.Used, Unique: s.Unique, CountedUnixMs: counted.At.UnixMilli()}
		}
	}
	return out
}

// Schedules converts snapshot schedules to their API message.
func Schedules(all []snapshots.ScheduleInfo) *metav1.ListSchedulesReply {
	out := &metav1.ListSchedulesReply{Extended: true}
	for _, c := range all {
		m := &metav1.Schedule{
			Volumes: c.Names, EverySeconds: uint64(c.Every / time.Second), Keep: c.Keep.String(),
			LastUnixMs: c.NewestUnixMs, NextUnixMs: c.Due.UnixMilli(), Error: c.Failure, Paused: c.Paused, FollowsDefault: c.Follows(),
		}
		if k := c.Calendar; k != nil {
			m.EveryMonths = uint32(k.Months)
			m.TimeOfDay = k.At()
			m.TimeZone = k.Zone
		}
		if k := c.Backup; k != nil {
			m.BackupRepository, m.KeepBackups = k.Repository, k.Keep.String()
		}
		out.Schedules = append(out.Schedules, m)
	}
	return out
}

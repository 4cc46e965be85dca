package catalog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A move takes space for its new copy, and for the blocks that hosts overwrite while it has a version of the old one. It
// can be repeated and a host's write cannot, so the space above placement.JobShare of a disk belongs to hosts:
//
//   - A move does not start or continue while a disk of its new copy is nearly full.
//   - The same holds for the disks of the old copy while hosts are logged in. Without writes a version takes no space, so
//     such a volume can leave a full pool.

const (
	// makeWayMax bounds MakeWay. After 1 s a gateway stops waiting, and issues an epoch itself.
	makeWayMax  = 900 * time.Millisecond
	makeWayPoll = 5 * time.Millisecond
)

// SourceFull reports whether a disk of a volume is nearly full.
func (ms *Moves) SourceFull(v *VolumeRecord) bool { return ms.cat.o.Space.FullDisk(v.copysets()) != 0 }

// sourceConflict says why a volume that is in use cannot move because of its own disks, or returns "".
func (ms *Moves) sourceConflict(v *VolumeRecord) string {
	disk := ms.cat.o.Space.FullDisk(v.copysets())
	if disk == 0 {
		return ""
	}
	return fmt.Sprintf("hosts are logged in, and the disk of chunkserver %d is more than %d %% full. During a move, their overwrites need new "+
		"space there. Keep the hosts logged out (ashlar session list), or the volume unbound or unmapped, until it has moved. Or first free "+
		"some space (ashlar cluster space), or add a disk to the zone of that chunkserver", disk, placement.JobShare)
}

// destinationConflict says why a move must not write to its copysets, or returns "".
func (ms *Moves) destinationConflict(m *Move) string {
	disk := ms.cat.o.Space.FullDisk(m.Copysets)
	if disk == 0 {
		return ""
	}
	return fmt.Sprintf("the disk of chunkserver %d in pool %q is more than %d %% full, and a move leaves the rest to hosts. "+
		"Free some space (ashlar cluster space), or add disks", disk, m.Pool, placement.JobShare)
}

// checkPlannedSpace returns an error if a planned move would take space that hosts may need. The caller holds the turn.
func (ms *Moves) checkPlannedSpace(v *VolumeRecord, m *Move, inUse bool) error {
	conflict := ms.destinationConflict(m)
	if conflict == "" && inUse {
		conflict = ms.sourceConflict(v)
	}
	if conflict != "" {
		return apierr.New(apierr.Exhausted, "volume %q cannot be moved: %s", v.Name, conflict)
	}

	return ms.cat.JobSpace.admit("move", fmt.Sprintf("volume %q", v.Name), m.Pool, m.remaining())
}

// CheckSpace returns an error if the rest of a move does not fit.
func (ms *Moves) CheckSpace(m *Move) error {
	content, kept := ms.cat.o.Space.Stored(m.ID, m.Copysets)
	written := *m
	written.Done = max(m.Done, content+kept) // Done omits the writes of a step that was interrupted
	return ms.cat.JobSpace.checkRest("move", written.remaining())
}

// SpaceConflict says why a running move has to be given up to leave space for hosts, or returns "". inUse reports whether
// hosts are logged in to a volume. It is called without the lock.
func (ms *Moves) SpaceConflict(id layout.VolumeID, inUse func(layout.VolumeID) bool) string {
	ms.mu.RLock()
	v := ms.mu.running[id]
	attached := ms.mu.attached[id]
	ms.mu.RUnlock()
	if v == nil {
		return ""
	}

	conflict := ms.sourceConflict(v)
	if conflict != "" && (attached || inUse(v.ID)) {
		return conflict
	}
	return ms.destinationConflict(&v.Move)
}

// MakeWay is called before the first I/O of a host's session, which may be earlier than the report of that session. If the
// volume is moving from a nearly full disk, it waits briefly until the move has been given up, and its versions are gone.
//
// It leaves the decision to package moves, which starts only after chunkservers have reported. In older metadata, a move
// may be running whose copy is already in use.
func (ms *Moves) MakeWay(ctx context.Context, volume layout.VolumeID) {
	ms.mu.RLock()
	v := ms.cat.Volumes.get(volume)
	ms.mu.RUnlock()
	if v == nil || !v.Move.Running() || !ms.SourceFull(v) {
		return
	}

	ms.mu.Lock()
	if ms.mu.running[v.Move.ID] != nil {
		ms.mu.attached[v.Move.ID] = true
	}
	ms.mu.Unlock()
	ms.signal()

	ctx, cancel := context.WithTimeout(ctx, makeWayMax)
	defer cancel()
	_ = wait.Until(ctx, makeWayPoll, func() (bool, error) { return ms.released(v), nil }) // the host continues anyway
}

// released reports whether the move in a record has ended, and the volume no longer has its versions.
func (ms *Moves) released(v *VolumeRecord) bool {
	ms.mu.RLock()
	defer ms.mu.RUnlock()
	deleting := func(r *snapshots.Record) bool { return r.State == snapshots.Deleting }
	return ms.mu.running[v.Move.ID] == nil && !slices.ContainsFunc(ms.cat.Snapshots.Records(v.ID), deleting)
}

// OpenTargets returns the names of the targets through which some host may use a volume.
func (ms *Moves) OpenTargets(volume layout.VolumeID) (iqns []string) {
	ms.mu.RLock()
	defer ms.mu.RUnlock()
	for _, t := range ms.cat.Targets.mapping(volume) {
		if len(t.Grants) > 0 {
			iqns = append(iqns, t.IQN)
		}
	}
	return iqns
}

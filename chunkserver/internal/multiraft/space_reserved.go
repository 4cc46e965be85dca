package multiraft

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ReservedVolumes are the volumes for which a disk keeps space. No method may wait for the disk.
type ReservedVolumes interface {
	// Has reports whether a volume is reserved.
	Has(layout.VolumeID) bool
	// Owed returns the bytes that they may still take on the disk. OwedAtMost is an upper bound that costs nothing.
	Owed() int64
	OwedAtMost() int64
	// Absent returns the further bytes that growth must leave, because another disk of its copysets has less room.
	Absent() int64
}

// boundSlack is the free space beyond OwedAtMost at which the exact figure decides nothing, in bytes. A tenth of the disk is
// added, for the limit of jobs.
const boundSlack = 64 << 30

// usageAndOwed returns the store's usage, and diskspace.Sample.Owed. It reads the usage last, so that a write in between is
// never left out.
func (h *Host) usageAndOwed() (blockstore.Usage, int64) {
	rebuilding := h.rebuilding.Load()
	u := h.cfg.Store.Usage()
	if h.cfg.Reserved == nil {
		return u, rebuilding
	}
	others := rebuilding + h.cfg.Reserved.Absent()
	if most := h.cfg.Reserved.OwedAtMost(); most == 0 || u.Free-others-most > boundSlack+u.Capacity/10 {
		return u, others + most
	}
	owed := h.cfg.Reserved.Owed()
	return h.cfg.Store.Usage(), others + owed
}

// starvesReserved reports whether raft snapshots have to give up the overwritten blocks and the log that they keep, because a write
// to a reserved volume may otherwise fail. They resume later.
func (h *Host) starvesReserved() bool {
	return h.space.Starved() && h.cfg.Reserved != nil && h.cfg.Reserved.OwedAtMost() > 0
}

// Owed returns the free space that the disk keeps from growth, in bytes. On a disk with much more free space it may be too high.
func (h *Host) Owed() int64 { return h.space.Owed() }

// ReviewSpace makes the disk check its free space soon.
func (h *Host) ReviewSpace() { h.checkpoints.Hurry() }

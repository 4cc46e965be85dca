package namespace

import (
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/clones"
	"github.com/ashlar-storage/ashlar/metaserver/internal/refuse"
	"github.com/ashlar-storage/ashlar/metaserver/internal/schedule"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// snapshotted implements snapshots.Volumes.
type snapshotted struct{ n *Namespace }

func (s snapshotted) Named(name string) (*snapshots.Volume, error) {
	v, err := s.n.Volumes.named(name)
	if err != nil {
		return nil, err
	}
	return s.Get(v.ID), nil
}

func (s snapshotted) Get(id layout.VolumeID) *snapshots.Volume {
	v := s.n.Volumes.any(id)
	if v == nil || v.Deleting {
		return nil
	}
	out := &snapshots.Volume{
		Name: v.Name, Serial: v.Serial, Map: v.layoutMap(), InTrash: v.Trash != nil, Bases: v.Clone.Origin.Bases,
		DataEnd: v.DataEnd, Reconciling: v.reconciling(),
	}
	if v.Restore.Recent(s.n.o.Now()) {
		out.KeepBelow = v.Restore.Above
	}
	return out
}

func (s snapshotted) Trashed() []layout.VolumeID {
	return slices.Collect(maps.Keys(s.n.Trash.mu.volumes))
}

func (s snapshotted) Awaited(b layout.Base) bool { return s.n.awaited.Has(b) }

func (s snapshotted) Hindrance(id layout.VolumeID, rollback bool) error {
	v := s.n.Volumes.any(id)
	if err := s.Get(id).Reconciled(); err != nil {
		return err
	}
	if err := clones.Unsettled(v.Name, &v.Clone); err != nil && !rollback {
		return err
	}
	if r := s.n.Reservations.mu.records[id]; r != nil && r.State.Sanitize != nil {
		return refuse.As(refuse.State, "a host has begun a SANITIZE of volume %q, and a snapshot would keep old data: see ashlar volume show %s", v.Name, v.Name)
	}
	if v.Doubt == DoubtDeleted {
		return refuse.As(refuse.State, "volume %q went for good after the records were saved, and its data are gone", v.Name)
	}
	if disk := s.n.o.Space.FullDisk(v.Copysets()); disk != 0 {
		return refuse.As(refuse.Exhausted, "volume %q lies on chunkserver %d, whose disk is more than %d %% full. With another snapshot each write "+
			"would need new space: delete snapshots or volumes, or add a disk (ashlar chunkserver list)", v.Name, disk, schedule.FullShare)
	}
	return nil
}

// outlivesSanitize reports whether data of a volume would survive a SANITIZE. The caller holds the turn.
func (n *Namespace) outlivesSanitize(v *VolumeRecord) bool {
	s := n.Snapshots.Summary(v.ID)
	if s.Ready+s.Cutting+s.Incomplete+s.Bases+len(v.Clone.Bases()) > 0 || v.reconciling() || clones.Truncated(v.Size, v.DataEnd) {
		return true
	}
	// After a restore, a clone that has no record may keep a deleted snapshot.
	return v.Access.Era() > 0 && n.o.Space.Versioned(v.ID)
}

// uncut refuses a change of a volume during a cut. The caller holds the turn.
func (n *Namespace) uncut(v *VolumeRecord) error {
	if n.Snapshots.Summary(v.ID).Cutting > 0 {
		return refuse.As(refuse.State, "a snapshot of volume %q is being taken: try again in a moment", v.Name)
	}
	return nil
}

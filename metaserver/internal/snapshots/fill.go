package snapshots

import (
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/control/diskid"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A fill begins like a clone or a rollback, with a LOSE in the place of the REBASE, and ends like a flatten. In between, the
// volume's Origin has a Fill, and package fills has workers supply the blocks.

// Fill is the source from which a volume is filled, and the progress. It is replaced, never modified.
type Fill struct {
	// One of Backup, LUN and Snapshot is set.
	Backup   *BackupSource `json:"backup,omitempty"`
	LUN      *LUNSource    `json:"lun,omitempty"`
	Snapshot layout.Base   `json:"snapshot,omitzero"`

	StartedUnixMs int64 `json:"started_unix_ms,omitempty"`
	// Bytes is the data in the source, or 0 if that is unknown.
	Bytes uint64 `json:"bytes,omitempty"`
	// Round increases whenever earlier reports of workers no longer count. Done is the offset below which no block with data
	// is unfilled.
	Round uint64 `json:"round,omitempty"`
	Done  int64  `json:"done,omitempty"`
	// ZeroLost lets this round end with unreadable blocks.
	ZeroLost bool `json:"zero_lost,omitempty"`
	// Stopped says how the source has changed. Nothing is read from it while that is set.
	Stopped string `json:"stopped,omitempty"`
}

// BackupSource is a backup as the source of a fill.
type BackupSource struct {
	// RepositoryID selects the repository. Repository is the name that it had at the start.
	RepositoryID string `json:"repository_id"`
	Repository   string `json:"repository"`
	// Cluster, Family and ID are as in metav1.BackupRef.
	Cluster    string `json:"cluster"`
	Family     string `json:"family"`
	ID         string `json:"id"`
	AsOfUnixMs int64  `json:"as_of_unix_ms,omitempty"`
}

// LUNSource is a LUN of another SAN as the source of a fill. metav1.LunSource explains most fields.
type LUNSource struct {
	URL string `json:"url"`
	// SealedLogin is a metav1.SanLogin. It is empty if the SAN needs no CHAP.
	SealedLogin   []byte           `json:"sealed_login,omitempty"`
	Identity      *diskid.Identity `json:"identity,omitempty"`
	NoReservation bool             `json:"no_reservation,omitempty"`
	Fingerprint   []byte           `json:"fingerprint,omitempty"`
}

// FillMap returns the placement of the blocks that a fill covers, given the volume's placement m.
func (o *Origin) FillMap(m *layout.Map) *layout.Map {
	filled := *m
	filled.Size = o.Size
	filled.Ranges = m.Ranges[:min(o.Ranges, len(m.Ranges))]
	return &filled
}

// Filling reports whether the volume is usable, or being rolled back, and has a fill that has not ended.
func (s *CloneState) Filling() bool { return s.Origin.Fill != nil }

// Fills returns the volume's fill, and the one that a clone or rollback is about to begin.
func (s *CloneState) Fills() []*Fill {
	return slices.DeleteFunc([]*Fill{s.Origin.Fill, s.Work.To.Fill}, func(f *Fill) bool { return f == nil })
}

// ChangeFill replaces the volume's Fill with a changed copy.
func (s *CloneState) ChangeFill(change func(*Fill)) {
	s.Origin.Fill = new(*s.Origin.Fill)
	change(s.Origin.Fill)
}

// RestartFill discards the progress of a fill, if there is one, and the decision to end it.
func (s *CloneState) RestartFill() {
	if !s.Filling() {
		return
	}
	s.ChangeFill(func(f *Fill) {
		f.Round++
		f.Done = 0
		f.ZeroLost = false
	})
	if s.Work.Kind == WorkEndFill {
		s.Work = Work{}
	}
}

// Unsupplied reports whether a copyset has unfilled blocks of a fill that the volume no longer has. They are lost.
func (s *CloneState) Unsupplied(in CopysetState) bool {
	fills := func(o *Origin) bool { return o.Fill != nil && o.Number == in.Rebased }
	return in.Unfilled && !fills(&s.Origin) && !fills(&s.Work.To)
}

// Begun returns the volumes on which an earlier attempt of a call has started their operations, or nil.
func (c *Clones) Begun(names []string, call string) (ids []layout.VolumeID) {
	for _, name := range names {
		if id := c.begun(name, call); id != 0 {
			ids = append(ids, id)
		}
	}
	return ids
}

// Await waits until the operations that a call has started on some volumes have ended.
func (c *Clones) Await(ctx context.Context, ids []layout.VolumeID, call string) error {
	for _, id := range ids {
		if err := c.await(ctx, id, call); err != nil {
			return err
		}
	}
	return nil
}

// NewFill returns the state of a new volume with one range, which is filled from an origin.
func (c *Clones) NewFill(x *metastore.Tx, from Origin, call string) CloneState {
	c.o.Snapshots.RaiseNextCut(x, firstNumber+1) // a fill can be the first to need a number, and that one means none
	from.Number = c.o.Snapshots.Number(x)
	from.Ranges = 1
	return CloneState{Request: call, Work: Work{Kind: WorkClone, StartedUnixMs: c.o.Now().UnixMilli(), To: from}}
}

// unfill makes all blocks of a volume unfilled, or lost in the copysets that are absent from its new origin.
func (c *Clones) unfill(ctx context.Context, v *CloneVolume) error {
	to := &v.Work.To
	m := to.FillMap(v.Map)
	return askCopysets(ctx, m.Copysets(), stepMax, func(ctx context.Context, id layout.CopysetID) error {
		step := SalvageStep{Volume: m.CopyID(), Number: to.Number, Base: layout.UnfilledBase(m)}
		if slices.Contains(to.Absent, id) {
			step.Base = layout.LostBase(m)
		}
		return c.o.Copysets.Salvage(ctx, id, 0, step)
	})
}

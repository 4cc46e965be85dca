package snapshots

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// WorkKind is the kind of a Work.
type WorkKind string

// The kinds of Work.
const (
	WorkClone    WorkKind = "clone"
	WorkRollback WorkKind = "rollback"
	WorkFlatten  WorkKind = "flatten"
	WorkImport   WorkKind = "import"
	// WorkEndFill turns the blocks that are still unfilled into zeroes.
	WorkEndFill WorkKind = "end of the fill"
)

// CloneState is the part of a volume's record that this package changes.
type CloneState struct {
	Origin Origin `json:"origin,omitzero"`
	Work   Work   `json:"work,omitzero"`
	// Rollbacks is the number of completed rollbacks. Before is the name of the snapshot that the last one took.
	Rollbacks uint64 `json:"rollbacks,omitempty"`
	Before    string `json:"before,omitempty"`
	// Request identifies the call that started the last operation. Failure is the reason if that operation was aborted.
	Request string `json:"request,omitempty"`
	Failure string `json:"failure,omitempty"`
	// Replaced is the last clone, rollback or import. Unlike Origin it outlasts a flatten.
	Replaced Replacement `json:"replaced,omitzero"`
	// Lost are the copysets in which the volume may have lost blocks, ascending.
	Lost []layout.CopysetID `json:"lost,omitempty"`
	// Inbound is set while the volume is being restored from a backup, or is a standby volume.
	Inbound Inbound `json:"inbound,omitzero"`
}

// Replacement lets a salvage find out that a replica has missed the replacement of a volume's content. Every copyset in
// the first Ranges ranges of the placement has used Number, or a higher one, for the volume.
type Replacement struct {
	Number uint64 `json:"number"`
	Ranges int    `json:"ranges"`
}

// Origin is the snapshot from which a volume inherits, or the source from which it is being filled. The zero Origin means none.
type Origin struct {
	// Bases are the snapshot and its own bases, nearest first.
	Bases []layout.Base `json:"bases,omitempty"`
	// Name is the snapshot's VOLUME@NAME when the origin was set. Size, DataEnd, Ranges and Absent are as in Record.
	Name    string             `json:"name,omitempty"`
	Size    int64              `json:"size,omitempty"`
	DataEnd int64              `json:"data_end,omitempty"`
	Ranges  int                `json:"ranges,omitempty"`
	Absent  []layout.CopysetID `json:"absent,omitempty"`
	// Number is the number of the REBASE, or of the LOSE of a fill.
	Number uint64 `json:"number,omitempty"`
	// Fill takes the place of Bases. It is set from level.Fills on. Name then names the source, and Absent are the copysets
	// that have lost the volume before they got the LOSE.
	Fill *Fill `json:"fill,omitempty"`
}

// Base returns the nearest base.
func (o *Origin) Base() layout.Base {
	if len(o.Bases) == 0 {
		return layout.Base{}
	}
	return o.Bases[0]
}

// OriginOf returns the Origin for inheriting from snapshot r of the named volume.
func OriginOf(volume string, r *Record) Origin {
	return Origin{
		Bases: slices.Concat([]layout.Base{r.Base()}, r.Bases), Name: volume + "@" + r.Name, Size: r.Size, DataEnd: r.DataEnd,
		Ranges: r.Ranges, Absent: r.Absent,
	}
}

// Placed returns the placement of the snapshot, given the volume's placement m.
func (o *Origin) Placed(m *layout.Map) *layout.Map {
	base := *m
	base.Volume = o.Base().Volume
	base.Copy = 0
	base.Size = o.Size
	base.Ranges = m.Ranges[:o.Ranges]
	return withoutCopysets(&base, o.Absent)
}

// Work is the operation in progress on a volume. Kind is empty if there is none.
type Work struct {
	Kind          WorkKind `json:"kind,omitempty"`
	StartedUnixMs int64    `json:"started_unix_ms,omitempty"`
	// To is the origin that a clone or a rollback gives the volume.
	To Origin `json:"to,omitzero"`
	// KeepAs is the name of the snapshot that a rollback takes. Decided means that it has been taken, and that the
	// rollback can no longer be aborted.
	KeepAs  string `json:"keep_as,omitempty"`
	Decided bool   `json:"decided,omitempty"`
	// Group has the volumes that are rolled back together, if there are several. It is set from level.Fills on.
	Group []layout.VolumeID `json:"group,omitempty"`
	// Kept is the cut of that snapshot, once it is taken.
	Kept uint64 `json:"kept,omitempty"`
	// Done is the offset up to which a flatten has filled the volume, in bytes.
	Done int64 `json:"done,omitempty"`
	// Bytes estimates the data per replica that a flatten has yet to copy, or that an import, a restore or the first job of a
	// standby writes in total. It is 0 if that is unknown.
	Bytes uint64 `json:"bytes,omitempty"`
	// Flattening is true if the rollback interrupted a flatten, which resumes at Done if the rollback is aborted.
	Flattening bool `json:"flattening,omitempty"`
}

// Preparing reports whether the volume is still being created by a clone or an import, or is inbound.
func (s *CloneState) Preparing() bool {
	return s.Work.Kind == WorkClone || s.Work.Kind == WorkImport || s.Inbound.Kind != ""
}

// Bases returns all versions that the volume needs or is about to need.
func (s *CloneState) Bases() []layout.Base { return slices.Concat(s.Origin.Bases, s.Work.To.Bases) }

// Awaited returns the snapshots that must be kept until the operation or the fill ends: the new base, which some copysets may
// not know of yet, the snapshot with the content from before a rollback, and the source of a fill. own is the volume's copy.
func (s *CloneState) Awaited(own layout.VolumeID) []layout.Base {
	all := []layout.Base{s.Work.To.Base(), {Volume: own, Version: s.Work.Kept}}
	for _, f := range s.Fills() {
		all = append(all, f.Snapshot)
	}
	return slices.DeleteFunc(all, func(b layout.Base) bool { return b.Version == 0 })
}

// GiveUp aborts a rollback that no copyset has applied.
func (s *CloneState) GiveUp(why string) {
	w := s.Work
	s.Work = (Work{})
	s.Failure = "the rollback was aborted, and the volume is unchanged: " + why
	if w.Flattening {
		s.Work = Work{Kind: WorkFlatten, StartedUnixMs: w.StartedUnixMs, Done: w.Done}
	}
}

// same reports whether both states describe the same operation.
func (s *CloneState) same(o *CloneState) bool {
	return s.Work.Kind == o.Work.Kind && s.Work.StartedUnixMs == o.Work.StartedUnixMs && s.Work.To.Number == o.Work.To.Number &&
		s.Origin.Number == o.Origin.Number
}

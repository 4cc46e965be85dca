package snapshots

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// WorkKind is the kind of a work.
type WorkKind string

// The kinds.
const (
	WorkClone    WorkKind = "clone"
	WorkRollback WorkKind = "rollback"
	WorkFlatten  WorkKind = "flatten"
	WorkImport   WorkKind = "import"
)

// CloneState is the part of a volume's record that this package changes.
type CloneState struct {
	Origin Origin `json:"origin,omitzero"`
	Work   Work   `json:"work,omitzero"`
	// Rollbacks counts them. Before names the snapshot that the last one has taken.
	Rollbacks uint64 `json:"rollbacks,omitempty"`
	Before    string `json:"before,omitempty"`
	// Request names the call that began the last work. Failure is the reason why that work was given up.
	Request string `json:"request,omitempty"`
	Failure string `json:"failure,omitempty"`
}

// Origin is the snapshot from which a volume inherits. The zero Origin is none.
type Origin struct {
	// Bases are the snapshot and its own bases, the nearest first.
	Bases []layout.Base `json:"bases,omitempty"`
	// Name is VOLUME@NAME at that time. Size, DataEnd, Ranges and Absent are as in Record.
	Name    string             `json:"name,omitempty"`
	Size    int64              `json:"size,omitempty"`
	DataEnd int64              `json:"data_end,omitempty"`
	Ranges  int                `json:"ranges,omitempty"`
	Absent  []layout.CopysetID `json:"absent,omitempty"`
	// Number is that of the REBASE.
	Number uint64 `json:"number,omitempty"`
}

// Base returns the nearest base.
func (o *Origin) Base() layout.Base {
	if len(o.Bases) == 0 {
		return layout.Base{}
	}
	return o.Bases[0]
}

// OriginOf returns the origin that a snapshot of the named volume is for others.
func OriginOf(volume string, r *Record) Origin {
	return Origin{
		Bases: slices.Concat([]layout.Base{r.Version()}, r.Bases), Name: volume + "@" + r.Name, Size: r.Size, DataEnd: r.DataEnd,
		Ranges: r.Ranges, Absent: r.Absent,
	}
}

// Placed returns the placement of the snapshot. m is that of the volume.
func (o *Origin) Placed(m *layout.Map) *layout.Map {
	base := *m
	base.Volume, base.Size, base.Ranges = o.Base().Volume, o.Size, m.Ranges[:o.Ranges]
	return withoutCopysets(&base, o.Absent)
}

// Work is under way if it has a Kind.
type Work struct {
	Kind          WorkKind `json:"kind,omitempty"`
	StartedUnixMs int64    `json:"started_unix_ms,omitempty"`
	// To is the origin that a clone or a rollback gives the volume.
	To Origin `json:"to,omitzero"`
	// KeepAs names the snapshot that a rollback takes. Decided: it is taken, and the rollback can not be given up.
	KeepAs  string `json:"keep_as,omitempty"`
	Decided bool   `json:"decided,omitempty"`
	// Kept is the cut of that snapshot, once it is taken.
	Kept uint64 `json:"kept,omitempty"`
	// Done is the offset up to which a flatten has filled the volume, in bytes.
	Done int64 `json:"done,omitempty"`
	// Flattening: the rollback has interrupted a flatten, which resumes at Done if the rollback is given up.
	Flattening bool `json:"flattening,omitempty"`
}

// Preparing tells whether the volume is not whole yet.
func (s *CloneState) Preparing() bool { return s.Work.Kind == WorkClone || s.Work.Kind == WorkImport }

// Bases returns all versions that the volume needs, or is about to.
func (s *CloneState) Bases() []layout.Base { return slices.Concat(s.Origin.Bases, s.Work.To.Bases) }

// Awaited returns the snapshots that must stay until the work ends: the one that some copysets may not know as the volume's
// base yet, and the one with the content from before a rollback.
func (s *CloneState) Awaited() []layout.Base {
	to := s.Work.To.Base()
	switch {
	case !to.Is():
		return nil
	case s.Work.Kept == 0:
		return []layout.Base{to}
	}
	return []layout.Base{to, {Volume: to.Volume, Version: s.Work.Kept}}
}

// GiveUp ends a rollback that no copyset has carried out.
func (s *CloneState) GiveUp(why string) {
	w := s.Work
	if s.Work, s.Failure = (Work{}), "the rollback was given up, and the volume is as it was: "+why; w.Flattening {
		s.Work = Work{Kind: WorkFlatten, StartedUnixMs: w.StartedUnixMs, Done: w.Done}
	}
}

// same tells whether both states have one work.
func (s *CloneState) same(o *CloneState) bool {
	return s.Work.Kind == o.Work.Kind && s.Work.StartedUnixMs == o.Work.StartedUnixMs && s.Work.To.Number == o.Work.To.Number &&
		s.Origin.Number == o.Origin.Number
}

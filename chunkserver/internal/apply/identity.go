package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Invariant: a copy replaces a damaged block only if the log shows that it is the same version. An equal checksum never
// proves that, because hosts choose their data: all blocks that end in their own CRC32C have the same one.
//
// Replicas that have applied the same entries have the same content. So two blocks are the same version if both were the
// content at one log index, or belong to the same version of the volume:
//
//	log index      10        20        30        40
//	damaged block            written ──────────── applied
//	a copy                   written ── applied               the same version
//	another copy   written ─ applied                          has missed the write

var (
	// ErrOtherVersion means that a copy has the checksum of a damaged block, but is not known to be the same version.
	ErrOtherVersion = errors.New("apply: the copy may be another version of the block")
	// ErrTwoHistories means that two replicas have each continued alone. They may have other entries with the same indexes and
	// terms, so nothing shows whether their blocks are the same version. Only one may know that, so it neither asks nor responds.
	ErrTwoHistories = errors.New("apply: the replicas have two histories, so neither can repair the other")
	// errBlockAhead means that a damaged block was repaired with later entries, so that no index describes it.
	errBlockAhead = errors.New("apply: the damaged block is ahead of the applied index")
)

// Span is a range of log indexes at all of which a block was the content of its volume. The zero Span is empty.
type Span struct{ First, Last uint64 }

// spanUntil returns the span of a block that was the content at index last, and was written at or before written.
func spanUntil(written, last uint64) Span { return Span{First: min(max(written, 1), last), Last: last} }

func (s Span) empty() bool { return s.Last == 0 }

func (s Span) overlaps(o Span) bool {
	return !s.empty() && !o.empty() && s.First <= o.Last && o.First <= s.Last
}

// Position is the last entry that a replica has applied, and the number of its last salvage.
type Position struct{ Index, Term, Salvage uint64 }

// Damage identifies one version of a block, which this replica could not read.
type Damage struct {
	*blockstore.ChecksumError
	crc  uint32
	span Span
	// exact means that the entry at span.First wrote the block.
	exact bool
}

// include extends d by another instance of the same data.
func (d *Damage) include(s Span, exact bool) {
	if s.empty() {
		return
	}
	if d.span.empty() || s.First < d.span.First || s.First == d.span.First && exact {
		d.span.First, d.exact = s.First, exact
	}
	d.span.Last = max(d.span.Last, s.Last)
}

// holding says where this replica has a damaged block's version: in the current content, and in versions of the volume.
type holding struct {
	Damage
	current bool
	// versions is newest first. Of consecutive versions that share their data, it has only the newest and the oldest.
	versions []uint64
}

// spanOf returns the span of an instance. Only the applier may call it.
func (c *Content) spanOf(v layout.VolumeID, in blockstore.Instance) Span {
	if in.Version == 0 {
		applied, _ := c.data.Store().Applied()
		return spanUntil(in.Written, applied)
	}
	taken := c.state.VersionIndex(v, in.Version)
	if taken == 0 && in.Exact {
		taken = in.Written
	}
	return spanUntil(in.Written, taken)
}

// identify returns the holding of the block that a read has failed at. An inherited block is named by the base that has it. ok
// is false if there is no such block any more. Only the applier may call it.
func (c *Content) identify(e *blockstore.ChecksumError) (h holding, ok bool, err error) {
	history := c.data.Store().History()
	if e.Version != 0 && !slices.Contains(history.Of(e.Chunk.Volume), e.Version) {
		return h, false, fmt.Errorf("%w: %d of volume %d", blockstore.ErrNoVersion, e.Version, e.Chunk.Volume)
	}

	self := layout.Base{Volume: e.Chunk.Volume, Version: e.Version}
	for _, owner := range append([]layout.Base{self}, history.Bases(self.Volume, self.Version)...) {
		named := *e
		named.Chunk.Volume, named.Version = owner.Volume, owner.Version
		all, err := history.Instances(named.Chunk, e.Block)
		if err != nil {
			return h, false, err
		}
		i := slices.IndexFunc(all, func(in blockstore.Instance) bool { return in.Version == owner.Version })
		if i >= 0 {
			h, err = c.holders(Damage{ChecksumError: &named, crc: all[i].CRC, span: c.spanOf(owner.Volume, all[i])}, all)
			return h, err == nil, err
		}
	}
	return h, false, nil
}

// locate returns the present holding of a damaged block. Only the applier may call it.
func (c *Content) locate(d Damage) (holding, error) {
	all, err := c.data.Store().History().Instances(d.Chunk, d.Block)
	if err != nil {
		return holding{}, err
	}
	return c.holders(d, all)
}

// holders selects the instances that are the same version as d. Only the applier may call it.
func (c *Content) holders(d Damage, all []blockstore.Instance) (holding, error) {
	if c.data.aheadAt(place{d.Chunk, d.Block}) {
		return holding{}, errBlockAhead
	}

	same := map[blockstore.Addr]bool{}
	for _, in := range all {
		named := in.Version != 0 && in.Version == d.Version
		if in.CRC == d.crc && (named || c.spanOf(d.Chunk.Volume, in).overlaps(d.span)) {
			same[in.Addr] = true
		}
	}

	h := holding{Damage: d}
	for i, in := range slices.Backward(all) {
		if !same[in.Addr] {
			continue
		}
		span := c.spanOf(d.Chunk.Volume, in)
		h.include(span, in.Exact && in.Written == span.First)
		inner := i > 0 && all[i-1].Addr == in.Addr && i+1 < len(all) && all[i+1].Addr == in.Addr && all[i+1].Version != 0
		switch {
		case in.Version == 0:
			h.current = true
		case !inner || in.Version == d.Version:
			h.versions = append(h.versions, in.Version)
		}
	}
	return h, nil
}

// holdingOf is locate for any goroutine.
func (c *Content) holdingOf(ctx context.Context, d Damage) (holding, error) {
	return owned(ctx, c, func() (holding, error) { return c.locate(d) })
}

// owned returns the result of a function that the applier calls between two entries.
func owned[T any](ctx context.Context, c *Content, fn func() (T, error)) (result T, err error) {
	got := new(T) // may still be written after an error is returned
	err = c.Own(ctx, func(*blockstore.Copyset) (err error) {
		*got, err = fn()
		return err
	})
	if err != nil {
		return result, err
	}
	return *got, nil
}

// DamageIn identifies a damaged block of this content's image at an index.
func DamageIn(index uint64, b blockstore.DamagedBlock) Damage {
	d := Damage{ChecksumError: b.ChecksumError, crc: b.CRC}
	switch {
	case b.Version == 0:
		d.include(spanUntil(b.Written, index), b.Exact && b.Written <= index)
	case b.Exact:
		d.include(Span{First: b.Written, Last: b.Written}, true)
	}
	return d
}

// verdict says what is known about a copy of a damaged block.
type verdict uint8

const (
	otherVersion verdict = iota
	sameVersion
	// unproven: the copy has the block's checksum, but the indexes do not show whether it is the same version.
	unproven
)

// judge compares the response to a request with a damaged block.
func (c *Content) judge(d Damage, q copyRequest, got *Copy) verdict {
	switch {
	case layout.CRC(got.Data) != d.crc:
		return otherVersion
	case q.version != 0:
		return sameVersion
	case d.span.empty(), got.At.Index != 0 && !c.sharesHistory(got.At):
		return unproven
	case got.Span.overlaps(d.span), d.span.First <= got.From && got.From <= got.Through && got.Through <= d.span.Last:
		return sameVersion
	case !got.Span.empty() && got.At.Index < d.span.First && d.exact: // without a span, it may have missed only a FILL
		return otherVersion
	}
	return unproven
}

// sharesHistory reports whether the entries that another replica has applied are those of this replica's log. After a salvage,
// the old members may have other entries at the same indexes.
func (c *Content) sharesHistory(at Position) bool {
	term, err := c.log.Term(at.Index)
	if err == nil {
		return term == at.Term
	}
	return at.Salvage == c.View().Salvaged().Number
}

// ReadNow reads whole blocks of cs, which has this content's data, possibly in the middle of an entry. The content may have
// stopped.
func (c *Content) ReadNow(cs *blockstore.Copyset, ch layout.ChunkID, off, length uint32) (got Copy, err error) {
	got.At.Salvage = c.View().Salvaged().Number
	got.At.Index, got.At.Term = cs.Applied()
	got.Data = make([]byte, length)
	got.CRCs, err = cs.Read(ch, off, got.Data, nil)
	if err != nil || length != layout.BlockSize {
		return got, err
	}

	// The block is looked up after the read, so a write in between shows.
	in, ok := instanceIn(cs, 0, ch, off)
	if ok && in.Written <= got.At.Index && c.floor.Load() <= got.At.Index {
		got.Span = spanUntil(in.Written, got.At.Index)
	}
	return got, nil
}

// instanceIn returns the block at off that a version has itself. It returns false if there is none, or if the index cannot be
// read. A copy then has no span, but may still be of use.
func instanceIn(cs *blockstore.Copyset, version uint64, ch layout.ChunkID, off uint32) (blockstore.Instance, bool) {
	all, err := cs.History().Instances(ch, off/layout.BlockSize)
	i := slices.IndexFunc(all, func(in blockstore.Instance) bool { return in.Version == version })
	if err != nil || i < 0 {
		return blockstore.Instance{}, false
	}
	return all[i], true
}

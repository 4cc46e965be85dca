package image

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"math/bits"

	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	stagingVersion = 1
	stagingHeader  = 2 + 8 + 8
	// flagBorrows is Staging.Borrows in the encoding.
	flagBorrows = 1
	// stagedHeader is the length of a staged leaf's value before the leaf, in bytes.
	stagedHeader = 8 + 4
	// stagedStep is the number of staged leaves that are read from the index at a time.
	stagedStep = 256
	// rangesMax is the number of ranges above which a staging is not resumed.
	rangesMax = 256
	// borrowed is the address, in memory, of a staged block that the old content has.
	borrowed = ^extent.Addr(0)
)

// Staging is what a store has received of a copyset's images, in one stream or in several interrupted ones. Nothing
// reads it as the copyset's content. It is not safe for concurrent use.
type Staging struct {
	target  *Target
	Copyset layout.CopysetID
	// Incarnation is the number under which it is in the index. Base is the incarnation of the old content, or 0.
	Incarnation, Base uint64
	// Have lists the places that it has.
	Have Have
	// Borrows means that some of its blocks may be those of the old content.
	Borrows bool
	// Loaded means that the store was opened since the first stream.
	Loaded bool
	// recorded means that the index has its record, so that it can outlast a crash.
	recorded bool
}

// NewStaging returns an empty staging under an unused incarnation.
func (t *Target) NewStaging(id layout.CopysetID, incarnation, base uint64) *Staging {
	return &Staging{target: t, Copyset: id, Incarnation: incarnation, Base: base}
}

// Useful reports whether a later image may need the staging, if the copyset has applied the given entry. An entry of a
// later term either follows all staged ones, or belongs to a salvage.
func (s *Staging) Useful(index, term uint64) bool {
	for _, r := range s.Have {
		if r.Index > index && r.Term >= term {
			return len(s.Have) <= rangesMax
		}
	}
	return false
}

func (s *Staging) recordKey() []byte {
	return extent.AppendIncarnationKey(nil, extent.KeyStaging, s.Incarnation)
}

// record returns the value of the staging's record; see the package comment.
func (s *Staging) record() []byte {
	b := []byte{stagingVersion, 0}
	if s.Borrows {
		b[1] = flagBorrows
	}
	b = binary.LittleEndian.AppendUint64(b, uint64(s.Copyset))
	b = binary.LittleEndian.AppendUint64(b, s.Base)
	return s.Have.AppendTo(b)
}

// parseRecord sets the fields that record has encoded, and reports whether the value is valid.
func (s *Staging) parseRecord(b []byte) bool {
	if len(b) < stagingHeader || b[0] != stagingVersion || b[1]&^flagBorrows != 0 {
		return false
	}
	s.Borrows = b[1] == flagBorrows
	s.Copyset = layout.CopysetID(binary.LittleEndian.Uint64(b[2:]))
	s.Base = binary.LittleEndian.Uint64(b[10:])
	var err error
	s.Have, err = parseHave(b[stagingHeader:])
	return err == nil
}

// leafKey returns the key of a staged leaf: that of a leaf, with another kind.
func (s *Staging) leafKey(b []byte, id extent.LeafID) []byte {
	b = extent.AppendLeafKey(b[:0], s.Incarnation, id)
	b[0] = extent.KeyStagedLeaf
	return b
}

// leafRange returns the range of the keys of the staged leaves.
func (s *Staging) leafRange() (from, to []byte) {
	return extent.AppendIncarnationKey(nil, extent.KeyStagedLeaf, s.Incarnation),
		extent.AppendIncarnationKey(nil, extent.KeyStagedLeaf, s.Incarnation+1)
}

// borrowedMask returns the blocks of a staged leaf that the old content has.
func borrowedMask(l *extent.Leaf) (mask uint64) {
	for i, a := range &l.Addr {
		if a == borrowed {
			mask |= 1 << i
		}
	}
	return mask
}

// appendStaged appends the value of a staged leaf to b; see the package comment.
func appendStaged(b []byte, l *extent.Leaf, sum uint32) []byte {
	mask := borrowedMask(l)
	b = binary.LittleEndian.AppendUint64(b, mask)
	b = binary.LittleEndian.AppendUint32(b, sum)
	if mask != 0 {
		l = l.Clone(0, 0)
		l.Allocated &^= mask
		l.Shared &^= mask
	}
	return l.AppendTo(b)
}

// parseStaged decodes a staged leaf.
func parseStaged(key, value []byte) (outLeaf, error) {
	_, id, err := extent.ParseLeafKey(append([]byte{extent.KeyLeaf}, key[1:]...))
	if err != nil {
		return outLeaf{}, err
	}
	if len(value) < stagedHeader {
		return outLeaf{}, &extent.CorruptError{What: "staged leaf: the value is too short"}
	}
	l := outLeaf{Link: extent.Link{ID: id, Leaf: extent.NewLeaf(0, 0)}}
	l.kept = binary.LittleEndian.Uint64(value)
	l.sum = binary.LittleEndian.Uint32(value[8:])
	if err := l.Leaf.Parse(value[stagedHeader:]); err != nil {
		return outLeaf{}, err
	}
	for m := l.kept; m != 0; m &= m - 1 {
		l.Leaf.Set(uint32(bits.TrailingZeros64(m)), extent.Entry{Addr: borrowed})
	}
	return l, nil
}

// stagedCursor reads the staged leaves in order. It keeps no iterator open, so it must not be behind their changes.
type stagedCursor struct {
	s *Staging
	// from and to are the keys that have yet to be read. from is nil after the last.
	from, to []byte
	read     []outLeaf
}

func (s *Staging) cursor() *stagedCursor {
	c := &stagedCursor{s: s}
	c.from, c.to = s.leafRange()
	return c
}

// peek returns the next leaf without advancing, or io.EOF.
func (c *stagedCursor) peek() (outLeaf, error) {
	if len(c.read) == 0 && c.from != nil {
		var err error
		c.from, err = c.s.target.Maps.Step(c.from, c.to, stagedStep, func(key, value []byte) error {
			l, err := parseStaged(key, value)
			c.read = append(c.read, l)
			return err
		})
		if err != nil {
			return outLeaf{}, err
		}
	}
	if len(c.read) == 0 {
		return outLeaf{}, io.EOF
	}
	return c.read[0], nil
}

// next returns the leaves of the next place, or nil after the last.
func (c *stagedCursor) next() ([]outLeaf, error) {
	var place []outLeaf
	for {
		l, err := c.peek()
		switch {
		case errors.Is(err, io.EOF):
			return place, nil
		case err != nil:
			return nil, err
		case place != nil && place[0].ID.Head() != l.ID.Head():
			return place, nil
		}
		place = append(place, l)
		c.read = c.read[1:]
	}
}

// nextChain is like next, for the leaves alone.
func (c *stagedCursor) nextChain() (extent.Chain, error) {
	place, err := c.next()
	return chainOf(place), err
}

func chainOf(place []outLeaf) (c extent.Chain) {
	for _, l := range place {
		c = append(c, l.Link)
	}
	return c
}

// blocks returns the blocks that the staging owns. After an error it returns some of them.
func (s *Staging) blocks() (runs []extent.Run, err error) {
	for c := s.cursor(); ; {
		place, err := c.next()
		if place == nil {
			return runs, err
		}
		for _, l := range place {
			runs = l.Leaf.AppendRuns(runs, l.toSend())
		}
	}
}

// Delete adds the deletion of the staging to a batch. Its blocks then belong to the caller.
func (s *Staging) Delete(b *pebble.Batch) error {
	from, to := s.leafRange()
	return cmp.Or(b.Delete(s.recordKey(), nil), b.DeleteRange(from, to, nil))
}

// Discard deletes the staging and frees its blocks. After an error, some may stay in use until the next checkpoint or
// until the store is reopened.
func (s *Staging) Discard() error {
	if len(s.Have) == 0 {
		return nil
	}
	if err := s.target.Space.Ready(); err != nil {
		return err
	}
	runs, err := s.blocks()
	return errors.Join(err, s.discard(runs))
}

// discard deletes the staging and frees the given blocks.
func (s *Staging) discard(runs []extent.Run) error {
	t := s.target
	b := t.Maps.DB.NewBatch()
	defer b.Close() //nolint:errcheck // Close cannot fail here
	if err := s.Delete(b); err != nil {
		return err
	}
	if err := t.Maps.Commit(b); err != nil {
		return err
	}
	s.Have = nil
	return s.release(runs)
}

// release frees blocks that the staging no longer has in the index. If it has a record, the change is made durable first.
func (s *Staging) release(runs []extent.Run) error {
	if !s.recorded {
		s.target.Space.Free(runs)
		return nil
	}
	s.target.drop(runs)
	return s.target.Flush()
}

// Load returns the stagings that the index has, and reserves their blocks. It deletes those that cannot be resumed. It
// must be called when the store is opened, before any block is allocated.
func (t *Target) Load() (all []*Staging, err error) {
	var incarnations []uint64
	for _, kind := range []byte{extent.KeyStaging, extent.KeyStagedLeaf} {
		err := t.Maps.EachIncarnation(kind, func(n uint64) error {
			incarnations = append(incarnations, n)
			return nil
		})
		if err != nil {
			return nil, err
		}
	}

	seen := map[uint64]bool{}
	for _, n := range incarnations {
		if seen[n] {
			continue
		}
		seen[n] = true
		s := &Staging{target: t, Incarnation: n, Loaded: true}
		reserved, ok := s.load()
		if ok {
			all = append(all, s)
		} else if err := s.discard(reserved); err != nil && !errors.Is(err, disk.ErrNoSpace) {
			return nil, err
		}
	}
	return all, nil
}

// load reads the record and reserves the blocks. It returns false if it cannot, with the blocks that it has reserved.
// That needs no damage: the summary may still list a staged block for content that was deleted before.
func (s *Staging) load() (reserved []extent.Run, ok bool) {
	value, err := s.target.Maps.Value(s.recordKey())
	s.recorded = value != nil || err != nil
	if !s.parseRecord(value) {
		return nil, false
	}
	runs, err := s.blocks()
	if err != nil {
		return nil, false
	}
	for i, r := range runs {
		if !s.target.Space.Reserve(r) {
			return runs[:i], false
		}
	}
	return runs, true
}

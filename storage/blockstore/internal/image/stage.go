package image

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// batchSize is the size at which a batch of leaves is committed to the index, in bytes.
	batchSize = 1 << 20
	// saveBlocks is the number of blocks after which a staging is saved. A crash loses no more than these.
	saveBlocks = 256 << 20 / layout.BlockSize
)

// ErrMismatch means that a receiver lacks a block that the sender has omitted, or has other data.
var ErrMismatch = errors.New("blockstore: image: the replica does not have the blocks that were omitted")

// stager replaces the places of a staging with those of one stream, in order.
type stager struct {
	s *Staging
	// before is the staging's Have at the start, and earlier reads its leaves from then.
	before  Have
	earlier follower
	// done is the last range that the stream has completed, and passed has those before it. unsaved means that the index
	// does not have all of them.
	done    Range
	passed  Have
	unsaved bool
	batch   *pebble.Batch
	// added and superseded are the blocks that the batch adds to the staging and removes from it. blocks counts added.
	added, superseded []extent.Run
	blocks            uint64
	key, value        []byte
}

func newStager(s *Staging) *stager {
	return &stager{s: s, before: s.Have, earlier: follower{source: s.cursor().nextChain}, batch: s.target.Maps.DB.NewBatch()}
}

// put stages the leaves of a place. If it returns nil, it has taken ownership of their received blocks.
func (g *stager) put(place []outLeaf, received []extent.Run) error {
	at := place[0].ID.Head()
	was, err := g.earlier.seek(at, g.remove)
	if err != nil {
		return err
	}
	staged := g.before.at(at) != Range{}
	for i := range place {
		l := &place[i]
		switch {
		case l.kept == 0:
			l.sum = sumOf(l.Leaf)
		case staged:
			err = cmp.Or(err, borrow(l, was))
		default:
			g.s.Borrows = true
			for m := l.kept; m != 0; m &= m - 1 {
				l.Leaf.Set(uint32(bits.TrailingZeros64(m)), extent.Entry{Addr: borrowed})
			}
		}
	}
	if err != nil {
		return err
	}

	now := chainOf(place)
	share(now)
	superseded, err := appendUnused(g.superseded, was, now)
	if err != nil {
		return err
	}
	g.replace(was, place, superseded)
	for _, r := range received {
		g.added = extent.AppendRun(g.added, r.Start, r.N)
		g.blocks += uint64(r.N)
	}
	g.complete(at)
	return nil
}

// remove drops a staged place that the stream does not have.
func (g *stager) remove(was extent.Chain) error {
	superseded, err := appendUnused(g.superseded, was, nil)
	if err != nil {
		return err
	}
	g.replace(was, nil, superseded)
	g.complete(was.Place())
	return g.saveIfFull()
}

// replace adds the change of a place to the batch. superseded is the new value of that field.
func (g *stager) replace(was extent.Chain, now []outLeaf, superseded []extent.Run) {
	for _, k := range was {
		g.key = g.s.leafKey(g.key, k.ID)
		_ = g.batch.Delete(g.key, nil) // cannot fail on an in-memory batch
	}
	for _, l := range now {
		g.key = g.s.leafKey(g.key, l.ID)
		g.value = appendStaged(g.value[:0], l.Leaf, l.sum)
		_ = g.batch.Set(g.key, g.value, nil)
	}
	g.superseded = superseded
}

// complete records that all places up to the given one are those of the stream.
func (g *stager) complete(place extent.LeafID) {
	place.Index++
	g.done.End = place
	g.unsaved = true
}

// exclude gives the last completed place a range of its own with index 0, so that the next stream has all its blocks.
func (g *stager) exclude(place extent.LeafID) {
	if len(g.passed) > rangesMax { // the staging will not be resumed
		return
	}
	upTo := g.done
	upTo.End = place
	g.passed = append(g.passed, upTo, Range{End: g.done.End})
}

// finish drops the staged places after the stream's last one, and saves the staging.
func (g *stager) finish() error {
	if _, err := g.earlier.seek(lastPlace, g.remove); err != nil {
		return err
	}
	g.done.End = lastPlace
	g.unsaved = true
	return g.save(false)
}

func (g *stager) saveIfFull() error {
	if g.batch.Len() < batchSize && g.blocks < saveBlocks {
		return nil
	}
	return g.save(true)
}

// save commits the batch. A staging that is saved with lasting set also outlasts a crash.
func (g *stager) save(lasting bool) error {
	s, t := g.s, g.s.target
	record := s.recorded || lasting
	if !g.unsaved && (record == s.recorded || len(s.Have) == 0) {
		return nil
	}
	if err := cmp.Or(t.Space.Ready(), t.Maps.CheckSpace()); err != nil {
		return err
	}

	next := *s
	if g.unsaved {
		next.Have = slices.Concat(g.passed, g.before.under(g.done))
	}
	if record {
		if err := t.Space.Sync(); err != nil { // the index is never durable before the data
			return err
		}
		if err := g.batch.Set(s.recordKey(), next.record(), nil); err != nil {
			return &disk.IOError{Op: "index", Err: err}
		}
	}
	if err := t.Maps.Commit(g.batch); err != nil {
		return err
	}

	s.Have = next.Have
	s.recorded = record
	superseded := g.superseded
	g.batch.Reset()
	g.added, g.superseded = nil, nil
	g.blocks = 0
	g.unsaved = false
	return s.release(superseded)
}

// close frees the blocks that were not saved.
func (g *stager) close() {
	g.s.target.Space.Free(g.added)
	g.added = nil
	_ = g.batch.Close() // cannot fail on an in-memory batch
}

// borrow gives a leaf its kept blocks, from the same version in an earlier state of its place. from may be nil.
func borrow(l *outLeaf, from extent.Chain) error {
	source := from.At(cmp.Or(l.ID.Version, extent.Now))
	if l.kept&^source.Allocated != 0 {
		return fmt.Errorf("%w: chunk %v leaf %d", ErrMismatch, l.ID.Chunk, l.ID.Index)
	}
	for m := l.kept; m != 0; m &= m - 1 {
		i := uint32(bits.TrailingZeros64(m))
		l.Leaf.Set(i, source.Entry(i))
	}
	return nil
}

// appendUnused appends the blocks of a place's earlier state that it no longer has to runs.
func appendUnused(runs []extent.Run, was, now extent.Chain) ([]extent.Run, error) {
	for _, old := range was {
		for m := old.Leaf.Own(); m != 0; m &= m - 1 {
			i := bits.TrailingZeros64(m)
			a := old.Leaf.Addr[i]
			owners := 0
			for _, k := range now {
				if k.Leaf.Addr[i] == a && k.Leaf.Shared>>i&1 == 0 {
					owners++
				}
			}
			switch {
			case a == borrowed:
			case owners == 0:
				runs = extent.AppendRun(runs, a, 1)
			case owners > 1:
				return nil, fmt.Errorf("%w: chunk %v leaf %d would own a block twice", ErrMismatch, old.ID.Chunk, old.ID.Index)
			}
		}
	}
	return runs, nil
}

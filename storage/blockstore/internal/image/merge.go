package image

import (
	"cmp"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
)

// flushBatches is the number of batches after which a merge waits for the index, so that they do not pile up in memory.
const flushBatches = 16

// Merged is a received image as the content of a copyset. Its leaves are in the index, but no record refers to them yet.
type Merged struct {
	Record extent.Record
	Map    extentmap.Map
	// Added lists the blocks that it takes from the staging. Unused lists those of the old content that it does not have,
	// if that was merged.
	Added, Unused []extent.Run
}

// merger writes the leaves of a Merged.
type merger struct {
	*Merged
	target *Target
	// old reads the old content.
	old        follower
	batch      *pebble.Batch
	batches    int
	key, value []byte
	entries    []extent.ListEntry
}

// Merge writes the leaves, versions and change lists of a complete stream to the index, under an unused incarnation,
// and records them in m, which must be empty. old has the leaves of the old content. It may be nil unless the staging
// borrows. Neither is changed. After an error, the caller must delete the incarnation.
func (in *Receiver) Merge(incarnation uint64, m extentmap.Map, old *Reader) (*Merged, error) {
	t := in.staging.target
	g := &merger{Merged: &Merged{Record: in.record, Map: m}, target: t, batch: t.Maps.DB.NewBatch()}
	defer g.batch.Close() //nolint:errcheck // Close cannot fail here
	g.Record.Incarnation = incarnation
	g.Record.Horizon = g.Record.Index
	g.old.ended = old == nil
	if old != nil {
		g.old.source = func() (extent.Chain, error) {
			c, err := old.nextChain()
			if err != nil {
				return nil, fmt.Errorf("%w: %w", ErrMismatch, err)
			}
			return c, nil
		}
	}

	for v, n := range in.versions {
		g.Map.Versions[v] = n
		g.key = extent.AppendVersionsKey(g.key[:0], incarnation, v)
		_ = g.batch.Set(g.key, n.AppendTo(g.value[:0]), nil) // cannot fail on an in-memory batch
		g.Map.Complete[v] = true
		g.key = extent.AppendListedKey(g.key[:0], incarnation, v)
		_ = g.batch.Set(g.key, nil, nil)
	}
	for staged := in.staging.cursor(); ; {
		place, err := staged.next()
		if err != nil {
			return nil, err
		}
		if place == nil {
			break
		}
		if err := g.merge(place); err != nil {
			return nil, err
		}
	}
	if _, err := g.old.seek(lastPlace, g.drop); err != nil {
		return nil, err
	}
	return g.Merged, g.commit()
}

// merge completes a staged place with the blocks of the old content, and writes it.
func (g *merger) merge(place []outLeaf) error {
	was, err := g.old.seek(place[0].ID.Head(), g.drop)
	if err != nil {
		return err
	}
	for i := range place {
		l := &place[i]
		g.Added = l.Leaf.AppendRuns(g.Added, l.toSend())
		if err := borrow(l, was); err != nil {
			return err
		}
		if sumOf(l.Leaf) != l.sum {
			return fmt.Errorf("%w: chunk %v leaf %d has other checksums", ErrMismatch, l.ID.Chunk, l.ID.Index)
		}
	}

	now := chainOf(place)
	share(now)
	if g.Unused, err = appendUnused(g.Unused, was, now); err != nil {
		return err
	}
	return g.write(now)
}

// drop handles a place of the old content that the image does not have.
func (g *merger) drop(was extent.Chain) (err error) {
	g.Unused, err = appendUnused(g.Unused, was, nil)
	return err
}

// write adds the leaves of a place to the new incarnation.
func (g *merger) write(c extent.Chain) error {
	for _, k := range c {
		g.key = extent.AppendLeafKey(g.key[:0], g.Record.Incarnation, k.ID)
		g.value = k.Leaf.AppendUndated(g.value[:0]) // a stream has no dates
		_ = g.batch.Set(g.key, g.value, nil)        // cannot fail on an in-memory batch
		g.Map.Note(k.ID, k.Leaf)
		g.list(k)
	}
	if g.batch.Len() < batchSize {
		return nil
	}
	return g.commit()
}

// list puts a leaf on the change lists of its volume.
func (g *merger) list(k extent.Link) {
	v := k.ID.Chunk.Volume
	g.entries = g.Map.Versions[v].AppendEntries(g.entries[:0], k.ID, k.Leaf)
	for _, e := range g.entries {
		g.key = extent.AppendEntryKey(g.key[:0], g.Record.Incarnation, v, e)
		_ = g.batch.Set(g.key, nil, nil) // cannot fail on an in-memory batch
	}
}

func (g *merger) commit() error {
	t := g.target
	if err := cmp.Or(t.Space.Ready(), t.Maps.CheckSpace()); err != nil {
		return err
	}
	if err := t.Maps.Commit(g.batch); err != nil {
		return err
	}
	g.batch.Reset()
	g.batches++
	if g.batches%flushBatches != 0 {
		return nil
	}
	return t.Flush()
}

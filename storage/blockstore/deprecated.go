package blockstore

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Run is a run of blocks in the same state.
//
// Deprecated: Use [layout.Run].
type Run = layout.Run

// Snapshot returns a consistent image of the content.
//
// Deprecated: Use [Copyset.Image].
func (c *Copyset) Snapshot(state []byte) (*Image, error) { return c.Image(state) }

// TakeVersion records the volume's current content as version n.
//
// Deprecated: Use [History.Take].
func (c *Copyset) TakeVersion(v layout.VolumeID, n uint64) error { return c.History().Take(v, n) }

// Versions returns the versions of the volume in ascending order.
//
// Deprecated: Use [History.Of].
func (c *Copyset) Versions(v layout.VolumeID) []uint64 { return c.History().Of(v) }

// ReadVersion reads from version n of the chunk's volume.
//
// Deprecated: Use [History.Read].
func (c *Copyset) ReadVersion(n uint64, ch layout.ChunkID, off uint32, dst []byte, crcs []uint32) ([]uint32, error) {
	return c.History().Read(n, ch, off, dst, crcs)
}

// RepairVersion repairs a block of version n.
//
// Deprecated: Use [History.Repair].
func (c *Copyset) RepairVersion(n uint64, ch layout.ChunkID, off uint32, data []byte) error {
	return c.History().Repair(n, ch, off, data)
}

// DeleteVersion deletes a version of the volume and frees the blocks that only this version uses. It returns ErrNoVersion if the
// version does not exist. Only the copyset's owner may call it.
//
// Deprecated: Use [History.Drop] and [History.Sweep], which free the blocks in short steps.
func (c *Copyset) DeleteVersion(v layout.VolumeID, n uint64) error {
	if err := c.s.ready(); err != nil {
		return err
	}
	h := c.History()
	if err := h.Drop(v, n); err != nil {
		return err
	}
	for slices.Contains(h.Unswept(), v) {
		if err := h.Sweep(v, SweepLeaves); err != nil {
			return err
		}
	}
	return nil
}

// Gather copies fragmented blocks of a chunk, and returns the block at which to continue.
//
// Deprecated: Use [Copyset.Defragment].
func (c *Copyset) Gather(id layout.ChunkID, first uint32) (g *Gathered, next uint32, err error) {
	step, err := c.Defragment(id, first)
	return step.Copies, step.Next, err
}

// DiffChunks is Diff for versions that differ only in the given chunks, which are in ascending order.
//
// Deprecated: Use [History.Diff], which visits only what has changed.
func (h History) DiffChunks(from, to uint64, first layout.ChunkID, least uint32, chunks []uint32) (changes []Change, next uint32, err error) {
	at, _ := slices.BinarySearch(chunks, first.Index)
	for _, chunk := range chunks[at:] {
		if chunk >= least && len(changes) >= stepRuns {
			return changes, chunk, nil
		}
		first.Index = chunk
		found, _, err := h.Compare(Comparison{From: from, To: to, First: first, Least: chunk + 1, End: chunk + 1})
		if err != nil {
			return nil, 0, err
		}
		changes = append(changes, found...)
	}
	return changes, NoChunk, nil
}

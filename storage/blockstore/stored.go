package blockstore

import (
	"math/bits"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// StoredChunk is a chunk in which a volume or one of its versions has blocks. Inherited blocks do not count.
type StoredChunk struct {
	Index uint32
	// End is the byte offset after the last block of the current content, or 0 if only versions have blocks.
	End uint32
}

// Chunks lists the stored chunks of a volume, for one step that starts at chunk first. next is the chunk at which to
// continue, or NoChunk.
func (h History) Chunks(first layout.ChunkID) (chunks []StoredChunk, next uint32, err error) {
	err = h.c.content.ReadMaps(func(m content.Moment) func() error {
		live := m.Live(first.Volume)
		w := m.Walk(first)
		return func() (err error) {
			chunks = nil
			next, err = step(w, anyChunk, func(c extent.Chain) bool {
				at := c.Place()
				now := c.At(extent.Now).Allocated
				if now == 0 && !slices.ContainsFunc(live.Numbers, func(n uint64) bool { return c.At(n).Allocated != 0 }) {
					return true
				}
				if len(chunks) == 0 || chunks[len(chunks)-1].Index != at.Chunk.Index {
					chunks = append(chunks, StoredChunk{Index: at.Chunk.Index})
				}
				if now != 0 {
					chunks[len(chunks)-1].End = (at.Index*extent.LeafBlocks + uint32(bits.Len64(now))) * layout.BlockSize
				}
				return true
			})
			return err
		}
	})
	return chunks, next, err
}

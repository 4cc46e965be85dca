package content

import (
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// FindChunks reports for n chunks from first on whether they may have allocated, inherited or lost blocks. A chunk for
// which it reports false had none at one moment during the call. It loads no leaves into the cache.
//
// A base counts with the leaves of all versions of its volume, so the result for a clone may be true for an empty chunk.
func (c *Content) FindChunks(first layout.ChunkID, n uint32) ([]bool, error) {
	found := chunkSet{first.Index, make([]bool, n)}
	c.mu.RLock()
	incarnation := c.mu.record.Incarnation
	shape := c.mu.Reshaped
	bases, err := c.findInMemoryLocked(first.Volume, found)
	c.mu.RUnlock()
	if err != nil || len(bases) == 0 {
		return found.has, err
	}
	for v := range bases {
		if err := c.eachIndexedChunk(incarnation, layout.ChunkID{Volume: v, Index: found.first}, found.add); err != nil {
			return nil, err
		}
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.mu.Reshaped != shape { // the volume may have been flattened, and its base removed from the index
		for i := range found.has {
			found.has[i] = true
		}
	}
	return found.has, nil
}

// FindChunksCached is FindChunks for a caller that must not wait for the disk. It returns nil if the volume has a base, if
// the lock is taken, and after any error.
func (c *Content) FindChunksCached(first layout.ChunkID, n uint32) []bool {
	if !c.mu.TryRLock() {
		return nil
	}
	defer c.mu.RUnlock()
	if c.mu.Versions[first.Volume].Base.Is() {
		return nil
	}
	found := chunkSet{first.Index, make([]bool, n)}
	if _, err := c.findInMemoryLocked(first.Volume, found); err != nil {
		return nil
	}
	return found.has
}

// chunkSet is a subset of the consecutive chunks from first on.
type chunkSet struct {
	first uint32
	has   []bool
}

// add adds a chunk. It returns false if the chunk is out of range.
func (s chunkSet) add(index uint32) bool {
	inside := index >= s.first && index-s.first < uint32(len(s.has))
	if inside {
		s.has[index-s.first] = true
	}
	return inside
}

// findInMemoryLocked adds the chunks that a volume and its bases have in their heads, in changes that are not durable, or
// as lost blocks. It returns the volumes of the bases, whose other leaves are only in the index.
func (c *Content) findInMemoryLocked(v layout.VolumeID, found chunkSet) (map[layout.VolumeID]bool, error) {
	chain, err := c.basesLocked(layout.Base{Volume: v, Version: extent.Now})
	if err != nil {
		return nil, err
	}
	bases := map[layout.VolumeID]bool{}
	for _, b := range chain {
		for i := range uint32(len(found.has)) {
			index := found.first + i
			if index < b.LostChunks() || c.mu.Chunks[layout.ChunkID{Volume: b.Volume, Index: index}] != nil {
				found.add(index)
			}
		}
		if !b.Lost() && b.Version != extent.Now {
			bases[b.Volume] = true
		}
	}
	if len(bases) == 0 {
		return bases, nil
	}
	for _, o := range c.overlaysLocked() {
		for id := range o.Leaves {
			if bases[id.Chunk.Volume] {
				found.add(id.Chunk.Index)
			}
		}
	}
	return bases, nil
}

// eachIndexedChunk calls fn for the chunks of a volume, from first on, in which any version has a leaf in the index, until
// fn returns false. It seeks once for each of them.
func (c *Content) eachIndexedChunk(incarnation uint64, first layout.ChunkID, fn func(index uint32) bool) error {
	_, end := extent.VolumeRange(incarnation, first.Volume)
	from := extent.LeafID{Chunk: first, Version: 1}
	for more := true; more; {
		more = false
		err := c.Index.EachLeaf(extent.AppendLeafKey(nil, incarnation, from), end, func(_ uint64, id extent.LeafID, _ *extent.Leaf) error {
			from.Chunk.Index = id.Chunk.Index + 1
			more = fn(id.Chunk.Index) && from.Chunk.Index != 0
			return io.EOF
		})
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
	}
	return nil
}

// StoredChunks is like Chunks, but adds the chunks in which only versions have blocks, as of the last checkpoint.
func (c *Content) StoredChunks() ([]layout.ChunkID, error) {
	ids := c.Chunks()
	c.mu.RLock()
	incarnation := c.mu.record.Incarnation
	volumes := slices.Sorted(maps.Keys(c.mu.Kept))
	c.mu.RUnlock()
	for _, v := range volumes {
		err := c.eachIndexedChunk(incarnation, layout.ChunkID{Volume: v}, func(index uint32) bool {
			ids = append(ids, layout.ChunkID{Volume: v, Index: index})
			return true
		})
		if err != nil {
			return nil, err
		}
	}
	slices.SortFunc(ids, compareChunks)
	return slices.Compact(ids), nil
}

package blockstore

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// MapMemory returns the Options.CacheSize that holds all maps of the given amount of data, in bytes.
func MapMemory(data int64) int64 {
	return data / (extent.LeafBlocks * layout.BlockSize) * extent.LeafMemory
}

// MapCacheStats are the statistics of the cache of extent maps.
type MapCacheStats struct {
	// Limit is Options.CacheSize, and Size is the memory of the clean leaves, in bytes.
	Limit, Size int64
	// Hits counts the reads and changes that found all their leaves in memory, Misses those that read the index.
	Hits, Misses uint64
	// Preloads counts the leaves that were read for Copyset.Preload.
	Preloads uint64
}

// MapCache returns the statistics of the cache of extent maps.
func (s *Store) MapCache() MapCacheStats {
	overlay, all := s.cache.Memory()
	return MapCacheStats{
		Limit: s.opts.CacheSize, Size: max(all-overlay, 0),
		Hits: s.cache.Hits.Load(), Misses: s.cache.Misses.Load(), Preloads: s.cache.Preloads.Load(),
	}
}

// IndexCacheStats are the statistics of Pebble's block cache.
type IndexCacheStats struct {
	// Limit is Options.IndexCacheSize.
	Limit int64
	// Hits and Misses count blocks of the index.
	Hits, Misses int64
}

// IndexCache returns the statistics of Pebble's block cache.
func (s *Store) IndexCache() IndexCacheStats {
	hits, misses := s.index.CacheCounts()
	return IndexCacheStats{Limit: s.opts.IndexCacheSize, Hits: hits, Misses: misses}
}

package chunkserver

import (
	"cmp"
	"os"
	"runtime/debug"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/cachesize"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// capacity returns the most that the store can hold, in bytes, or 0 if that is unknown.
func (s *Server) capacity() int64 {
	if space, err := s.opts.FS.Space(s.cfg.Dir); err == nil && (s.cfg.Capacity == 0 || s.cfg.Capacity > space.Total) {
		return space.Total
	}
	return s.cfg.Capacity
}

// storeOptions returns the options of the store, and logs the sizes of its caches.
func (s *Server) storeOptions() blockstore.Options {
	o := blockstore.DefaultOptions()
	o.Capacity = s.cfg.Capacity
	o.Reserve = s.cfg.Reserve
	o.Logger = s.log
	o.IndexFS = s.opts.IndexFS
	o.GrowStep = cmp.Or(s.opts.GrowStep, o.GrowStep)
	capacity := s.capacity()
	memory := cachesize.Memory(os.DirFS("/"), debug.SetMemoryLimit(-1))
	maps, index := cachesize.Choose(capacity, memory)
	o.CacheSize = cmp.Or(s.cfg.MapCache, maps)
	o.IndexCacheSize = cmp.Or(s.cfg.IndexCache, index)
	s.log.Info("cache sizes", zap.Int64("map_cache_bytes", o.CacheSize), zap.Int64("index_cache_bytes", o.IndexCacheSize),
		zap.Int64("capacity_bytes", capacity), zap.Int64("memory_share_bytes", memory))
	return o
}

// readQueue returns the queue for short direct reads. A hard disk gets none: each hit in the page cache saves it a seek.
func (s *Server) readQueue(store *blockstore.Store) vfs.ReadQueue {
	var queue vfs.ReadQueue
	hardDisk := blockdev.System{Root: s.opts.SystemRoot}.OnHardDisk(s.cfg.Dir)
	if !hardDisk {
		queue = store.NewReadQueue()
	}
	s.log.Info("small reads", zap.Bool("direct", queue != nil), zap.Bool("hard_disk", hardDisk))
	return queue
}

// cacheMetrics returns the metrics of the store's caches.
func cacheMetrics(p *parts, counter, gauge func(name, help string, f func() float64) prometheus.Collector) []prometheus.Collector {
	maps, index := p.store.MapCache, p.store.IndexCache
	return []prometheus.Collector{
		gauge("map_cache_limit_bytes", "Size limit of the extent map cache, as configured or chosen at startup.",
			func() float64 { return float64(maps().Limit) }),
		gauge("map_cache_bytes", "Memory used by cached extent maps, without those that have changed since the last checkpoint.",
			func() float64 { return float64(maps().Size) }),
		counter("map_cache_hits_total", "Reads and writes that found their extent maps in memory.", func() float64 { return float64(maps().Hits) }),
		counter("map_cache_misses_total", "Reads and writes that waited for an extent map to be read from the index.",
			func() float64 { return float64(maps().Misses) }),
		counter("map_cache_preloads_total", "Extent maps of 256 KiB of data that were read from the index ahead of a write, during its raft log sync.",
			func() float64 { return float64(maps().Preloads) }),
		gauge("index_cache_limit_bytes", "Size limit of the block cache of the index, as configured or chosen at startup.",
			func() float64 { return float64(index().Limit) }),
		counter("index_cache_hits_total", "Blocks of the index that were found in its cache.", func() float64 { return float64(index().Hits) }),
		counter("index_cache_misses_total", "Blocks of the index that were read from its files.", func() float64 { return float64(index().Misses) }),
	}
}

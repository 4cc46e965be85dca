package blockstore

import (
	"fmt"
	"io"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/image"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Options configures a Store. DefaultOptions returns the production values. Each field documents its zero value.
type Options struct {
	// Capacity is the maximum size of the data file, in bytes. It is capped at the file system's maximum file size. 0:
	// limited only by the file system's free space.
	Capacity int64
	// Reserve is the free space that writes may not use, in bytes. It is kept for the index, the raft log, and the
	// blocks that checkpoints need in order to free space. 0: no reserve.
	Reserve int64
	// GrowStep is the increment by which the data file grows, in bytes. 0: the default.
	GrowStep int64
	// CacheSize bounds the clean leaves kept in memory, in bytes. 0: the default.
	CacheSize int64
	// IndexCacheSize bounds Pebble's block cache, in bytes. 0: the default.
	IndexCacheSize int64
	// DeferBelow is the size in bytes below which a write stays in memory until the next checkpoint, which writes all
	// such writes to the data file together. 0: the default. Negative: no write is deferred.
	DeferBelow int
	// DeferredBytes is the memory use of deferred writes at which the store asks for a checkpoint (Store.Pressure), in
	// bytes. At twice that, writes go to the data file immediately. 0: the default.
	DeferredBytes int64
	// FlushWriters is the number of concurrent writes for a checkpoint. With 1, the store starts no goroutines other
	// than Pebble's. 0: the default.
	FlushWriters int
	// IndexFS is the file system of the index. nil: the operating system's.
	IndexFS pebblevfs.FS
	// Random is the source of a new store's identifier. nil: crypto/rand.
	Random io.Reader
	// Logger receives the store's few log messages, such as poisoning. nil: no logging.
	Logger *zap.Logger

	// searchAbove replaces the constant in tests.
	searchAbove uint64
}

// Limits and defaults of Options.
const (
	// DefaultReserve is Reserve in DefaultOptions.
	DefaultReserve = 1 << 30
	// DefaultGrowStep is GrowStep in DefaultOptions.
	DefaultGrowStep = 256 << 20
	// DefaultCacheSize is CacheSize in DefaultOptions: the maps of 72 GiB of data.
	DefaultCacheSize = 256 << 20
	// DefaultIndexCacheSize is IndexCacheSize in DefaultOptions.
	DefaultIndexCacheSize = 32 << 20
	// DefaultDeferBelow is DeferBelow in DefaultOptions.
	DefaultDeferBelow = 64 << 10
	// DefaultDeferredBytes is DeferredBytes in DefaultOptions.
	DefaultDeferredBytes = 64 << 20
	// GrowStepMin and GrowStepMax bound GrowStep.
	GrowStepMin = 1 << 20
	GrowStepMax = 64 << 30
	// StateMax is the maximum size of a copyset's state, in bytes.
	StateMax = image.StateMax
)

// DefaultOptions returns the options for production.
func DefaultOptions() Options {
	return Options{
		Reserve: DefaultReserve, GrowStep: DefaultGrowStep, CacheSize: DefaultCacheSize,
		IndexCacheSize: DefaultIndexCacheSize, DeferBelow: DefaultDeferBelow, DeferredBytes: DefaultDeferredBytes,
	}
}

// Validate returns an error for the first field that is out of range.
func (o *Options) Validate() error {
	switch {
	case o.Capacity < 0 || o.Capacity > 0 && o.Capacity < 2*layout.BlockSize:
		return fmt.Errorf("blockstore: Options.Capacity is %d bytes, the minimum is %d", o.Capacity, 2*layout.BlockSize)
	case o.Reserve < 0 || o.Capacity > 0 && o.Reserve >= o.Capacity:
		return fmt.Errorf("blockstore: Options.Reserve %d is negative or not below Options.Capacity %d", o.Reserve, o.Capacity)
	case o.GrowStep != 0 && (o.GrowStep < GrowStepMin || o.GrowStep > GrowStepMax):
		return fmt.Errorf("blockstore: Options.GrowStep %d is not in [%d, %d]", o.GrowStep, GrowStepMin, int64(GrowStepMax))
	case o.DeferredBytes < 0:
		return fmt.Errorf("blockstore: Options.DeferredBytes %d is negative", o.DeferredBytes)
	case o.CacheSize < 0 || o.IndexCacheSize < 0:
		return fmt.Errorf("blockstore: Options.CacheSize %d or Options.IndexCacheSize %d is negative", o.CacheSize, o.IndexCacheSize)
	}
	return nil
}

package disk

import (
	"errors"
	"fmt"
	"path"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	indexName = "index"
	// indexFormat is the format of Pebble's files. Raising it is a migration that a downgrade cannot undo.
	indexFormat = pebble.FormatTableFormatV6
	// indexMemtable is the maximum size of Pebble's memtable, in bytes; it is also limited to the cache size. A batch of
	// half that size is flushed on its own. Nearly every batch is flushed immediately, so a larger memtable would only
	// take memory.
	indexMemtable    = 4 << 20
	indexMemtableMin = 256 << 10
	// indexMemtablesKept is the number of memtables that Pebble keeps between flushes: the current one and one for
	// reuse. It subtracts them from its block cache.
	indexMemtablesKept = 2
	// indexMemtables is the amount of unflushed data at which Pebble stalls writes, in memtables: 1 GiB. That must not
	// happen; see CheckSpace.
	indexMemtables = 1 << 30 / indexMemtable
	// indexFlushes is the number of flushes that accumulate in level 0 before they are compacted together. A lookup
	// has to probe each one. indexFlushesMax stalls checkpoints that outrun compaction.
	indexFlushes    = 4
	indexFlushesMax = 72
	// indexBase is the size of the first level below level 0, in bytes. Each compaction of level 0 rewrites it, so it
	// is only a few times the size of the deltas of indexFlushes checkpoints. The deltas then gather in the levels below,
	// and reach the leaves in the last level when they amount to about a tenth of it. No compaction needs much temporary
	// space, for which a full disk has only the reserve (Options.Reserve).
	indexBase = 8 << 20
	// indexFilterBits is the number of bits per key in the Bloom filters of level 0, which let a lookup skip tables
	// that do not have the leaf.
	indexFilterBits = 10
	// indexCompactions is the number of concurrent compactions. The index's budget is one core and one stream of disk
	// I/O.
	indexCompactions = 1
	// poisonedPause throttles Pebble, which retries a failed flush forever, even in a store that no longer uses it.
	poisonedPause = 20 * time.Millisecond
)

// errFound ends a search.
var errFound = errors.New("disk: found")

// Index is the Pebble store.
type Index struct {
	DB *pebble.DB
	// mu is held shared during reads that may race with Close.
	mu     sync.RWMutex
	closed bool // guarded by mu
	poison *Poison
	full   fullness
}

// indexLogger is Pebble's logger.
type indexLogger struct{ p *Poison }

func (l indexLogger) Infof(string, ...any)  {}
func (l indexLogger) Errorf(string, ...any) {}

// Fatalf is called for an I/O error that leaves the state of the manifest unknown, and for broken invariants. The
// former poisons the store: Pebble continues, but nothing that it does is reported as durable. The latter panics.
func (l indexLogger) Fatalf(format string, args ...any) {
	for _, a := range args {
		if err, ok := a.(error); ok {
			_ = l.p.Set(fmt.Errorf("index: %w", err))
			return
		}
	}
	panic("blockstore: index: " + fmt.Sprintf(format, args...))
}

// OpenIndex opens the Pebble store under dir. If create is set, it creates a new one, replacing any incomplete one left
// by a crash. cacheSize is the memory for cached blocks, in bytes; the memtables come on top.
func OpenIndex(dir string, fs pebblevfs.FS, cacheSize int64, create bool, p *Poison) (*Index, error) {
	x := &Index{poison: p}
	x.full.ended(nil)
	dir = path.Join(dir, indexName)
	if create {
		if err := fs.RemoveAll(dir); err != nil {
			return nil, &IOError{Op: "index", Err: err}
		}
	} else if err := checkManifest(dir, fs); err != nil {
		return nil, err
	}
	memtable := min(indexMemtable, max(cacheSize, indexMemtableMin))
	cache := pebble.NewCache(cacheSize + indexMemtablesKept*memtable)
	defer cache.Unref()
	po := &pebble.Options{
		FS:                          manifestFS{fs, &x.full},
		Cache:                       cache,
		Merger:                      leafMerger,
		DisableWAL:                  true,
		ErrorIfNotExists:            !create,
		FormatMajorVersion:          indexFormat,
		MemTableSize:                uint64(memtable),
		MemTableStopWritesThreshold: indexMemtables,
		L0CompactionThreshold:       2 * indexFlushes, // Pebble compacts at half the threshold
		L0StopWritesThreshold:       indexFlushesMax,
		LBaseMaxBytes:               indexBase,
		CompactionConcurrencyRange:  func() (lower, upper int) { return indexCompactions, indexCompactions },
		Logger:                      indexLogger{p},
		EventListener: &pebble.EventListener{
			BackgroundError: x.backgroundError,
			DataCorruption:  func(i pebble.DataCorruptionInfo) { _ = p.Set(fmt.Errorf("index: %w", i.Details)) },
		},
	}
	x.full.listen(po.EventListener)
	// Pebble's default scheduler wakes up ten times a second to check whether more compactions are allowed. Their
	// number is fixed here, so it is enough to start the next one when one ends.
	po.Experimental.CompactionScheduler = pebble.NewConcurrencyLimitSchedulerWithNoPeriodicGrantingForTest()
	po.Levels[0].FilterPolicy = bloom.FilterPolicy(indexFilterBits)
	for i := range po.Levels[1:] {
		po.Levels[1+i].FilterPolicy = pebble.NoFilterPolicy // a lookup reads only one file per level
	}
	for i := range po.Levels { // checksums and scattered addresses do not compress
		po.Levels[i].Compression = func() *sstable.CompressionProfile { return sstable.NoCompression }
	}
	db, err := pebble.Open(dir, po)
	switch {
	case err == nil:
	case errors.Is(err, pebble.ErrDBDoesNotExist), pebble.IsCorruptionError(err):
		return nil, &extent.CorruptError{What: "index", Err: err}
	default:
		return nil, &IOError{Op: "index", Err: err}
	}
	x.DB = db
	x.full.opened.Store(true)
	return x, nil
}

// backgroundError handles failed flushes and compactions. A lack of space or file descriptors is waited out. Any other
// error means that the disk lost a write or a file of the index.
func (x *Index) backgroundError(err error) {
	if !isTransient(err) {
		_ = x.poison.Set(fmt.Errorf("index: %w", err))
	}
	time.Sleep(poisonedPause)
}

// Commit applies a batch, which is durable after Flush. Call CheckSpace first, unless the batch has only a few
// deletions.
func (x *Index) Commit(b *pebble.Batch) error {
	if err := x.DB.Apply(b, pebble.NoSync); err != nil {
		return x.poison.Set(fmt.Errorf("index: %w", err))
	}
	return nil
}

// Flush makes all batches durable. After ErrNoSpace they are not durable yet, but may become so at any time.
func (x *Index) Flush() error {
	last := x.full.flush.Load()
	done, err := x.DB.AsyncFlush()
	if err != nil {
		return x.poison.Set(fmt.Errorf("index: %w", err))
	}
	return x.await(done, last)
}

// Write applies a batch and makes it durable. ErrNoSpace means that it was not applied, because the file system was
// already full. Any other failure poisons the store, because the batch cannot be undone and might still become durable.
func (x *Index) Write(b *pebble.Batch) error {
	if err := x.CheckSpace(); err != nil {
		return err
	}
	if err := x.Commit(b); err != nil {
		return err
	}
	if err := x.Flush(); err != nil {
		return x.poison.Set(err)
	}
	return nil
}

// Change is like Write, for a batch that changes the value of one key, plus keys that are reachable only through that
// value. After ErrNoSpace the value is unchanged. Until the next Flush, however, the change may still take effect after
// a crash, so the blocks that the batch refers to must not be reused before the store is reopened.
func (x *Index) Change(key []byte, b *pebble.Batch) error {
	if err := x.CheckSpace(); err != nil {
		return err
	}
	old, err := x.Value(key)
	if err != nil {
		return err
	}
	if err := x.Commit(b); err != nil {
		return err
	}
	if err = x.Flush(); !errors.Is(err, ErrNoSpace) {
		return err
	}
	undo := x.DB.NewBatch()
	defer undo.Close() //nolint:errcheck // Close cannot fail here
	if old == nil {
		_ = undo.Delete(key, nil) // cannot fail on an in-memory batch
	} else {
		_ = undo.Set(key, old, nil)
	}
	return errors.Join(err, x.Commit(undo))
}

// Size returns the size of the index's files in bytes, or 0 if it is closed.
func (x *Index) Size() int64 {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if x.closed {
		return 0
	}
	return int64(x.DB.Metrics().DiskSpaceUsage())
}

// CacheCounts returns the hits and misses of the block cache, or 0 if the index is closed.
func (x *Index) CacheCounts() (hits, misses int64) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if x.closed {
		return 0, 0
	}
	m := x.DB.Metrics().BlockCache
	return m.Hits, m.Misses
}

// Close closes the index.
func (x *Index) Close() error {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.closed {
		return nil
	}
	x.closed = true
	x.full.opened.Store(false)
	return x.DB.Close()
}

// Leaf reads a leaf. It returns nil if there is none.
func (x *Index) Leaf(incarnation uint64, id extent.LeafID) (*extent.Leaf, error) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if x.closed {
		return nil, ErrClosed
	}
	var key [extent.LeafKeyLen]byte
	v, closer, err := x.DB.Get(extent.AppendLeafKey(key[:0], incarnation, id))
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, WrapIndex(err)
	}
	defer closer.Close() //nolint:errcheck // Close cannot fail here
	l := new(extent.Leaf)
	if err := l.Parse(v); err != nil {
		return nil, err
	}
	return l, nil
}

// FirstLeaf reads the first leaf of the same place, at or after id, for which skip returns false. It returns nil if
// there is none.
func (x *Index) FirstLeaf(incarnation uint64, id extent.LeafID, skip func(extent.LeafID) bool) (at extent.LeafID, l *extent.Leaf, err error) {
	from := extent.AppendLeafKey(nil, incarnation, id)
	last := extent.AppendLeafKey(nil, incarnation, id.Head())
	err = x.EachLeaf(from, append(last, 0), func(_ uint64, i extent.LeafID, found *extent.Leaf) error {
		if skip(i) {
			return nil
		}
		at, l = i, found // the iteration ends here, so found is not reused
		return errFound
	})
	if errors.Is(err, errFound) {
		err = nil
	}
	return at, l, err
}

// Snapshot returns a snapshot of the index.
func (x *Index) Snapshot() (*pebble.Snapshot, error) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if x.closed {
		return nil, ErrClosed
	}
	return x.DB.NewSnapshot(), nil
}

// Value returns a copy of a key's value, or nil if there is none.
func (x *Index) Value(key []byte) ([]byte, error) {
	v, closer, err := x.DB.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, WrapIndex(err)
	}
	defer closer.Close() //nolint:errcheck // Close cannot fail here
	return append([]byte{}, v...), nil
}

// EachLeaf is like the function EachLeaf, for callers that may race with Close.
func (x *Index) EachLeaf(from, to []byte, fn func(incarnation uint64, id extent.LeafID, l *extent.Leaf) error) error {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if x.closed {
		return ErrClosed
	}
	return EachLeaf(x.DB, from, to, fn)
}

// leafReader is a source of leaves: the Pebble store or a snapshot of it.
type leafReader interface {
	NewIter(o *pebble.IterOptions) (*pebble.Iterator, error)
}

// EachLeaf calls fn for the leaves with keys in [from, to), in order. The leaf is reused.
func EachLeaf(r leafReader, from, to []byte, fn func(incarnation uint64, id extent.LeafID, l *extent.Leaf) error) (err error) {
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return WrapIndex(err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	return eachLeafOf(it, fn)
}

// eachLeafOf calls fn for the leaves within the bounds of an iterator.
func eachLeafOf(it *pebble.Iterator, fn func(incarnation uint64, id extent.LeafID, l *extent.Leaf) error) error {
	var l extent.Leaf
	for ok := it.First(); ok; ok = it.Next() {
		incarnation, id, err := extent.ParseLeafKey(it.Key())
		if err != nil {
			return err
		}
		if err := l.Parse(it.Value()); err != nil {
			return err
		}
		if err := fn(incarnation, id, &l); err != nil {
			return err
		}
	}
	if err := it.Error(); err != nil {
		return WrapIndex(err)
	}
	return nil
}

// EachRecord calls fn for the copyset records, in order.
func (x *Index) EachRecord(fn func(id layout.CopysetID, r extent.Record) error) (err error) {
	it, err := x.DB.NewIter(&pebble.IterOptions{LowerBound: []byte{extent.KeyCopyset}, UpperBound: []byte{extent.KeyCopyset + 1}})
	if err != nil {
		return WrapIndex(err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		k := it.Key()
		if len(k) != extent.CopysetKeyLen {
			return &extent.CorruptError{What: fmt.Sprintf("index: key %x is not valid", k)}
		}
		r, err := extent.ParseRecord(it.Value())
		if err != nil {
			return err
		}
		if err := fn(extent.ParseCopysetKey(k), r); err != nil {
			return err
		}
	}
	if err := it.Error(); err != nil {
		return WrapIndex(err)
	}
	return nil
}

// EachIncarnation calls fn for the incarnations that have keys of a kind, in order.
func (x *Index) EachIncarnation(kind byte, fn func(incarnation uint64) error) (err error) {
	it, err := x.DB.NewIter(&pebble.IterOptions{LowerBound: []byte{kind}, UpperBound: []byte{kind + 1}})
	if err != nil {
		return WrapIndex(err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; {
		incarnation, err := extent.KeyIncarnation(it.Key())
		if err != nil {
			return err
		}
		if err := fn(incarnation); err != nil {
			return err
		}
		ok = it.SeekGE(extent.AppendIncarnationKey(nil, kind, incarnation+1))
	}
	if err := it.Error(); err != nil {
		return WrapIndex(err)
	}
	return nil
}

// EachVersions calls fn for the versions of the volumes of all incarnations, in order.
func (x *Index) EachVersions(fn func(incarnation uint64, v layout.VolumeID, n extent.Versions) error) (err error) {
	it, err := x.DB.NewIter(&pebble.IterOptions{LowerBound: []byte{extent.KeyVolume}, UpperBound: []byte{extent.KeyVolume + 1}})
	if err != nil {
		return WrapIndex(err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		incarnation, v, err := extent.ParseVersionsKey(it.Key())
		if err != nil {
			return err
		}
		n, err := extent.ParseVersions(it.Value())
		if err != nil {
			return err
		}
		if err := fn(incarnation, v, n); err != nil {
			return err
		}
	}
	if err := it.Error(); err != nil {
		return WrapIndex(err)
	}
	return nil
}

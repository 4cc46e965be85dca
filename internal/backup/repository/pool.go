package repository

import (
	"context"
	"hash/maphash"
	"runtime"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/semaphore"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/base/bulkcodec"
)

// MemoryDefault is the budget that keeps a worker below 512 MiB.
const MemoryDefault = 192 << 20

const (
	cacheMax = 40 << 20
	// sliceMemory is reserved for the indexes and tables of a running slice.
	sliceMemory = 8 << 20
	// batchSlack is the room in each half of a work buffer for tags, and for compression that does not pay.
	batchSlack = 64 << 10
	// decodeSlack is the spare capacity that lets the decompressor use its fastest copy loop.
	decodeSlack = 64
	codersMax   = 8
)

// Pool has the buffers and caches of a process. A slice waits until it gets the least that it needs, which is 32 MiB
// for a backup and 16 MiB otherwise. It takes more, up to about 100 MiB, while no other slice waits.
type Pool struct {
	memory *semaphore.Weighted
	// objects is the budget of getObject. It is separate, because a slice reads manifests while it holds memory.
	objects *semaphore.Weighted
	// packMax is the size limit of a pack, and batchMax that of the data in a work buffer.
	packMax, batchMax int
	packs, work       sync.Pool
	windows, small    sync.Pool
	// readPause is a field so that tests need not wait.
	readPause time.Duration
	// pendingRatio and smallIndexes are fields so that tests need no large indexes.
	pendingRatio, smallIndexes int64

	encoder *zstd.Encoder
	decoder *zstd.Decoder
	seed    maphash.Seed
	cache   cache
	// indexes and ranged are for ranged reads.
	indexes indexCache
	ranged  bulkcodec.Pool
}

// NewPool returns a pool whose buffers take at most memory bytes, or what one slice needs. Its caches take 40 MiB more.
func NewPool(memory int64) *Pool {
	p := &Pool{packMax: packMax, batchMax: volumeio.TransferMax, readPause: readPause, seed: maphash.MakeSeed()}
	p.pendingRatio = pendingRatio
	p.smallIndexes = smallIndexes
	p.memory = semaphore.NewWeighted(max(memory, p.backupSize()))
	p.objects = semaphore.NewWeighted(objectMemory)
	coders := min(runtime.GOMAXPROCS(0), codersMax)
	var err error
	p.encoder, err = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderCRC(false),
		zstd.WithEncoderConcurrency(coders), zstd.WithWindowSize(extentSize), zstd.WithZeroFrames(true))
	if err != nil {
		panic(err) // the options are constant
	}
	p.decoder, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(coders), zstd.WithDecodeAllCapLimit(true),
		zstd.WithDecoderMaxMemory(documentMax))
	if err != nil {
		panic(err)
	}
	return p
}

func (p *Pool) workSize() int { return 2 * (p.batchMax + batchSlack) }

// backupSize is what a slice of a backup reserves.
func (p *Pool) backupSize() int64 { return int64(sliceMemory + p.workSize() + p.packMax) }

// tryAcquire takes memory beyond a reservation, if another slice could still start. Slow slices must not hold it all.
func (p *Pool) tryAcquire(size int) bool {
	if !p.memory.TryAcquire(int64(size) + p.backupSize()) {
		return false
	}
	p.memory.Release(p.backupSize())
	return true
}

// key is a short substitute for an object name.
func (p *Pool) key(name string) uint64 { return maphash.String(p.seed, name) }

// buffers hands out buffers of one size to one slice. One buffer is reserved, so the slice can always go on.
type buffers struct {
	pool     *Pool
	free     *sync.Pool
	size     int
	reserved chan struct{}
}

// share is the part of the pool that one slice has reserved. packs is only for backups.
type share struct {
	work, packs buffers
	// The first of windows is not part of the budget, because only some slices of format 2 need it.
	windows buffers
	release func()
}

func (p *Pool) reserve(ctx context.Context, packs bool) (*share, error) {
	size := int64(sliceMemory + p.workSize())
	if packs {
		size += int64(p.packMax)
	}
	if err := p.memory.Acquire(ctx, size); err != nil {
		return nil, err
	}
	return &share{
		work:    buffers{p, &p.work, p.workSize(), make(chan struct{}, 1)},
		packs:   buffers{p, &p.packs, p.packMax, make(chan struct{}, 1)},
		windows: buffers{p, &p.windows, windowSize, make(chan struct{}, 1)},
		release: func() { p.memory.Release(size) },
	}, nil
}

// get returns a buffer with arbitrary content, which the caller owns until it calls put.
func (b *buffers) get(ctx context.Context) (buffer []byte, put func(), err error) {
	extra := false
	select {
	case b.reserved <- struct{}{}:
	default:
		extra = b.pool.tryAcquire(b.size)
		if !extra {
			select {
			case b.reserved <- struct{}{}:
			case <-ctx.Done():
				return nil, nil, context.Cause(ctx)
			}
		}
	}
	held, ok := b.free.Get().(*[]byte)
	if !ok {
		held = new(make([]byte, b.size))
	}
	return *held, func() {
		b.free.Put(held)
		if extra {
			b.pool.memory.Release(int64(b.size))
		} else {
			<-b.reserved
		}
	}, nil
}

// cache keeps what was read from immutable objects. It evicts at random, which suits repeated scans of more than fits.
type cache struct {
	mu      sync.Mutex
	entries map[cacheKey]cacheEntry
	size    int
}

type cacheKey struct {
	repository [idSize]byte
	name       string
}

type cacheEntry struct {
	value any // never modified
	size  int
}

func cached[T any](r *Repository, name string) (T, bool) {
	c := &r.pool.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	value, ok := c.entries[cacheKey{r.id, name}].value.(T)
	return value, ok
}

// remember caches a value of about size bytes.
func (r *Repository) remember(name string, value any, size int) {
	const entryOverhead = 320
	c := &r.pool.cache
	key := cacheKey{r.id, name}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[cacheKey]cacheEntry{}
	}
	c.size += size + entryOverhead - c.entries[key].size
	c.entries[key] = cacheEntry{value, size + entryOverhead}
	for key, entry := range c.entries {
		if c.size <= cacheMax {
			break
		}
		c.size -= entry.size
		delete(c.entries, key)
	}
}

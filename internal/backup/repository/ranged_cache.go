package repository

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sync/semaphore"
)

const (
	// indexCacheMax bounds the indexes that ranged reads keep, in bytes. That is about 20 full slices.
	indexCacheMax = 48 << 20
	// indexLoadsMax is the number of indexes of a repository that ranged reads load at a time.
	indexLoadsMax = 4
	// downloadMemory bounds the downloads of a repository's urgent ranged reads, and separately of its others, in bytes.
	downloadMemory = 16 << 20
	// damageLife is how long ranged reads believe that an index is damaged, before they try it again.
	damageLife = time.Minute
)

// indexCache holds the indexes that ranged reads have used last.
type indexCache struct {
	mu sync.Mutex
	// entries has the most recent one last.
	entries []*cachedIndex
	budgets map[[idSize]byte]*budgets
}

// budgets limit the ranged reads of one repository, so that one that hangs does not delay the others.
type budgets struct{ indexes, urgent, background *semaphore.Weighted }

func (c *indexCache) budgetsOf(repository [idSize]byte) *budgets {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.budgets == nil {
		c.budgets = map[[idSize]byte]*budgets{}
	}
	if c.budgets[repository] == nil {
		c.budgets[repository] = &budgets{semaphore.NewWeighted(indexLoadsMax), semaphore.NewWeighted(downloadMemory), semaphore.NewWeighted(downloadMemory)}
	}
	return c.budgets[repository]
}

type cachedIndex struct {
	key cacheKey
	// loaded is closed when the other fields are set.
	loaded chan struct{}
	index  *index
	err    error
	at     time.Time
	size   int
}

// sharedIndex is readIndex for a slice that has data, with a cache. Concurrent calls load an index once. ErrDamaged does not stand for
// a deletion. The caller must not modify the result.
func (r *Repository) sharedIndex(ctx context.Context, m *manifest, slice uint32) (*index, error) {
	ref, _ := m.slice(slice)
	c := &r.pool.indexes
	for {
		e, missing := c.use(cacheKey{r.id, ref.Index})
		if missing {
			x, err := r.loadIndex(ctx, m, slice)
			c.store(e, x, err)
			return x, err
		}
		select {
		case <-e.loaded:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
		if e.err == nil || errors.Is(e.err, ErrDamaged) { // any other error may be that of the loader's context or credentials
			return e.index, e.err
		}
	}
}

func (r *Repository) loadIndex(ctx context.Context, m *manifest, slice uint32) (*index, error) {
	loads := r.pool.indexes.budgetsOf(r.id).indexes
	if err := loads.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer loads.Release(1)
	x, err := r.readIndex(withFreshVerdicts(ctx), m, slice)
	if err != nil {
		return nil, r.explain(ctx, m.Ref, err)
	}
	return x, nil
}

// use returns the entry of an index, and whether the caller has to load it.
func (c *indexCache) use(key cacheKey) (*cachedIndex, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.IndexFunc(c.entries, func(e *cachedIndex) bool { return e.key == key }); i >= 0 {
		e := c.entries[i]
		c.entries = slices.Delete(c.entries, i, i+1)
		if e.err == nil || time.Since(e.at) < damageLife {
			c.entries = append(c.entries, e)
			return e, false
		}
	}
	e := &cachedIndex{key: key, loaded: make(chan struct{})}
	c.entries = append(c.entries, e)
	return e, true
}

// store completes an entry, and evicts the oldest others that no longer fit.
func (c *indexCache) store(e *cachedIndex, x *index, err error) {
	size := x.memory()
	c.mu.Lock()
	defer c.mu.Unlock()
	e.index, e.err, e.at, e.size = x, err, time.Now(), size
	close(e.loaded)
	total := 0
	for _, other := range c.entries {
		total += other.size
	}
	c.entries = slices.DeleteFunc(c.entries, func(other *cachedIndex) bool {
		if other == e {
			return err != nil && !errors.Is(err, ErrDamaged)
		}
		evict := total > indexCacheMax && other.size > 0
		if evict {
			total -= other.size
		}
		return evict
	})
}

// memory estimates the size of an index, which may be nil.
func (x *index) memory() int {
	const packMemory = 256
	size := int(unsafe.Sizeof(index{}))
	if x == nil {
		return size
	}
	for _, e := range x {
		if e != nil {
			size += int(unsafe.Sizeof(*e)) + cap(e.pieces)*int(unsafe.Sizeof(piece{}))
		}
	}
	return size + packMemory*len(x.packUse())
}

// DropIndexes frees the indexes that ranged reads have cached.
func (p *Pool) DropIndexes() {
	p.indexes.mu.Lock()
	defer p.indexes.mu.Unlock()
	p.indexes.entries = nil
}

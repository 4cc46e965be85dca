package auth

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const (
	// anonymousTTL is how long an anonymous caller is remembered. anonymousStep is the minimum time between two updates
	// of its record.
	anonymousTTL, anonymousStep = 24 * time.Hour, time.Hour
	// anonymousMax bounds the stored anonymous callers. At the limit the oldest is evicted.
	anonymousMax = 100
)

// AnonymousCallers tracks the addresses from which administrators call a mixed cluster without a certificate or token.
// Closing the cluster would lock their scripts out.
type AnonymousCallers struct {
	c *Credentials
	// last has the stored time of each address's last call, in Unix milliseconds. The Writer's lock guards it.
	last map[string]int64

	mu sync.Mutex
	// news has the calls that are not stored yet. 0 means that the address has since presented a certificate or token.
	news map[string]int64
}

// Observe records an administrator's call. It does not wait for etcd.
func (ss *AnonymousCallers) Observe(address string, stranger bool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if _, known := ss.news[address]; !known && len(ss.news) >= anonymousMax {
		return
	}
	ss.news[address] = 0
	if stranger {
		ss.news[address] = ss.c.o.Now().UnixMilli()
	}
}

func (ss *AnonymousCallers) unrecorded() map[string]int64 {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	return maps.Clone(ss.news)
}

// step stores the calls that are not stored yet.
func (ss *AnonymousCallers) step(ctx context.Context) error {
	for address, at := range ss.unrecorded() {
		if err := ss.c.update(ctx, func(x *metastore.Tx) error { ss.record(x, address, at); return nil }); err != nil {
			return err
		}
		ss.mu.Lock()
		if ss.news[address] == at {
			delete(ss.news, address)
		}
		ss.mu.Unlock()
	}
	return nil
}

func (ss *AnonymousCallers) record(x *metastore.Tx, address string, at int64) {
	forget := func(address string) {
		x.Delete(anonymousTable, address)
		x.Apply(func() { delete(ss.last, address) })
	}
	last, known := ss.last[address]
	switch {
	case at == 0 && known:
		forget(address)
	case at-last > anonymousStep.Milliseconds():
		if !known && len(ss.last) >= anonymousMax {
			forget(slices.MinFunc(slices.Collect(maps.Keys(ss.last)), func(a, b string) int { return cmp.Compare(ss.last[a], ss.last[b]) }))
		}
		x.Put(anonymousTable, address, at)
		x.Apply(func() { ss.last[address] = at })
	}
}

// List describes the anonymous callers of the last day, sorted.
func (ss *AnonymousCallers) List() (out []string) {
	news := ss.unrecorded()
	ss.c.mu.RLock()
	all := maps.Clone(ss.last)
	ss.c.mu.RUnlock()
	maps.Copy(all, news)
	for address, at := range all {
		if ss.c.o.Now().Sub(time.UnixMilli(at)) < anonymousTTL+anonymousStep {
			out = append(out, fmt.Sprintf("an administrator at %s (on %s UTC)", address, date(at)))
		}
	}
	slices.Sort(out)
	return out
}

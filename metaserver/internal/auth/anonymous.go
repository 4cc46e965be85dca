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
	// anonymousTTL is for how long a stranger counts, and anonymousStep the time between two records of one.
	anonymousTTL, anonymousStep = 24 * time.Hour, time.Hour
	// anonymousMax bounds the strangers on record. The oldest one makes room.
	anonymousMax = 100
)

// AnonymousCallers are the addresses from which administrators call a mixed cluster without a certificate or token. A closed
// cluster would lock their scripts out.
type AnonymousCallers struct {
	c *Credentials
	// last has the time of the last call on record, in milliseconds since 1970. The Writer's lock guards it.
	last map[string]int64

	mu sync.Mutex
	// news has the calls that are not on record yet; 0: the address has shown a certificate or token since.
	news map[string]int64
}

// Observe notes the call of an administrator. It does not wait for etcd.
func (ss *AnonymousCallers) Observe(address string, stranger bool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if _, known := ss.news[address]; !known && len(ss.news) >= anonymousMax {
		return
	}
	if ss.news[address] = 0; stranger {
		ss.news[address] = ss.c.o.Now().UnixMilli()
	}
}

func (ss *AnonymousCallers) unrecorded() map[string]int64 {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	return maps.Clone(ss.news)
}

// step puts the news on record.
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

// List names the strangers of the last day, in order.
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

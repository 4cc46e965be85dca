package login

import (
	"container/list"
	"fmt"
	"sync"
	"time"
)

// BackoffConfig sets the limits and delays of a Backoff.
type BackoffConfig struct {
	// AddressFree and NameFree are the numbers of failures of an address and of an initiator name that cause no delay.
	// Both are at least 1.
	AddressFree, NameFree int
	// Base is the first delay, and Max the longest.
	Base, Max time.Duration
	// Forget is how long an entry is kept after its last failure, and how long trust lasts.
	Forget time.Duration
	// Entries bounds each of the three tables.
	Entries int
}

// DefaultBackoff returns a configuration that is lenient enough for an administrator who mistypes a secret.
func DefaultBackoff() BackoffConfig {
	return BackoffConfig{AddressFree: 32, NameFree: 8, Base: time.Second, Max: time.Minute, Forget: time.Hour, Entries: 4096}
}

// Validate returns an error for the first invalid value.
func (c *BackoffConfig) Validate() error {
	for _, f := range []struct {
		name      string
		v, lo, hi int64
	}{
		{"AddressFree", int64(c.AddressFree), 1, 1 << 30},
		{"NameFree", int64(c.NameFree), 1, 1 << 30},
		{"Base", int64(c.Base), int64(time.Millisecond), int64(time.Hour)},
		{"Max", int64(c.Max), int64(c.Base), int64(time.Hour)},
		{"Forget", int64(c.Forget), int64(c.Max), int64(7 * 24 * time.Hour)},
		{"Entries", int64(c.Entries), 1, 1 << 20},
	} {
		if f.v < f.lo || f.v > f.hi {
			return fmt.Errorf("login: backoff %s is %d, must be %d to %d", f.name, f.v, f.lo, f.hi)
		}
	}
	return nil
}

// origin is an initiator name and the address that it was used from.
type origin struct{ address, name string }

// Backoff delays initiators that repeatedly fail to authenticate. The caller passes the time. It is safe for concurrent
// use.
//
// Each failure counts against its source address and against the initiator name. The first few failures are free. Each
// further one doubles the time for which logins are refused:
//
//	failures   free   free+1   free+2   free+3   …
//	delay      0      Base     2·Base   4·Base   … Max
//
// An attacker must not be able to lock out a host by failing under its name, or from behind the same NAT:
//
//   - A name's delay applies only to addresses that have failures themselves.
//   - A pair (address, name) that has succeeded is trusted: only its own failures count against it.
//
// All three tables are bounded and evict the least recently used entry.
type Backoff struct {
	cfg BackoffConfig
	mu  struct {
		sync.Mutex
		addresses, names *failureTable[string]
		trusted          *failureTable[origin]
	}
}

// NewBackoff returns an empty Backoff. cfg must be valid.
func NewBackoff(cfg BackoffConfig) *Backoff {
	t := &Backoff{cfg: cfg}
	t.mu.addresses = newFailureTable[string](cfg.Entries)
	t.mu.names = newFailureTable[string](cfg.Entries)
	t.mu.trusted = newFailureTable[origin](cfg.Entries)
	return t
}

// Wait returns how much longer logins with this name from this address should be refused, or 0.
func (t *Backoff) Wait(now time.Time, address, name string) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.mu.trusted.find(origin{address, name}, now, t.cfg.Forget); e != nil {
		return t.left(e, t.cfg.NameFree, now)
	}
	from := t.mu.addresses.find(address, now, t.cfg.Forget)
	if from == nil {
		return 0
	}
	wait := t.left(from, t.cfg.AddressFree, now)
	if e := t.mu.names.find(name, now, t.cfg.Forget); e != nil {
		wait = max(wait, t.left(e, t.cfg.NameFree, now))
	}
	return wait
}

// left returns the remaining wait of e.
func (t *Backoff) left(e *failureCount, free int, now time.Time) time.Duration {
	over := e.failures - free
	if over <= 0 {
		return 0
	}
	wait := t.cfg.Max
	if over <= 20 { // 2^20 is more than an hour of milliseconds
		wait = min(wait, t.cfg.Base<<(over-1))
	}
	return max(0, wait-now.Sub(e.last))
}

// Failed counts a failure.
func (t *Backoff) Failed(now time.Time, address, name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.mu.trusted.find(origin{address, name}, now, t.cfg.Forget); e != nil {
		e.fail(now)
		return
	}
	t.mu.addresses.touch(address, now, t.cfg.Forget).fail(now)
	t.mu.names.touch(name, now, t.cfg.Forget).fail(now)
}

// Succeeded makes (address, name) trusted and forgets its failures.
func (t *Backoff) Succeeded(now time.Time, address, name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	*t.mu.trusted.touch(origin{address, name}, now, t.cfg.Forget) = failureCount{last: now}
}

// Len returns the number of entries in all tables.
func (t *Backoff) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.mu.addresses.at) + len(t.mu.names.at) + len(t.mu.trusted.at)
}

// failureCount is the record of an address, a name or a pair.
type failureCount struct {
	failures int
	last     time.Time // of the last failure, or of the success that made it trusted
}

// fail counts a failure.
func (e *failureCount) fail(now time.Time) {
	if e.failures < 1<<30 {
		e.failures++
	}
	e.last = now
}

// failureTable is an LRU table of failure counts.
type failureTable[K comparable] struct {
	limit int
	at    map[K]*list.Element
	order *list.List // of *failureEntry[K], most recently used first
}

type failureEntry[K comparable] struct {
	key K
	failureCount
}

func newFailureTable[K comparable](limit int) *failureTable[K] {
	return &failureTable[K]{limit: limit, at: map[K]*list.Element{}, order: list.New()}
}

// find returns the entry for a key, or nil if there is none or it is older than forget.
func (r *failureTable[K]) find(key K, now time.Time, forget time.Duration) *failureCount {
	el := r.at[key]
	if el == nil {
		return nil
	}
	k := el.Value.(*failureEntry[K])
	if now.Sub(k.last) >= forget {
		r.drop(el)
		return nil
	}
	return &k.failureCount
}

// touch returns the entry for a key, creating it if needed, and marks it as most recently used.
func (r *failureTable[K]) touch(key K, now time.Time, forget time.Duration) *failureCount {
	if r.find(key, now, forget) == nil {
		if len(r.at) >= r.limit {
			r.drop(r.order.Back())
		}
		r.at[key] = r.order.PushFront(&failureEntry[K]{key: key, failureCount: failureCount{last: now}})
	}
	el := r.at[key]
	r.order.MoveToFront(el)
	return &el.Value.(*failureEntry[K]).failureCount
}

func (r *failureTable[K]) drop(el *list.Element) {
	delete(r.at, el.Value.(*failureEntry[K]).key)
	r.order.Remove(el)
}

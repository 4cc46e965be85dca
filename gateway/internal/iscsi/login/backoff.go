package login

import (
	"container/list"
	"fmt"
	"sync"
	"time"
)

// BackoffConfig sets the limits and delays of a Backoff.
type BackoffConfig struct {
	// Free is the number of failures that cause no delay, at least 1.
	Free int
	// PerAddress is the number of different failing logins of an address that are counted separately, at least 1.
	PerAddress int
	// Base is the first delay, and Max the longest.
	Base, Max time.Duration
	// Forget is how long an entry is kept after its last failure, and how long trust lasts.
	Forget time.Duration
	// Entries bounds each of the three tables.
	Entries int
}

// DefaultBackoff returns a configuration that is lenient enough for an administrator who mistypes a secret.
func DefaultBackoff() BackoffConfig {
	return BackoffConfig{Free: 8, PerAddress: 256, Base: time.Second, Max: time.Minute, Forget: time.Hour, Entries: 4096}
}

// Validate returns an error for the first invalid value.
func (c *BackoffConfig) Validate() error {
	for _, f := range []struct {
		name      string
		v, lo, hi int64
	}{
		{"Free", int64(c.Free), 1, 1 << 30},
		{"PerAddress", int64(c.PerAddress), 1, 1 << 20},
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

// Attempt identifies the logins whose failures are counted together.
type Attempt struct {
	Address, Initiator string
	Target             string // empty for discovery
	// Binding changes when the initiator is bound again, so that failures with an earlier secret do not count.
	Binding uint64
}

// Backoff delays initiators that repeatedly fail to authenticate. The caller passes the time. It is safe for concurrent
// use.
//
// Each Attempt has its own count, so a wrong secret delays no other login. The first few failures are free. Each further
// one doubles the time for which logins are refused:
//
//	failures   free   free+1   free+2   free+3   …
//	delay      0      Base     2·Base   4·Base   … Max
//
// A wildcard entry lets an attacker choose a new name for each guess. So an address gets only PerAddress counts, and no
// count is evicted to make room for another. The attempts that get none share one count for their address. An attempt
// that has succeeded is trusted: it always has its own count.
type Backoff struct {
	cfg BackoffConfig
	mu  struct {
		sync.Mutex
		// The keys of shared have only an address.
		trusted, failing, shared *failureTable
	}
}

// NewBackoff returns an empty Backoff. cfg must be valid.
func NewBackoff(cfg BackoffConfig) *Backoff {
	t := &Backoff{cfg: cfg}
	t.mu.trusted = newFailureTable(cfg.Entries)
	t.mu.failing = newFailureTable(cfg.Entries)
	t.mu.shared = newFailureTable(cfg.Entries)
	return t
}

// placeLocked returns the table and the key under which the failures of a are counted.
func (t *Backoff) placeLocked(now time.Time, a Attempt) (*failureTable, Attempt) {
	trusted := t.mu.trusted
	failing := t.mu.failing
	shared := t.mu.shared
	for _, table := range []*failureTable{trusted, failing, shared} {
		table.expire(now.Add(-t.cfg.Forget))
	}
	room := len(failing.at) < failing.limit && failing.perAddress[a.Address] < t.cfg.PerAddress
	switch {
	case trusted.find(a) != nil:
		return trusted, a
	case failing.find(a) != nil, room:
		return failing, a
	}
	return shared, Attempt{Address: a.Address}
}

// Wait returns how much longer an attempt should be refused, or 0.
func (t *Backoff) Wait(now time.Time, a Attempt) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	table, key := t.placeLocked(now, a)
	e := table.find(key)
	if e == nil || e.failures <= t.cfg.Free {
		return 0
	}
	wait := t.cfg.Max
	if over := e.failures - t.cfg.Free; over <= 20 { // 2^20 is more than an hour of milliseconds
		wait = min(wait, t.cfg.Base<<(over-1))
	}
	return max(0, wait-now.Sub(e.last))
}

// Failed counts a failure.
func (t *Backoff) Failed(now time.Time, a Attempt) {
	t.mu.Lock()
	defer t.mu.Unlock()
	table, key := t.placeLocked(now, a)
	e := table.touch(key, now)
	e.failures = min(e.failures+1, 1<<30)
}

// Succeeded makes an attempt trusted and forgets its failures.
func (t *Backoff) Succeeded(now time.Time, a Attempt) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if el := t.mu.failing.at[a]; el != nil {
		t.mu.failing.drop(el)
	}
	t.mu.trusted.touch(a, now).failures = 0
}

// failureCount is an entry of a failureTable.
type failureCount struct {
	key      Attempt
	failures int
	last     time.Time // of the last failure, or of the success that made it trusted
}

// failureTable is an LRU table of failure counts.
type failureTable struct {
	limit      int
	at         map[Attempt]*list.Element
	order      *list.List     // of *failureCount, the latest first
	perAddress map[string]int // the number of entries
}

func newFailureTable(limit int) *failureTable {
	return &failureTable{limit: limit, at: map[Attempt]*list.Element{}, order: list.New(), perAddress: map[string]int{}}
}

// find returns the entry for a key, or nil.
func (r *failureTable) find(key Attempt) *failureCount {
	el := r.at[key]
	if el == nil {
		return nil
	}
	return el.Value.(*failureCount)
}

// touch returns the entry for a key, creating it if needed, and makes it the latest.
func (r *failureTable) touch(key Attempt, now time.Time) *failureCount {
	if r.at[key] == nil {
		if len(r.at) >= r.limit {
			r.drop(r.order.Back())
		}
		r.at[key] = r.order.PushFront(&failureCount{key: key})
		r.perAddress[key.Address]++
	}
	r.order.MoveToFront(r.at[key])
	e := r.find(key)
	e.last = now
	return e
}

// expire drops the entries that were not touched after cutoff.
func (r *failureTable) expire(cutoff time.Time) {
	for r.order.Len() > 0 && !r.order.Back().Value.(*failureCount).last.After(cutoff) {
		r.drop(r.order.Back())
	}
}

func (r *failureTable) drop(el *list.Element) {
	key := r.order.Remove(el).(*failureCount).key
	delete(r.at, key)
	r.perAddress[key.Address]--
	if r.perAddress[key.Address] == 0 {
		delete(r.perAddress, key.Address)
	}
}

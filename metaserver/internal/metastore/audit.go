package metastore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/iolock"
)

// The audit log stores one record per entry in auditTable, and its auditEnd under the same name in idsTable.
const auditTable = "audit"

// auditLife is the age at which an entry of the audit log is deleted. Nothing deletes one earlier.
const auditLife = 90 * 24 * time.Hour

// Entry is an entry of the audit log; metav1.AuditEntry explains the fields.
type Entry struct {
	Number     uint64 `json:"number"`
	TimeUnixMs int64  `json:"time_unix_ms"`
	Caller     string `json:"caller"`
	Address    string `json:"address"`
	Call       string `json:"call"`
	Request    string `json:"request"`
	// Uptime is the cluster's when the entry was stored. The previous release omits it.
	Uptime time.Duration `json:"uptime,omitempty"`

	// Limited means that the call is rejected if its caller has used up its share of the log. Throttled means that the
	// call also counts against throttledMax.
	Limited   bool `json:"-"`
	Throttled bool `json:"-"`
}

// auditKey is the context key of a call's entry. The holder of the Store's turn owns the entry, which gets its number
// when it is stored.
type auditKey struct{}

// WithEntry returns a context whose first commit also stores an audit entry, atomically with the change. If e is nil,
// no commit stores an entry.
func WithEntry(ctx context.Context, e *Entry) context.Context {
	return context.WithValue(ctx, auditKey{}, e)
}

// EntryOf returns the entry of a context, or nil. A call may change its entry before its first commit.
func EntryOf(ctx context.Context) *Entry {
	e, _ := ctx.Value(auditKey{}).(*Entry)
	return e
}

// CallerOf returns the caller in the entry of a context, or "" if there is no entry.
func CallerOf(ctx context.Context) string {
	if e := EntryOf(ctx); e != nil {
		return e.Caller
	}
	return ""
}

// auditEnd is the record with the number and the uptime of the last entry.
type auditEnd struct {
	Last   uint64        `json:"last_entry"`
	Uptime time.Duration `json:"uptime,omitempty"`
}

func entryKey(number uint64) string { return fmt.Sprintf("%016x", number) }

// Audit is the audit log.
type Audit struct {
	s *Store
	// last is the number of the last entry. The holder of the Store's turn writes it.
	last  atomic.Uint64
	space auditSpace

	// scan is held while old entries are counted. space does not yet include the entries numbered up to uncounted.
	scan      iolock.Mutex
	uncounted uint64
}

// Load finds the last entry. It is called at the start of a term and after a restore.
func (a *Audit) Load(ctx context.Context) error {
	end, err := LoadIDs(ctx, a.s, auditTable, auditEnd{})
	a.scan.Lock()
	defer a.scan.Unlock()
	a.last.Store(end.next.Last)
	a.s.Uptime.AtLeast(end.next.Uptime)
	a.uncounted = end.next.Last
	a.space.reset(a.s.o.AuditMax)
	return err
}

// join returns b with the entry of ctx added, and a function to call with the result of the commit. It fails if the
// entry's caller is over a limit. The turn must be held.
func (a *Audit) join(ctx context.Context, b *Batch) (_ *Batch, done func(error), _ error) {
	e := EntryOf(ctx)
	if e == nil || e.Number != 0 {
		return b, func(error) {}, nil
	}
	if err := a.space.admit(e, time.Now()); err != nil {
		return nil, nil, err
	}
	with := &Batch{ops: slices.Clone(b.ops)}
	entry := *e
	entry.Number = a.last.Load() + 1
	entry.Uptime = a.s.Uptime.Now()
	with.Put(auditTable, entryKey(entry.Number), entry)
	with.Put(idsTable, auditTable, auditEnd{entry.Number, entry.Uptime})
	return with, func(err error) {
		switch {
		case err == nil:
			e.Number = a.last.Add(1)
			a.space.stored(e)
			a.s.o.Log.Info("audit", e.fields()...)
		case Final(err):
			a.s.o.Log.Warn("audit: the term ended, and the change may or may not be stored", e.fields()...)
		}
	}, nil
}

// fields returns the entry as log fields. The number is 0 until the entry is stored.
func (e *Entry) fields() []zap.Field {
	return []zap.Field{
		zap.Uint64("number", e.Number), zap.String("caller", e.Caller), zap.String("from", e.Address), zap.String("call", e.Call),
		zap.String("request", e.Request),
	}
}

// Note stores the entry of a call that changes no metadata. The call must not proceed after an error. If etcd rejects
// changes, the entry waits in the Backlog and the call proceeds, because that is when a backup is needed most.
func (a *Audit) Note(ctx context.Context) error {
	err := a.s.write(WithRequest(ctx, ""), &Batch{})
	e := EntryOf(ctx)
	if e == nil || !errors.As(err, new(*RefusedError)) {
		return err
	}
	if !a.s.o.Backlog.add(*e) && e.Limited {
		return err
	}
	a.s.o.Log.Warn("audit: etcd rejected the entry for now", append(e.fields(), zap.Error(err))...)
	return nil
}

// read returns the first page of the entries numbered first to last.
func (a *Audit) read(ctx context.Context, first, last uint64) ([]Entry, error) {
	prefix := a.s.key(auditTable) + "/"
	page, err := a.s.page(ctx, prefix+entryKey(first), prefix+entryKey(last+1), 0)
	if err != nil {
		return nil, fmt.Errorf("metastore: reading the audit log: %w", err)
	}
	out := make([]Entry, len(page.Kvs))
	for n, kv := range page.Kvs {
		if err := Decode(kv.Value, &out[n]); err != nil {
			return nil, fmt.Errorf("metastore: record %s: %w", kv.Key, err)
		}
	}
	return out, nil
}

// Each calls f for the entries numbered less than below (0 means all), newest first, until f returns false.
func (a *Audit) Each(ctx context.Context, below uint64, f func(*Entry) bool) error {
	last := a.last.Load()
	if below > 0 {
		last = min(last, below-1)
	}
	for last > 0 {
		rest := last - min(last, pageRecords)
		page, err := a.read(ctx, rest+1, last)
		if err == nil && len(page) == 0 {
			rest, err = a.skipGap(ctx, rest)
		}
		if err != nil {
			return err
		}
		for _, e := range slices.Backward(page) {
			if !f(&e) {
				return nil
			}
		}
		last = rest
	}
	return nil
}

// count adds the entries of earlier terms to the space in use. The start of a term does not wait for it.
func (a *Audit) count(ctx context.Context) error {
	a.scan.Lock()
	defer a.scan.Unlock()
	if a.uncounted == 0 {
		return nil
	}
	err := a.Each(ctx, a.uncounted+1, func(e *Entry) bool {
		a.space.add(e.Caller, e.size())
		a.uncounted = e.Number - 1
		return true
	})
	if err == nil {
		a.uncounted = 0
	}
	return err
}

// age returns the age of an entry. Only one without an uptime depends on the wall clock.
func (a *Audit) age(e *Entry, now time.Time) time.Duration {
	if e.Uptime == 0 {
		return now.Sub(time.UnixMilli(e.TimeUnixMs))
	}
	return a.s.Uptime.Now() - e.Uptime
}

// Expire deletes the entries that are older than auditLife, oldest first.
func (a *Audit) Expire(ctx context.Context, now time.Time) error {
	if err := a.count(ctx); err != nil {
		return err
	}
	for {
		page, err := a.read(ctx, 0, a.last.Load())
		if err != nil {
			return err
		}
		var b Batch
		for _, e := range page {
			if b.Len() == BatchMax || a.age(&e, now) <= auditLife {
				break
			}
			b.Delete(auditTable, entryKey(e.Number))
		}
		if err := a.s.Commit(ctx, &b); err != nil {
			return err
		}
		for _, e := range page[:b.Len()] {
			a.space.add(e.Caller, -e.size())
		}
		if b.Len() < BatchMax {
			return nil
		}
	}
}

// Run counts the entries of earlier terms and flushes the Backlog, until ctx is done or the Store becomes unusable.
func (a *Audit) Run(ctx context.Context) error {
	step := func(ctx context.Context) error {
		_ = a.count(ctx) // the next step continues
		return a.s.o.Backlog.store(ctx, a.s)
	}
	return Loop{Every: problemEvery, StepFirst: true, Step: step}.Run(ctx)
}

package metastore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

// The audit log has a record for each entry in auditTable, and its auditEnd under the same name in idsTable.
const auditTable = "audit"

const (
	// AuditMax bounds the entries of the audit log.
	AuditMax = 100_000
	// AuditLife bounds their age.
	AuditLife = 90 * 24 * time.Hour
)

// Entry is an entry of the audit log; metav1.AuditEntry explains the fields.
type Entry struct {
	Number     uint64 `json:"number"`
	TimeUnixMs int64  `json:"time_unix_ms"`
	Caller     string `json:"caller"`
	Address    string `json:"address"`
	Call       string `json:"call"`
	Request    string `json:"request"`
}

// auditKey is the context key of a call's entry. The holder of the Store's turn owns the entry. It has a number once
// it is stored.
type auditKey struct{}

// WithEntry returns a context whose first commit also stores an entry of the audit log. So neither the change nor the
// entry is there alone. With a nil entry no commit stores one.
func WithEntry(ctx context.Context, e *Entry) context.Context {
	return context.WithValue(ctx, auditKey{}, e)
}

// CallerOf returns the caller in the entry of a context, empty without an entry.
func CallerOf(ctx context.Context) string {
	if e, _ := ctx.Value(auditKey{}).(*Entry); e != nil {
		return e.Caller
	}
	return ""
}

// auditEnd is the record with the number of the last entry.
type auditEnd struct {
	Last uint64 `json:"last_entry"`
}

func entryKey(number uint64) string { return fmt.Sprintf("%016x", number) }

// Audit is the audit log.
type Audit struct {
	s *Store
	// last is the number of the last entry. The holder of the Store's turn writes it.
	last atomic.Uint64
}

// Load finds the last entry, at the begin of a term and after a restore.
func (a *Audit) Load(ctx context.Context) error {
	end, err := LoadIDs(ctx, a.s, auditTable, auditEnd{})
	a.last.Store(end.next.Last)
	return err
}

// join returns b with the entry of ctx, and a function to call when that is stored. The caller holds the turn.
func (a *Audit) join(ctx context.Context, b *Batch) (_ *Batch, stored func()) {
	e, _ := ctx.Value(auditKey{}).(*Entry)
	if e == nil || e.Number != 0 {
		return b, func() {}
	}
	with, entry := &Batch{ops: slices.Clone(b.ops)}, *e
	entry.Number = a.last.Load() + 1
	with.Put(auditTable, entryKey(entry.Number), entry)
	if entry.Number > AuditMax {
		with.Delete(auditTable, entryKey(entry.Number-AuditMax))
	}
	with.Put(idsTable, auditTable, auditEnd{entry.Number})
	return with, func() { e.Number = a.last.Add(1) }
}

// Note stores the entry of a call that changes no record. A full etcd does not hinder such a call: a backup is
// needed most then.
func (a *Audit) Note(ctx context.Context) error {
	if err := a.s.write(WithRequest(ctx, ""), &Batch{}); !errors.As(err, new(*RefusedError)) {
		return err
	}
	return nil
}

// read returns the first page of the entries from one number up to another.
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

// Each calls f for the entries below a number (0: all), the newest first, until f returns false.
func (a *Audit) Each(ctx context.Context, below uint64, f func(*Entry) bool) error {
	last := a.last.Load()
	if below > 0 {
		last = min(last, below-1)
	}
	for last > 0 {
		rest := last - min(last, pageRecords)
		page, err := a.read(ctx, rest+1, last)
		if err != nil || len(page) == 0 {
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

// Expire deletes the entries that are older than AuditLife, from the oldest on.
func (a *Audit) Expire(ctx context.Context, now time.Time) error {
	for {
		page, err := a.read(ctx, 0, a.last.Load())
		var b Batch
		for _, e := range page {
			if b.Len() == BatchMax || now.Sub(time.UnixMilli(e.TimeUnixMs)) <= AuditLife {
				break
			}
			b.Delete(auditTable, entryKey(e.Number))
		}
		if err = cmp.Or(err, a.s.Commit(ctx, &b)); err != nil || b.Len() < BatchMax {
			return err
		}
	}
}

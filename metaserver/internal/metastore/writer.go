package metastore

import (
	"context"
	"sync"

	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// Writer changes records and the in-memory state that mirrors them, one change at a time.
//
// A change holds the turn from reading the state until the etcd transaction ends. It then takes the lock briefly to
// update memory, so no goroutine waits for etcd under the lock. Lock order: turn, then lock.
//
// Several components can share one Writer. A transaction can then change the records of all of them, and a reader that
// holds the lock sees them in a consistent state. An in-memory record is replaced, never modified in place, so the
// records that a reader obtained under the lock stay consistent.
type Writer struct {
	// RWMutex guards the state in memory.
	sync.RWMutex
	store *Store
	// turn is the token that serializes changes.
	turn chan struct{}
	// changed is called after each change that is not Quiet.
	changed func()
}

// NewWriter returns a Writer for a Store. changed is called after each change that is not Quiet, and must not block.
func NewWriter(s *Store, changed func()) *Writer {
	w := &Writer{store: s, turn: make(chan struct{}, 1), changed: changed}
	w.turn <- struct{}{}
	return w
}

// Tx is one change: an atomic batch of record updates, and the matching updates of memory.
type Tx struct {
	Batch
	// Quiet suppresses the Writer's changed callback for this change.
	Quiet bool
	ids   map[any]any // keyed by *IDs
	// last holds the steps that complete the batch, and apply those that update memory after the transaction.
	last, apply []func()
	then        *Tx
}

// Apply adds a step that updates memory. It runs under the Writer's lock after the records are stored.
func (x *Tx) Apply(f func()) { x.apply = append(x.apply, f) }

// Then returns a second transaction of the same change, which is committed if the first one succeeds.
func (x *Tx) Then() *Tx {
	x.then = &Tx{Quiet: x.Quiet}
	return x.then
}

// Guard surrounds the function that builds a change, and runs in the same turn. If it returns an error, nothing is
// stored.
type Guard func(change func() error) error

// guardKey is the context key of a Writer's Guard.
type guardKey struct{ w *Writer }

// Guarded returns a context with which every Update of w passes through g, within any Guard that ctx already has.
func (w *Writer) Guarded(ctx context.Context, g Guard) context.Context {
	outer, ok := ctx.Value(guardKey{w}).(Guard)
	if !ok {
		return context.WithValue(ctx, guardKey{w}, g)
	}
	return context.WithValue(ctx, guardKey{w}, Guard(func(change func() error) error {
		return outer(func() error { return g(change) })
	}))
}

// Update runs f while holding the turn, stores the changes that f added to the Tx, and applies them to memory. The turn
// excludes other changes, so f can read fields that change only in Apply without the lock; it must take the lock to
// read others. If f returns an error, nothing is stored.
func (w *Writer) Update(ctx context.Context, f func(*Tx) error) error {
	defer awaited.On(ctx, awaited.Named("etcd"))()
	select {
	case <-w.turn:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { w.turn <- struct{}{} }()
	if err := ctx.Err(); err != nil { // the caller is gone, or will retry and be checked then
		return err
	}
	x := &Tx{}
	guard, ok := ctx.Value(guardKey{w}).(Guard)
	if !ok {
		guard = func(change func() error) error { return change() }
	}
	if err := guard(func() error { return f(x) }); err != nil {
		return err
	}
	for ; x != nil; x = x.then {
		if err := w.commit(ctx, x); err != nil {
			return err
		}
	}
	return nil
}

// commit stores a transaction and applies it to memory. The caller holds the turn.
func (w *Writer) commit(ctx context.Context, x *Tx) error {
	for _, f := range x.last {
		f()
	}
	// The change keeps its place in the Store's queue. On a slow etcd, a caller that gives up and retries would never get
	// to the front.
	if err := w.store.Commit(context.WithoutCancel(ctx), &x.Batch); err != nil {
		return err
	}
	w.Lock()
	for _, f := range x.apply {
		f()
	}
	w.Unlock()
	if x.Len() > 0 && !x.Quiet {
		w.changed()
	}
	return nil
}

// idsTable holds the next free ids.
const idsTable = "ids"

// IDs is a record of the next free ids. T has a field for each kind of id. An id is never reused. An IDs belongs to one
// Writer, whose turn guards it.
type IDs[T comparable] struct {
	key  string
	next T
}

// LoadIDs reads the record with the given key. If there is none, the ids start at first.
func LoadIDs[T comparable](ctx context.Context, s *Store, key string, first T) (*IDs[T], error) {
	i := &IDs[T]{key: key, next: first}
	return i, LoadAll(ctx, s, idsTable, func(k string, v *T) error {
		if k == key {
			i.next = *v
		}
		return nil
	})
}

// Next returns the next free ids. The caller holds the turn.
func (i *IDs[T]) Next() T { return i.next }

// In returns the next free ids, for x to allocate from. x stores the record if they have changed when it commits.
func (i *IDs[T]) In(x *Tx) *T {
	if next, ok := x.ids[i].(*T); ok {
		return next
	}
	next := i.next
	if x.ids == nil {
		x.ids = map[any]any{}
	}
	x.ids[i] = &next
	x.last = append(x.last, func() {
		if next != i.next {
			x.Put(idsTable, i.key, next)
			x.Apply(func() { i.next = next })
		}
	})
	return &next
}

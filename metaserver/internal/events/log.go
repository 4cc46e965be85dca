package events

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const table = "event"

// flushEvery is the interval at which new events are stored.
const flushEvery = 500 * time.Millisecond

// Store is the part of a metastore.Store that a Log uses.
type Store interface {
	Load(ctx context.Context, table string, f func(key string, value []byte) error) error
	Commit(ctx context.Context, b *metastore.Batch) error
}

// Log is the history during one term. It is safe for concurrent use.
type Log struct {
	store Store
	log   *zap.Logger
	// loaded is closed when the events of earlier terms have been read.
	loaded chan struct{}
	// turn holds one token, which serializes flushes.
	turn chan struct{}

	mu struct {
		sync.Mutex
		history
		limiter
		// last is the highest id.
		last uint64
		// unstored is set if an entry may not be stored. obsolete are the keys of the records to delete.
		unstored bool
		obsolete []string
		// open are the incidents that are not in the history yet.
		open []Incident
	}
}

// New returns a Log that accepts events at once. Run reads those of earlier terms, so the start of a term does not
// wait for that.
func New(store Store, log *zap.Logger) *Log {
	l := &Log{store: store, log: log, loaded: make(chan struct{}), turn: make(chan struct{}, 1)}
	l.turn <- struct{}{}
	l.mu.history, l.mu.limiter = newHistory(), newLimiter()
	return l
}

// Record adds an event, unless its source exceeds the rate limit. It does no I/O and calls nothing else, so the caller
// may hold any lock. A nil Log records nothing.
func (l *Log) Record(e Event) {
	if l == nil {
		return
	}
	now := time.Now()
	e.Time, e.Severity = cmp.Or(e.Time, now), cmp.Or(e.Severity, Info)
	e.Action = Shorten(e.Action, nameMax)
	e.Machine = Shorten(e.Machine, nameMax)
	e.Subject = Shorten(e.Subject, nameMax)
	e.Text = Shorten(e.Text, textMax)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.admit(&e, now) {
		l.appendLocked(e)
	}
}

// appendLocked gives an event the next id, and adds it.
func (l *Log) appendLocked(e Event) {
	e.ID, e.Time = max(l.mu.last+1, uint64(max(time.Now().UnixMicro(), 0))), e.Time.UTC().Truncate(time.Millisecond)
	record, _ := metastore.Encode(e) // it has only strings, numbers and a time
	l.mu.unstored = true
	l.addLocked(&entry{Event: e, size: len(record)})
}

func (l *Log) addLocked(e *entry) {
	l.mu.last = e.ID
	for _, old := range l.mu.add(e) {
		if old.stored {
			l.mu.obsolete = append(l.mu.obsolete, key(old.ID))
		}
	}
}

func key(id uint64) string { return fmt.Sprintf("%016x", id) }

// Page is a part of the history.
type Page struct {
	// Events are sorted newest first. More means that older ones match too.
	Events []Event
	More   bool
	// Last is the highest id in the history.
	Last uint64
}

// List returns the newest events that match, at most limit.
func (l *Log) List(ctx context.Context, f Filter, limit int) (Page, error) {
	select {
	case <-l.loaded:
	case <-ctx.Done():
		return Page{}, ctx.Err()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	out := Page{Last: l.mu.last}
	for _, e := range slices.Backward(l.mu.entries) {
		if !f.matches(&e.Event) {
			continue
		}
		out.More = len(out.Events) == limit
		if out.More {
			break
		}
		out.Events = append(out.Events, e.Event)
	}
	return out, nil
}

// load puts the events of earlier terms before those that were recorded meanwhile. It drops damaged records.
func (l *Log) load(ctx context.Context) error {
	var stored []*entry
	var damaged []string
	err := l.store.Load(ctx, table, func(k string, record []byte) error {
		e := &entry{size: len(record), stored: true}
		if metastore.Decode(record, &e.Event) != nil || key(e.ID) != k || e.Kind == "" {
			damaged = append(damaged, k)
		} else {
			stored = append(stored, e)
		}
		return nil
	})
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	recent := l.mu.entries
	l.mu.history = newHistory()
	l.mu.obsolete = damaged
	l.mu.last = 0
	for _, e := range stored {
		l.addLocked(e)
	}
	for _, e := range recent {
		l.appendLocked(e.Event)
	}
	close(l.loaded)
	return nil
}

// Flush stores the events that were recorded so far. Call it before ending the term or stopping the metaserver on
// purpose. A failure loses at most these events, so the caller should proceed anyway.
func (l *Log) Flush(ctx context.Context) error {
	if l == nil {
		return nil
	}
	for _, ready := range []chan struct{}{l.loaded, l.turn} {
		select {
		case <-ready:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	defer func() { l.turn <- struct{}{} }()
	ctx = metastore.Bookkeeping(ctx) // this is not the change of the caller's call
	for {
		b, done := l.nextBatch()
		if b.Len() == 0 {
			return nil
		}
		err := l.store.Commit(ctx, b)
		done(err)
		if err != nil {
			return err
		}
	}
}

// nextBatch returns the next changes, and a function to call with the result of their commit. Deletions go first, so
// etcd never holds more than the capacity.
func (l *Log) nextBatch() (*metastore.Batch, func(error)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := &metastore.Batch{}
	deleted := min(len(l.mu.obsolete), metastore.BatchMax)
	for _, k := range l.mu.obsolete[:deleted] {
		b.Delete(table, k)
	}
	var written []*entry
	for i := 0; l.mu.unstored && i < len(l.mu.entries) && b.Len() < metastore.BatchMax; i++ {
		if e := l.mu.entries[i]; !e.stored {
			b.Put(table, key(e.ID), e.Event)
			written = append(written, e)
			e.stored = true
		}
	}
	l.mu.unstored = b.Len() == metastore.BatchMax
	return b, func(err error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if err == nil {
			l.mu.obsolete = l.mu.obsolete[deleted:]
			return
		}
		for _, e := range written {
			e.stored, l.mu.unstored = false, true
		}
	}
}

// summarize records how many events were omitted, for the sources whose first omitted event is at least age old.
func (l *Log) summarize(age time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.mu.summaries(time.Now(), age) {
		l.appendLocked(e)
	}
}

// Run reads the history and stores new events, until ctx is done or the Store becomes unusable.
func (l *Log) Run(ctx context.Context) error {
	loaded := false
	step := func(ctx context.Context) error {
		if !loaded {
			if err := l.load(ctx); err != nil {
				return err
			}
			loaded = true
		}
		l.summarize(summaryAfter)
		return l.Flush(ctx)
	}
	return metastore.Loop{
		Every: flushEvery, StepFirst: true, Step: step,
		Log: l.log, Failure: "events are kept in memory until etcd accepts them",
	}.Run(ctx)
}

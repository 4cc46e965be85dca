package metastore

import (
	"context"
	"sync"
)

// backlogMax limits the number of entries in a Backlog.
const backlogMax = 1000

// Backlog holds the audit entries of backups, exports and other calls that proceeded while etcd was rejecting changes.
// It is kept in memory; the daemon's log also has the entries. The zero value is empty.
type Backlog struct {
	mu      sync.Mutex
	entries []Entry
}

// add reports whether there was space for the entry.
func (b *Backlog) add(e Entry) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.entries) == backlogMax {
		return false
	}
	e.Limited = false // its call has been served
	b.entries = append(b.entries, e)
	return true
}

// store moves the entries to the audit log, up to the first error. Only one goroutine at a time may call it.
func (b *Backlog) store(ctx context.Context, s *Store) error {
	b.mu.Lock()
	waiting := b.entries
	b.mu.Unlock()
	for _, e := range waiting {
		if err := s.write(WithEntry(ctx, &e), &Batch{}); err != nil {
			return err
		}
		b.mu.Lock()
		b.entries = b.entries[1:]
		b.mu.Unlock()
	}
	return nil
}

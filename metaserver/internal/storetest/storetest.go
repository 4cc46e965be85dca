// Package storetest has metadata stores for tests: one in memory, and the real one without an election.
package storetest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// Fault decides the outcome of the commit with a number, counted from 1: whether it takes effect, and what it returns.
type Fault func(commit int) (applied bool, err error)

// Full rejects every commit, as a full etcd does.
func Full(int) (bool, error) { return false, &metastore.RefusedError{Text: "etcd is full"} }

// Store has the methods Load and Commit of a metastore.Store. The zero value is empty, and safe for concurrent use.
type Store struct {
	mu      sync.Mutex
	records map[string][]byte
	commits int
	fault   Fault
}

// SetFault sets the fault of later commits; nil means none.
func (s *Store) SetFault(f Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fault = f
}

// Commits returns the number of attempted commits.
func (s *Store) Commits() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.commits
}

// Table returns the records of a table, by key.
func (s *Store) Table(table string) map[string][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := map[string][]byte{}
	for key, record := range s.records {
		if key, ok := strings.CutPrefix(key, table+"/"); ok {
			out[key] = record
		}
	}
	return out
}

// Load calls f for every record of a table, in key order.
func (s *Store) Load(_ context.Context, table string, f func(key string, value []byte) error) error {
	records := s.Table(table)
	for _, key := range slices.Sorted(maps.Keys(records)) {
		if err := f(key, records[key]); err != nil {
			return err
		}
	}
	return nil
}

// Commit writes a batch, unless ctx is done.
func (s *Store) Commit(ctx context.Context, b *metastore.Batch) (err error) {
	if ctx.Err() != nil {
		return metastore.ErrFenced
	}
	if b.Len() > metastore.BatchMax || b.Bytes() > metastore.BytesMax {
		panic(fmt.Sprintf("storetest: a batch of %d changes and %d bytes", b.Len(), b.Bytes()))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	applied := true
	s.commits++
	if s.fault != nil {
		applied, err = s.fault(s.commits)
	}
	if s.records == nil {
		s.records = map[string][]byte{}
	}
	if applied {
		b.ApplyTo(s.records)
	}
	return err
}

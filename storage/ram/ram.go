// Package ram is an in-memory block store, for benchmarking an iSCSI target in isolation. An operation costs one copy
// and never waits for I/O.
//
//	        lockSpan   lockSpan   lockSpan
//	data  ├──────────┼──────────┼──────────┤ ...
//	locks   locks[0]   locks[1]   locks[2]   ... wrapping around after lockCount
package ram

import (
	"errors"
	"sync"
)

const (
	// lockSpan is the length of the ranges that have a lock of their own, in bytes.
	lockSpan = 1 << 20
	// lockCount is the number of locks.
	lockCount = 256
)

// ErrRange is returned for an operation that extends beyond the end of the store.
var ErrRange = errors.New("ram: the range goes beyond the end of the disk")

// Store is an in-memory block store. It is safe for concurrent use, and an operation is atomic within each range of
// lockSpan bytes.
type Store struct {
	data  []byte
	locks [lockCount]sync.RWMutex
}

// New returns a zeroed store of size bytes.
func New(size int64) *Store { return &Store{data: make([]byte, size)} }

// Size returns the length in bytes.
func (s *Store) Size() int64 { return int64(len(s.data)) }

// ReadAt fills p from off, or returns ErrRange.
func (s *Store) ReadAt(p []byte, off int64) error {
	return s.each(p, off, func(m *sync.RWMutex, p, at []byte) {
		m.RLock()
		copy(p, at)
		m.RUnlock()
	})
}

// WriteAt stores p at off, or returns ErrRange. It does not retain p.
func (s *Store) WriteAt(p []byte, off int64) error {
	return s.each(p, off, func(m *sync.RWMutex, p, at []byte) {
		m.Lock()
		copy(at, p)
		m.Unlock()
	})
}

// Update calls f with exclusive access to the bytes from off to off+n, which f may modify. It returns ErrRange if they
// cross a multiple of lockSpan.
func (s *Store) Update(off, n int64, f func(b []byte)) error {
	if off < 0 || n < 0 || off > s.Size()-n || off/lockSpan != (off+max(n, 1)-1)/lockSpan {
		return ErrRange
	}
	m := &s.locks[off/lockSpan%lockCount]
	m.Lock()
	defer m.Unlock()
	f(s.data[off : off+n : off+n])
	return nil
}

// Zero clears length bytes from off, or returns ErrRange.
func (s *Store) Zero(off, length int64) error {
	if off < 0 || length < 0 || off > s.Size()-length {
		return ErrRange
	}
	for length > 0 {
		n := min(length, lockSpan-off%lockSpan)
		if err := s.Update(off, n, func(b []byte) { clear(b) }); err != nil {
			return err
		}
		off += n
		length -= n
	}
	return nil
}

// each splits p at lock boundaries, and calls f with each part, its lock and the corresponding memory.
func (s *Store) each(p []byte, off int64, f func(m *sync.RWMutex, p, at []byte)) error {
	if off < 0 || off > s.Size()-int64(len(p)) {
		return ErrRange
	}
	for len(p) > 0 {
		n := min(int64(len(p)), lockSpan-off%lockSpan)
		f(&s.locks[off/lockSpan%lockCount], p[:n], s.data[off:off+n])
		p = p[n:]
		off += n
	}
	return nil
}

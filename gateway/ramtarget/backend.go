package main

import (
	"bytes"
	"context"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/qos"
	"github.com/ashlar-storage/ashlar/storage/ram"
)

// ramBackend adapts an in-memory store to backend.Backend. It never blocks.
type ramBackend struct{ store *ram.Store }

// Read implements backend.Backend.
func (m ramBackend) Read(_ context.Context, p []byte, off int64) error { return m.store.ReadAt(p, off) }

// Write implements backend.Backend.
func (m ramBackend) Write(_ context.Context, p []byte, off int64) error {
	return m.store.WriteAt(p, off)
}

// TryRead implements backend.NonBlocking.
func (m ramBackend) TryRead(p []byte, off int64) (bool, error) { return true, m.store.ReadAt(p, off) }

// TryWrite implements backend.NonBlocking.
func (m ramBackend) TryWrite(p []byte, off int64) (bool, error) { return true, m.store.WriteAt(p, off) }

// Unmap implements backend.Backend.
func (m ramBackend) Unmap(_ context.Context, off, length int64) error {
	return m.store.Zero(off, length)
}

// CompareAndWrite implements backend.Backend.
func (m ramBackend) CompareAndWrite(_ context.Context, off int64, compare, write []byte) (int, error) {
	mismatch := -1
	err := m.store.Update(off, int64(len(compare)), func(b []byte) {
		if bytes.Equal(b, compare) {
			copy(b, write)
			return
		}
		for mismatch = 0; b[mismatch] == compare[mismatch]; {
			mismatch++
		}
	})
	return mismatch, err
}

// Allocation implements backend.Backend. Every block counts as allocated.
func (ramBackend) Allocation(_ context.Context, _, length int64) ([]backend.Run, error) {
	return []backend.Run{{Length: length, Allocated: true}}, nil
}

// slow adds latency to the reads and writes of a backend and hides its backend.NonBlocking methods. It meters them as the
// gateway does.
type slow struct {
	backend.Backend
	latency time.Duration
	meter   qos.Meter
}

// Read implements backend.Backend.
func (s *slow) Read(ctx context.Context, p []byte, off int64) error {
	defer s.meter.End(s.meter.Begin(), qos.Read, len(p))
	if err := s.wait(ctx); err != nil {
		return err
	}
	return s.Backend.Read(ctx, p, off)
}

// Write implements backend.Backend.
func (s *slow) Write(ctx context.Context, p []byte, off int64) error {
	defer s.meter.End(s.meter.Begin(), qos.Write, len(p))
	if err := s.wait(ctx); err != nil {
		return err
	}
	return s.Backend.Write(ctx, p, off)
}

func (s *slow) wait(ctx context.Context) error {
	if s.latency == 0 {
		return nil
	}
	t := time.NewTimer(s.latency)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

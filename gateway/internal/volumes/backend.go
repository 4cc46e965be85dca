package volumes

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/qos"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// volumeBackend is one initiator's access to a volume, shared by all its sessions. Its volume.Handle manages the
// initiator's path and epochs; see package volume.
//
// A command is served under an epoch only if its initiator has shown, after the epoch was issued, that it still wants
// the command (backend.Proof). An abandoned command that sat in the socket of a hung gateway therefore cannot take the
// path back.
type volumeBackend struct {
	owner *backends
	backendKey
	// meter and limiter are shared by all backends of the volume.
	meter   *qos.Meter
	limiter *throttle.Limiter

	// uses is the reference count. While it is 0 and the backend is cached, place is its element in backends.unused.
	// Both are guarded by owner.mu.
	uses  int
	place *list.Element

	// refreshing is a semaphore that admits one refresh of the reservations at a time.
	refreshing chan struct{}
	// rejected is set if a copyset has had a higher access generation since the last refresh began.
	rejected atomic.Bool

	mu struct {
		sync.Mutex
		access layout.AccessGeneration
		// inForce are the newest reservations that all copysets are known to enforce, or nil.
		inForce *backend.Reservations
		// refreshes counts the refreshes that have started.
		refreshes uint64
		// handle is nil once the backend has been removed from the table.
		handle *volume.Handle
		// closeErr is the error of every command once the backend has been removed from the table, and nil before.
		closeErr error
	}
}

var (
	_ backend.Backend  = (*volumeBackend)(nil)
	_ backend.Fencer   = (*volumeBackend)(nil)
	_ backend.Reserver = (*volumeBackend)(nil)
	_ backend.Limited  = (*volumeBackend)(nil)
)

// Limiter implements backend.Limited.
func (b *volumeBackend) Limiter() *throttle.Limiter { return b.limiter }

// open returns the handle, or the error that the backend was closed with.
func (b *volumeBackend) open() (*volume.Handle, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.handle, b.mu.closeErr
}

// Read implements backend.Backend.
func (b *volumeBackend) Read(ctx context.Context, p []byte, off int64) error {
	h, err := b.open()
	if err != nil {
		return err
	}
	defer b.meter.End(b.meter.Begin(), qos.Read, len(p))
	whole := len(p) &^ (sector - 1)
	if err := h.ReadAt(ctx, p[:whole], off); err != nil || whole == len(p) {
		return b.storeError(err, off)
	}
	// The initiator asked for only part of the last sector.
	var last [sector]byte
	off += int64(whole)
	if err := h.ReadAt(ctx, last[:], off); err != nil {
		return b.storeError(err, off)
	}
	copy(p[whole:], last[:])
	return nil
}

// sector is the unit of I/O of a volume.Handle, in bytes.
const sector = 512

// Write implements backend.Backend.
func (b *volumeBackend) Write(ctx context.Context, p []byte, off int64) error {
	h, err := b.open()
	if err != nil {
		return err
	}
	defer b.meter.End(b.meter.Begin(), qos.Write, len(p))
	return b.storeError(h.WriteAt(ctx, p, off), off)
}

// Unmap implements backend.Backend.
func (b *volumeBackend) Unmap(ctx context.Context, off, length int64) error {
	h, err := b.open()
	if err != nil {
		return err
	}
	defer b.meter.End(b.meter.Begin(), qos.Write, 0)
	return b.storeError(h.Discard(ctx, off, length), off)
}

// CompareAndWrite implements backend.Backend.
func (b *volumeBackend) CompareAndWrite(ctx context.Context, off int64, compare, write []byte) (int, error) {
	h, err := b.open()
	if err != nil {
		return 0, err
	}
	defer b.meter.End(b.meter.Begin(), qos.Write, len(write))
	received, err := h.CompareAndWrite(ctx, compare, write, off)
	if err == nil {
		backend.OnReceipt(ctx, received)
	}
	var mis *volume.MiscompareError
	if errors.As(err, &mis) {
		return mis.Offset, nil
	}
	return -1, b.storeError(err, off)
}

// Allocation implements backend.Backend.
func (b *volumeBackend) Allocation(ctx context.Context, off, length int64) ([]backend.Run, error) {
	h, err := b.open()
	if err != nil {
		return nil, err
	}
	runs, err := h.Allocation(ctx, off, length)
	if err != nil {
		return nil, b.storeError(err, off)
	}
	out := make([]backend.Run, len(runs))
	for i, r := range runs {
		out[i] = backend.Run{Length: r.Length, Allocated: r.Allocated}
	}
	return out, nil
}

// backendError converts an error of the store to one of package backend, which maps to sense data.
func backendError(err error, off int64) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, volume.ErrStaleEpoch):
		return backend.ErrStaleEpoch
	case errors.Is(err, volume.ErrAccessChanged):
		return backend.ErrAccessChanged
	case errors.Is(err, volume.ErrAccessRevoked):
		return backend.ErrAccessRevoked
	case errors.Is(err, volume.ErrNoSpace):
		return backend.ErrNoSpace
	case errors.Is(err, volume.ErrMedium):
		return &backend.Error{Offset: off, Err: err}
	}
	return err
}

// Fence implements backend.Fencer.
func (b *volumeBackend) Fence(done func()) {
	b.mu.Lock()
	h := b.mu.handle
	b.mu.Unlock()
	one := backend.Countdown(2, done)
	b.owner.reserver.inflight.Fence(b.backendKey, one)
	if h == nil {
		one()
		return
	}
	h.Fence(b.owner.fences.begin(b.volume, one)) // calls it with no lock held
}

// update applies a new placement and the access generation of the reservations.
func (b *volumeBackend) update(v State) {
	b.mu.Lock()
	if b.mu.handle != nil {
		b.mu.handle.SetMap(v.Placement)
	}
	b.mu.Unlock()
	b.adoptAccess(v.Reservations)
}

// idle is called when the last session has ended. It reports whether the handle has an epoch or an epoch number that a
// returning initiator can reuse. The epoch needs confirmation from now on, because this gateway would not notice if
// another one took the path.
func (b *volumeBackend) idle() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.handle != nil && b.mu.handle.Doubt()
}

// close fails all running and future commands. The handle fails running commands with cause. Later ones fail with
// closeErr, its equivalent in package backend.
func (b *volumeBackend) close(cause, closeErr error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.closeErr = closeErr
	if b.mu.handle != nil {
		b.mu.handle.Revoke(cause)
		b.mu.handle = nil
	}
}

package volumes

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/qos"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// volumeBackend is a volume as one initiator reaches it: the backend of a logical unit for all sessions of that initiator.
// Its volume.Handle manages the initiator's path through tenancies: see package volume.
//
// A command is served under an epoch only if its initiator has proven, while that epoch was there, that it still
// wants the command (backend.Proof). So a command that waited in a socket of a hung gateway, and was given up, does
// not take the path back.
type volumeBackend struct {
	owner *backends
	backendKey
	// erasure and meter belong to the volume; all backends of the volume share them.
	erasure *erasure
	meter   *qos.Meter

	// uses counts the users of the backend. At 0, place is its element of backends.unused, if it is kept. Both are
	// guarded by owner.mu.
	uses  int
	place *list.Element

	// refreshing is a token; its holder may read the reservations anew.
	refreshing chan struct{}

	mu struct {
		sync.Mutex
		access layout.AccessGeneration
		// refreshes counts the refreshes of the reservations that were begun.
		refreshes uint64
		// handle is nil once the backend has left the table.
		handle *volume.Handle
		// over is the error of every command once the backend has left the table, nil before.
		over error
	}
}

var (
	_ backend.Backend  = (*volumeBackend)(nil)
	_ backend.Fencer   = (*volumeBackend)(nil)
	_ backend.Reserver = (*volumeBackend)(nil)
)

// open returns the handle.
func (b *volumeBackend) open() (*volume.Handle, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.handle, b.mu.over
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
		return outcome(err, off)
	}
	// The initiator takes less than a sector of the rest.
	var last [sector]byte
	off += int64(whole)
	if err := h.ReadAt(ctx, last[:], off); err != nil {
		return outcome(err, off)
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
	return outcome(h.WriteAt(ctx, p, off), off)
}

// Unmap implements backend.Backend.
func (b *volumeBackend) Unmap(ctx context.Context, off, length int64) error {
	h, err := b.open()
	if err != nil {
		return err
	}
	defer b.meter.End(b.meter.Begin(), qos.Write, 0)
	return outcome(h.Discard(ctx, off, length), off)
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
	return -1, outcome(err, off)
}

// allocationStep is the length of the first request of Allocated, in bytes: one chunk of the default size. Each next request is
// twice as long, up to allocationStepMax. So neither many short runs nor one long run cost many needless requests to chunks.
const (
	allocationStep    = layout.DefaultChunkSize
	allocationStepMax = 64 * allocationStep
)

// Allocated implements backend.Backend.
func (b *volumeBackend) Allocated(ctx context.Context, off, length int64) (bool, int64, error) {
	h, err := b.open()
	if err != nil {
		return false, 0, err
	}
	var allocated bool
	run := int64(0)
	for step := allocationStep - off%allocationStep; run < length; step = min(2*max(step, allocationStep), allocationStepMax) {
		n := min(step, length-run)
		runs, err := h.Allocation(ctx, off+run, n)
		if err != nil {
			return false, 0, outcome(err, off+run)
		}
		if len(runs) == 0 {
			return false, 0, fmt.Errorf("volumes: no allocation of %d bytes at %d", n, off+run)
		}
		if run == 0 {
			allocated = runs[0].Allocated
		} else if runs[0].Allocated != allocated {
			break
		}
		run += runs[0].Length
		if runs[0].Length < n {
			break
		}
	}
	return allocated, run, nil
}

// outcome translates an error of the store into an error that package scsi has sense data for.
func outcome(err error, off int64) error {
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
	one := backend.After(2, done)
	b.owner.reserver.inflight.Fence(b.backendKey, one)
	if h == nil {
		one()
		return
	}
	h.Fence(b.owner.fences.begin(b.volume, one)) // calls it with no lock held
}

// update applies a changed placement, and the access generation of the reservations.
func (b *volumeBackend) update(v State) {
	b.mu.Lock()
	if b.mu.handle != nil {
		b.mu.handle.SetMap(v.Placement)
	}
	b.mu.Unlock()
	b.judged(v.Reservations)
}

// rest is called when the last session has ended. It reports whether the handle has an epoch, or a number, for the initiator to
// return to. The epoch is in doubt from now on: this gateway would not notice if another one took the path.
func (b *volumeBackend) rest() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.handle != nil && b.mu.handle.Doubt()
}

// end fails all commands from now on, including those under way. The handle fails them with cause, and later
// commands fail with over, the equivalent in package scsi.
func (b *volumeBackend) end(cause, over error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.over = over
	if b.mu.handle != nil {
		b.mu.handle.Revoke(cause)
		b.mu.handle = nil
	}
}

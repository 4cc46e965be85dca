package volumes

import (
	"context"
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sanitize"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// sanitizeWorker runs one SANITIZE for as long as this gateway holds the claim. It is used by a single goroutine.
type sanitizeWorker struct {
	s *sanitizer
	e *sanitizeState
	// z is the operation. z.Done counts the finished bytes.
	z        reservation.Sanitize
	access   uint64
	reported time.Time
	handle   *volume.Handle
}

// run continues the SANITIZE and returns nil once its completion is recorded. An error of the store is recorded as the
// failure of the SANITIZE. After any other error, a gateway may take over the claim.
func (w *sanitizeWorker) run(ctx context.Context) error {
	defer w.release()
	begun := time.Now()
	from := w.z.Done
	var buf []byte
	if w.z.Passes > 0 {
		buf = make([]byte, min(w.z.Size, overwritePiece))
	}
	for pass := int64(-1); w.z.Done < w.z.Total(); {
		if at := w.z.Done / w.z.Size; at != pass && buf != nil {
			pass = at
			sanitize.Order{Block: w.z.Pattern, Invert: w.z.Invert}.Fill(buf, int(pass))
		}
		n, err := w.piece(reservation.WithAccess(ctx, w.access), buf)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, volume.ErrAccessChanged), errors.Is(err, volume.ErrStaleEpoch), errors.Is(err, volume.ErrAccessRevoked):
			w.release() // only the claim holder may reopen the volume; report checks the claim
			if wait.Sleep(ctx, retryPause) != nil {
				return context.Cause(ctx)
			}
		case errors.Is(err, errUnexported):
			return err
		case err != nil:
			w.z.Failed = true
			return errors.Join(err, w.report(ctx))
		}
		w.z.Done += n
		if w.z.Done >= w.z.Total() {
			break
		}
		w.publishProgress()
		if err != nil || time.Since(w.reported) >= w.s.every {
			if err := w.report(ctx); err != nil {
				return err
			}
		}
		if buf != nil {
			due := begun.Add(time.Duration(float64(w.z.Done-from) / float64(w.s.rate) * float64(time.Second)))
			if err := w.throttle(ctx, due); err != nil {
				return err
			}
		}
	}
	return w.report(ctx)
}

// piece sanitizes the next piece and returns its length in bytes, or 0 with an error.
func (w *sanitizeWorker) piece(ctx context.Context, buf []byte) (int64, error) {
	if w.handle == nil {
		w.handle = w.s.open(w.e.volume, layout.AccessGeneration(w.access))
		if w.handle == nil {
			return 0, errUnexported
		}
	}
	off := w.z.Done % w.z.Size
	n, whole := w.z.Size-off, w.z.Size&^(backend.Block-1)
	var err error
	switch {
	case w.z.Passes > 0:
		n = min(n, int64(len(buf)))
		err = w.handle.WriteAt(ctx, buf[:n], off)
	case off < whole:
		n = min(whole-off, erasePiece)
		err = w.handle.Discard(ctx, off, n)
	default: // a tail shorter than a block
		err = w.handle.WriteAt(ctx, make([]byte, n), off)
	}
	if err != nil {
		return 0, err
	}
	return n, nil
}

// publishProgress makes the progress visible to this gateway's commands before it is recorded.
func (w *sanitizeWorker) publishProgress() {
	w.e.mu.Lock()
	defer w.e.mu.Unlock()
	if now := w.e.mu.now; now.Runs() && now.ID == w.z.ID && now.Claim == w.z.Claim {
		w.e.status.Store(statusOf(&w.z))
	}
}

// report records the progress and updates the access generation. It returns errClaimLost if another gateway holds the
// claim, or the error of ctx.
func (w *sanitizeWorker) report(ctx context.Context) error {
	z := w.z
	now, err := w.s.submit(ctx, w.e.volume, w.s.request(reservation.SanitizeReport, &z))
	if err != nil {
		return err
	}
	w.access = now.Access
	w.reported = time.Now()
	if w.handle != nil {
		w.handle.SetAccess(layout.AccessGeneration(w.access))
	}
	return nil
}

// throttle waits until due, renewing the claim in the meantime.
func (w *sanitizeWorker) throttle(ctx context.Context, due time.Time) error {
	for {
		left := time.Until(due)
		if left <= 0 {
			return ctx.Err()
		}
		if wait.Sleep(ctx, min(left, max(w.s.every-time.Since(w.reported), 0)+time.Millisecond)) != nil {
			return context.Cause(ctx)
		}
		if time.Since(w.reported) >= w.s.every {
			if err := w.report(ctx); err != nil {
				return err
			}
		}
	}
}

// release closes the handle.
func (w *sanitizeWorker) release() {
	if w.handle != nil {
		w.handle.Revoke(volume.ErrStaleEpoch)
		w.handle = nil
	}
}

package volumes

import (
	"context"
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sanitize"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// eraser carries out one SANITIZE as long as this gateway has the claim. Only one goroutine uses an eraser.
type eraser struct {
	s *erasures
	e *erasure
	// z is the work; its Done counts the finished bytes.
	z        reservation.Sanitize
	access   uint64
	reported time.Time
	handle   *volume.Handle
}

// run continues the SANITIZE to its end. Nil: the end is recorded. A fault of the backend is recorded as the failure
// of the SANITIZE. After any other error, a gateway may take over the claim.
func (w *eraser) run(ctx context.Context) error {
	defer w.release()
	begun, from := time.Now(), w.z.Done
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
			w.release() // the gateway with the claim reaches the backend; report checks the claim
			if err := sleep(ctx, retryPause); err != nil {
				return err
			}
		case errors.Is(err, errUnexported):
			return err
		case err != nil:
			w.z.Failed = true
			return errors.Join(err, w.report(ctx))
		}
		if w.z.Done += n; w.z.Done >= w.z.Total() {
			break
		}
		w.tell()
		if err != nil || time.Since(w.reported) >= w.s.every {
			if err := w.report(ctx); err != nil {
				return err
			}
		}
		if buf != nil {
			due := begun.Add(time.Duration(float64(w.z.Done-from) / float64(w.s.rate) * float64(time.Second)))
			if err := w.rest(ctx, due); err != nil {
				return err
			}
		}
	}
	return w.report(ctx)
}

// piece sanitizes the next piece and returns its length in bytes, 0 with an error.
func (w *eraser) piece(ctx context.Context, buf []byte) (int64, error) {
	if w.handle == nil {
		if w.handle = w.s.open(w.e.volume, layout.AccessGeneration(w.access)); w.handle == nil {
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
	default: // the rest that is shorter than a block
		err = w.handle.WriteAt(ctx, make([]byte, n), off)
	}
	if err != nil {
		return 0, err
	}
	return n, nil
}

// tell shows the progress to the commands of this gateway before it is recorded.
func (w *eraser) tell() {
	w.e.mu.Lock()
	defer w.e.mu.Unlock()
	if now := w.e.mu.now; now.Runs() && now.ID == w.z.ID && now.Claim == w.z.Claim {
		w.e.status.Store(statusOf(&w.z))
	}
}

// report records the progress and learns the access generation. The error is errTaken if another gateway has the
// claim, or that of ctx.
func (w *eraser) report(ctx context.Context) error {
	z := w.z
	now, err := w.s.ask(ctx, w.e.volume, w.s.request(reservation.SanitizeReport, &z))
	if err != nil {
		return err
	}
	w.access, w.reported = now.Access, time.Now()
	if w.handle != nil {
		w.handle.SetAccess(layout.AccessGeneration(w.access))
	}
	return nil
}

// rest waits until due, and renews the claim meanwhile.
func (w *eraser) rest(ctx context.Context, due time.Time) error {
	for {
		left := time.Until(due)
		if left <= 0 {
			return ctx.Err()
		}
		if err := sleep(ctx, min(left, max(w.s.every-time.Since(w.reported), 0)+time.Millisecond)); err != nil {
			return err
		}
		if time.Since(w.reported) >= w.s.every {
			if err := w.report(ctx); err != nil {
				return err
			}
		}
	}
}

// release gives the handle up.
func (w *eraser) release() {
	if w.handle != nil {
		w.handle.Revoke(volume.ErrStaleEpoch)
		w.handle = nil
	}
}

package fill

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

const (
	// The fingerprint is compared again after secondCheckAfter, and then every fingerprintEvery.
	secondCheckAfter, fingerprintEvery = 5 * time.Second, time.Minute
	// reservationEvery is the interval between checks of the reservation, and recheckAfter the pause after a check has failed.
	reservationEvery, recheckAfter = 10 * time.Second, 2 * time.Second
	// confirmMax bounds the wait for the metaserver before a reservation is taken again.
	confirmMax = 5 * time.Second
)

var errUnconfirmed = errors.New("the LUN has lost its reservation, which is taken again once a metaserver responds")

var errOtherContent = fmt.Errorf("%w: its content differs from that at the start of the fill, so a host has written to it", ErrChanged)

// watch checks a source until ctx is done or it has changed. It calls start after the first successful check.
//
// What the pass has read counts only after a later check, because a host that discards the source makes all of it look like holes.
func (p *pass) watch(ctx context.Context, m Mutable, start func()) {
	lane, walked := p.set.checks, p.walked
	var first, due time.Time
	for {
		began, cursor := time.Now(), p.cursor()
		// Without a reservation, only the time between two fingerprints shows a host that still writes.
		final := cursor == p.size && (!p.spec.Load().GetLun().GetNoReservation() || !first.IsZero() && began.Sub(first) >= secondCheckAfter)
		compared, err := p.check(ctx, m, lane, !began.Before(due) || final && walked != nil)
		if ctx.Err() != nil || p.stopIfChanged(err) {
			return
		}
		p.setWatchTrouble(ofSource(err))
		if err != nil {
			lane = p.set.slowChecks
			_ = wait.Sleep(ctx, recheckAfter) // the next check fails if ctx is done
			continue
		}
		lane = p.set.checks
		if compared {
			p.trust(cursor, final)
			due = time.Now().Add(fingerprintEvery)
		}
		if first.IsZero() {
			first = time.Now()
			start()
		}
		if second := first.Add(secondCheckAfter); began.Before(second) {
			due = second
		}
		if cursor == p.size {
			walked = nil
		}
		select {
		case <-walked:
		case <-p.failed: // a source that has restarted refuses reads until it is reserved again
			_ = wait.Sleep(ctx, recheckAfter-time.Since(began))
		case <-time.After(min(reservationEvery, time.Until(due))):
		case <-ctx.Done():
			return
		}
	}
}

// check checks the reservation, and the fingerprint if that is asked for or the reservation has vanished.
func (p *pass) check(ctx context.Context, m Mutable, l *lane, fingerprint bool) (compared bool, err error) {
	reserved, err := m.Reserved(ctx)
	if err != nil || reserved && !fingerprint {
		return false, err
	}
	err = l.do(ctx, func() error {
		sum, err := m.Fingerprint(ctx)
		if err != nil {
			return err
		}
		return p.compare(sum)
	})
	if err == nil && !reserved {
		err = p.reserveAgain(ctx, m)
	}
	return err == nil, err
}

// reserveAgain takes a reservation that has vanished. An administrator may have released it after deleting the volume, so the
// metaserver has to confirm the fill first. ctx ends if it does not.
func (p *pass) reserveAgain(ctx context.Context, m Mutable) error {
	brief, cancel := context.WithTimeout(ctx, confirmMax)
	defer cancel()
	if p.set.o.Refresh(brief) != nil {
		return cmp.Or(ctx.Err(), errUnconfirmed)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return m.Reserve(ctx)
}

// compare compares a fingerprint with the metaserver's, and with the first one of the pass.
func (p *pass) compare(sum []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, want := range [][]byte{p.spec.Load().GetLun().GetFingerprint(), p.mu.fingerprint} {
		if len(want) > 0 && !sameParts(sum, want) {
			return errOtherContent
		}
	}
	if p.mu.fingerprint == nil {
		p.mu.fingerprint = sum
	}
	return nil
}

// sameParts reports whether two fingerprints agree in all parts that both could read. A block that goes bad is no write.
func sameParts(a, b []byte) bool {
	unreadable := make([]byte, PartSumSize)
	parts := func(sums []byte) [][]byte { return slices.Collect(slices.Chunk(sums, PartSumSize)) }
	return slices.EqualFunc(parts(a), parts(b), func(a, b []byte) bool {
		return bytes.Equal(a, b) || bytes.Equal(a, unreadable) || bytes.Equal(b, unreadable)
	})
}

func (p *pass) setWatchTrouble(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil && p.mu.watchTrouble == nil {
		p.warn("cannot check the source of a volume: retrying", err)
	}
	p.mu.watchTrouble = err
}

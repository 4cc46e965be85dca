package metaserver

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// Schedules, backups and events get the time of the active metaserver. So one whose clock most machines dispute is the last
// choice for that role: it steps down for any standby that works, and as a standby it is moved behind the others.

const (
	// clockCheckEvery is the interval at which the active metaserver compares the clocks.
	clockCheckEvery = time.Second
	// disputeMin is how long a dispute must last. When all clocks are stepped, the reports show that up to a second apart.
	disputeMin = 3 * time.Second
)

// preferRightClock keeps the active role away from disputed clocks. It returns when ctx is done.
func (t *term) preferRightClock(ctx context.Context) error {
	undisputed := time.Now()
	step := func(ctx context.Context) error {
		clocks := t.credentials.Followers.Clocks()
		ownDisputed := clocks.Disputed(t.s.o.Identity.Machine().ID)
		standbys := t.standbys()
		nextDisputed := len(standbys) > 0 && clocks.Disputed(standbys[0].machine.ID)
		if !ownDisputed && !nextDisputed {
			undisputed = time.Now()
			return nil
		}

		next, found := t.standbyWithRightClock(clocks)
		if !found || time.Since(undisputed) < disputeMin {
			return nil
		}
		undisputed = time.Now()
		if ownDisputed {
			return t.stepDownFor(ctx, next.Candidate, func() {
				t.s.log.Warn("stepping down: most machines disagree with this one's clock", zap.String("next", next.Name))
			})
		}

		// Once this machine has failed, too few may be left to outvote the wrong clock.
		t.s.log.Warn("moving a standby behind the others: most machines disagree with its clock", zap.String("standby", standbys[0].Name))
		return t.putNext(ctx, next.Candidate)
	}
	return metastore.Loop{Every: clockCheckEvery, Step: step, Log: t.s.log, Failure: "cannot prefer a metaserver with the right time"}.Run(ctx)
}

// standbyWithRightClock returns the first standby that works, and whose clock is not disputed.
func (t *term) standbyWithRightClock(clocks auth.Clocks) (_ standby, found bool) {
	planned := t.maintenance.State()
	if planned.Shutdown.Stopping() {
		return standby{}, false
	}

	self := t.s.o.Identity.Machine().ID
	standbys := t.standbys()
	at := slices.IndexFunc(standbys, func(s standby) bool {
		id := s.machine.ID
		_, reported := clocks[id]
		stays := !s.machine.Leaving && !planned.Avoided(id)
		return reported && !clocks.Disputed(id) && stays && s.inContact() && !t.hasLinkFault(id, self)
	})
	if at < 0 {
		return standby{}, false
	}
	return standbys[at], true
}

// clockInDoubt reports whether the machines have yet to report their clocks, or this metaserver is about to step down for its own.
func (t *term) clockInDoubt() bool {
	if !t.credentials.Followers.Complete() {
		return true
	}
	clocks := t.credentials.Followers.Clocks()
	if !clocks.Disputed(t.s.o.Identity.Machine().ID) {
		return false
	}
	_, found := t.standbyWithRightClock(clocks)
	return found
}

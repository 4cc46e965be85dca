package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A revoker notifies copysets that access to volumes was revoked, and retries until all of them have acknowledged.
//
// Each request to a copyset carries the access generation of its volume, and copysets reject older generations. The
// metadata holds each volume's generation and the copysets that have not acknowledged it yet. The catalog passes these
// to set, also after a failover. run notifies many copysets concurrently. After each round it reports the
// acknowledgements (revokerOptions.Acked), and Access removes those copysets from the record.
//
// The gateways get each generation before the copysets do (revokerOptions.Publish). A copyset rejects all requests of a
// gateway that lacks it, also those of hosts that lost no right, and only a metaserver can supply it.
//
// A revoker has its own lock, which is taken last: it calls no other part of the catalog while holding it.

// Limits on the messages to copysets.
const (
	// revokeVolumesMax is the number of volumes handled concurrently, and revokeCopysetsMax the number of copysets per
	// volume.
	revokeVolumesMax, revokeCopysetsMax = 16, 16
	// revokeTimeout bounds one attempt to notify one copyset.
	revokeTimeout = 3 * time.Second
	// revokeLateAfter is the delay after which the log and the cluster status report the cause.
	revokeLateAfter = 10 * time.Second
)

// Raiser notifies copysets that access to a volume was revoked. Both calls are idempotent. They return when a quorum of
// the copyset has stored the change, or with an error if ctx is done first.
type Raiser interface {
	// RaiseAccess raises the volume's access generation in a copyset to at least gen, and returns the copyset's
	// generation.
	RaiseAccess(ctx context.Context, copyset layout.CopysetID, volume layout.VolumeID, gen layout.AccessGeneration) (layout.AccessGeneration, error)
	// DeleteVolume raises the generation to layout.DeletedAccess and frees the volume's blocks in the copyset.
	DeleteVolume(ctx context.Context, copyset layout.CopysetID, volume layout.VolumeID) error
}

// Revocation describes a volume whose access generation has not reached all its copysets.
type Revocation struct {
	ID layout.VolumeID
	// Copy is as in layout.Map.
	Copy   layout.VolumeID
	Name   string
	Access layout.AccessGeneration
	// Deleting is true if the volume is permanently deleted and the copysets must free its space.
	Deleting bool
	Copysets []layout.CopysetID
	// Late is the cause of a long delay, or empty. Only Access.Pending sets it.
	Late string
}

// revokerOptions configure a revoker.
type revokerOptions struct {
	Log *zap.Logger
	// Raiser may be nil, in which case no copyset is notified.
	Raiser Raiser
	// Retry is the delay before unresponsive copysets are retried.
	Retry time.Duration
	// Now returns the current time.
	Now func() time.Time
	// Next is called before each round, to hand over volumes whose generation could not be raised earlier. If it fails,
	// run returns.
	Next func(context.Context) error
	// Publish is Options.Publish.
	Publish func(context.Context) error
	// Unreported is Options.Unreported. A deletion waits for these copysets, because the metadata may be old.
	Unreported func() map[layout.CopysetID]bool
	// BeforeRaise is called before a copyset gets a higher access generation, which it does not if that fails. It may be nil.
	BeforeRaise func(context.Context, layout.VolumeID, layout.CopysetID) error
	// Acked records that copysets have acknowledged the access generation of v. It reports whether it must be called
	// again.
	Acked func(ctx context.Context, v Revocation, copysets map[layout.CopysetID]bool) (again bool, err error)
}

// revoker notifies copysets of revoked access. It is safe for concurrent use.
type revoker struct {
	o revokerOptions
	// kick wakes run.
	kick chan struct{}

	mu struct {
		sync.Mutex
		raising map[layout.VolumeID]*revocationState
	}
}

// revocationState is the state of a volume whose copysets have not all been notified.
type revocationState struct {
	volume Revocation
	// acked holds the copysets that have acknowledged the generation. The record may still list them as pending.
	acked map[layout.CopysetID]bool
	// publishing is true once Publish has been called for the generation, and published once it has returned.
	publishing, published bool
	// reserved is true if a reservation change revoked access and may not have reached every copyset.
	reserved bool
	// done is closed when all copysets have acknowledged.
	done chan struct{}
	// stop cancels the round in progress. It is nil if there is none.
	stop context.CancelFunc
	// turn is the retry interval of run in which the last round for this generation started, or 0 before the first.
	turn uint64
	// since is when this metaserver first saw pending copysets for the volume. failure is the last error, and logged is
	// true once an error has been logged.
	since   time.Time
	failure string
	logged  bool
}

// newRevoker returns a revoker without volumes.
func newRevoker(o revokerOptions) *revoker {
	r := &revoker{o: o, kick: make(chan struct{}, 1)}
	r.mu.raising = map[layout.VolumeID]*revocationState{}
	return r
}

// set updates a volume's state from its record. A volume without pending copysets is done, unless it is being deleted,
// in which case its record must be removed first (forget).
func (r *revoker) set(v Revocation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.mu.raising[v.ID]
	switch pending := len(v.Copysets) > 0 || v.Deleting; {
	case pending && s == nil:
		r.mu.raising[v.ID] = &revocationState{volume: v, acked: map[layout.CopysetID]bool{}, done: make(chan struct{}), since: r.o.Now()}
	case pending && s.volume.Access != v.Access:
		s.volume = v
		s.acked = map[layout.CopysetID]bool{}
		s.turn = 0
		s.failure = ""
		s.publishing, s.published = false, false
		if s.stop != nil {
			s.stop() // otherwise an unresponsive copyset would delay this generation for the others
		}
	case pending:
		s.volume = v
	case s != nil:
		r.forgetLocked(s)
	}
}

// forget removes a volume whose record is gone.
func (r *revoker) forget(id layout.VolumeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.mu.raising[id]; s != nil {
		r.forgetLocked(s)
	}
}

func (r *revoker) forgetLocked(s *revocationState) {
	close(s.done)
	delete(r.mu.raising, s.volume.ID)
}

// reserve records that the current generation of a volume enforces reservations, so that awaitReserved waits for it.
func (r *revoker) reserve(id layout.VolumeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.raising[id].reserved = true
}

// reserveAll is reserve for all volumes. A new term does not know which of them have pending reservation changes.
func (r *revoker) reserveAll() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.mu.raising {
		s.reserved = true
	}
}

// awaitReserved waits until all copysets of a volume enforce its reservations. If a copyset has no quorum, it waits
// until ctx is done, because that copyset would accept writes from a preempted host when it recovers.
func (r *revoker) awaitReserved(ctx context.Context, id layout.VolumeID) error {
	r.mu.Lock()
	s := r.mu.raising[id]
	owed := s != nil && s.reserved
	r.mu.Unlock()
	if !owed || r.o.Raiser == nil {
		return nil
	}
	r.wake()
	select {
	case <-s.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// await waits until the copysets of volumes have been notified or ctx is done.
func (r *revoker) await(ctx context.Context, volumes []layout.VolumeID) {
	for _, id := range volumes {
		r.mu.Lock()
		s := r.mu.raising[id]
		r.mu.Unlock()
		if s == nil {
			continue
		}
		select {
		case <-s.done:
		case <-ctx.Done():
		}
	}
}

// pendingCopysets returns the copysets of a volume that have yet to be notified.
func (r *revoker) pendingCopysets(id layout.VolumeID) []layout.CopysetID {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.mu.raising[id]
	if s == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.volume.Copysets), func(c layout.CopysetID) bool { return s.acked[c] })
}

// pending returns the volumes with pending copysets, sorted by id.
func (r *revoker) pending() []Revocation {
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []Revocation
	for _, id := range slices.Sorted(maps.Keys(r.mu.raising)) {
		s := r.mu.raising[id]
		v := s.volume
		if r.o.Now().Sub(s.since) > revokeLateAfter {
			v.Late = s.failure
		}
		out = append(out, v)
	}
	return out
}

// wake makes run check for work immediately.
func (r *revoker) wake() {
	wait.Signal(r.kick)
}

// run notifies copysets of revoked access until ctx is done. It returns after all its goroutines have exited.
func (r *revoker) run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	slots := make(chan struct{}, revokeVolumesMax)
	again := time.NewTicker(r.o.Retry)
	defer again.Stop()
	for turn := uint64(1); ; {
		if err := r.o.Next(ctx); err != nil {
			return err
		}
		if r.o.Raiser != nil {
			r.publish(ctx, &wg)
			r.start(ctx, &wg, slots, turn)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-r.kick:
		case <-again.C:
			turn++
		}
	}
}

// publish starts one call of Publish for all new generations. It takes no slot, so an unresponsive gateway delays many
// volumes no longer than one.
func (r *revoker) publish(ctx context.Context, wg *sync.WaitGroup) {
	r.mu.Lock()
	defer r.mu.Unlock()
	generations := map[*revocationState]layout.AccessGeneration{}
	for _, s := range r.mu.raising {
		if !s.publishing {
			s.publishing = true
			generations[s] = s.volume.Access
		}
	}
	if len(generations) == 0 {
		return
	}
	wg.Go(func() {
		err := r.o.Publish(ctx)
		if err != nil {
			return
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		for s, generation := range generations {
			if s.volume.Access == generation {
				s.published = true
			}
		}
		r.wake()
	})
}

// start starts a round for each volume whose generation is published, once per turn and as far as slots are free.
// Volumes with a new generation go first, then those that have waited longest. This way, many volumes on one copyset
// without a quorum do not block the others.
func (r *revoker) start(ctx context.Context, wg *sync.WaitGroup, slots chan struct{}, turn uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	ids := slices.SortedFunc(maps.Keys(r.mu.raising), func(a, b layout.VolumeID) int {
		return cmp.Or(cmp.Compare(r.mu.raising[a].turn, r.mu.raising[b].turn), cmp.Compare(a, b))
	})
	for _, id := range ids {
		s := r.mu.raising[id]
		switch {
		case !s.published || s.stop != nil || s.turn == turn:
			continue
		case s.turn > 0 && len(slots) >= revokeVolumesMax/2:
			return // the rest are retries; keep slots free for new generations
		}
		select {
		case slots <- struct{}{}:
		default:
			return
		}
		v := s.volume
		round, stop := context.WithCancel(ctx)
		s.stop, s.turn = stop, turn
		wg.Go(func() {
			r.notify(round, v, s)
			stop()
			again := r.markAcked(ctx, v, s)
			r.mu.Lock()
			s.stop = nil
			if again {
				s.turn = 0
			}
			r.mu.Unlock()
			<-slots
			r.wake() // others may be waiting for the slot
		})
	}
}

// notify sends one request to each pending copyset of a volume, and records the acknowledgements in s.
func (r *revoker) notify(ctx context.Context, v Revocation, s *revocationState) {
	var unreported map[layout.CopysetID]bool
	if v.Deleting {
		unreported = r.o.Unreported()
	}
	var g errgroup.Group
	g.SetLimit(revokeCopysetsMax)
	for _, c := range v.Copysets {
		g.Go(func() error {
			attempt, cancel := context.WithTimeout(ctx, revokeTimeout)
			defer cancel()
			var err error
			switch {
			case unreported[c]:
				err = errors.New("most of its chunkservers have not reported since this metaserver became active")
			case v.Deleting:
				err = r.o.Raiser.DeleteVolume(attempt, c, cmp.Or(v.Copy, v.ID))
			default:
				err = r.raise(attempt, v, c)
			}
			if err != nil {
				if ctx.Err() == nil {
					r.note(v, s, fmt.Errorf("copyset %d: %w", c, err))
				}
				return nil
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			if s.volume.Access == v.Access {
				s.acked[c] = true
			}
			return nil
		})
	}
	_ = g.Wait()
}

// markAcked stores which copysets have acknowledged the access generation of v. It reports whether it must be called
// again.
func (r *revoker) markAcked(ctx context.Context, v Revocation, s *revocationState) bool {
	r.mu.Lock()
	acked := maps.Clone(s.acked)
	current := s.volume.Access == v.Access
	r.mu.Unlock()
	if !current {
		return false
	}
	again, err := r.o.Acked(ctx, v, acked)
	if err != nil && ctx.Err() == nil {
		r.note(v, s, err)
	}
	return again && err == nil
}

// note records an error in notifying a volume's copysets. If the failure persists, it is logged once.
func (r *revoker) note(v Revocation, s *revocationState, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s.failure = err.Error()
	if !s.logged && r.o.Now().Sub(s.since) > revokeLateAfter {
		s.logged = true
		r.o.Log.Warn("access revocation for a volume has not reached all copysets, retrying",
			zap.String("volume", v.Name), zap.Error(err))
	}
}

func (r *revoker) raise(ctx context.Context, v Revocation, c layout.CopysetID) error {
	if r.o.BeforeRaise != nil {
		if err := r.o.BeforeRaise(ctx, v.ID, c); err != nil {
			return err
		}
	}
	_, err := r.o.Raiser.RaiseAccess(ctx, c, cmp.Or(v.Copy, v.ID), v.Access)
	return err
}

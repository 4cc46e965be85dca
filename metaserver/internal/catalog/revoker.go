package catalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A revoker tells copysets that access to volumes was taken away, until all of them know.
//
// Each request to a copyset carries the access generation of its volume, and copysets refuse older generations. The
// records have the generation of each volume, and the copysets that do not know it yet. The catalog passes them
// on (set), also after a change of the active metaserver. run tells the copysets, many at a time. After each round it
// reports the copysets that know (Options.Acked), and Access removes them from the record.
//
// A revoker has a lock of its own. It is taken last: it calls no other part of the catalog under it.

// Limits of the messages to copysets.
const (
	// revokeVolumesMax is the number of volumes that are handled at once, revokeCopysetsMax the number of copysets of each.
	revokeVolumesMax, revokeCopysetsMax = 16, 16
	// revokeTimeout bounds one attempt to tell one copyset.
	revokeTimeout = 3 * time.Second
	// revokeLateAfter is the delay after which the log and the cluster's status give the reason.
	revokeLateAfter = 10 * time.Second
)

// Raiser tells copysets that access to a volume was taken away. Both calls are idempotent. They return when a quorum
// of the copyset has stored the change, or with an error when ctx ends before.
type Raiser interface {
	// RaiseAccess raises the volume's access generation in a copyset to at least gen, and returns the copyset's
	// generation.
	RaiseAccess(ctx context.Context, copyset layout.CopysetID, volume layout.VolumeID, gen layout.AccessGeneration) (layout.AccessGeneration, error)
	// DeleteVolume raises the generation to layout.DeletedAccess and frees the volume's blocks in the copyset.
	DeleteVolume(ctx context.Context, copyset layout.CopysetID, volume layout.VolumeID) error
}

// Revocation is a volume with copysets that do not know its access generation.
type Revocation struct {
	ID     layout.VolumeID
	Name   string
	Access layout.AccessGeneration
	// Deleting: the volume is deleted for good, and the copysets have to free its space.
	Deleting bool
	Copysets []layout.CopysetID
	// Late is the reason for a long delay, empty without one. Only Pending sets it.
	Late string
}

// revokerOptions configure a revoker.
type revokerOptions struct {
	Log *zap.Logger
	// Raiser may be nil: then no copyset is told.
	Raiser Raiser
	// Retry is the pause before copysets that did not answer are asked again.
	Retry time.Duration
	// Now is the clock.
	Now func() time.Time
	// Next is called before each round. It passes on volumes whose generation could not be raised before. Its error
	// ends run.
	Next func(context.Context) error
	// Acked stores that copysets know the access generation of v. It returns whether it has to be called again.
	Acked func(ctx context.Context, v Revocation, copysets map[layout.CopysetID]bool) (again bool, err error)
}

// revoker tells copysets about access that was taken away. It is safe for use by several goroutines.
type revoker struct {
	o revokerOptions
	// kick wakes run.
	kick chan struct{}

	mu struct {
		sync.Mutex
		raising map[layout.VolumeID]*revocationState
	}
}

// revocationState is the state of a volume with copysets that are still to be told.
type revocationState struct {
	volume Revocation
	// acked are copysets that know the generation; the record may still list them.
	acked map[layout.CopysetID]bool
	// reserved: a change of reservations took access away, and a copyset may not know it.
	reserved bool
	// done is closed when all copysets know.
	done chan struct{}
	// stop ends the running round of messages, nil when none runs.
	stop context.CancelFunc
	// turn is the turn of run in which the last round for the generation began, 0 before the first.
	turn uint64
	// since is when the volume got copysets to tell, as far as this metaserver knows. failure is the last error, and
	// logged tells whether it was logged.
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

// set takes over the record of a volume. A volume without copysets to tell is done, unless it is being deleted: then
// its record goes first (forget).
func (r *revoker) set(v Revocation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.mu.raising[v.ID]
	switch pending := len(v.Copysets) > 0 || v.Deleting; {
	case pending && s == nil:
		r.mu.raising[v.ID] = &revocationState{volume: v, acked: map[layout.CopysetID]bool{}, done: make(chan struct{}), since: r.o.Now()}
	case pending && s.volume.Access != v.Access:
		s.volume, s.acked, s.turn, s.failure = v, map[layout.CopysetID]bool{}, 0, ""
		if s.stop != nil {
			s.stop() // a copyset that does not answer would keep this generation from the others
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

// reserve records that the present generation of a volume enforces reservations. awaitReserved waits for it.
func (r *revoker) reserve(id layout.VolumeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.raising[id].reserved = true
}

// reserveAll is reserve for all volumes. A new term does not know which of them have changes of reservations.
func (r *revoker) reserveAll() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.mu.raising {
		s.reserved = true
	}
}

// awaitReserved waits until all copysets of a volume enforce its reservations. It waits for a copyset without a
// quorum as long as ctx lives. When that copyset is back it would take writes of a preempted host.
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

// await waits, as long as ctx lives, until the copysets of volumes were told.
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

// pendingCopysets returns the copysets of a volume that are still to be told.
func (r *revoker) pendingCopysets(id layout.VolumeID) []layout.CopysetID {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.mu.raising[id]
	if s == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.volume.Copysets), func(c layout.CopysetID) bool { return s.acked[c] })
}

// pending returns the volumes with copysets to tell, by id.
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

// wake makes run look for volumes at once.
func (r *revoker) wake() {
	select {
	case r.kick <- struct{}{}:
	default:
	}
}

// run tells copysets about lost access until ctx ends. It returns when all its goroutines have ended.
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

// start begins a round for each volume with copysets to tell, once in a turn and as far as there are slots. Volumes
// with a new generation go first, then the longest waiting ones. So many volumes with one copyset without a quorum do
// not block others.
func (r *revoker) start(ctx context.Context, wg *sync.WaitGroup, slots chan struct{}, turn uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	ids := slices.SortedFunc(maps.Keys(r.mu.raising), func(a, b layout.VolumeID) int {
		return cmp.Or(cmp.Compare(r.mu.raising[a].turn, r.mu.raising[b].turn), cmp.Compare(a, b))
	})
	for _, id := range ids {
		s := r.mu.raising[id]
		switch {
		case s.stop != nil || s.turn == turn:
			continue
		case s.turn > 0 && len(slots) >= revokeVolumesMax/2:
			return // the rest were asked before, and leave room for new generations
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
			if s.stop = nil; again {
				s.turn = 0
			}
			r.mu.Unlock()
			<-slots
			r.wake() // others may wait for the slot
		})
	}
}

// notify asks each pending copyset of a volume once, and notes the successful ones in s.
func (r *revoker) notify(ctx context.Context, v Revocation, s *revocationState) {
	var g errgroup.Group
	g.SetLimit(revokeCopysetsMax)
	for _, c := range v.Copysets {
		g.Go(func() error {
			attempt, cancel := context.WithTimeout(ctx, revokeTimeout)
			defer cancel()
			var err error
			if v.Deleting {
				err = r.o.Raiser.DeleteVolume(attempt, c, v.ID)
			} else {
				_, err = r.o.Raiser.RaiseAccess(attempt, c, v.ID, v.Access)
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

// markAcked stores which copysets know the access generation of v. It returns whether it has to be called again.
func (r *revoker) markAcked(ctx context.Context, v Revocation, s *revocationState) bool {
	r.mu.Lock()
	told := maps.Clone(s.acked)
	current := s.volume.Access == v.Access
	r.mu.Unlock()
	if !current {
		return false
	}
	again, err := r.o.Acked(ctx, v, told)
	if err != nil && ctx.Err() == nil {
		r.note(v, s, err)
	}
	return again && err == nil
}

// note records the error of a volume whose copysets can not be told. It logs the error once if that lasts.
func (r *revoker) note(v Revocation, s *revocationState, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.failure = err.Error(); !s.logged && r.o.Now().Sub(s.since) > revokeLateAfter {
		s.logged = true
		r.o.Log.Warn("access to a volume was taken away, and not all copysets can be told, trying again",
			zap.String("volume", v.Name), zap.Error(err))
	}
}

package volumes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sanitize"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"github.com/ashlar-storage/ashlar/storage/volume"
	"go.uber.org/zap"
)

// Limits of a SANITIZE.
const (
	// overwriteRate bounds an overwrite, in bytes a second: hosts of other volumes use the same disks.
	overwriteRate = 32 << 20
	// overwritePiece and erasePiece are the bytes that one step overwrites or erases.
	overwritePiece, erasePiece = 1 << 20, 64 << 20
	// recordEvery is the time between two records of the progress, which also renew the claim.
	recordEvery = 4 * time.Second
	// claimAfter is how long a claim may go without renewal before another gateway takes it.
	claimAfter = 15 * time.Second
	// claimTick is the time between two checks for such claims.
	claimTick = time.Second
)

// erasure is the SANITIZE of one volume as this gateway knows it. The metaserver keeps the record
// (reservation.Sanitize). Every gateway refuses commands according to it, and one gateway carries the SANITIZE out.
//
//	SANITIZE ──► SanitizeBegin stored, access generation raised ──► carried out here, recorded every recordEvery ──► nothing left
//	                                                                    │ not renewed for claimAfter, or restarted
//	                                                                    └──► SanitizeClaim: another gateway goes on
//
// The gateway at work is bound to the access generation of its claim. A new claim raises the generation, so that the copysets
// refuse late writes of the previous gateway, however long it hung. No such write reaches the volume once it is in use again.
type erasure struct {
	volume layout.VolumeID
	// status is the state by which commands are judged.
	status atomic.Pointer[sanitize.Status]

	mu struct {
		sync.Mutex
		version uint64
		now     *reservation.Sanitize
		// heard is the time of the last known renewal of the claim.
		heard time.Time
		// ended is closed unless the SANITIZE in now runs.
		ended chan struct{}
		// here: this process begins, claims or carries out the SANITIZE.
		here bool
	}
}

// erasures carries out the SANITIZEs of a gateway, each in a goroutine of its own. The goroutine ends with its
// work, with the claim, or when stop is called.
type erasures struct {
	ctx    context.Context //nolint:containedctx // of the goroutines, which outlive the commands that began them
	cancel context.CancelFunc
	wg     sync.WaitGroup
	rate   int64
	every  time.Duration // recordEvery
	after  time.Duration // claimAfter
	log    *zap.Logger
	// change requests a change of the record; port returns the relative target port of this gateway.
	change func(context.Context, layout.VolumeID, *reservation.Request) (reservation.Status, *backend.Reservations, error)
	port   func() uint16
	// open opens the volume for the gateways' own access; nil: it is not exported.
	open func(layout.VolumeID, layout.AccessGeneration) *volume.Handle

	mu  sync.Mutex
	all map[layout.VolumeID]*erasure
}

func newErasures() *erasures {
	s := &erasures{rate: overwriteRate, every: recordEvery, after: claimAfter, log: zap.NewNop(), port: func() uint16 { return 0 }, all: map[layout.VolumeID]*erasure{}}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// stop interrupts the running SANITIZEs and waits for their goroutines. No SANITIZE may be begun afterwards.
func (s *erasures) stop() {
	s.cancel()
	s.wg.Wait()
}

// of returns the erasure of a volume.
func (s *erasures) of(id layout.VolumeID) *erasure {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.all[id]
	if e == nil {
		e = &erasure{volume: id}
		e.status.Store(&sanitize.Status{})
		e.mu.ended = make(chan struct{})
		close(e.mu.ended)
		s.all[id] = e
	}
	return e
}

// keep drops the volumes that are no longer exported.
func (s *erasures) keep(exported func(layout.VolumeID) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.all {
		if !exported(id) {
			delete(s.all, id)
		}
	}
}

// learn applies the reservation state of a volume. Call it before the logical unit learns the state, so that a
// command which sees the reservations also sees the SANITIZE.
func (s *erasures) learn(id layout.VolumeID, state *reservation.State) {
	if state.Sanitize != nil || s.known(id) {
		s.of(id).learn(state)
	}
}

func (s *erasures) known(id layout.VolumeID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all[id] != nil
}

func (e *erasure) learn(state *reservation.State) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if state.Version <= e.mu.version {
		return
	}
	old, now := e.mu.now, state.Sanitize
	if now != nil && (old == nil || now.ID != old.ID || now.Claim != old.Claim || now.Beat != old.Beat) {
		e.mu.heard = time.Now()
	}
	e.mu.version, e.mu.now = state.Version, now
	e.status.Store(statusOf(now)) // before ended is closed: the next command must find the new status
	if old.Runs() && !(now.Runs() && now.ID == old.ID) {
		close(e.mu.ended)
	}
	if now.Runs() && !(old.Runs() && now.ID == old.ID) {
		e.mu.ended = make(chan struct{})
	}
}

// statusOf translates z into the status that hosts see.
func statusOf(z *reservation.Sanitize) *sanitize.Status {
	switch {
	case z == nil:
		return &sanitize.Status{}
	case z.Failed:
		return &sanitize.Status{State: sanitize.Failed, Exit: z.Exit}
	}
	return &sanitize.Status{
		State: sanitize.Running, Progress: sanitize.ProgressOf(uint64(z.Done), uint64(z.Total())), Exit: z.Exit,
	}
}

// enter reserves the SANITIZE of the volume for one goroutine of this process. It returns false if another one has it.
func (e *erasure) enter() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.mu.here {
		return false
	}
	e.mu.here = true
	return true
}

func (e *erasure) leave() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.mu.here = false
}

var _ backend.Sanitizer = (*volumeBackend)(nil)

// Sanitizing implements backend.Sanitizer.
func (b *volumeBackend) Sanitizing() sanitize.Status { return *b.erasure.status.Load() }

// ExitSanitize implements backend.Sanitizer.
func (b *volumeBackend) ExitSanitize(ctx context.Context, by reservation.Nexus) error {
	q := &reservation.Request{Nexus: by, Action: reservation.SanitizeExit}
	_, err := b.owner.erasures.ask(ctx, b.volume, q)
	return err
}

// Sanitize implements backend.Sanitizer. The initiator proves that it still wants the command before the SANITIZE begins.
func (b *volumeBackend) Sanitize(ctx context.Context, by reservation.Nexus, o sanitize.Order, size int64) (<-chan struct{}, error) {
	h, err := b.open()
	if err != nil {
		return nil, err
	}
	if err := h.Prove(ctx); err != nil {
		return nil, outcome(err, 0)
	}
	e, s := b.erasure, b.owner.erasures
	if s.ctx.Err() != nil || !e.enter() {
		return nil, backend.ErrSanitizing
	}
	now, err := s.ask(ctx, b.volume, &reservation.Request{
		Nexus: by, Action: reservation.SanitizeBegin,
		Sanitize: &reservation.Sanitize{Passes: uint8(o.Passes), Pattern: o.Block, Invert: o.Invert, Exit: o.Exit, Size: size},
	})
	e.mu.Lock()
	ended := e.mu.ended
	e.mu.Unlock()
	switch {
	case err == nil:
		s.carry(e, now)
	case errors.Is(err, errTaken): // another gateway carries the SANITIZE out, or has done so
		e.leave()
	default:
		e.leave()
		return nil, err
	}
	return ended, nil
}

// errTaken says that a change was made, but another gateway has the claim by now, or the SANITIZE has ended.
var errTaken = errors.New("volumes: another gateway carries out the SANITIZE")

// ask requests a change of the record and returns the result. The error is one of package scsi, errTaken, or that of ctx.
func (s *erasures) ask(ctx context.Context, id layout.VolumeID, q *reservation.Request) (*backend.Reservations, error) {
	st, now, err := s.change(ctx, id, q)
	switch {
	case err != nil:
		return nil, err
	case st == reservation.Sanitizing:
		return nil, backend.ErrSanitizing
	case st == reservation.HasSnapshots:
		return nil, backend.ErrSnapshots
	case st != reservation.Good && q.Action != reservation.SanitizeReport:
		return nil, backend.ErrReservationConflict
	case !mine(q, now.State.Sanitize):
		return nil, errTaken
	}
	return now, nil
}

// mine reports whether this gateway has the claim that q asked for or was made under. z is the record after the
// answer to q. The status of the answer does not tell. After a lost answer, a repetition returns GOOD with the
// record of that moment, and the repetition of a last report returns a conflict.
func mine(q *reservation.Request, z *reservation.Sanitize) bool {
	switch q.Action {
	case reservation.SanitizeBegin:
		return z.Runs() && z.Claim == 1 && z.Port == q.Nexus.Port
	case reservation.SanitizeClaim:
		return z.Runs() && z.ID == q.Sanitize.ID && z.Claim == q.Sanitize.Claim+1 && z.Port == q.Nexus.Port
	case reservation.SanitizeReport:
		if z == nil {
			return q.Sanitize.Done >= q.Sanitize.Total()
		}
		return z.ID == q.Sanitize.ID && z.Claim == q.Sanitize.Claim
	}
	return true
}

// run takes over the SANITIZEs without an active gateway, until ctx ends.
func (s *erasures) run(ctx context.Context) error {
	tick := time.NewTicker(claimTick)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
		s.mu.Lock()
		var idle []*erasure
		for _, e := range s.all {
			idle = append(idle, e)
		}
		s.mu.Unlock()
		for _, e := range idle {
			s.claim(ctx, e)
		}
	}
}

// claim takes over the SANITIZE of a volume if its claim was not renewed for too long. It also does so if the claim
// is from before a restart of this gateway.
func (s *erasures) claim(ctx context.Context, e *erasure) {
	e.mu.Lock()
	z := e.mu.now
	due := z.Runs() && !e.mu.here && (z.Port == s.port() || time.Since(e.mu.heard) > s.after)
	e.mu.Unlock()
	if !due || !e.enter() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, claimAfter)
	defer cancel()
	now, err := s.ask(ctx, e.volume, s.request(reservation.SanitizeClaim, z))
	if err != nil {
		e.leave()
		s.log.Debug("sanitize not taken over", zap.Uint64("volume", uint64(e.volume)), zap.Error(err))
		return
	}
	s.log.Info("sanitize goes on here", zap.Uint64("volume", uint64(e.volume)), zap.Int64("done", z.Done), zap.Int64("of", z.Total()))
	s.carry(e, now)
}

// request makes a request of the gateways about z.
func (s *erasures) request(a reservation.Action, z *reservation.Sanitize) *reservation.Request {
	return &reservation.Request{
		Nexus: reservation.Nexus{Initiator: gatewayName, Port: s.port()}, Action: a, Sanitize: z,
	}
}

// gatewayName stands for a gateway where a request has to name an initiator.
const gatewayName = "iqn.2026-11.dev.ashlar:gateway"

// carry carries out the SANITIZE in now, whose claim this gateway has, and then leaves e.
func (s *erasures) carry(e *erasure, now *backend.Reservations) {
	s.wg.Go(func() {
		defer e.leave()
		w := &eraser{s: s, e: e, z: *now.State.Sanitize, access: now.Access, reported: time.Now()}
		err := w.run(reservation.Exempt(s.ctx))
		if err == nil {
			s.log.Info("sanitize ended", zap.Uint64("volume", uint64(e.volume)))
		} else {
			s.log.Warn("sanitize ended here", zap.Uint64("volume", uint64(e.volume)), zap.Error(err))
		}
	})
}

// sleep waits for d, less if ctx ends.
func sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// errUnexported says that the volume is no longer exported. A gateway that exports it again continues the SANITIZE.
var errUnexported = errors.New("volumes: the volume is not exported")

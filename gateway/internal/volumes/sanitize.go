package volumes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sanitize"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// Limits of a SANITIZE.
const (
	// overwriteRate limits an overwrite, in bytes per second, because other volumes share the disks.
	overwriteRate = 32 << 20
	// overwritePiece and erasePiece are the bytes that one step overwrites or erases.
	overwritePiece, erasePiece = 1 << 20, 64 << 20
	// recordEvery is the interval between progress records, which also renew the claim.
	recordEvery = 4 * time.Second
	// claimAfter is how long a claim may go without renewal before another gateway takes it.
	claimAfter = 15 * time.Second
	// claimTick is the interval between checks for expired claims.
	claimTick = time.Second
)

// sanitizeState is this gateway's view of one volume's SANITIZE. The metaserver stores the record
// (reservation.Sanitize). Every gateway rejects commands according to it, and the one that holds the claim does the
// work.
//
//	SANITIZE ──► SanitizeBegin stored, access generation raised ──► runs here, recorded every recordEvery ──► done
//	                                                                    │ not renewed for claimAfter, or restarted
//	                                                                    └──► SanitizeClaim: another gateway resumes
//
// The working gateway is bound to the access generation of its claim. A new claim raises the generation, so the
// copysets reject late writes of the previous gateway, however long it hung. No such write reaches the volume once it
// is in use again.
type sanitizeState struct {
	volume layout.VolumeID
	// status is the state that commands are checked against.
	status atomic.Pointer[sanitize.Status]

	mu struct {
		sync.Mutex
		version uint64
		now     *reservation.Sanitize
		// renewed is when the claim was last seen to be renewed.
		renewed time.Time
		// ended is open only while the SANITIZE in now is running. It has room for the error of backend.Sanitizer.
		ended chan error
		// here is set while this process is starting, claiming or running the SANITIZE.
		here bool
	}
}

// sanitizer runs a gateway's SANITIZE operations, each in its own goroutine. The goroutine exits when the work is done,
// the claim is lost, or stop is called.
type sanitizer struct {
	ctx    context.Context //nolint:containedctx // of the goroutines, which outlive the commands that began them
	cancel context.CancelFunc
	wg     sync.WaitGroup
	rate   int64
	every  time.Duration // recordEvery
	after  time.Duration // claimAfter
	log    *zap.Logger
	// change requests a change of the record. port returns this gateway's relative target port.
	change func(context.Context, layout.VolumeID, *reservation.Request) (reservation.Status, *backend.Reservations, error)
	port   func() uint16
	// open opens a volume for the gateways' own access. It returns nil if the volume is not exported.
	open func(layout.VolumeID, layout.AccessGeneration) *volume.Handle

	mu  sync.Mutex
	all map[layout.VolumeID]*sanitizeState
}

func newSanitizer() *sanitizer {
	s := &sanitizer{rate: overwriteRate, every: recordEvery, after: claimAfter, log: zap.NewNop(), port: func() uint16 { return 0 }, all: map[layout.VolumeID]*sanitizeState{}}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// stop interrupts the running operations and waits for their goroutines. None may be started afterwards.
func (s *sanitizer) stop() {
	s.cancel()
	s.wg.Wait()
}

// of returns the state of a volume, creating it if needed.
func (s *sanitizer) of(id layout.VolumeID) *sanitizeState {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.all[id]
	if e == nil {
		e = &sanitizeState{volume: id}
		e.status.Store(&sanitize.Status{})
		e.mu.ended = make(chan error)
		close(e.mu.ended)
		s.all[id] = e
	}
	return e
}

// keep drops the volumes that are no longer exported.
func (s *sanitizer) keep(exported func(layout.VolumeID) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.all {
		if !exported(id) {
			delete(s.all, id)
		}
	}
}

// apply applies a volume's reservation state. Call it before updating the logical unit, so that a command that sees the
// reservations also sees the SANITIZE.
func (s *sanitizer) apply(id layout.VolumeID, state *reservation.State) {
	if state.Sanitize != nil || s.known(id) {
		s.of(id).apply(state)
	}
}

func (s *sanitizer) known(id layout.VolumeID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all[id] != nil
}

func (e *sanitizeState) apply(state *reservation.State) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if state.Version <= e.mu.version {
		return
	}
	old := e.mu.now
	now := state.Sanitize
	same := now != nil && old != nil && now.ID == old.ID && now.Claim == old.Claim && now.Beat == old.Beat
	if now != nil && !same {
		e.mu.renewed = time.Now()
	}
	restored := state.RestoredSince(e.mu.version)
	e.mu.version = state.Version
	e.mu.now = now
	e.status.Store(statusOf(now)) // before ended is closed: the next command must see the new status
	if old.Runs() && !(now.Runs() && now.ID == old.ID) {
		if restored { // the record may be missing because the metadata is older than it
			e.mu.ended <- backend.ErrSanitizeInterrupted
		}
		close(e.mu.ended)
	}
	if now.Runs() && !(old.Runs() && now.ID == old.ID) {
		e.mu.ended = make(chan error, 1)
	}
}

// statusOf converts z to the status that hosts see.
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

// enter reserves the volume's SANITIZE for one goroutine of this process. It returns false if another one has it.
func (e *sanitizeState) enter() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.mu.here {
		return false
	}
	e.mu.here = true
	return true
}

func (e *sanitizeState) leave() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.mu.here = false
}

var _ backend.Sanitizer = (*volumeBackend)(nil)

// Sanitizing implements backend.Sanitizer.
func (b *volumeBackend) Sanitizing() sanitize.Status { return *b.sanitize.status.Load() }

// ExitSanitize implements backend.Sanitizer.
func (b *volumeBackend) ExitSanitize(ctx context.Context, by reservation.Nexus) error {
	q := &reservation.Request{Nexus: by, Action: reservation.SanitizeExit}
	_, err := b.owner.sanitizer.submit(ctx, b.volume, b.bound(q))
	return err
}

// Sanitize implements backend.Sanitizer. The initiator must pass a liveness check before the operation starts.
func (b *volumeBackend) Sanitize(ctx context.Context, by reservation.Nexus, o sanitize.Order, size int64) (<-chan error, error) {
	h, err := b.open()
	if err != nil {
		return nil, err
	}
	if err := h.Prove(ctx); err != nil {
		return nil, backendError(err, 0)
	}
	e := b.sanitize
	s := b.owner.sanitizer
	if s.ctx.Err() != nil || !e.enter() {
		return nil, backend.ErrSanitizing
	}
	now, err := s.submit(ctx, b.volume, b.bound(&reservation.Request{
		Nexus: by, Action: reservation.SanitizeBegin,
		Sanitize: &reservation.Sanitize{Passes: uint8(o.Passes), Pattern: o.Block, Invert: o.Invert, Exit: o.Exit, Size: size},
	}))
	e.mu.Lock()
	ended := e.mu.ended
	e.mu.Unlock()
	switch {
	case err == nil:
		s.start(e, now)
	case errors.Is(err, errClaimLost): // another gateway is running the SANITIZE, or has finished it
		e.leave()
	default:
		e.leave()
		return nil, err
	}
	return ended, nil
}

// errClaimLost means that a change was made, but another gateway now holds the claim or the SANITIZE has ended.
var errClaimLost = errors.New("volumes: another gateway is running the SANITIZE")

// submit requests a change of the record and returns the result. The error is one of package backend, errClaimLost, or
// that of ctx.
func (s *sanitizer) submit(ctx context.Context, id layout.VolumeID, q *reservation.Request) (*backend.Reservations, error) {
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
	case !holdsClaim(q, now.State.Sanitize):
		return nil, errClaimLost
	}
	return now, nil
}

// holdsClaim reports whether this gateway holds the claim that q requested or was made under. z is the record in the
// response to q. The response's status is not enough: after a lost response, a retry returns GOOD with the current
// record, and the retry of a final report returns a conflict.
func holdsClaim(q *reservation.Request, z *reservation.Sanitize) bool {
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

// run takes over abandoned operations until ctx ends.
func (s *sanitizer) run(ctx context.Context) error {
	tick := time.NewTicker(claimTick)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
		s.mu.Lock()
		var idle []*sanitizeState
		for _, e := range s.all {
			idle = append(idle, e)
		}
		s.mu.Unlock()
		for _, e := range idle {
			s.claim(ctx, e)
		}
	}
}

// claim takes over a volume's SANITIZE if its claim has expired or was held by this gateway before a restart.
func (s *sanitizer) claim(ctx context.Context, e *sanitizeState) {
	e.mu.Lock()
	z := e.mu.now
	due := z.Runs() && !e.mu.here && (z.Port == s.port() || time.Since(e.mu.renewed) > s.after)
	e.mu.Unlock()
	if !due || !e.enter() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, claimAfter)
	defer cancel()
	now, err := s.submit(ctx, e.volume, s.request(reservation.SanitizeClaim, z))
	if err != nil {
		e.leave()
		s.log.Debug("cannot take over sanitize", zap.Uint64("volume", uint64(e.volume)), zap.Error(err))
		return
	}
	s.log.Info("resuming sanitize on this gateway", zap.Uint64("volume", uint64(e.volume)), zap.Int64("done", z.Done), zap.Int64("of", z.Total()))
	s.start(e, now)
}

// request builds a request about z in the gateways' name.
func (s *sanitizer) request(a reservation.Action, z *reservation.Sanitize) *reservation.Request {
	return &reservation.Request{
		Nexus: reservation.Nexus{Initiator: gatewayName, Port: s.port()}, Action: a, Sanitize: z,
	}
}

// gatewayName is the initiator name in requests that a gateway makes on its own behalf.
const gatewayName = "iqn.2026-11.dev.ashlar:gateway"

// start runs the SANITIZE in now, whose claim this gateway holds, in a new goroutine, which then leaves e.
func (s *sanitizer) start(e *sanitizeState, now *backend.Reservations) {
	s.wg.Go(func() {
		defer e.leave()
		w := &sanitizeWorker{s: s, e: e, z: *now.State.Sanitize, access: now.Access, reported: time.Now()}
		err := w.run(reservation.Exempt(s.ctx))
		if err == nil {
			s.log.Info("sanitize finished", zap.Uint64("volume", uint64(e.volume)))
		} else {
			s.log.Warn("sanitize stopped on this gateway", zap.Uint64("volume", uint64(e.volume)), zap.Error(err))
		}
	})
}

// errUnexported means that the volume is no longer exported. A gateway that exports it again resumes the SANITIZE.
var errUnexported = errors.New("volumes: the volume is not exported")

package portal

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"go.uber.org/zap"
)

// unitReset is a reset of a logical unit by another session, and its number.
type unitReset struct {
	lun   sam.LUN
	reset uint32
}

// runner runs one session: its engine, its keeper and its workers.
type runner struct {
	p     *Portal
	entry *target.Session
	login *login.Result // of the first connection
	host  string        // IP address of the first connection
	since time.Time
	log   *zap.Logger

	mu     sync.Mutex // the engine's mutex; guards the fields up to fences, and the engines of conns
	engine *session.Session
	nexus  *scsi.Nexus // nil in a discovery session
	broken bool        // the engine panicked and is no longer used
	conns  []*conn     // connections whose goroutines are still running
	// fences are the fences of the ended session. Each is closed when it is done.
	fences []<-chan struct{}

	resets atomic.Uint32 // of logical units by other sessions

	keeper  keeper
	workers workers

	posted struct {
		sync.Mutex
		workers map[*worker]struct{}

		close       error
		aborts      []unitReset
		gone        []sam.LUN
		memory      bool
		lunsChanged *sam.LUN // the LUN inventory changed; the LUN to name in the notification
	}
}

var _ target.Control = (*runner)(nil)

// enterSession creates the session that a login was admitted for, or adds the connection to the session that the login
// named.
func (c *conn) enterSession(env *target.Env, done *login.Result) (*runner, error) {
	if place := env.Joined(); place != nil {
		return c.join(place, done)
	}
	return c.begin(env.Admitted(), done)
}

// begin creates a session, after the one that it replaces has ended.
func (c *conn) begin(place *target.Session, done *login.Result) (*runner, error) {
	if old := place.Replaced(); old != nil {
		c.noteTakeover(c.p.runnerOf(old), done)
		old.Close(target.ErrReinstated)
		select {
		case <-old.Done():
		case <-time.After(c.p.cfg.ReplaceTimeout):
			return nil, errors.New("portal: the initiator's earlier session has not ended: log in again")
		}
	}
	r := newRunner(c.p, place, done, c.host, time.Now())
	if err := r.open(c, done); err != nil {
		return nil, err
	}
	if !c.p.keep(r) {
		r.locked("begin", r.engine.End)
		return nil, errClosing
	}
	go r.keeper.run()
	return r, nil
}

// newRunner returns a runner without an engine.
func newRunner(p *Portal, entry *target.Session, first *login.Result, host string, since time.Time) *runner {
	r := &runner{p: p, entry: entry, login: first, host: host, since: since, log: p.log.With(zap.Uint16("session", uint16(entry.TSIH())))}
	r.keeper = keeper{r: r, kick: make(chan struct{}, 1), over: make(chan struct{}), kept: make(chan struct{})}
	r.workers.r = r
	r.workers.work = make(chan *session.Task, p.cfg.Window)
	r.workers.quit = make(chan struct{})
	r.posted.workers = map[*worker]struct{}{}
	return r
}

// engineConfig returns the configuration of the engine, whose first connection is c.
func (r *runner) engineConfig(c *conn) session.Config {
	p := r.p
	return session.Config{
		Login: r.login, Window: p.cfg.Window, Bytes: p.cfg.SessionMemoryMax, Pool: p.pool, Nexus: r.nexus,
		Env: r.entry, Targets: p.registry.At(c.localHost(), p.cfg.Port.Group), Wake: r.wake, Resets: &r.resets,
		Clock: &p.clock, Prove: r.prove,
	}
}

// open creates the engine. From Attach on the table can call into the runner, and such calls wait for the mutex if they
// need the engine.
func (r *runner) open(c *conn, done *login.Result) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	nexus, err := r.entry.Attach(r)
	if err != nil {
		return err
	}
	r.nexus = nexus
	engine, err := session.New(r.engineConfig(c))
	if err != nil {
		return err
	}
	r.engine = engine
	if err := c.attach(r, done); err != nil {
		engine.End()
		return err
	}
	return nil
}

// join adds the connection to an existing session, possibly replacing another connection.
func (c *conn) join(place *target.Session, done *login.Result) (*runner, error) {
	r := c.p.runnerOf(place)
	if r == nil {
		return nil, session.ErrEnded
	}
	err := session.ErrEnded
	var fences []<-chan struct{}
	r.locked("join", func() {
		if len(r.conns) == 0 {
			return
		}
		if err = c.attach(r, done); err == nil {
			fences = c.engine.Fences()
		}
	})
	if err != nil {
		return nil, err
	}
	c.p.awaitFences(c.log, fences)
	return r, nil
}

// attach adds the connection to the engine of r. The caller holds the mutex of r, or is the only user of r.
func (c *conn) attach(r *runner, done *login.Result) error {
	engine, err := r.engine.AddConn(done)
	if err != nil {
		return err
	}
	c.bind(r, engine, done)
	return nil
}

// bind makes c the socket of a connection of the engine of r.
func (c *conn) bind(r *runner, engine *session.Conn, done *login.Result) {
	engine.Owner = c
	c.engine = engine
	c.r = r
	c.login = done
	c.log = r.log.With(zap.Stringer("peer", peerOf(c.nc)))
	if !r.entry.Discovery() {
		c.watchPath(r.hostLogin())
	}
	r.conns = append(r.conns, c)
	c.out = newOutput(c.nc)
	c.out.headerDigest = done.Params.HeaderDigest == login.DigestCRC32C
	c.out.dataDigest = done.Params.DataDigest == login.DigestCRC32C
	c.in.limits.MaxData = int(done.Params.TargetMaxRecvDataSegmentLength)
	c.in.limits.HeaderDigest, c.in.limits.DataDigest = c.out.headerDigest, c.out.dataDigest
}

// abandon removes a connection that was lost before its Login Response was sent.
func (r *runner) abandon(c *conn) {
	r.locked("lost", c.engine.Lost)
	r.connLeft(c)
}

// Close implements target.Control.
func (r *runner) Close(why error) {
	r.post(func() {
		if r.posted.close == nil {
			r.posted.close = why
		}
	})
}

// AbortUnit implements target.Control. It cancels running tasks immediately, but leaves it to the keeper to notify the
// engine, because the caller holds another session's mutex.
func (r *runner) AbortUnit(lun sam.LUN, done func()) {
	u := unitReset{lun, r.resets.Add(1)}
	one := done
	r.post(func() {
		r.posted.aborts = append(r.posted.aborts, u)
		one = backend.Countdown(len(r.posted.workers)+1, done)
		for w := range r.posted.workers {
			w.interrupt(u, one)
		}
	})
	one() // the last one is never called with a lock held
}

// RemoveUnit implements target.Control.
func (r *runner) RemoveUnit(lun sam.LUN) {
	r.post(func() { r.posted.gone = append(r.posted.gone, lun) })
}

// LUNsChanged implements target.Control.
func (r *runner) LUNsChanged(lun sam.LUN) {
	if r.p.cfg.AnnounceLUNs {
		r.post(func() { r.posted.lunsChanged = &lun })
	}
}

// Numbers implements target.Control. It returns zeros for a session that failed to start.
func (r *runner) Numbers() (exp, last pdu.CmdSN) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.engine == nil {
		return 0, 0
	}
	return r.engine.Numbers()
}

// prove implements session.Config.Prove. In a broken session it returns nil, and the command waits only for its
// cancellation.
func (r *runner) prove(e *session.Conn, m backend.LogicalTime) (answered <-chan struct{}) {
	r.locked("proof", func() {
		if c, _ := e.Owner.(*conn); c != nil && !e.Pinging() {
			c.pinged = sinceEpoch()
		}
		answered = e.Prove(m)
	})
	return answered
}

// wake implements session.Config.Wake.
func (r *runner) wake() { r.post(func() { r.posted.memory = true }) }

// post updates the posted requests with f and wakes the keeper.
func (r *runner) post(f func()) {
	r.posted.Lock()
	f()
	r.posted.Unlock()
	wait.Signal(r.keeper.kick)
}

// reason returns why the connection ended: the reason of the session table or of the keeper, else err.
func (c *conn) reason(err error) error {
	if why := c.r.closeReason(); why != nil {
		return why
	}
	if why := c.why.Load(); why != nil {
		return *why
	}
	return err
}

// closeReason returns the reason of the first Close, or nil.
func (r *runner) closeReason() error {
	r.posted.Lock()
	defer r.posted.Unlock()
	return r.posted.close
}

func (r *runner) requestLogout(seconds uint16) {
	r.locked("logout", func() { r.engine.RequestLogout(seconds) })
}

// quiesce stops the execution of new commands.
func (r *runner) quiesce() { r.locked("quiesce", r.engine.Quiesce) }

// busy reports whether commands are in flight.
func (r *runner) busy() (is bool) {
	r.locked("busy", func() { is = r.engine.Busy() > 0 })
	return is
}

// present is true for every session that has not ended.
func (*runner) present() bool { return true }

// locked calls f with the engine's mutex held, unless the engine is broken, and carries out the engine's effects. A
// panic ends the session and is logged with where.
func (r *runner) locked(where string, f func()) {
	r.mu.Lock()
	defer func() {
		if v := recover(); v != nil {
			r.panicked(where, v)
			r.breakLocked(true)
			return
		}
		r.unlock()
	}()
	if !r.broken {
		f()
	}
}

// unlock releases the mutex and carries out the engine's effects.
func (r *runner) unlock() {
	var todo session.Effects
	if !r.broken {
		r.engine.Effects(&todo)
	}
	r.mu.Unlock()
	r.do(&todo)
}

// do carries out the engine's effects and empties e. The mutex is not held.
func (r *runner) do(e *session.Effects) {
	for i, t := range e.Start {
		e.Start[i] = nil
		r.workers.start(t)
	}
	for i, c := range e.Write {
		e.Write[i] = nil
		c.Owner.(*conn).signal()
	}
	e.Start = e.Start[:0]
	e.Write = e.Write[:0]
}

// breakLocked ends a session whose engine panicked. The engine's state cannot be trusted, so it is only asked to end.
func (r *runner) breakLocked(locked bool) {
	if !locked {
		r.mu.Lock()
	}
	r.broken = true
	r.endLocked()
	conns := slices.Clone(r.conns)
	r.mu.Unlock()
	r.Close(session.ErrBroken)
	for _, c := range conns {
		c.signal()
		_ = c.nc.Close()
	}
}

// endLocked ends the engine. If that panics, its tasks are canceled and fenced without it, so the session ends as
// quickly and safely as any other.
func (r *runner) endLocked() {
	defer func() {
		if v := recover(); v != nil {
			r.broken = true
			r.panicked("end", v)
			r.engine.Cancel()
			fenced := make(chan struct{})
			r.fences = append(r.fences, fenced)
			r.entry.AbortAll(func() { close(fenced) })
		}
	}()
	r.engine.End()
	r.fences = append(r.fences, r.engine.Fences()...)
}

// awaitFences waits for the fences for at most FenceTimeout, because one unresponsive copyset must not cut an initiator
// off from all others. It does not wait during shutdown.
func (p *Portal) awaitFences(log *zap.Logger, fences []<-chan struct{}) {
	late := time.NewTimer(p.cfg.FenceTimeout)
	defer late.Stop()
	for _, f := range fences {
		select {
		case <-f:
		case <-p.stopped:
			return
		case <-late.C:
			log.Warn("aborted writes may still take effect: the store is not responding")
			return
		}
	}
}

// connLeft removes a closed connection. The last one ends the session. The table entry is freed first, because a new
// login may be waiting for it. The workers may take long and come last.
func (r *runner) connLeft(c *conn) {
	r.mu.Lock()
	r.conns = slices.DeleteFunc(r.conns, func(o *conn) bool { return o == c })
	last := len(r.conns) == 0
	if last && !r.broken {
		r.endLocked()
	}
	fences := r.fences
	r.unlock()
	if !last {
		return
	}
	r.p.awaitFences(r.log, fences)
	r.entry.End()
	close(r.keeper.over)
	<-r.keeper.kept
	r.stopWorkers()
	r.p.counters.end(r.engine.Stats())
	r.p.drop(r)
}

// abortUnits passes the posted resets to the engine. The caller holds the mutex throughout, so the engine knows of a
// reset before any task that it interrupted completes.
func (r *runner) abortUnits() {
	r.posted.Lock()
	aborts := r.posted.aborts
	r.posted.aborts = nil
	r.posted.Unlock()
	for _, a := range aborts {
		r.engine.AbortUnit(a.lun, a.reset)
	}
}

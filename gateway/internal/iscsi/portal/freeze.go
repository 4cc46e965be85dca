package portal

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"
)

// Frozen is a portal that runs no command and touches no socket of its sessions. It stays so until Thaw or Discard,
// or until the process is replaced. Its methods are called by one goroutine.
type Frozen struct {
	// Since is the time from which no command started.
	Since time.Time
	// Dropped are the sessions that were dropped because they could not finish.
	Dropped []Dropped

	p       *Portal
	runners []*runner
	fds     []int // the duplicates that State has made
}

// Dropped describes a session that a handover has dropped.
type Dropped struct{ Initiator, Target, Reason string }

// errUnfinished is the reason for dropping a session that a handover cannot carry.
var errUnfinished = errors.New("portal: the session did not finish its commands in time for the handover")

const (
	// freezeTick is the polling interval of Freeze.
	freezeTick = time.Millisecond
	// Slowed sessions get slowFactor times as long as paused ones, or stuckFactor times as long if they make no
	// progress. A host whose large transfers make no progress gets a fraction of that time.
	slowFactor, stuckFactor, silentDivisor = 5, 2, 4
	// dropWait bounds the wait for dropped sessions to send their last message and get their canceled commands back.
	dropWait = 100 * time.Millisecond
)

// Freeze brings the portal to rest for a handover:
//
//  1. New connections wait in the accept queue. Logins in progress have the time finish to complete.
//  2. Sessions start only a few commands at a time, until their earlier commands have completed.
//  3. Sessions start no command, and running commands have the time finish to complete. A session's connections are
//     read for as long as it has any, because a command may need the reply to a ping.
//  4. The writers stop.
//
// Hosts are paused from step 3 on. Sessions that do not finish are dropped, as at a shutdown. After an error, the portal
// continues to serve the other sessions.
func (p *Portal) Freeze(ctx context.Context, finish time.Duration) (*Frozen, error) {
	f := &Frozen{p: p}
	p.mu.Lock()
	busy := p.mu.freezing || p.mu.draining || p.mu.closing
	p.mu.freezing = p.mu.freezing || !busy
	p.mu.Unlock()
	if busy {
		return nil, errors.New("portal: the gateway is already shutting down or handing over")
	}
	for _, step := range []func(context.Context, time.Duration){f.finishLogins, f.slow, f.pause, f.stopSockets} {
		step(ctx, finish)
		if f.interrupted(ctx) {
			f.Thaw()
			return nil, fmt.Errorf("portal: the handover was interrupted: %w", errors.Join(ctx.Err(), p.closed()))
		}
	}
	return f, nil
}

// closed returns errClosing once the portal is closing.
func (p *Portal) closed() error {
	select {
	case <-p.stopped:
		return errClosing
	default:
		return nil
	}
}

func (f *Frozen) interrupted(ctx context.Context) bool {
	return ctx.Err() != nil || f.p.closed() != nil
}

// noLimit is the limit for a wait that depends on neither a peer nor the store.
const noLimit = time.Duration(1<<63 - 1)

// until calls done until it returns true, limit has passed or the freeze is interrupted. It returns false only if it
// was interrupted.
func (f *Frozen) until(ctx context.Context, limit time.Duration, done func() bool) bool {
	for began := time.Now(); !f.interrupted(ctx); time.Sleep(freezeTick) {
		if late := time.Since(began) >= limit; done() || late {
			return true
		}
	}
	return false
}

// finishLogins stops the listeners, waits for the logins in progress, and closes the connections of those that take
// too long.
func (f *Frozen) finishLogins(ctx context.Context, finish time.Duration) {
	p := f.p
	f.until(ctx, noLimit, func() bool {
		all := true
		for _, l := range p.listeners {
			all = l.accepting.stop() && all
		}
		return all
	})
	if !f.until(ctx, finish, func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.mu.logins == 0
	}) {
		return
	}
	p.mu.Lock()
	p.mu.frozen = true
	for c := range p.mu.conns {
		if c.inLogin {
			c.kill(&p.counters.loginTimeouts, errors.New("portal: the login did not finish in time for the handover"))
		}
	}
	p.mu.Unlock()
	f.runners = p.runners()
}

// slow lets the queues in the store and the large transfers drain. A session whose commands are stuck is dropped here, where waiting for it
// pauses no other host.
func (f *Frozen) slow(ctx context.Context, finish time.Duration) {
	type progress struct {
		backlog  int
		buffered int64
		at       time.Time
	}
	waiting := map[*runner]progress{}
	for _, r := range f.runners {
		r.locked("freeze", r.engine.Slow)
		waiting[r] = progress{}
	}
	f.until(ctx, slowFactor*finish, func() bool {
		for r, last := range waiting {
			now := progress{at: time.Now()}
			r.locked("freeze", func() {
				if !r.engine.Ended() {
					now.backlog, now.buffered = r.engine.Backlog(), r.engine.Buffered()
				}
			})
			switch stalled := now.at.Sub(last.at); {
			case now.backlog == 0 && now.buffered == 0:
				delete(waiting, r)
			case now.backlog != last.backlog || now.buffered != last.buffered:
				waiting[r] = now
			case now.backlog == 0 && stalled >= finish/silentDivisor:
				delete(waiting, r)
			case stalled >= stuckFactor*finish:
				f.drop(r)
				delete(waiting, r)
			}
		}
		return len(waiting) == 0
	})
}

// pause waits until each session is idle and its readers have stopped, and drops the sessions for which that takes too
// long.
func (f *Frozen) pause(ctx context.Context, finish time.Duration) {
	f.Since = time.Now()
	for _, r := range f.runners {
		r.locked("freeze", r.engine.Pause)
	}
	waiting := slices.Clone(f.runners)
	late := false
	settle := func() bool {
		waiting = slices.DeleteFunc(waiting, func(r *runner) bool {
			settled, stuck := r.settle(late)
			if stuck {
				f.drop(r)
			}
			return settled || stuck
		})
		return len(waiting) == 0
	}
	if f.until(ctx, finish, settle) {
		late = true
		f.until(ctx, noLimit, settle)
	}
}

// settle stops the readers of a paused session that needs no more input, and reports whether the session is at rest or
// has ended. If late is set, it waits for no peer, and reports a session that is not idle as stuck.
func (r *runner) settle(late bool) (settled, stuck bool) {
	settled = true // if the engine is broken
	r.locked("freeze", func() {
		r.loseClosed(late)
		if r.engine.Ended() {
			return
		}
		if late {
			r.engine.EndOrdering()
		}
		idle := r.engine.Idle()
		settled = idle && !r.engine.Ordering()
		stuck = late && !idle
		quiet := settled
		for _, e := range r.engine.Conns() {
			switch c := e.Owner.(*conn); {
			case !quiet || e.Closing():
				c.reading.release()
				settled = false
			case !c.stopReader():
				settled = false
			}
		}
	})
	return settled, stuck
}

// loseClosed removes the connections that can send no more from the engine, without waiting for their readers. If all
// is set, it also closes those that are still sending their last PDUs. The caller holds the mutex.
func (r *runner) loseClosed(all bool) {
	for _, e := range r.engine.Conns() {
		c := e.Owner.(*conn)
		if c.writing.ended() || c.why.Load() != nil || all && e.Closing() {
			e.Lost()
			if !c.writing.ended() {
				_ = c.nc.Close()
			}
			c.reading.release()
		}
	}
}

// stopReader asks the reader to stop, and reports whether it has.
func (c *conn) stopReader() bool {
	if c.reading.stop() {
		return true
	}
	c.madeRoom() // it may be waiting in decongest
	return false
}

// drop drops a session that a handover cannot carry.
func (f *Frozen) drop(r *runner) {
	if r.closeReason() == nil {
		f.Dropped = append(f.Dropped, Dropped{r.entry.Initiator(), r.entry.Target(), "its commands or their fences did not finish in time"})
		r.log.Warn("dropping a session that did not finish its commands in time for the handover",
			zap.String("initiator", r.entry.Initiator()), zap.String("target", r.entry.Target()))
		r.Close(errUnfinished)
	}
	r.keeper.handlePosted()
	r.releaseSockets()
}

// stopSockets stops the writers of the sessions that are at rest. The others get a moment to end.
func (f *Frozen) stopSockets(ctx context.Context, _ time.Duration) {
	f.until(ctx, dropWait, func() bool { return !slices.ContainsFunc(f.runners, (*runner).leaving) })
	waiting := slices.Clone(f.runners)
	f.until(ctx, noLimit, func() bool {
		waiting = slices.DeleteFunc(waiting, (*runner).stopWriters)
		return len(waiting) == 0
	})
}

// leaving reports whether a session that is ending still has a command in the backend, or a PDU to send.
func (r *runner) leaving() (is bool) {
	r.locked("freeze", func() {
		is = r.engine.Running() > 0 || slices.ContainsFunc(r.conns, func(c *conn) bool {
			return c.engine.Closing() && !c.engine.Dropped() && !c.writing.ended()
		})
	})
	return is
}

// stopWriters asks the session's writers to stop, and reports whether they have.
func (r *runner) stopWriters() bool {
	all := true
	r.locked("freeze", func() {
		for _, e := range r.engine.Conns() {
			if c := e.Owner.(*conn); !e.Closing() && c.why.Load() == nil && !c.writing.stop() {
				c.signal()
				all = false
			}
		}
	})
	return all
}

// releaseSockets lets the session's readers and writers continue.
func (r *runner) releaseSockets() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.conns {
		c.restartTimers()
		c.reading.release()
		c.writing.release()
	}
}

// restartTimers gives the initiator its full time to reply to a ping, after a time in which no reply could be read. The
// caller holds the mutex of the runner.
func (c *conn) restartTimers() {
	c.pinged = sinceEpoch()
	c.in.last.Store(c.pinged)
}

// Thaw lets the portal continue in this process, and closes the descriptors that State has returned.
func (f *Frozen) Thaw() {
	closeAll(f.fds)
	f.fds = nil
	for _, r := range f.runners {
		r.locked("thaw", r.engine.Continue)
		r.releaseSockets()
	}
	p := f.p
	p.mu.Lock()
	p.mu.freezing, p.mu.frozen = false, false
	p.mu.Unlock()
	for _, l := range p.listeners {
		l.accepting.release()
	}
}

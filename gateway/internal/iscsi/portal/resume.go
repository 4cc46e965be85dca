package portal

import (
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/gateway/internal/sessionstate"
	"go.uber.org/zap"
)

// resumption holds what Resume has built, until Run starts it.
type resumption struct {
	p       *Portal
	fds     []int
	used    map[uint32]bool // indexes of fds
	sockets []io.Closer     // duplicates of fds
	runners []*runner
}

// Resume is New for a portal that continues where a Frozen one stopped. registry must have the exports and the
// reservations of that moment, and no sessions.
//
// Resume only validates and builds: it does not read, write or close any of fds, so they can still be passed to another
// process. Run closes them and continues the sessions. After an error, registry must be discarded.
func Resume(cfg Config, registry *target.Registry, log *zap.Logger, state *sessionstate.Portal, fds []int) (*Portal, error) {
	p, err := newPortal(cfg, registry, log)
	if err != nil {
		return nil, err
	}
	p.resumed = &resumption{p: p, fds: fds, used: map[uint32]bool{}}
	if err := p.resumed.restore(state); err != nil {
		p.resumed.closeSockets()
		return nil, fmt.Errorf("portal: cannot take over the sessions: %w", err)
	}
	return p, nil
}

func (u *resumption) closeSockets() {
	for _, s := range u.sockets {
		_ = s.Close()
	}
}

func (u *resumption) restore(state *sessionstate.Portal) error {
	p := u.p
	if len(state.GetListeners()) != len(p.cfg.Addresses) {
		return fmt.Errorf("%d listeners for %d portals", len(state.GetListeners()), len(p.cfg.Addresses))
	}
	for _, index := range state.GetListeners() {
		l, err := openSocket[*net.TCPListener](u, index, net.FileListener)
		if err != nil {
			return err
		}
		p.listeners = append(p.listeners, newListener(l))
	}
	err := p.registry.RestoreDisks(state.GetRegistry())
	if err != nil {
		return err
	}
	for _, live := range []bool{false, true} { // in this order, so that a login replaces the live one of two
		for _, s := range state.GetSessions() {
			if live != (s.GetEngine() != nil) {
				continue
			}
			if err := u.restoreSession(s); err != nil {
				return fmt.Errorf("session %d of %q: %w", s.GetLogin().GetTsih(), s.GetLogin().GetInitiator(), err)
			}
		}
	}
	p.counters.end(session.RestoreStats(state.GetEnded()))
	return p.registry.Restore(state.GetRegistry())
}

// openSocket returns a duplicate of the descriptor with the given index, which open must make into a T.
func openSocket[T any, S io.Closer](u *resumption, index uint32, open func(*os.File) (S, error)) (socket T, err error) {
	if uint64(index) >= uint64(len(u.fds)) || u.used[index] {
		return socket, fmt.Errorf("descriptor %d of %d is missing or used twice", index, len(u.fds))
	}
	u.used[index] = true
	fd, err := duplicate(u.fds[index]) // a File closes its descriptor
	if err != nil {
		return socket, err
	}
	file := os.NewFile(uintptr(fd), "socket")
	defer func() { _ = file.Close() }()
	s, err := open(file)
	if err != nil {
		return socket, err
	}
	u.sockets = append(u.sockets, s)
	socket, ok := any(s).(T)
	if !ok {
		return socket, fmt.Errorf("descriptor %d is not a TCP socket", index)
	}
	listening, err := syscall.GetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_ACCEPTCONN)
	if err != nil {
		return socket, fmt.Errorf("descriptor %d: %w", index, err)
	}
	if _, wantListener := any(s).(net.Listener); wantListener != (listening != 0) {
		return socket, fmt.Errorf("descriptor %d is the wrong kind of socket", index)
	}
	return socket, nil
}

func (u *resumption) restoreSession(state *sessionstate.Session) error {
	p := u.p
	first, err := login.RestoreResult(state.GetLogin())
	if err != nil {
		return err
	}
	entry, err := p.registry.RestoreSession(first, p.cfg.Port, state.GetReinstated())
	if err != nil {
		return err
	}
	if state.GetEngine() == nil {
		p.mu.ending[entry] = first
		_, err := entry.Attach(nil) // the nexus ends its RESERVE when the session leaves the table
		return err
	}
	conns, logins, err := u.restoreSockets(state.GetSockets())
	if err != nil {
		return err
	}
	r := newRunner(p, entry, first, state.GetHost(), time.Unix(0, state.GetSinceUnixNano()))
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.nexus, err = entry.Attach(r); err != nil {
		return err
	}
	if r.nexus != nil {
		if err := r.nexus.Restore(state.GetNexus()); err != nil {
			return err
		}
	}
	if r.engine, err = session.Restore(r.engineConfig(conns[0]), state.GetEngine(), logins); err != nil {
		return err
	}
	for i, e := range r.engine.Conns() {
		c := conns[i]
		socket := state.GetSockets()[i]
		c.bind(r, e, logins[i])
		entry.AddCredentials(logins[i].Proof)
		c.in.carried = socket.GetUnread()
		c.discarding = socket.GetDiscard()
		c.out.backlog = slices.Clip(socket.GetUnsent())
	}
	p.mu.runners[r] = struct{}{}
	u.runners = append(u.runners, r)
	return nil
}

// restoreSockets returns the connections of a session, at least one, and their logins.
func (u *resumption) restoreSockets(sockets []*sessionstate.Socket) (conns []*conn, logins []*login.Result, err error) {
	if len(sockets) == 0 {
		return nil, nil, fmt.Errorf("it has no connection")
	}
	for _, s := range sockets {
		l, err := login.RestoreResult(s.GetLogin())
		if err != nil {
			return nil, nil, err
		}
		nc, err := openSocket[*net.TCPConn](u, s.GetFd(), net.FileConn)
		if err != nil {
			return nil, nil, err
		}
		c := newConn(u.p, nc)
		c.inLogin = false
		n := u.p.mu.hosts[c.host]
		n.conns++
		u.p.mu.conns[c] = struct{}{}
		u.p.mu.hosts[c.host] = n
		conns, logins = append(conns, c), append(logins, l)
	}
	return conns, logins, nil
}

// start continues the sessions.
func (u *resumption) start() {
	p := u.p
	closeAll(u.fds)
	p.mu.Lock()
	ending := slices.Collect(maps.Keys(p.mu.ending))
	p.mu.Unlock()
	for _, entry := range ending {
		fenced := make(chan struct{})
		entry.AbortAll(func() { close(fenced) })
		p.served.Go(func() { p.retire(entry, fenced) })
	}
	for _, r := range u.runners {
		r.entry.CheckAccess()
		r.keeper.handlePosted()
		var conns []*conn
		r.locked("resume", r.engine.Continue)
		r.mu.Lock()
		for _, c := range r.conns {
			c.restartTimers()
			conns = append(conns, c)
		}
		r.mu.Unlock()
		go r.keeper.run()
		for _, c := range conns {
			p.served.Go(func() {
				defer p.forget(c)
				c.serveSession()
			})
		}
	}
}

// retire removes a session that ended in the previous process from the table, once it is fenced. Until then, a login
// with the same name waits for it.
func (p *Portal) retire(entry *target.Session, fenced <-chan struct{}) {
	p.awaitFences(p.log.With(zap.Uint16("session", uint16(entry.TSIH()))), []<-chan struct{}{fenced})
	entry.End()
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.ending, entry)
}

// finishDiscarding processes the PDU whose data the previous process had begun to discard.
func (c *conn) finishDiscarding() error {
	err := c.in.header()
	c.lock()
	if err != nil {
		return c.refuse(err)
	}
	place, err := c.engine.RestoreClaim(&c.in.head, c.discarding)
	c.discarding = nil
	if err != nil {
		return c.refuse(err)
	}
	return c.receiveData(&place)
}

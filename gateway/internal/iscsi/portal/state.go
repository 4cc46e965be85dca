package portal

import (
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
	"github.com/ashlar-storage/ashlar/gateway/internal/sessionstate"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"golang.org/x/sys/unix"
)

// State returns the state for Resume, and the file descriptors to which it refers. These are duplicates that are closed
// on exec; Thaw closes them. Call State once, when nothing changes the registry or its logical units any more. After an
// error, call Thaw.
func (f *Frozen) State() (*sessionstate.Portal, []int, error) {
	p := f.p
	state := &sessionstate.Portal{}
	for _, l := range p.listeners {
		fd, err := f.keep(l)
		if err != nil {
			return nil, nil, err
		}
		state.Listeners = append(state.Listeners, fd)
	}
	p.mu.Lock()
	for entry, l := range p.mu.ending {
		state.Sessions = append(state.Sessions, &sessionstate.Session{Login: l.State(), Reinstated: entry.Reinstated()})
	}
	p.mu.Unlock()
	ended := p.counters.ended()
	for _, r := range p.runners() {
		s, err := f.sessionState(r)
		if err != nil {
			return nil, nil, err
		}
		if s.GetEngine() == nil {
			r.mu.Lock()
			ended = add(ended, r.engine.Stats())
			r.mu.Unlock()
		}
		if s.GetEngine() != nil || !r.entry.Discovery() && !wait.Ready(r.entry.Done()) {
			state.Sessions = append(state.Sessions, s)
		}
	}
	state.Ended, state.Registry = ended.State(), p.registry.State()
	return state, f.fds, p.closed()
}

// keep duplicates the descriptor of a socket, and returns its index in fds.
func (f *Frozen) keep(socket syscall.Conn) (index uint32, err error) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0, err
	}
	var fd int
	if closed := raw.Control(func(own uintptr) { fd, err = duplicate(int(own)) }); closed != nil {
		return 0, fmt.Errorf("portal: a socket was closed during the handover: %w", closed)
	}
	if err != nil {
		return 0, err
	}
	f.fds = append(f.fds, fd)
	return uint32(len(f.fds) - 1), nil
}

func duplicate(fd int) (int, error) {
	other, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if errors.Is(err, syscall.EMFILE) {
		return 0, fmt.Errorf("portal: a handover needs two file descriptors for each connection: raise the limit on open files: %w", err)
	}
	if err != nil {
		return 0, fmt.Errorf("portal: cannot duplicate a socket: %w", err)
	}
	return other, nil
}

func closeAll(fds []int) {
	for _, fd := range fds {
		_ = syscall.Close(fd)
	}
}

// sessionState returns the state of a session. It has no engine if the session has ended or is about to.
func (f *Frozen) sessionState(r *runner) (*sessionstate.Session, error) {
	state := &sessionstate.Session{
		Login: r.login.State(), SinceUnixNano: r.since.UnixNano(), Host: r.host, Reinstated: r.entry.Reinstated(),
	}
	r.keeper.handlePosted()
	var err error
	r.locked("freeze", func() {
		r.abortUnits()
		if r.closeReason() != nil {
			return
		}
		r.loseClosed(true)
		if r.engine.Ended() {
			return
		}
		conns := r.engine.Conns()
		r.engine.EndOrdering()
		for slices.ContainsFunc(conns, func(e *session.Conn) bool { return e.Waiting() > 0 }) { // taking PDUs may queue others
			for _, e := range conns {
				e.Owner.(*conn).takeAll()
			}
		}
		var sockets []*sessionstate.Socket
		for _, e := range conns {
			c := e.Owner.(*conn)
			c.out.detach()
			socket := &sessionstate.Socket{Login: c.login.State(), Unread: c.in.unread(), Discard: c.in.place.State(), Unsent: c.out.backlog}
			if socket.Fd, err = f.keep(c.nc); err != nil {
				return
			}
			sockets = append(sockets, socket)
		}
		if r.nexus != nil {
			state.Nexus = r.nexus.State()
		}
		state.Engine = r.engine.State()
		state.Sockets = sockets
	})
	return state, err
}

// takeAll moves the engine's PDUs to the end of the backlog. The writer is stopped, and the caller holds the mutex of
// the runner.
func (c *conn) takeAll() {
	o := c.out
	o.detach()
	for c.engine.Waiting() > 0 {
		o.pdus = c.engine.Take(o.pdus, batchBytes)
		o.assemble()
		for _, part := range o.parts {
			o.backlog = append(o.backlog, part...)
		}
		o.release()
	}
}

// detach moves the rest of an interrupted write to the front of the backlog, and releases its PDUs.
func (o *output) detach() {
	if len(o.rest) > 0 {
		o.backlog = append(slices.Concat(o.rest...), o.backlog...)
	}
	o.release()
}

// unread returns the bytes that a stopped reader has taken from the socket, from the beginning of the PDU that it has
// not passed to the engine. Bytes that it has discarded are zero.
func (in *input) unread() []byte {
	var b []byte
	if in.within {
		b = append(append(b, in.head[:]...), in.ahs...)
		if in.limits.HeaderDigest {
			b = pdu.AppendHeaderDigest(b, b)
		}
		if in.place.Discard() {
			b = append(b, make([]byte, in.consumed)...)
		} else {
			b = append(b, in.place.Bytes()[:in.consumed]...)
		}
	}
	return append(append(b, in.buf[in.r:in.w]...), in.carried...)
}

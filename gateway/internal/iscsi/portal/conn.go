package portal

import (
	"errors"
	"fmt"
	"io"
	"net"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/gateway/internal/sessionstate"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// conn is one TCP connection.
type conn struct {
	p    *Portal
	nc   network.Conn
	host string // IP address of the peer
	log  *zap.Logger
	in   *input

	inLogin bool // guarded by Portal.mu

	// reading and writing stop the reader and the writer for a handover.
	reading, writing stopper
	// discarding is set if the previous process had begun to discard the data of the first PDU.
	discarding *sessionstate.Discard

	// State of the full feature phase.
	r      *runner
	login  *login.Result
	engine *session.Conn
	writer
	locked bool  // the reader holds runner.mu
	unsent bool  // the engine has PDUs for the connection that the reader has neither sent nor left to the writer
	pinged int64 // when the last ping was requested, since epoch; guarded by runner.mu
	watch  stallWatch
	why    atomic.Pointer[error]
	todo   session.Effects
}

func newConn(p *Portal, nc network.Conn) *conn {
	c := &conn{
		p: p, nc: nc, host: hostOf(nc), inLogin: true,
		log:    p.log.With(zap.Stringer("peer", peerOf(nc))),
		in:     newInput(nc, &p.counters),
		writer: writer{wake: make(chan struct{}, 1), room: make(chan struct{}, 1), gone: make(chan struct{})},
	}
	c.writer.conn = c
	c.reading.set, c.writing.set = nc.SetReadDeadline, nc.SetWriteDeadline
	return c
}

// errRefused means that the engine wants the connection closed after its last PDU, a Logout Response or a Reject.
var errRefused = errors.New("portal: the initiator logged out, or its last PDU was rejected")

// serve runs the connection. It returns after all goroutines that it owns have exited.
func (c *conn) serve() {
	r, err := c.logIn()
	c.p.loginOver(c)
	if err != nil {
		defer func() { _ = c.nc.Close() }()
		c.p.counters.loginsFailed.Add(1)
		c.p.refuseLogin(err)
		if hidden, ok := c.p.failed.pass(time.Now()); ok {
			c.log.Info("login failed", zap.Error(err), zap.Uint64("not_logged", hidden))
		}
		return
	}
	c.p.counters.loginsDone.Add(1)
	c.noteLogin()
	c.p.timeouts.forget(c.login)
	c.log.Log(sessionLevel(r.entry), "logged in", zap.String("initiator", r.entry.Initiator()), zap.String("target", r.entry.Target()))
	c.probeIfSuspect()
	c.serveSession()
}

// sessionLevel returns the log level of a session's logins and logouts. Hosts run discovery periodically for each name
// of a volume that they have.
func sessionLevel(s *target.Session) zapcore.Level {
	if s.Discovery() && strings.HasPrefix(s.Initiator(), iscsiname.VolumePrefix) {
		return zap.DebugLevel
	}
	return zap.InfoLevel
}

// serveSession runs the full feature phase of the connection, and closes it.
func (c *conn) serveSession() {
	level := sessionLevel(c.r.entry)
	go c.write()
	err := c.readGuarded()
	c.reading.end()
	if c.why.Load() != nil {
		c.p.timeouts.add(c)
	} else {
		c.p.timeouts.forget(c.login)
	}
	c.leave(err)
	c.log.Log(level, "logged out", zap.NamedError("why", c.reason(err)))
}

// logIn runs the login phase (RFC 7143 section 6.3) and returns the session to which the connection was added.
func (c *conn) logIn() (r *runner, err error) {
	env := newLoginEnv(c)
	defer func() {
		if v := recover(); v != nil {
			c.panicked("login", v)
			err = fmt.Errorf("panic: %v", v)
		}
		if err != nil {
			c.noteRefusal(env, err)
			c.undo(r, env.Admitted())
			r = nil
		}
	}()
	if err := c.nc.SetDeadline(time.Now().Add(c.p.cfg.LoginTimeout)); err != nil {
		return nil, err
	}
	c.in.limits = pdu.Limits{MaxData: login.DefaultMaxRecvDataSegmentLength}
	l := login.NewLogin(c.p.loginConfig(), env)
	defer func() {
		if ne, ok := errors.AsType[net.Error](err); ok && ne.Timeout() {
			c.p.counters.loginTimeouts.Add(1)
		}
	}()
	data := make([]byte, login.DefaultMaxRecvDataSegmentLength)
	for {
		req, err := c.readLogin(data)
		if err != nil {
			return nil, err
		}
		responses, done, err := l.Receive(req)
		if done != nil && err == nil {
			if r, err = c.enterSession(env.Env, done); err != nil {
				r = nil
				responses = []pdu.LoginResponse{login.Reject(&req, asStatus(err))}
				done = nil
			}
		}
		werr := c.writeLogin(responses)
		if err == nil {
			err = werr
		}
		if done != nil && err == nil {
			err = c.nc.SetDeadline(time.Time{}) // fails if the session has already been closed
		}
		if err != nil || done != nil {
			return r, err
		}
	}
}

// undo reverts a login that failed late. It removes the connection from r or, if r is nil, the entry from the session
// table. A session that has started ends with its last connection, and it may have others.
func (c *conn) undo(r *runner, place *target.Session) {
	switch {
	case r != nil:
		r.abandon(c)
	case place != nil:
		place.End()
	}
}

// asStatus returns the login status for an error that occurred after the session table admitted the login.
func asStatus(err error) *login.StatusError {
	if s, ok := errors.AsType[*login.StatusError](err); ok {
		return s
	}
	status := login.StatusServiceUnavailable
	switch {
	case errors.Is(err, bufferpool.ErrLimit):
		status = login.StatusOutOfResources
	case errors.Is(err, session.ErrConns):
		status = login.StatusTooManyConnections
	case errors.Is(err, session.ErrEnded):
		status = login.StatusSessionDoesNotExist
	}
	return &login.StatusError{Status: status, Detail: err.Error()}
}

// readLogin reads a Login Request. Its text is in data until the next call.
func (c *conn) readLogin(data []byte) (pdu.LoginRequest, error) {
	if err := c.in.header(); err != nil {
		return pdu.LoginRequest{}, err
	}
	data = data[:c.in.size.Data]
	if err := c.in.data(data); err != nil {
		return pdu.LoginRequest{}, err
	}
	return pdu.ParseLoginRequest(&c.in.head, c.in.ahs, data)
}

func (c *conn) writeLogin(responses []pdu.LoginResponse) error {
	var b []byte
	for i := range responses {
		p := &responses[i]
		b = p.AppendHeader(b, len(p.Data))
		b = append(b, p.Data...)
		b = pdu.AppendTrailer(b, false, p.Data)
	}
	_, err := c.nc.Write(b)
	return err
}

// readGuarded runs the reader. A panic ends the session, whose state can no longer be trusted.
func (c *conn) readGuarded() (err error) {
	defer func() {
		if v := recover(); v != nil {
			c.panicked("reader", v)
			err = fmt.Errorf("panic: %v", v)
			c.r.breakLocked(c.locked)
		} else if c.locked {
			c.unlock()
		}
	}()
	return c.read()
}

// lock takes the engine's mutex.
func (c *conn) lock() {
	c.r.mu.Lock()
	c.locked = true
}

// unlock releases the engine's mutex and carries out the engine's effects.
func (c *conn) unlock() {
	c.pause()
	if c.unsent {
		c.unsent = false
		c.signal()
	}
}

// pause is like unlock, but leaves sending to flush, because there may be more to read first.
func (c *conn) pause() {
	if !c.r.broken {
		c.r.engine.Effects(&c.todo)
		if i := slices.Index(c.todo.Write, c.engine); i >= 0 {
			c.unsent = true
			c.todo.Write = slices.Delete(c.todo.Write, i, i+1)
		}
	}
	c.locked = false
	c.r.mu.Unlock()
	c.r.do(&c.todo)
}

// flush sends the unsent PDUs. It is called without the mutex when there is nothing to read.
func (c *conn) flush() {
	if c.unsent {
		c.unsent = false
		c.send()
	}
}

// read processes PDUs until the connection ends. It holds the mutex across all PDUs that are already buffered.
func (c *conn) read() error {
	c.in.idle, c.in.stopper = c.flush, &c.reading
	if c.discarding != nil {
		if err := c.finishDiscarding(); err != nil {
			return err
		}
	}
	for {
		if !c.in.ready() && c.locked {
			waiting := c.engine.Waiting()
			c.pause()
			if waiting >= directMax {
				c.flush()
			}
		}
		err := c.in.header()
		if !c.locked {
			c.lock()
		}
		if err != nil {
			return c.refuse(err)
		}
		if err := c.receive(); err != nil {
			return err
		}
		if c.r.broken || c.engine.Closing() {
			return errRefused
		}
		if c.engine.Congested() {
			if err := c.decongest(); err != nil {
				return err
			}
		}
	}
}

// receive processes the PDU whose header was just read.
func (c *conn) receive() error {
	place, err := c.engine.Claim(&c.in.head)
	if err != nil {
		return c.refuse(err)
	}
	return c.receiveData(&place)
}

// receiveData reads the data segment into place, and passes the PDU to the engine.
func (c *conn) receiveData(place *session.Place) (err error) {
	if c.in.size.Data > 0 {
		away := !c.in.dataReady()
		if away {
			c.in.within = true
			c.in.place = *place
			c.pause()
		}
		if place.Discard() {
			err = c.in.discard()
		} else {
			err = c.in.data(place.Bytes())
		}
		if away {
			c.lock()
			c.in.within = false
			c.in.place = session.Place{}
		}
		if err != nil {
			place.Release()
			return c.refuse(err)
		}
	}
	if err := c.engine.Receive(&c.in.head, c.in.ahs, *place); err != nil {
		c.p.counters.protocolErrors.Add(1)
		return err
	}
	return nil
}

// refuse reports err to the initiator if it is a protocol violation, and returns err.
func (c *conn) refuse(err error) error {
	_, format := errors.AsType[*pdu.FormatError](err)
	_, digest := errors.AsType[*pdu.DigestError](err)
	if format || digest {
		c.p.counters.protocolErrors.Add(1)
		c.engine.Refuse(&c.in.head, err)
	}
	return err
}

// decongest waits until the send queue is no longer full.
func (c *conn) decongest() error {
	for c.engine.Congested() {
		c.unlock()
		select {
		case <-c.room:
			if c.reading.asked.Load() {
				c.reading.wait()
			}
		case <-c.gone:
			c.lock()
			return net.ErrClosed
		}
		c.lock()
	}
	return nil
}

// Limits on draining a connection that the target closes.
const (
	lingerTime  = time.Second
	lingerBytes = 16 << 20
)

// leave ends the connection after the reader returned err.
func (c *conn) leave(err error) {
	r := c.r
	r.mu.Lock()
	flush := !r.broken && c.engine.Closing() && !errors.Is(err, net.ErrClosed)
	r.mu.Unlock()
	if !flush {
		r.locked("lost", c.engine.Lost)
	}
	if ne, ok := errors.AsType[net.Error](err); ok && ne.Timeout() {
		<-c.gone // the writer has closed its side, and the linger time is over
	} else if flush {
		// The writer sends the queued PDUs and closes its side. The initiator may still be sending. Discard its data
		// for a while, because a TCP reset would destroy the last response.
		<-c.gone
		_ = c.nc.SetReadDeadline(time.Now().Add(lingerTime))
		_, _ = io.CopyN(io.Discard, c.nc, lingerBytes)
	}
	r.locked("lost", c.engine.Lost)
	_ = c.nc.Close()
	c.signal()
	<-c.gone
	r.connLeft(c)
}

func (c *conn) panicked(where string, v any) { c.p.panicked(c.log, where, v) }

func (r *runner) panicked(where string, v any) { r.p.panicked(r.log, where, v) }

func (p *Portal) panicked(log *zap.Logger, where string, v any) {
	p.counters.panics.Add(1)
	log.Error("panic", zap.String("in", where), zap.Any("value", v), zap.ByteString("stack", debug.Stack()))
}

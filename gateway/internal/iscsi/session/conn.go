package session

import (
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// Conn is one connection of a Session. Its methods are called with the session's mutex held.
type Conn struct {
	// Owner is for the owner of the socket, which sets it once, before anything is received.
	Owner any

	s *Session
	sendQueue
	pinger
	cid     pdu.CID
	closing bool              // accepts no more PDUs; to be closed when out is empty
	leaving bool              // its Logout Response is waiting for fences
	fences  []<-chan struct{} // the session's fences when the connection was added
	text    *login.Exchange
}

// Place is the destination of a PDU's data segment. It holds a reference to the buffer until it is passed to Receive or
// released.
type Place struct {
	buf     *bufferpool.Buffer
	at, n   int
	discard bool             // the data segment is discarded
	refuse  pdu.RejectReason // the request gets this Reject when its turn comes
	task    *Task            // the task of a Data-Out
	life    uint32           // task.life at the time of the claim
}

// Discard reports whether the data segment should be read and discarded.
func (p *Place) Discard() bool { return p.discard }

// Bytes returns the memory for the data segment, without padding. It returns nil if Discard is true.
func (p *Place) Bytes() []byte {
	if p.buf == nil {
		return nil
	}
	return p.buf.Bytes()[p.at : p.at+p.n : p.at+p.n]
}

// Release drops the reference to the buffer.
func (p *Place) Release() {
	p.buf.Release()
	p.buf = nil
}

func protocolError(format string, args ...any) error {
	return &pdu.FormatError{Reason: pdu.RejectProtocolError, Detail: fmt.Sprintf(format, args...)}
}

// Claim returns the destination for the data segment of the PDU with header h, before the segment is read. pdu.Layout
// must have checked the lengths in h against the negotiated limits. An error is fatal to the connection; pass it to
// Refuse.
func (c *Conn) Claim(h *pdu.Header) (Place, error) {
	n := h.DataSegmentLen()
	switch op := h.Opcode(); {
	case c.closing:
		return Place{discard: true, n: n}, nil
	case op == pdu.OpDataOut && !c.s.discovery:
		return c.claimDataOut(h)
	case op == pdu.OpSCSICommand:
		return c.claimCommand(h)
	case n == 0:
		return Place{}, nil
	case op == pdu.OpTextRequest && n > textMax:
		return Place{}, protocolError("Text Request of %d bytes", n)
	case op != pdu.OpNOPOut && op != pdu.OpTextRequest:
		return Place{discard: true, n: n}, nil
	}
	if b := c.s.cfg.Pool.TryAcquire(n); b != nil { // not from the session's share, which its commands may have used up
		return Place{buf: b, n: n}, nil
	}
	return Place{discard: true, n: n, refuse: pdu.RejectLongOperation}, nil
}

// Receive handles one PDU whose data, if any, is in pl. It takes ownership of pl and does not retain h or ahs. If it
// returns an error, it has already called Refuse.
func (c *Conn) Receive(h *pdu.Header, ahs []byte, pl Place) error {
	if c.closing {
		pl.Release()
		return nil
	}
	if err := c.receive(h, ahs, pl); err != nil {
		c.Refuse(h, err)
		return err
	}
	return nil
}

func (c *Conn) receive(h *pdu.Header, ahs []byte, pl Place) error {
	op := h.Opcode()
	if !op.FromInitiator() || op == pdu.OpLoginRequest {
		pl.Release()
		return protocolError("%v in full feature phase", op)
	}
	c.heard = true
	c.acknowledge(h.ExpStatSN())
	switch op {
	case pdu.OpDataOut:
		if c.s.discovery {
			return protocolError("Data-Out in a discovery session")
		}
		receiveDataOut(h, pl)
		return nil
	case pdu.OpSNACK:
		c.reject(h, pdu.RejectSNACK)
		return nil
	}
	return c.receiveRequest(h, ahs, pl)
}

// receiveRequest handles a PDU that has a CmdSN. It performs the request if it is next in order, holds it until then,
// or drops it.
func (c *Conn) receiveRequest(h *pdu.Header, ahs []byte, pl Place) error {
	s := c.s
	sn := h.CmdSN()
	if !h.Immediate() && !s.window.admits(sn) {
		s.stats.Dropped++
		pl.Release()
		return nil
	}
	r := held{conn: c, head: *h, place: pl}
	switch {
	case h.Opcode() != pdu.OpSCSICommand, s.discovery, pl.refuse != 0:
	case pl.discard: // it was outside the window when its header arrived
		s.stats.Dropped++
		return nil
	case len(s.conns) > 1 && s.refusal(h) != 0: // another connection has received a command since the claim
		pl.Release()
		r.place = Place{refuse: s.refusal(h)}
	case s.quiesced:
		pl.Release()
		r.place = Place{}
		r.skip = true
	default:
		t, err := c.receiveCommand(h, ahs, pl)
		if err != nil {
			return err
		}
		r.task = t
		r.place = Place{}
	}
	if h.Immediate() {
		return c.immediate(r)
	}
	if sn != s.window.exp {
		s.window.held[sn] = r
		return nil
	}
	s.window.next()
	if err := c.perform(r); err != nil {
		return err
	}
	return s.catchUp()
}

// immediate performs a request for immediate delivery. A task management function for the tasks of a logical unit
// waits until all commands before it have arrived. For a function that ends all tasks, those commands count as
// received (RFC 7143 section 4.2.3.3).
func (c *Conn) immediate(r held) error {
	s := c.s
	sn := r.head.CmdSN()
	about := scopeTask
	if r.head.Opcode() == pdu.OpTMFRequest && s.window.exp.Less(sn) && !s.discovery {
		about = scopeOf(&r.head)
	}
	switch {
	case about == scopeTask:
		return c.perform(r)
	case !sn.InWindow(s.window.exp, s.window.max.Next()), about == scopeUnit && len(s.window.deferred) >= deferredMax:
		c.respondTMF(pdu.TMFResponse{ITT: r.head.ITT(), Result: pdu.TMFRejected}, false)
		return nil
	case about == scopeUnit:
		s.window.deferred = append(s.window.deferred, r)
		return nil
	}
	s.window.plug(sn)
	err := c.perform(r)
	s.manager.skip()
	return err
}

// catchUp performs the requests that were waiting for the one just performed.
func (s *Session) catchUp() error {
	for !s.ended {
		if s.window.due() {
			r := s.window.popDeferred()
			if err := r.conn.perform(r); err != nil {
				return err
			}
			continue
		}
		r, ok := s.window.pop()
		if !ok {
			break
		}
		if r.skip {
			continue
		}
		if err := r.conn.perform(r); err != nil {
			r.conn.Refuse(&r.head, err)
			if r.conn.closing {
				continue
			}
		}
	}
	s.window.advance()
	return nil
}

// perform executes a request whose turn has come.
func (c *Conn) perform(r held) error {
	op := r.head.Opcode()
	switch {
	case r.skip:
		return nil
	case c.lost || c.closing:
		r.place.Release()
		return nil
	case r.place.refuse != 0:
		c.reject(&r.head, r.place.refuse)
		return nil
	case c.s.discovery && (op == pdu.OpSCSICommand || op == pdu.OpTMFRequest):
		r.place.Release()
		c.reject(&r.head, pdu.RejectCommandNotSupported)
		return nil
	}
	switch op {
	case pdu.OpSCSICommand:
		r.task.enter()
		return nil
	case pdu.OpTMFRequest:
		return c.s.manager.receive(c, &r.head)
	case pdu.OpNOPOut:
		return c.receiveNOP(&r.head, r.place)
	case pdu.OpTextRequest:
		return c.receiveText(&r.head, r.place)
	default: // OpLogoutRequest; receive lets no other through
		return c.receiveLogout(&r.head)
	}
}

// Refuse responds to the PDU with header h with a Reject for err, an error of package pdu, and then closes the
// connection. A header digest error gets no response, because the header cannot be trusted (RFC 7143 section 7.8).
func (c *Conn) Refuse(h *pdu.Header, err error) {
	if c.closing {
		return
	}
	reason, answer := rejectReason(err)
	if answer {
		c.reject(h, reason)
	}
	c.close()
}

// rejectReason returns the reason to give for err, and whether a Reject may be sent at all.
func rejectReason(err error) (reason pdu.RejectReason, answer bool) {
	if digest, ok := errors.AsType[*pdu.DigestError](err); ok {
		return pdu.RejectDataDigestError, !digest.Header
	}
	if format, ok := errors.AsType[*pdu.FormatError](err); ok {
		return format.Reason, true
	}
	return pdu.RejectProtocolError, true
}

// close stops accepting PDUs. The connection is closed once its send queue is empty.
func (c *Conn) close() {
	c.closing = true
	c.dropWaiting()
	c.flag()
	c.s.fences.update(c.s.conns)
}

// dropWaiting drops the connection's requests that are waiting for their turn. They leave gaps in the CmdSN sequence,
// which the initiator fills on another connection (RFC 7143 section 4.2.2.1).
func (c *Conn) dropWaiting() {
	s := c.s
	s.window.forget(c)
	s.manager.abortWhere(func(t *Task) bool { return t.conn == c && t.stage == stageOrder })
}

// drop marks the connection to be closed immediately. Its tasks must have been aborted.
func (c *Conn) drop() {
	if c.lost {
		return
	}
	c.closing, c.lost = true, true
	out := c.out
	c.out = nil
	for _, i := range out {
		c.discard(i)
	}
	for _, r := range c.receipts {
		r.onReceipt.notify(false)
	}
	c.receipts = nil
	c.flag()
}

// Lost removes a connection that is gone. Its tasks are aborted and fenced; the session ends with its last connection
// (RFC 7143 section 7.4: there is no recovery at ErrorRecoveryLevel 0).
func (c *Conn) Lost() {
	if !c.lost {
		c.remove()
	}
}

// remove removes the connection from the session, and ends the session if it was the last one.
func (c *Conn) remove() {
	c.detach()
	if s := c.s; len(s.conns) == 0 && !s.ended {
		s.finish()
	}
}

// detach aborts the connection's tasks and removes it from the session.
func (c *Conn) detach() {
	s := c.s
	c.dropWaiting()
	s.manager.abortWhere(func(t *Task) bool { return t.conn == c })
	c.drop()
	kept := s.conns[:0]
	for _, o := range s.conns {
		if o != c {
			kept = append(kept, o)
		}
	}
	clear(s.conns[len(kept):])
	s.conns = kept
	s.fences.update(s.conns)
}

// Closed reports whether all PDUs have been taken and the connection should be closed.
func (c *Conn) Closed() bool { return c.closing && !c.leaving && len(c.out) == 0 }

// Fences returns the fences that the login of this connection waits for. Each channel is closed when aborted writes
// of the replaced connection, or of one lost earlier, can no longer take effect.
func (c *Conn) Fences() []<-chan struct{} { return c.fences }

// Closing reports whether the connection has stopped accepting PDUs.
func (c *Conn) Closing() bool { return c.closing }

// Dropped reports whether the connection has left the session and should be closed immediately.
func (c *Conn) Dropped() bool { return c.lost }

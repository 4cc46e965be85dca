package session

import (
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// receiveLogout ends the session or one of its connections, RFC 7143 section 11.14.
func (c *Conn) receiveLogout(h *pdu.Header) error {
	p, err := pdu.ParseLogoutRequest(h, nil, nil)
	if err != nil {
		return err
	}
	s := c.s
	switch p.Reason {
	case pdu.LogoutCloseSession:
		s.loggedOut()
		s.manager.abortWhere(anyTask)
		for _, o := range append([]*Conn(nil), s.conns...) {
			if o != c {
				o.remove()
			}
		}
		c.leave(p.ITT, s.manager.pending.all())
	case pdu.LogoutCloseConnection:
		o := find(s.conns, p.CID)
		switch o {
		case nil:
			c.respondLogout(p.ITT, pdu.LogoutNoSuchCID)
		case c:
			if len(s.conns) == 1 {
				s.loggedOut()
			}
			s.manager.abortWhere(func(t *Task) bool { return t.conn == c })
			c.leave(p.ITT, s.manager.pending.all()) // tasks aborted earlier may have belonged to this connection
		default:
			o.remove()
			s.manager.pending.respond(s.manager.pending.all(), func(fenced bool) {
				if !c.closing {
					c.respondLogout(p.ITT, logoutResult(fenced))
				}
			})
		}
	default:
		c.respondLogout(p.ITT, pdu.LogoutRecoveryNotSupported)
	}
	return nil
}

// loggedOut reports a logout to the Env, unless the gateway has asked for it. The initiator then keeps its disks, and logs in
// again by itself.
func (s *Session) loggedOut() {
	if !s.logoutRequested {
		s.cfg.Env.LoggedOut()
	}
}

// leave closes the connection with its Logout Response, which waits for fences. Until then the connection stays open
// but accepts nothing.
func (c *Conn) leave(itt pdu.ITT, fences []*pendingOp) {
	c.leaving = true
	c.close()
	c.s.manager.pending.respond(fences, func(fenced bool) {
		c.leaving = false
		c.respondLogout(itt, logoutResult(fenced))
	})
}

// logoutResult returns the result of a logout. fenced is false if the fences of the aborted tasks timed out.
func logoutResult(fenced bool) pdu.LogoutResult {
	if fenced {
		return pdu.LogoutClosed
	}
	return pdu.LogoutCleanupFailed
}

// find returns the connection with number cid, or nil.
func find(conns []*Conn, cid pdu.CID) *Conn {
	for _, c := range conns {
		if c.cid == cid {
			return c
		}
	}
	return nil
}

func (q *sendQueue) respondLogout(itt pdu.ITT, result pdu.LogoutResult) {
	r := pdu.LogoutResponse{Result: result, ITT: itt}
	var h pdu.Header
	r.AppendHeader(h[:0], 0)
	q.enqueueHeader(h, statAdvance)
}

package session

import (
	"slices"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// pinger pings the initiator on one connection: as a keepalive, as a liveness check for commands (see backend.Proof),
// and to learn that a status has arrived (see backend.OnReceipt).
type pinger struct {
	conn     *Conn
	ping     pdu.TTT             // tag of the outstanding NOP-In, or reserved
	pinged   backend.LogicalTime // when it was first queued
	age      int                 // ticks since it was last queued
	heard    bool                // a PDU has arrived since it was last queued
	replied  bool                // the initiator has replied to any ping
	asked    int                 // 0 if no ping is waiting in pingWhenIdle, else 1 plus the ticks it has waited
	heldBack []*Task             // tasks whose R2Ts were held back for the ping; they may have ended
	answered chan struct{}       // closed when the reply arrives; nil if no command is waiting for it
	proven   atomic.Uint64       // see provenAt
	resumed  atomic.Uint64       // the logical time of the end of the last pause; no earlier reply is a liveness check
}

// nopIn builds an unsolicited NOP-In: a ping, or a window update if ttt is reserved.
func nopIn(ttt pdu.TTT) pdu.Header {
	var h pdu.Header
	p := pdu.NOPIn{ITT: pdu.ReservedTag, TTT: ttt}
	p.AppendHeader(h[:0], 0)
	return h
}

// Ping queues a NOP-In that requests a reply. It does nothing if the connection is closing, or if another ping is
// outstanding and not due to be resent. A resent ping keeps its tag and logical time, because the reply may be to either copy.
func (p *pinger) Ping() {
	if p.conn.closing || p.Pinging() && !p.resendDue() {
		return
	}
	if !p.Pinging() {
		p.ping = p.conn.s.tags.next()
		p.pinged = p.conn.s.cfg.Clock.Now()
	}
	p.age = 0
	p.heard = false
	p.conn.enqueueHeader(nopIn(p.ping), statNext)
}

// resendTicks is the number of ticks (5 s) after which a ping without a reply may be resent.
const resendTicks = 20

// resendDue reports whether the initiator appears to have dropped the ping: it has sent other PDUs, but no reply. Those
// PDUs keep the connection from timing out, so commands would wait for the reply forever.
func (p *pinger) resendDue() bool { return p.Pinging() && p.heard && p.age >= resendTicks }

// tick advances the time, and asks pingWhenIdle to resend a dropped ping. A paused session may just not have read the reply.
func (p *pinger) tick() {
	p.age++
	if p.asked > 0 || p.resendDue() && p.conn.s.pause.mode != paused {
		p.asked++
	}
}

// Pinging reports whether a ping is outstanding.
func (p *pinger) Pinging() bool { return !p.ping.IsReserved() }

// RepliesToPings reports whether the initiator has replied to any ping. Boot firmware never does.
func (p *pinger) RepliesToPings() bool { return p.replied }

// pong handles the reply to the ping.
func (p *pinger) pong() {
	p.ping = pdu.ReservedTag
	p.replied = true
	p.raiseProven(p.pinged)
}

// raiseProven records that the initiator has responded to a PDU sent at the logical time at, and wakes the waiting commands.
func (p *pinger) raiseProven(at backend.LogicalTime) {
	p.proven.Store(uint64(max(at, p.provenAt())))
	if p.answered != nil {
		close(p.answered)
		p.answered = nil
	}
}

// provenAt returns the latest logical time at or after which the initiator is known to have responded on this connection. It
// may be called without the mutex.
func (p *pinger) provenAt() backend.LogicalTime { return backend.LogicalTime(p.proven.Load()) }

// Prove pings the initiator so that provenAt reaches m. The channel is closed when this ping, or an earlier outstanding
// one, gets its reply; the caller then checks provenAt and calls Prove again if needed. On a closing connection the
// channel is never closed.
func (p *pinger) Prove(m backend.LogicalTime) <-chan struct{} {
	if p.provenAt() >= m {
		done := make(chan struct{})
		close(done)
		return done
	}
	p.asked = max(p.asked, 1)
	p.pingWhenIdle()
	if p.answered == nil {
		p.answered = make(chan struct{})
	}
	return p.answered
}

// pingWhenIdle sends a requested ping as soon as no write on the connection is about to send data. Common initiators
// (libiscsi before 1.20, and therefore QEMU) drop the connection if they have to reply while Data-Out PDUs are queued.
// holdBack delays further R2Ts in the meantime. Unsolicited data may never stop, so the ping is sent after pingTicks
// regardless.
func (p *pinger) pingWhenIdle() {
	if p.asked == 0 || p.asked <= pingTicks && p.sending() {
		return
	}
	p.asked = 0
	p.Ping()
	for _, t := range p.heldBack {
		if t.conn == p.conn { // even if t has been reused for another command
			t.advance()
		}
	}
	clear(p.heldBack)
	p.heldBack = p.heldBack[:0]
}

// holdBack reports whether a ping is waiting for the initiator to finish sending data. If so, the R2Ts of t are held
// back.
func (p *pinger) holdBack(t *Task) bool {
	if p.asked == 0 {
		return false
	}
	if !slices.Contains(p.heldBack, t) {
		p.heldBack = append(p.heldBack, t)
	}
	return true
}

// pingTicks is the number of ticks (2 s) after which a ping is sent even though data is still expected.
const pingTicks = 8

// pingReceipts pings the initiator after a status with a receipt callback, because its next command may be a long time
// coming. The ping waits while a write on the connection is about to send data (see pingWhenIdle), but the data does
// not wait for the ping.
func (p *pinger) pingReceipts() {
	if p.conn.needPing && !p.Pinging() && !p.sending() {
		p.conn.needPing = false
		p.Ping()
	}
}

// sending reports whether a write of the connection is about to send data.
func (p *pinger) sending() bool {
	return p.conn.s.tasks.any(func(t *Task) bool { return t.conn == p.conn && t.stage <= stageData && t.out.sending() })
}

// receiveNOP responds to a NOP-Out, or treats it as the reply to a ping. It takes ownership of pl.
func (c *Conn) receiveNOP(h *pdu.Header, pl Place) error {
	p, err := pdu.ParseNOPOut(h, nil, pl.Bytes())
	if err != nil {
		pl.Release()
		return err
	}
	if p.ITT.IsReserved() {
		pl.Release()
		if !p.TTT.IsReserved() && p.TTT == c.ping {
			c.pong()
		}
		return nil // no response was requested
	}
	data := p.Data
	if len(data) > c.maxSend { // RFC 7143 section 11.18.4
		data = data[:c.maxSend]
	}
	r := pdu.NOPIn{LUN: p.LUN, ITT: p.ITT, TTT: pdu.ReservedTag}
	i := item{stat: statAdvance, data: data, buf: pl.buf}
	r.AppendHeader(i.head[:0], len(data))
	c.enqueue(i)
	return nil
}

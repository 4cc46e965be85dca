package session

import (
	"slices"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// pinger asks the initiator for signs of life on a connection: to keep the connection, to prove commands (see
// backend.Proof), and to learn that a status has arrived (see backend.OnReceipt).
type pinger struct {
	conn     *Conn
	ping     pdu.TTT       // of the NOP-In that was not answered yet, or reserved
	pinged   backend.Mark  // when it was queued
	asked    int           // a ping waits for pingQuiet: 1 and the ticks since; 0: none does
	still    []*Task       // tasks whose R2Ts were held back for the ping; they may have ended
	answered chan struct{} // closed when the ping is answered; nil: no command waits for that
	proven   atomic.Uint64 // see provenAt
}

// nopIn makes a NOP-In of the target's own: a ping if ttt is not reserved, else an update of the window.
func nopIn(ttt pdu.TTT) pdu.Header {
	var h pdu.Header
	p := pdu.NOPIn{ITT: pdu.ReservedTag, TTT: ttt}
	p.AppendHeader(h[:0], 0)
	return h
}

// Ping queues a NOP-In that asks for an answer. It does nothing while another one has not been answered, or when the
// connection is closing.
func (p *pinger) Ping() {
	if p.conn.closing || !p.ping.IsReserved() {
		return
	}
	p.ping, p.pinged = p.conn.s.tags.next(), p.conn.s.cfg.Marks.Now()
	p.conn.enqueueHeader(nopIn(p.ping), statNext)
}

// Pinging reports that a NOP-In of Ping waits for its answer.
func (p *pinger) Pinging() bool { return !p.ping.IsReserved() }

// pong is called with the answer to the ping.
func (p *pinger) pong() {
	p.ping = pdu.ReservedTag
	p.proven.Store(uint64(p.pinged))
	if p.answered != nil {
		close(p.answered)
		p.answered = nil
	}
}

// provenAt returns the latest moment at or after which the initiator has answered on this connection. It may be
// called without the mutex.
func (p *pinger) provenAt() backend.Mark { return backend.Mark(p.proven.Load()) }

// Prove pings the initiator until provenAt is at or after m. The channel is closed when this ping, or the one
// before, is answered; the caller then calls Prove again. On a closing connection the channel is never closed.
func (p *pinger) Prove(m backend.Mark) <-chan struct{} {
	if p.provenAt() >= m {
		done := make(chan struct{})
		close(done)
		return done
	}
	p.asked = max(p.asked, 1)
	p.pingQuiet()
	if p.answered == nil {
		p.answered = make(chan struct{})
	}
	return p.answered
}

// pingQuiet sends the ping of Prove as soon as no write of the connection is about to send data. Common initiators
// (libiscsi before 1.20, and so QEMU) drop the connection if they must answer while Data-Out PDUs are queued.
// holdBack delays further R2Ts meanwhile. Unsolicited data may have no end, so the ping is sent after pingTicks in
// any case.
func (p *pinger) pingQuiet() {
	if p.asked == 0 || p.asked <= pingTicks && p.sending() {
		return
	}
	p.asked = 0
	p.Ping()
	for _, t := range p.still {
		if t.conn == p.conn { // also if t is in use for another command by now
			t.advance()
		}
	}
	clear(p.still)
	p.still = p.still[:0]
}

// holdBack reports whether a ping waits until the initiator has no data to send. The R2Ts of t are then held back.
func (p *pinger) holdBack(t *Task) bool {
	if p.asked == 0 {
		return false
	}
	if !slices.Contains(p.still, t) {
		p.still = append(p.still, t)
	}
	return true
}

// pingTicks is the number of ticks after which a ping is sent although data is about to be sent: 2 s.
const pingTicks = 8

// pingReceipts pings the initiator after a status whose receipt is to be reported, because its next command may be
// long in coming. The ping waits while a write of the connection is about to send data (see pingQuiet). The data
// does not wait for the ping.
func (p *pinger) pingReceipts() {
	if p.conn.unheard && !p.Pinging() && !p.sending() {
		p.conn.unheard = false
		p.Ping()
	}
}

// sending reports whether a write of the connection is about to send data.
func (p *pinger) sending() bool {
	return p.conn.s.tasks.any(func(t *Task) bool { return t.conn == p.conn && t.stage <= stageData && t.out.sending() })
}

// receiveNOP answers a NOP-Out, or takes it as the answer to a ping. It takes pl over.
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
		return nil // no answer is wanted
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

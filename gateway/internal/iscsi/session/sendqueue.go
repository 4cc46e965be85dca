package session

import (
	"encoding/binary"
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// sendQueue holds a connection's outgoing PDUs. Take splits data-in into PDUs and assigns serial numbers in wire order.
type sendQueue struct {
	s       *Session
	conn    *Conn
	maxSend int // the initiator's MaxRecvDataSegmentLength, bytes

	out     []item       // queued for Take
	cursor  dataInCursor // progress of the task at the head of out
	statSN  pdu.StatSN
	acked   pdu.StatSN // the initiator has acknowledged every response before it
	sentMax pdu.CmdSN  // the last MaxCmdSN sent
	flagged bool       // is in Effects.Write
	lost    bool       // takes no more PDUs: the connection is no longer part of the session

	receipts []receipt // responses with a receipt callback, by StatSN
	needPing bool      // a response was added to receipts since the last ping
}

// statMode is the meaning of the StatSN field of a queued PDU.
type statMode uint8

const (
	statAdvance statMode = iota // a response: takes the next StatSN
	statNext                    // shows the next StatSN and does not take it
)

// item is an entry of the send queue: the status of a task with its data-in, one PDU, or the barrier of a fence.
type item struct {
	fence   *responseFence // the fence of the response, or of a barrier
	reached bool           // everything before the barrier was taken
	task    *Task
	head    pdu.Header // without serial numbers
	stat    statMode
	repeats uint8 // see PDU.Repeats
	data    []byte
	buf     *bufferpool.Buffer // holds data, if it is from the pool
}

// dataInCursor is the position in the data-in of the task at the head of a queue.
type dataInCursor struct {
	sent   int // bytes
	burst  int // bytes since the last F bit
	dataSN pdu.DataSN
}

// senseInline is the space for SenseLength and the sense data.
const senseInline = 2 + sense.Max

// PDU is one PDU to send.
type PDU struct {
	// Header is the basic header segment; PDUs to an initiator have no additional ones.
	Header pdu.Header
	// Repeats is the number of further copies to send in the same write. Such a PDU has no data.
	Repeats uint8

	data   []byte
	buf    *bufferpool.Buffer // a reference, if data is from the pool
	inline [senseInline]byte
	small  uint8 // bytes of inline that are the data
}

// Data returns the data segment without padding. It is valid until Release.
func (p *PDU) Data() []byte {
	if p.small > 0 {
		return p.inline[:p.small]
	}
	return p.data
}

// Release releases the data. Call it once, after the PDU has been sent or dropped. The session's mutex need not be
// held.
func (p *PDU) Release() {
	p.buf.Release()
	p.buf = nil
	p.data = nil
	p.small = 0
}

// acknowledge records that the initiator has received all responses before sn.
func (q *sendQueue) acknowledge(sn pdu.StatSN) {
	if !q.acked.Less(sn) || !sn.LessEq(q.statSN) {
		return // old, or not sent yet
	}
	q.acked = sn
	n := 0
	for n < len(q.receipts) && q.receipts[n].statSN.Less(sn) {
		q.receipts[n].onReceipt.notify(true)
		n++
	}
	q.receipts = slices.Delete(q.receipts, 0, n)
	q.s.fences.update(q.s.conns)
}

// Congested reports whether the send queue is full. The owner then stops reading from the connection.
func (q *sendQueue) Congested() bool { return len(q.out) >= queueMax }

// Waiting returns the length of the send queue. A response that has not been split into PDUs yet counts as one.
func (q *sendQueue) Waiting() int { return len(q.out) }

// enqueue appends i to the send queue.
func (q *sendQueue) enqueue(i item) {
	if q.lost {
		q.discard(i)
		return
	}
	q.out = append(q.out, i)
	q.flag()
}

// enqueueStatus queues the status of t with its data-in.
func (q *sendQueue) enqueueStatus(t *Task) {
	if q.s.wasReset {
		q.s.wasReset = false
		q.enqueueFenced(item{task: t})
	} else {
		q.enqueue(item{task: t})
	}
	q.needPing = q.needPing || len(t.onReceipt) > 0
}

func (q *sendQueue) enqueueHeader(h pdu.Header, stat statMode) { q.enqueue(item{head: h, stat: stat}) }

// flag adds the connection to Effects.Write.
func (q *sendQueue) flag() {
	if !q.flagged {
		q.flagged = true
		q.s.effects.Write = append(q.s.effects.Write, q.conn)
	}
}

// discard releases an item that will not be sent.
func (q *sendQueue) discard(i item) {
	i.buf.Release()
	if i.task != nil {
		i.task.aborted = true
		i.task.retire()
	}
}

// Take appends PDUs to dst, up to its capacity and about maxBytes of data, and returns dst. A taken response counts
// as sent: its command leaves the window, and MaxCmdSN advances. When no PDU is left, see Closed.
func (q *sendQueue) Take(dst []PDU, maxBytes int) []PDU {
	n := 0
	for n < len(q.out) && len(dst) < cap(dst) && maxBytes > 0 {
		i := &q.out[n]
		f := i.fence
		if i.task != nil && i.task.aborted {
			t := i.task
			*i = item{}
			n++
			q.cursor = dataInCursor{}
			if f != nil { // its response will not be sent
				f.done = true
				q.s.fences.update(q.s.conns)
			}
			t.retire() // may queue a NOP-In, which moves q.out
			continue
		}
		if q.holds(i) {
			break
		}
		if f != nil && f.conn != q.conn {
			*i = item{}
			n++
			continue
		}
		dst = append(dst, PDU{})
		p := &dst[len(dst)-1]
		if i.task == nil {
			p.Header = i.head
			p.Repeats = i.repeats
			p.data = i.data
			p.buf = i.buf
			q.stamp(p, i.stat)
			*i = item{}
			n++
			q.pass(f)
		} else if q.takeStatus(i.task, p) {
			*i = item{}
			n++
			q.pass(f)
		}
		maxBytes -= len(p.Data()) + pdu.BHSLen
	}
	q.out = append(q.out[:0], q.out[n:]...)
	return dst
}

// stamp fills in the serial numbers.
func (q *sendQueue) stamp(p *PDU, mode statMode) {
	sns := pdu.TargetSNs{StatSN: q.statSN, ExpCmdSN: q.s.window.exp, MaxCmdSN: q.s.window.max}
	if mode == statAdvance {
		q.statSN = q.statSN.Next()
	}
	q.sentMax = sns.MaxCmdSN
	stampSNs(&p.Header, sns)
}

// takeStatus builds the next PDU of t and reports whether it was the last. The last Data-In carries the status if it is
// a good one (RFC 7143 section 11.7.4).
func (q *sendQueue) takeStatus(t *Task, p *PDU) (done bool) {
	left := len(t.cmd.DataIn) - q.cursor.sent
	n := min(left, q.maxSend, q.s.maxBurst-q.cursor.burst)
	last := n == left
	if n == 0 {
		q.takeResponse(t, p)
		return true
	}
	d := pdu.DataIn{
		ITT: t.itt, TTT: pdu.ReservedTag, DataSN: q.cursor.dataSN, BufferOffset: uint32(q.cursor.sent),
		Final: last || q.cursor.burst+n == q.s.maxBurst,
	}
	p.data = t.cmd.DataIn[q.cursor.sent : q.cursor.sent+n : q.cursor.sent+n]
	if t.in != nil {
		p.buf = t.in.Retain()
	}
	q.s.stats.ReadBytes += uint64(n)
	q.cursor.sent += n
	q.cursor.burst += n
	q.cursor.dataSN = q.cursor.dataSN.Next()
	if d.Final {
		q.cursor.burst = 0
	}
	if !last || !collapses(t) {
		d.AppendHeader(p.Header[:0], n)
		q.stampData(p)
		return false
	}
	d.HasStatus = true
	d.Status = uint8(t.cmd.Status)
	d.Residual = t.residual()
	d.AppendHeader(p.Header[:0], n)
	q.retireSent(t, p)
	return true
}

// collapses reports whether the status of t may go into its last Data-In.
func collapses(t *Task) bool {
	return !t.bidi && (t.cmd.Status == sam.StatusGood || t.cmd.Status == sam.StatusConditionMet)
}

// stampData fills in the serial numbers of a Data-In without status, whose StatSN is reserved.
func (q *sendQueue) stampData(p *PDU) {
	sns := pdu.TargetSNs{ExpCmdSN: q.s.window.exp, MaxCmdSN: q.s.window.max}
	q.sentMax = sns.MaxCmdSN
	stampSNs(&p.Header, sns)
}

// takeResponse builds the SCSI Response of t.
func (q *sendQueue) takeResponse(t *Task, p *PDU) {
	if t.cmd.Status != sam.StatusGood && t.cmd.Status != sam.StatusConditionMet {
		q.s.stats.Failed++
	}
	r := pdu.SCSIResponse{
		Response: pdu.ResponseCompleted, Status: uint8(t.cmd.Status), ITT: t.itt, Residual: t.residual(),
		ExpDataSN: q.cursor.dataSN + pdu.DataSN(t.out.r2ts()),
	}
	if t.bidi {
		r.Residual = pdu.ResidualOf(t.edtl, 0)
		r.BidiResidual = pdu.ResidualOf(t.bidiLen, uint64(q.cursor.sent))
	}
	if sense := t.cmd.Sense(); sense != nil {
		p.small = uint8(len(pdu.AppendSenseData(p.inline[:0], sense)))
	}
	r.AppendHeader(p.Header[:0], int(p.small))
	q.retireSent(t, p)
}

// retireSent ends t with p as its last PDU. It assigns the serial numbers of p after the window has advanced.
func (q *sendQueue) retireSent(t *Task, p *PDU) {
	if len(t.onReceipt) > 0 && len(q.receipts) < receiptsMax { // otherwise the receipt goes unreported, so no outcome is forgotten too early
		q.receipts = append(q.receipts, receipt{q.statSN, t.onReceipt})
	}
	t.onReceipt = nil
	q.cursor = dataInCursor{}
	t.recycle()
	q.stamp(p, statAdvance)
}

// residual compares the length that the initiator expected with the length of the command's transfer.
func (t *Task) residual() pdu.Residual {
	expected := uint32(0)
	if t.read || t.write {
		expected = t.edtl
	}
	return pdu.ResidualOf(expected, t.cmd.Transfer)
}

// stampSNs writes the serial numbers of a PDU from a target into its header, bytes 24 to 35 (RFC 7143 section 11.2).
func stampSNs(h *pdu.Header, s pdu.TargetSNs) {
	binary.BigEndian.PutUint32(h[24:], uint32(s.StatSN))
	binary.BigEndian.PutUint32(h[28:], uint32(s.ExpCmdSN))
	binary.BigEndian.PutUint32(h[32:], uint32(s.MaxCmdSN))
}

// reject queues a Reject of the PDU with header h.
func (q *sendQueue) reject(h *pdu.Header, reason pdu.RejectReason) {
	q.s.stats.Rejected++
	r := pdu.RejectOf(h, reason)
	i := item{stat: statAdvance, data: slices.Clone(r.Data)}
	if len(i.data) > q.maxSend {
		i.data = i.data[:q.maxSend]
	}
	r.AppendHeader(i.head[:0], len(i.data))
	q.enqueue(i)
}

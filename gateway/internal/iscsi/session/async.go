package session

import (
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// enqueueAsync queues an Asynchronous Message, RFC 7143 section 11.9.
func (q *sendQueue) enqueueAsync(p pdu.AsyncMessage) {
	i := item{stat: statAdvance, data: p.Data}
	p.AppendHeader(i.head[:0], len(p.Data))
	q.enqueue(i)
}

// RequestLogout asks the initiator on every connection to log out within the given seconds (event 1). The caller
// handles an initiator that does not.
func (s *Session) RequestLogout(seconds uint16) {
	s.logoutRequested = true
	for _, c := range s.conns {
		if !c.closing {
			c.enqueueAsync(pdu.AsyncMessage{Event: pdu.AsyncLogout, Param3: seconds})
		}
	}
}

// Report notifies the initiator of a unit attention immediately (event 0). Its next command reports the condition
// again. lun is one of the logical units that have it.
func (s *Session) Report(lun sam.LUN, code sense.Code) {
	var c scsi.Command
	c.Fail(code)
	p := pdu.AsyncMessage{Event: pdu.AsyncSCSI, Data: pdu.AppendSenseData(nil, c.Sense())}
	binary.BigEndian.PutUint64(p.LUN[:], uint64(lun))
	for _, c := range s.conns {
		if !c.closing && len(c.out) < queueMax {
			c.enqueueAsync(p)
			return
		}
	}
}

// Quiesce stops executing new SCSI commands, because the target is about to end the session. A new command counts as
// received and has no other effect. The window does not advance. Tasks in flight continue; see Busy.
func (s *Session) Quiesce() { s.quiesced, s.window.frozen = true, true }

// Quiesced reports whether Quiesce has been called.
func (s *Session) Quiesced() bool { return s.quiesced }

// Busy returns the number of live tasks. A task is live until its status has been taken for sending, or it has ended
// without one.
func (s *Session) Busy() int { return max(len(s.tasks.byTag), s.tasks.running) }

// Drop is like End, but notifies the initiator first (event 3). Each connection should be closed once its queued PDUs,
// such as the statuses of finished tasks, have been sent. The owner calls End if that takes too long.
func (s *Session) Drop() {
	if s.ended {
		return
	}
	s.Quiesce()
	s.manager.abortWhere(func(t *Task) bool { return t.stage != stageSending })
	for _, c := range s.conns {
		if !c.closing {
			c.enqueueAsync(pdu.AsyncMessage{Event: pdu.AsyncDropSession}) // the initiator may log in again immediately, here or elsewhere
		}
		c.close()
	}
}

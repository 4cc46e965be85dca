package session

import (
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
)

// claimCommand validates the immediate data of a SCSI Command and acquires a buffer. If the command is next in CmdSN
// order and memory is free, the buffer is large enough for all its data. Otherwise it holds only the unsolicited data
// and comes from the session's reservation.
func (c *Conn) claimCommand(h *pdu.Header) (Place, error) {
	s := c.s
	n := h.DataSegmentLen()
	first := int(s.params.FirstBurstLength)
	edtl := binary.BigEndian.Uint32(h[20:])
	unsolicited := h[1]&flagWrite != 0 && !h.Final()
	switch {
	case s.discovery:
		return Place{discard: true, n: n}, nil
	case n > 0 && !s.params.ImmediateData:
		return Place{}, protocolError("immediate data of %d bytes, which was not negotiated", n)
	case n > first:
		return Place{}, protocolError("immediate data of %d bytes, FirstBurstLength is %d", n, first)
	case n > int(min(edtl, 1<<24)):
		return Place{}, protocolError("immediate data of %d bytes, the command transfers %d", n, edtl)
	case unsolicited && s.params.InitialR2T:
		return Place{}, protocolError("unsolicited data announced, but InitialR2T is Yes")
	case unsolicited && n >= int(min(edtl, uint32(first))):
		return Place{}, protocolError("unsolicited data announced beyond the %d bytes allowed", n)
	case !h.Immediate() && !s.window.admits(h.CmdSN()):
		return Place{discard: true, n: n}, nil
	case s.refusal(h) != 0:
		return Place{discard: true, n: n, refuse: s.refusal(h)}, nil
	case n == 0 && !unsolicited:
		return Place{}, nil
	}
	pl := Place{n: n}
	if h.Immediate() || h.CmdSN() == s.window.exp {
		pl.buf = s.memory.acquire(nil, int(min(edtl, bufferpool.SizeMax)))
	}
	if pl.buf == nil {
		pl.buf = s.cfg.Pool.AcquireReserved(int(min(edtl, uint32(first))))
	}
	return pl, nil
}

// refusal returns the reason why the session has no room for a SCSI Command, or 0.
func (s *Session) refusal(h *pdu.Header) pdu.RejectReason {
	switch {
	case h.Immediate() && s.tasks.immediate >= immediateMax:
		return pdu.RejectTooManyImmediate
	case s.tasks.byTag[h.ITT()] != nil:
		return pdu.RejectTaskInProgress
	}
	return 0
}

// flagWrite is the W bit of a SCSI Command, byte 1.
const flagWrite = 0x20

// receiveCommand creates the task for a fully received SCSI Command. The task takes over the buffer of pl.
func (c *Conn) receiveCommand(h *pdu.Header, ahs []byte, pl Place) (*Task, error) {
	p, err := pdu.ParseSCSICommand(h, ahs, pl.Bytes())
	if err != nil {
		pl.Release()
		return nil, err
	}
	s := c.s
	t := s.tasks.add(c)
	t.itt = p.ITT
	t.cmdSN = p.CmdSN
	t.lun = p.LUN
	t.resets = s.cfg.Resets.Load()
	t.attr, t.immediate = p.Attr, p.Immediate
	t.read = p.Read
	t.write = p.Write
	t.bidi = p.Bidirectional
	t.bidiLen = p.BidiReadLength
	t.edtl = p.ExpectedDataTransferLength
	if p.Immediate {
		s.tasks.immediate++
	}
	copy(t.cdb[:], p.CDB[:])
	copy(t.cdb[len(p.CDB):], p.ExtendedCDB)
	t.cmd.LUN = sam.LUN(binary.BigEndian.Uint64(p.LUN[:]))
	t.cmd.CDB = t.cdb[:p.CDBLen()]
	t.class = scsi.Classify(t.cmd.CDB)
	s.cfg.Nexus.Arrive(&t.cmd)
	t.out.begin(pl.buf, pl.n, p.Write && !p.Final)
	if pl.buf != nil {
		s.memory.charge(t, pl.buf.Charged())
	}
	s.stats.WriteBytes += uint64(pl.n)
	s.tasks.byTag[t.itt] = t
	return t, nil
}

// claimDataOut checks a Data-Out against the state of its task and returns the destination of the data. Data for an
// unknown task is discarded: the task was aborted while the data was in flight.
func (c *Conn) claimDataOut(h *pdu.Header) (Place, error) {
	s := c.s
	n := h.DataSegmentLen()
	if h.ITT().IsReserved() {
		return Place{}, protocolError("Data-Out with the reserved tag")
	}
	t := s.tasks.byTag[h.ITT()]
	if s.tags.late(h.TTT(), h.Final()) || t == nil {
		s.stats.Dropped++
		return Place{discard: true, n: n}, nil
	}
	bare := *h // its data has not been read yet
	bare[5], bare[6], bare[7] = 0, 0, 0
	p, err := pdu.ParseDataOut(&bare, nil, nil)
	if err != nil {
		return Place{}, err
	}
	if t.conn != c {
		return Place{}, protocolError("Data-Out on a different connection than its command")
	}
	spoiled := t.out.isSpoiled()
	buf, err := t.out.claim(&p, n, min(t.edtl, s.params.FirstBurstLength))
	if err != nil {
		return Place{}, err
	}
	if t.out.isSpoiled() && !spoiled {
		s.stats.Spoiled++
	}
	return Place{task: t, life: t.life, n: n, at: int(p.BufferOffset), buf: buf, discard: t.out.isSpoiled()}, nil
}

// receiveDataOut accounts for the data that was read into the Place from claimDataOut.
func receiveDataOut(h *pdu.Header, pl Place) {
	pl.Release()
	t := pl.task
	if t == nil || t.life != pl.life || t.aborted { // possibly aborted since the claim
		return
	}
	t.s.stats.WriteBytes += uint64(t.out.receive(h.TTT(), h.Final(), pl.n))
	t.advance()
}

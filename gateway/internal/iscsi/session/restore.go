package session

import (
	"errors"
	"fmt"
	"math"

	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/gateway/internal/sessionstate"
)

// Restore validates the State of a session in another process, and returns that session, paused. logins has the login
// of each connection. After an error, the pool and the nexus of cfg must be discarded.
func Restore(cfg Config, state *sessionstate.Engine, logins []*login.Result) (*Session, error) {
	s, err := newSession(cfg)
	if err != nil {
		return nil, err
	}
	s.Pause()
	if err := s.restoreWindow(state); err != nil {
		return nil, err
	}
	if len(logins) == 0 || len(logins) != len(state.GetConnections()) {
		return nil, fmt.Errorf("%d connections on %d sockets", len(state.GetConnections()), len(logins))
	}
	for i, c := range state.GetConnections() {
		if err := s.restoreConn(c, logins[i]); err != nil {
			return nil, fmt.Errorf("connection %d: %w", logins[i].CID, err)
		}
	}
	for _, t := range state.GetTasks() {
		if err := s.restoreTask(t); err != nil {
			return nil, fmt.Errorf("command: %w", err)
		}
	}
	if err := s.restoreRequests(state); err != nil {
		return nil, err
	}
	// Only what the initiator was promised is reserved, so that the sessions that follow fit as they did before.
	if s.window.promised() > promisedMax {
		return nil, fmt.Errorf("a window of %d commands", s.window.promised())
	}
	if err := s.memory.restore(max(s.window.size, s.window.promised())); err != nil {
		return nil, err
	}
	s.tags.last = pdu.TTT(state.GetLastTtt())
	for _, ttt := range state.GetAbandonedTtts() {
		s.tags.abandon(pdu.TTT(ttt))
	}
	s.wasReset, s.stats = state.GetWasReset(), RestoreStats(state.GetStats())
	return s, nil
}

// promisedMax bounds the commands that a restored session has received or must accept.
const promisedMax = 2 * WindowMax

func (s *Session) restoreWindow(state *sessionstate.Engine) error {
	exp, last := pdu.CmdSN(state.GetExpCmdSn()), pdu.CmdSN(state.GetMaxCmdSn())
	if open := uint32(last.Next() - exp); open > promisedMax || len(state.GetTasks()) > promisedMax {
		return fmt.Errorf("ExpCmdSN %d, MaxCmdSN %d and %d commands", exp, last, len(state.GetTasks()))
	}
	s.window.start(exp, min(max(int(min(state.GetWindow(), WindowMax)), WindowMin), s.cfg.Window), s.cfg.Window)
	s.window.max = last
	return nil
}

func (s *Session) restoreConn(state *sessionstate.Connection, l *login.Result) error {
	if find(s.conns, l.CID) != nil {
		return errors.New("its CID is in use")
	}
	c, err := s.addConn(l)
	if err != nil {
		return err
	}
	c.statSN = pdu.StatSN(state.GetStatSn())
	c.acked = pdu.StatSN(state.GetExpStatSn())
	c.sentMax = pdu.CmdSN(state.GetSentMaxCmdSn())
	c.maxSend = int(state.GetSegmentLength())
	if state != nil && state.Ping != nil {
		c.ping = pdu.TTT(state.GetPing()) // with logical time 0: its reply is no liveness check
	}
	return c.text.Restore(state.GetText(), state.GetSegmentLength())
}

// restoredHeader returns the connection and the header of a request.
func (s *Session) restoredHeader(cid uint32, header []byte) (c *Conn, h *pdu.Header, ahs []byte, err error) {
	c = find(s.conns, pdu.CID(cid))
	if c == nil || cid > math.MaxUint16 || len(header) < pdu.BHSLen {
		return nil, nil, nil, fmt.Errorf("a header of %d bytes on connection %d", len(header), cid)
	}
	return c, new(pdu.Header(header)), header[pdu.BHSLen:], nil
}

// restoreHeld puts a request in its place in the window.
func (s *Session) restoreHeld(sn pdu.CmdSN, r held) error {
	if !s.window.admits(sn) {
		return fmt.Errorf("CmdSN %d is in use or outside the window", sn)
	}
	s.window.held[sn] = r
	return nil
}

func (s *Session) restoreTask(state *sessionstate.Task) error {
	c, h, ahs, err := s.restoredHeader(state.GetCid(), state.GetHeader())
	switch {
	case err != nil:
		return err
	case s.discovery, s.refusal(h) != 0, h.Immediate() && state.GetOutOfOrder():
		return fmt.Errorf("the session cannot have accepted task %v", h.ITT())
	}
	t, err := c.receiveCommand(h, ahs, Place{})
	if err != nil {
		return err
	}
	s.cfg.Nexus.RestoreArrival(&t.cmd, state.GetArrival())
	if err := t.restoreData(state); err != nil {
		return fmt.Errorf("task %v: %w", t.itt, err)
	}
	if state.GetOutOfOrder() {
		return s.restoreHeld(t.cmdSN, held{conn: c, head: *h, task: t})
	}
	t.stage = stageData
	t.counted = !t.immediate
	if t.counted {
		s.window.active++
	}
	t.set = s.tasks.set(t.cmd.LUN)
	t.set.enter(t)
	if state.LimitedMs != nil {
		s.gate.restore(t, state.GetLimitedMs()/tickMillis)
	}
	t.collect()
	return nil
}

// restoreData gives t the data that it has received, in a buffer that has room for the data that is on its way.
func (t *Task) restoreData(state *sessionstate.Task) error {
	out := &t.out
	data := state.GetData()
	size := min(t.edtl, t.s.params.FirstBurstLength)
	solicited := state.GetR2Ts() > 0
	if solicited {
		size = min(t.edtl, bufferpool.SizeMax)
	}
	needsBuffer := solicited || out.unsolicited || len(data) > 0
	switch {
	case len(data) > int(size), needsBuffer && (size == 0 || !t.write):
		return fmt.Errorf("%d bytes of data for a transfer of %d", len(data), t.edtl)
	case solicited && (out.unsolicited || state.GetOutOfOrder() || t.class.Direction != scsi.DirectionOut),
		len(state.GetSequences()) > int(min(state.GetR2Ts(), r2tMax)):
		return errors.New("it cannot have been sent these R2Ts")
	}
	out.received = uint32(len(data))
	out.dataSN = pdu.DataSN(state.GetDataSn())
	out.r2tSN = pdu.R2TSN(state.GetR2Ts())
	out.spoiled = state.GetSpoiled()
	for _, q := range state.GetSequences() {
		if q.GetEnd() <= max(out.asked, out.received) || q.GetEnd() > size || pdu.TTT(q.GetTtt()).IsReserved() {
			return fmt.Errorf("R2T %#x up to offset %d is invalid", q.GetTtt(), q.GetEnd())
		}
		out.asked = q.GetEnd()
		out.open = append(out.open, r2tSequence{ttt: pdu.TTT(q.GetTtt()), end: q.GetEnd(), dataSN: pdu.DataSN(q.GetDataSn())})
	}
	if !needsBuffer {
		return nil
	}
	m := &t.s.memory
	if int(size) <= m.slot {
		out.buf = m.pool.AcquireReserved(int(size))
	} else {
		out.buf = m.pool.TryAcquire(int(size))
		if out.buf == nil {
			return bufferpool.ErrLimit
		}
	}
	m.charge(t, out.buf.Charged())
	copy(out.buf.Bytes(), data)
	return nil
}

// restoreRequests restores the waiting requests that are not tasks.
func (s *Session) restoreRequests(state *sessionstate.Engine) error {
	for _, sn := range state.GetSkipped() {
		if err := s.restoreHeld(pdu.CmdSN(sn), held{skip: true}); err != nil {
			return err
		}
	}
	for _, request := range state.GetHeld() {
		r, err := s.restoreRequest(request)
		if err == nil {
			err = s.restoreHeld(r.head.CmdSN(), r)
		}
		if err != nil {
			return err
		}
	}
	for _, request := range state.GetDeferred() {
		r, err := s.restoreRequest(request)
		if err != nil {
			return err
		}
		if r.head.Opcode() != pdu.OpTMFRequest || r.place.buf != nil || len(s.window.deferred) >= deferredMax {
			return fmt.Errorf("a %v cannot have been deferred", r.head.Opcode())
		}
		s.window.deferred = append(s.window.deferred, r)
	}
	return nil
}

func (s *Session) restoreRequest(state *sessionstate.Request) (held, error) {
	c, h, _, err := s.restoredHeader(state.GetCid(), state.GetHeader())
	if err != nil {
		return held{}, err
	}
	r := held{conn: c, head: *h, place: Place{refuse: pdu.RejectReason(state.GetReject())}}
	op := h.Opcode()
	n := len(state.GetData())
	mayHaveData := r.place.refuse == 0 && (op == pdu.OpNOPOut || op == pdu.OpTextRequest)
	switch {
	case op == pdu.OpSCSICommand && r.place.refuse == 0 && !s.discovery,
		n > 0 && (n != h.DataSegmentLen() || !mayHaveData):
		return held{}, fmt.Errorf("a %v with %d bytes of data cannot have been held", op, n)
	case n == 0:
		return r, nil
	}
	r.place.buf = s.cfg.Pool.TryAcquire(n)
	r.place.n = n
	if r.place.buf == nil {
		return held{}, bufferpool.ErrLimit
	}
	copy(r.place.Bytes(), state.GetData())
	return r, nil
}

// RestoreClaim is Claim for the PDU whose data another process had begun to discard; see Place.State.
func (c *Conn) RestoreClaim(h *pdu.Header, state *sessionstate.Discard) (Place, error) {
	if state.GetAwaited() && h.Opcode() == pdu.OpDataOut && !c.s.discovery {
		if t := c.s.tasks.byTag[h.ITT()]; t != nil && t.out.isSpoiled() {
			return c.Claim(h)
		}
	}
	return Place{discard: true, n: h.DataSegmentLen(), refuse: pdu.RejectReason(state.GetReject())}, nil
}

// RestoreStats returns the counters of another process.
func RestoreStats(s *sessionstate.Stats) Stats {
	return Stats{
		Commands: s.GetCommands(), Failed: s.GetFailed(), ReadBytes: s.GetReadBytes(), WriteBytes: s.GetWriteBytes(), R2Ts: s.GetR2Ts(),
		Aborted: s.GetAborted(), Fenced: s.GetFenced(), Rejected: s.GetRejected(), Dropped: s.GetDropped(), Spoiled: s.GetSpoiled(),
		MemoryWait: s.GetMemoryWaits(),
	}
}

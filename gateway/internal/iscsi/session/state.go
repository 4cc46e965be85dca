package session

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/sessionstate"
)

// tickMillis is the length of a tick, in milliseconds.
const tickMillis = uint32(time.Second / 4 / time.Millisecond)

// Conns returns the session's connections, in the order of State.
func (s *Session) Conns() []*Conn { return slices.Clone(s.conns) }

// State returns the session's state for a handover, and leaves the session unchanged. The session must be paused and
// Idle, no connection may be closing, and all PDUs must have been taken.
func (s *Session) State() *sessionstate.Engine {
	w := &s.window
	state := &sessionstate.Engine{
		ExpCmdSn: uint32(w.exp), MaxCmdSn: uint32(w.max), Window: uint32(w.size),
		LastTtt: uint32(s.tags.last), WasReset: s.wasReset, Stats: s.stats.State(),
	}
	for _, c := range s.conns {
		state.Connections = append(state.Connections, c.state())
	}
	for _, t := range s.tasks.inOrder(w.exp) {
		state.Tasks = append(state.Tasks, t.state())
	}
	for _, sn := range slices.Sorted(maps.Keys(w.held)) {
		switch r := w.held[sn]; {
		case r.skip:
			state.Skipped = append(state.Skipped, uint32(sn))
		case r.task == nil:
			state.Held = append(state.Held, r.state())
		}
	}
	for _, r := range w.deferred {
		state.Deferred = append(state.Deferred, r.state())
	}
	for _, ttt := range s.tags.order {
		if s.tags.isAbandoned(ttt) {
			state.AbandonedTtts = append(state.AbandonedTtts, uint32(ttt))
		}
	}
	return state
}

func (c *Conn) state() *sessionstate.Connection {
	state := &sessionstate.Connection{
		StatSn: uint32(c.statSN), ExpStatSn: uint32(c.acked), SentMaxCmdSn: uint32(c.sentMax),
		SegmentLength: uint32(c.maxSend), Text: c.text.State(),
	}
	if c.Pinging() {
		state.Ping = new(uint32(c.ping))
	}
	return state
}

// inOrder returns the tasks in an order in which they can enter empty task sets with the same result: first those that
// do not wait in their set, by CmdSN, and then the others.
func (a *tasks) inOrder(exp pdu.CmdSN) []*Task {
	var all []*Task
	for _, t := range a.byTag {
		if !t.waits {
			all = append(all, t)
		}
	}
	slices.SortFunc(all, func(x, y *Task) int {
		return cmp.Or(cmp.Compare(int32(x.cmdSN-exp), int32(y.cmdSN-exp)), cmp.Compare(x.itt, y.itt))
	})
	for _, lun := range slices.Sorted(maps.Keys(a.sets)) {
		all = append(all, a.sets[lun].waiting...)
	}
	return all
}

func (t *Task) state() *sessionstate.Task {
	p := pdu.SCSICommand{
		Immediate: t.immediate, Final: !t.out.unsolicited, Read: t.read, Write: t.write, Attr: t.attr, LUN: t.lun, ITT: t.itt,
		ExpectedDataTransferLength: t.edtl, InitiatorSNs: pdu.InitiatorSNs{CmdSN: t.cmdSN},
		Bidirectional: t.bidi, BidiReadLength: t.bidiLen,
	}
	p.ExtendedCDB = t.cmd.CDB[copy(p.CDB[:], t.cmd.CDB):]
	state := &sessionstate.Task{
		Cid: uint32(t.conn.cid), Header: p.AppendHeader(nil, 0), OutOfOrder: t.stage == stageOrder,
		Arrival: t.s.cfg.Nexus.ArrivalState(&t.cmd),
		Data:    slices.Clone(t.out.data()), DataSn: uint32(t.out.dataSN), R2Ts: t.out.r2ts(), Spoiled: t.out.spoiled,
	}
	if t.passage != passed {
		state.LimitedMs = new(min(t.s.ticks.Load()-t.arrived, waitTicks) * tickMillis)
	}
	for _, q := range t.out.open {
		state.Sequences = append(state.Sequences, &sessionstate.Sequence{Ttt: uint32(q.ttt), End: q.end, DataSn: uint32(q.dataSN)})
	}
	return state
}

func (r *held) state() *sessionstate.Request {
	return &sessionstate.Request{
		Cid: uint32(r.conn.cid), Header: slices.Clone(r.head[:]), Data: slices.Clone(r.place.Bytes()), Reject: uint32(r.place.refuse),
	}
}

// State returns, for a handover, the decision that Claim made for a PDU whose data is being discarded. It returns nil
// if the data is not discarded: the next process then claims the PDU again.
func (p *Place) State() *sessionstate.Discard {
	if !p.discard {
		return nil
	}
	t := p.task
	return &sessionstate.Discard{Reject: uint32(p.refuse), Awaited: t != nil && t.life == p.life && !t.aborted}
}

// State returns the counters for a handover.
func (s Stats) State() *sessionstate.Stats {
	return &sessionstate.Stats{
		Commands: s.Commands, Failed: s.Failed, ReadBytes: s.ReadBytes, WriteBytes: s.WriteBytes, R2Ts: s.R2Ts,
		Aborted: s.Aborted, Fenced: s.Fenced, Rejected: s.Rejected, Dropped: s.Dropped, Spoiled: s.Spoiled, MemoryWaits: s.MemoryWait,
	}
}

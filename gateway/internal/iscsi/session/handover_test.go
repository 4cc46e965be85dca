package session

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
)

// failer is what testing.T and rapid.T have in common.
type failer interface{ Fatalf(string, ...any) }

// rest brings the session to rest as a portal does; take takes the PDUs of all connections. It reports whether the
// session can be carried.
func (p *peer) rest(take func()) bool {
	p.s.Pause()
	p.settle()
	p.finish(pdu.ReservedTag)
	p.fenced(len(p.fences))
	for _, c := range p.s.Conns() {
		if c.Closing() {
			c.Lost()
		}
	}
	p.s.EndOrdering()
	for p.settle(); slices.ContainsFunc(p.s.conns, func(c *Conn) bool { return c.Waiting() > 0 }); {
		take()
	}
	return !p.s.Ended() && !p.s.quiesced && p.s.Idle()
}

// handOver replaces a session at rest by one that is restored from its state, with another nexus and pool. It returns
// the new connection for each old one.
func (p *peer) handOver(t failer) map[*Conn]*Conn {
	old, conns := p.s, p.s.Conns()
	state := old.State()
	before := describe(old)
	cfg := old.cfg
	var logins []*login.Result
	for _, c := range conns {
		l := *cfg.Login
		l.CID = c.cid
		logins = append(logins, &l)
	}
	nexus := p.nexus.State()
	old.End()
	p.nexus.Close()
	used, limit := p.pool.Used()
	p.pool = bufferpool.New(limit)
	p.nexus = scsi.NewNexus(scsi.NexusConfig{}, p.luns)
	check(p.nexus.Restore(nexus))
	cfg.Pool = p.pool
	cfg.Nexus = p.nexus
	cfg.Resets = nil
	var err error
	if p.s, err = Restore(cfg, state, logins); err != nil || used != 0 {
		t.Fatalf("%v, with %d bytes left in the old pool: %v", err, used, state)
	}
	if after := describe(p.s); after != before {
		t.Fatalf("before:\n%s\nafter:\n%s", before, after)
	}
	again := p.s.State()
	for k, task := range again.GetTasks() { // a limit may be passed here, or have been removed
		task.LimitedMs = state.GetTasks()[k].LimitedMs
	}
	if !proto.Equal(again, state) {
		t.Fatalf("before: %v\nafter:  %v", state, again)
	}
	moved := map[*Conn]*Conn{}
	p.conns = p.s.Conns()
	p.e = Effects{}
	for k, c := range conns {
		moved[c] = p.conns[k]
	}
	p.s.Continue()
	p.settle()
	return moved
}

// describe prints what a session must keep in a handover, without the help of State.
func describe(s *Session) string {
	var b bytes.Buffer
	w := &s.window
	fmt.Fprintln(&b, w.exp, w.max, w.size, w.active, len(w.deferred), s.tags.last, s.tags.abandoned, s.tasks.immediate, s.wasReset, s.stats)
	for _, c := range s.conns {
		fmt.Fprintln(&b, c.cid, c.statSN, c.acked, c.sentMax, c.maxSend, c.ping)
	}
	for _, sn := range slices.Sorted(maps.Keys(w.held)) {
		r := w.held[sn]
		fmt.Fprintln(&b, sn, r.skip, r.task != nil, r.place.refuse, string(r.place.Bytes()))
	}
	for _, itt := range slices.Sorted(maps.Keys(s.tasks.byTag)) {
		t := s.tasks.byTag[itt]
		o := &t.out
		fmt.Fprintln(&b, itt, t.conn.cid, min(t.stage, stageReady), t.cmdSN, t.attr, t.read, t.write, t.edtl, t.lun, string(t.cmd.CDB), t.waits,
			string(o.data()), o.unsolicited, o.dataSN, o.r2tSN, o.open, o.spoiled)
	}
	return b.String()
}

// handoverStep may slow the session, pause it, or hand it over. It returns the connection that c has become.
func (i *initiator) handoverStep(t *rapid.T, p *peer, c *Conn, see func()) *Conn {
	switch what := rapid.IntRange(0, 23).Draw(t, "handover"); {
	case what == 19 && p.s.pause.mode == unpaused:
		p.s.Slow()
	case what == 20:
		p.s.Pause()
	case what < 21:
	case what == 21 || !p.rest(see):
		p.s.Continue()
		p.settle()
	default:
		for was, now := range p.handOver(t) {
			i.stat[now] = i.stat[was]
			if was == c {
				c = now
			}
		}
	}
	return c
}

func (h *host) handOver() {
	if !h.rest(h.receive) {
		h.r.t.Fatal("the session does not come to rest")
	}
	h.peer.handOver(h.r.t)
}

// withHandovers adds, for each event, one that follows it during a pause with a handover.
func withHandovers(events map[string]func(*host)) map[string]func(*host) {
	all := maps.Clone(events)
	for name, event := range events {
		all[name+" and a handover"] = func(h *host) {
			h.s.Pause()
			event(h)
			for _, lun := range h.luns.Mappings() {
				check(h.nexus.Execute(h.r.t.Context(), &scsi.Command{LUN: sam.FlatLUN(lun.LUN), CDB: make([]byte, 6)})) // takes the attention
			}
			h.handOver()
		}
	}
	return all
}

// TestHandoverOfThrottledCommands: commands that wait for a limit are carried, still obey it, and wait no longer for
// the handovers.
func TestHandoverOfThrottledCommands(t *testing.T) {
	r := newLimitRig(t)
	h := r.host(1)
	drain(r.limiter)
	for range WindowMin {
		h.command(costing(16*mib), bytes.Repeat([]byte{1}, blockSize))
	}
	for range 5 {
		r.run(time.Second)
		h.handOver()
	}
	if n := len(h.ended); n > 4 {
		t.Errorf("%d commands of 1.6 s have ended after 5 s", n)
	}
	r.run(throttle.WaitMax - 4*time.Second)
	if len(h.sent) != 0 {
		t.Errorf("%d commands wait for longer than %v", len(h.sent), throttle.WaitMax)
	}
}

// TestHandoverOfCommandsWithoutMemory: reads that wait for a buffer do not start while the session is paused, even if
// memory becomes free.
func TestHandoverOfCommandsWithoutMemory(t *testing.T) {
	r := newLimitRig(t)
	r.limiter.SetLimit(throttle.Limit{}, 1)
	h := r.host(1)
	h.hold = true
	for range 4 {
		h.command(readOf(8*mib), nil)
	}
	running := len(h.tasks)
	h.handOver()
	if running == 4 || len(h.ended) != running {
		t.Fatalf("%d reads ran before the pause, and %d have ended", running, len(h.ended))
	}
	h.hold = false
	h.finish(pdu.ReservedTag)
	h.receive()
	if len(h.ended) != 4 || len(h.failed) != 0 {
		t.Errorf("%d reads have ended, %d failed", len(h.ended), len(h.failed))
	}
}

// TestSlowedSession: a slowed session keeps a few commands running, and they are no backlog.
func TestSlowedSession(t *testing.T) {
	for _, c := range []struct {
		command pdu.SCSICommand
		running int
	}{
		{readOf(blockSize), 16}, {readOf(mib / 2), 2}, {readOf(2 * mib), 1}, {pdu.SCSICommand{CDB: rw10(0x2f, 0, 1)}, 1},
	} {
		r := newLimitRig(t)
		r.limiter.SetLimit(throttle.Limit{}, 1)
		h := r.host(1)
		h.hold = true
		old := h.command(readOf(blockSize), nil)
		h.s.Slow()
		for range 40 {
			h.command(c.command, nil)
		}
		if len(h.tasks) != 1+c.running || h.s.Backlog() != 1 {
			t.Errorf("%d tasks run, with a backlog of %d", len(h.tasks), h.s.Backlog())
		}
		h.finish(old)
		for len(h.tasks) > 0 {
			if len(h.tasks) > c.running || h.s.Backlog() != 0 {
				t.Fatalf("%d tasks run, with a backlog of %d", len(h.tasks), h.s.Backlog())
			}
			h.finish(pdu.ReservedTag)
			h.receive()
		}
		if len(h.sent) != 0 {
			t.Errorf("%d commands have no status", len(h.sent))
		}
	}
}

// TestStaleClaim: what another connection does while the data of a command is read cannot give the session a task that
// it must not have.
func TestStaleClaim(t *testing.T) {
	o := defaults()
	p := newPeer(t, o)
	a, b := p.conns[0], p.join(t, o, 1)
	write := func(itt pdu.ITT, sn pdu.CmdSN) *pdu.Header {
		c := writeOf(blockSize)
		c.Final = true
		c.ITT = itt
		c.CmdSN = sn
		return new(header(&c, blockSize))
	}
	during := func(h *pdu.Header, f func()) {
		place, err := a.Claim(h)
		check(err)
		f()
		check(a.Receive(h, nil, place))
		p.settle()
	}
	p.hold = true
	during(write(1, firstSN+1), func() { check(p.send(b, *write(1, firstSN), nil, make([]byte, blockSize))) })
	if p.s.Stats().Rejected != 1 || len(p.tasks) != 1 {
		t.Errorf("%d tasks have one tag", len(p.tasks))
	}
	during(write(2, p.s.window.max.Next()), func() {
		p.finish(1)
		p.take(t, b, func(*PDU) {})
	})
	if p.s.Stats().Dropped != 1 || len(p.s.window.held) != 0 {
		t.Error("a command without its data is held")
	}
	p.over(t)
}

package session

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu/pdutest"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle/throttletest"
)

const mib = 1 << 20

var lowestLimit = throttle.Limit{PerSecond: throttle.Cost{100, 10 * mib}}

// limited is a backend whose volume has a limit.
type limited struct {
	backend.Backend
	limiter *throttle.Limiter
}

func (l *limited) Limiter() *throttle.Limiter { return l.limiter }

// limit puts LUN 0 under l.
func (p *peer) limit(l *throttle.Limiter) {
	maps := p.luns.Mappings()
	maps[0].Backend = &limited{maps[0].Backend, l}
	check(p.luns.Update(maps...))
}

// limitRig is a volume at the lowest limit, which is LUN 0 of its hosts, on simulated time.
type limitRig struct {
	t       *testing.T
	clock   throttletest.Clock
	limiter *throttle.Limiter
	hosts   []*host
	disk    *disk
}

func newLimitRig(t *testing.T) *limitRig {
	r := &limitRig{t: t, disk: &disk{data: make([]byte, diskSize)}}
	r.limiter = throttle.New(&r.clock)
	r.limiter.SetLimit(lowestLimit, 1)
	t.Cleanup(func() {
		for _, h := range r.hosts {
			h.over(t)
			if g := &h.s.gate; len(g.held) != 0 {
				t.Errorf("%d tasks are still held", len(g.held))
			}
		}
		if u := r.limiter.Usage(); u.Buckets[throttle.Commands].Waiting+u.Buckets[throttle.Bytes].Waiting != 0 {
			t.Errorf("requests are left in the limiter: %+v", u)
		}
	})
	return r
}

// drain empties the buckets, so that the next command waits for 0.1 s.
func drain(l *throttle.Limiter) {
	q := throttle.Request{Wake: func() {}}
	q.Add(l.NewFlow(), throttle.Cost{110, 11 * mib})
	q.Submit(false)
	q.Reset()
}

// limitStep is the resolution of a limitRig's time.
const limitStep = 25 * time.Millisecond

// run lets d pass.
func (r *limitRig) run(d time.Duration) {
	for range d / limitStep {
		r.clock.Advance(limitStep)
		for _, h := range r.hosts {
			if r.clock.Now()%(time.Second/4) == 0 {
				h.s.Tick()
			}
			h.serve()
		}
	}
}

// host is an initiator that obeys the window.
type host struct {
	*peer
	r           *limitRig
	next, maxSN pdu.CmdSN
	sent        map[pdu.ITT]time.Duration // outstanding commands
	ended       []pdu.ITT
	failed      []byte // additional sense codes
	r2ts        []pdu.R2T
	longest     time.Duration
	load        func() // sends one command of a queue of the given depth
	depth       int
}

func (r *limitRig) host(luns int) *host {
	o := defaults()
	o.luns = luns
	o.window = 128
	o.disk = r.disk
	o.params.InitiatorMaxRecvDataSegmentLength, o.params.MaxBurstLength = 8*mib, 8*mib
	h := &host{peer: newPeer(r.t, o), r: r, next: firstSN, sent: map[pdu.ITT]time.Duration{}}
	h.maxSN = h.next.Add(WindowMin - 1)
	h.limit(r.limiter)
	r.hosts = append(r.hosts, h)
	return h
}

// command sends a command with immediate data, and returns its tag.
func (h *host) command(c pdu.SCSICommand, data []byte) pdu.ITT {
	c.ITT = pdu.ITT(h.next.Sub(firstSN) + 1)
	c.Final = true
	c.CmdSN = h.next
	if data != nil {
		c.Write = true
		c.ExpectedDataTransferLength = max(c.ExpectedDataTransferLength, uint32(len(data)))
	}
	h.next = h.next.Next()
	h.sent[c.ITT] = h.r.clock.Now()
	check(h.send(h.conns[0], header(&c, len(data)), nil, data))
	h.receive()
	return c.ITT
}

func readOf(n int) pdu.SCSICommand {
	return pdu.SCSICommand{Read: true, ExpectedDataTransferLength: uint32(n), CDB: rw10(0x28, 0, uint16(n/blockSize))}
}

func writeOf(n int) pdu.SCSICommand {
	return pdu.SCSICommand{Write: true, ExpectedDataTransferLength: uint32(n), CDB: rw10(0x2a, 0, uint16(n/blockSize))}
}

// costing returns a WRITE SAME that costs n bytes and takes no time: it starts beyond the end of the volume.
func costing(n int) pdu.SCSICommand {
	return pdu.SCSICommand{CDB: rw10(0x41, 1<<30, uint16(n/blockSize))}
}

func (h *host) receive() {
	h.take(h.r.t, h.conns[0], func(u *PDU) {
		head := &u.Header
		top := pdu.CmdSN(be32(head, 32))
		if top.Less(h.maxSN) {
			h.r.t.Fatalf("MaxCmdSN goes back from %d to %d", h.maxSN, top)
		}
		h.maxSN = top
		switch op := head.Opcode(); {
		case op == pdu.OpR2T:
			r, err := pdutest.ParseR2T(head, nil, nil)
			check(err)
			h.r2ts = append(h.r2ts, r)
		case op == pdu.OpSCSIResponse, op == pdu.OpDataIn && head[1]&1 != 0:
			if status := sam.Status(head[3]); status == sam.StatusCheckCondition {
				h.failed = append(h.failed, u.Data()[2+12])
			} else if status != sam.StatusGood {
				h.r.t.Fatalf("status %v", status)
			}
			h.longest, h.ended = max(h.longest, h.r.clock.Now()-h.sent[head.ITT()]), append(h.ended, head.ITT())
			delete(h.sent, head.ITT())
		}
	})
	if w := &h.s.window; !h.s.ended && w.promised() > h.s.memory.slots {
		h.r.t.Fatalf("%d commands are promised, with %d slots", w.promised(), h.s.memory.slots)
	}
}

func (h *host) open() bool { return !h.maxSN.Less(h.next) }

func (h *host) serve() {
	h.settle()
	h.receive()
	for len(h.sent) < h.depth && h.open() {
		h.load()
	}
}

func (h *host) keep(depth int, c pdu.SCSICommand) {
	h.depth, h.load = depth, func() { h.command(c, nil) }
}

func (h *host) waits(itt pdu.ITT) bool { _, ok := h.sent[itt]; return ok }

// TestThrottledHoldsNothing: a throttled command gets no R2T, buffer or goroutine until its turn.
func TestThrottledHoldsNothing(t *testing.T) {
	r := newLimitRig(t)
	h := r.host(1)
	drain(r.limiter)
	h.hold = true
	h.command(writeOf(mib), nil)
	h.command(writeOf(mib), []byte{511: 7})
	h.command(readOf(mib), nil)
	h.command(writeOf(blockSize), make([]byte, blockSize))
	if len(h.r2ts) != 0 || len(h.tasks) != 0 || h.s.memory.bytes != 0 {
		t.Fatalf("%d R2Ts, %d running tasks, %d bytes", len(h.r2ts), len(h.tasks), h.s.memory.bytes)
	}
	r.run(time.Second / 2)
	if len(h.r2ts) != 2 || len(h.tasks) != 2 || h.r2ts[1].BufferOffset != blockSize {
		t.Fatalf("R2Ts %v, %d running tasks", h.r2ts, len(h.tasks))
	}
	if got := h.s.tasks.byTag[2].out.data(); len(got) != blockSize || got[511] != 7 {
		t.Error("the immediate data is lost")
	}
}

// TestThrottledEnds: whatever ends a command finds it at the gate, and needs no fence.
func TestThrottledEnds(t *testing.T) {
	manage := func(f pdu.TMFFunction) func(*host) {
		return func(h *host) {
			q := pdu.TMFRequest{Immediate: true, Function: f, ITT: 99, ReferencedTaskTag: 1, InitiatorSNs: pdu.InitiatorSNs{CmdSN: h.next}}
			check(h.send(h.conns[0], header(&q, 0), nil, nil))
		}
	}
	for name, end := range map[string]func(*host){
		"abort task": manage(pdu.TMFAbortTask), "abort task set": manage(pdu.TMFAbortTaskSet),
		"unit reset": manage(pdu.TMFLogicalUnitReset), "target reset": manage(pdu.TMFTargetWarmReset),
		"reset by another": func(h *host) { h.s.AbortUnit(0, h.s.cfg.Resets.Add(1)) },
		"lost connection":  func(h *host) { h.conns[0].Lost() },
		"shutdown":         func(h *host) { h.s.Drop() },
		"unmapped":         func(h *host) { h.unmap(t, 0) },
		"logout": func(h *host) {
			q := pdu.LogoutRequest{Immediate: true, ITT: 99, InitiatorSNs: pdu.InitiatorSNs{CmdSN: h.next}}
			check(h.send(h.conns[0], header(&q, 0), nil, nil))
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newLimitRig(t)
			h := r.host(2)
			drain(r.limiter)
			h.command(writeOf(blockSize), []byte{0: 1, 511: 0})
			end(h)
			if u := r.limiter.Usage(); u.Buckets[throttle.Commands].Waiting != 0 || len(h.notes) != 0 {
				t.Errorf("%+v, %q", u, h.notes)
			}
			r.run(time.Second)
			if r.disk.data[0] != 0 || len(h.ended) != len(h.failed) {
				t.Error("the write was executed")
			}
		})
	}
}

// TestThrottledOrder: task attributes hold at the gate, and none of them evades the limit.
func TestThrottledOrder(t *testing.T) {
	r := newLimitRig(t)
	h := r.host(2)
	drain(r.limiter)
	with := func(attr pdu.TaskAttr) pdu.ITT {
		c := readOf(mib)
		c.Attr = attr
		return h.command(c, nil)
	}
	simple := with(pdu.AttrSimple)
	lock := h.command(pdu.SCSICommand{CDB: [16]byte{0x89, 13: 1}}, make([]byte, 2*blockSize))
	ready := h.command(pdu.SCSICommand{}, nil)
	ordered := with(pdu.AttrOrdered)
	later := with(pdu.AttrSimple)
	head := with(pdu.AttrHeadOfQueue)
	if len(h.ended) != 2 {
		t.Fatalf("ended without waiting: %v", h.ended)
	}
	r.run(time.Second)
	if want := [...]pdu.ITT{lock, ready, head, simple, ordered, later}; len(h.ended) != len(want) || [6]pdu.ITT(h.ended) != want {
		t.Errorf("order %v, want %v", h.ended, want)
	}
	if used := r.limiter.Usage().Buckets[throttle.Commands].Used; used != 110+6 {
		t.Errorf("%d commands were counted", used-110)
	}
}

// TestThrottledWriteIsChecked: the arrival of a write is no liveness check once it has waited, however briefly (rule 2).
func TestThrottledWriteIsChecked(t *testing.T) {
	p, m := newProvingPeer(t)
	m.proof.Arrival = true
	r := newLimitRig(t)
	p.limit(r.limiter)
	p.complete(p.write(t, p.conns[0], 1)) // did not wait, and needs no ping
	drain(r.limiter)
	c := writeOf(blockSize)
	c.Final, c.ITT, c.CmdSN, c.CDB = true, 2, p.s.window.exp, rw10(0x2a, 2, 1)
	check(p.send(p.conns[0], header(&c, blockSize), nil, []byte{0: 2, 511: 0}))
	r.clock.Advance(200 * time.Millisecond)
	p.settle()
	task := p.tasks[0]
	ended := make(chan struct{})
	p.tasks = nil
	go func() {
		defer close(ended)
		task.Run()
	}()
	ttt := p.pinged(t)
	if ttt.IsReserved() || p.wrote(2) {
		t.Fatalf("ping %v, written %v", ttt, p.wrote(2))
	}
	p.pong(t, p.conns[0], ttt)
	p.complete(task, ended)
	if !p.wrote(2) {
		t.Error("not written")
	}
	p.over(t)
}

// TestWindowFollowsLimit: hosts with deep queues get the limit and no more, in equal parts, and their commands wait in the
// host.
func TestWindowFollowsLimit(t *testing.T) {
	for name, c := range map[string]struct {
		hosts, size int
		perSecond   float64
		window      int
		wait        time.Duration
	}{
		"small commands":   {1, 4096, 100, 128, 1400 * time.Millisecond},
		"large commands":   {1, mib, 10, 100, 10 * time.Second},
		"several sessions": {8, 4096, 100, 25, 2100 * time.Millisecond},
		"large sessions":   {4, mib, 10, 25, 10400 * time.Millisecond},
		"huge commands":    {1, 16 * mib, 0.625, 6, 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			r := newLimitRig(t)
			for range c.hosts {
				r.host(1).keep(256, costing(c.size))
			}
			r.run(2 * time.Minute) // the windows were open before the limit was set
			for _, h := range r.hosts {
				if h.longest > throttle.WaitMax {
					t.Errorf("a command waited for %v", h.longest)
				}
				h.ended = nil
				h.longest = 0
			}
			overruns := r.limiter.Status().Overruns
			r.run(40 * time.Second)
			for i, h := range r.hosts {
				want := int(40*c.perSecond) / c.hosts
				if n := len(h.ended); n < want-2 || n > want+2 || h.longest > c.wait || h.s.Window() != c.window {
					t.Errorf("host %d: %d commands, want %d; longest wait %v; window %d", i, n, want, h.longest, h.s.Window())
				}
				h.depth = 0
			}
			if n := r.limiter.Status().Overruns - overruns; n != 0 {
				t.Errorf("%d overruns", n)
			}
			r.limiter.SetLimit(throttle.Limit{}, 1)
			r.run(time.Second / 40)
			if h := r.hosts[0]; len(h.sent) != 0 || h.s.Window() != 128 {
				t.Errorf("without the limit, %d commands wait and the window is %d", len(h.sent), h.s.Window())
			}
		})
	}
}

// TestPromisedWindow: a session is promised no more than 2 s of large commands, because MaxCmdSN never decreases.
// Small commands do not widen that promise, and restore it after huge ones.
func TestPromisedWindow(t *testing.T) {
	const promised = 20
	r := newLimitRig(t)
	h := r.host(1)
	s, err := New(h.s.cfg)
	check(err)
	if exp, last := s.Numbers(); last.Sub(exp)+1 != promised {
		t.Errorf("a new session's window is %d..%d", exp, last)
	}
	s.End()
	for _, size := range []int{16 * mib, 4096} {
		h.keep(8, costing(size))
		r.run(30 * time.Second)
	}
	h.depth = 0
	r.run(time.Second)
	if exp, last := h.s.Numbers(); last.Sub(exp)+1 != promised {
		t.Errorf("after small commands the window is %d..%d", exp, last)
	}
}

// TestWaitIsBounded: with no share, huge commands and a shared target, no command waits longer than WaitMax.
func TestWaitIsBounded(t *testing.T) {
	for _, attr := range []pdu.TaskAttr{pdu.AttrSimple, pdu.AttrOrdered} {
		r := newLimitRig(t)
		r.limiter.SetShare(throttle.Bytes, throttle.Share{})
		c := costing(8 * mib)
		c.Attr = attr
		h := r.host(2)
		h.keep(200, c)
		r.run(40 * time.Second)
		if h.longest > throttle.WaitMax || len(h.ended) < 400 || r.limiter.Status().Overruns == 0 {
			t.Errorf("%v: %d commands, the longest took %v", attr, len(h.ended), h.longest)
		}
	}
}

// TestSharedTarget: throttled commands that would fill the window do not keep out those of another logical unit.
func TestSharedTarget(t *testing.T) {
	r := newLimitRig(t)
	h := r.host(2)
	h.keep(255, readOf(4096))
	r.run(2 * time.Second)
	other := readOf(mib)
	other.LUN[1] = 1
	if len(h.sent) != 255 || !h.open() || h.waits(h.command(other, nil)) {
		t.Fatalf("%d commands are outstanding, and the other logical unit is not served", len(h.sent))
	}
	h.depth = 0
	r.run(4 * time.Second)
	if h.s.Window() != 128 || len(h.failed) != 0 {
		t.Errorf("the window stays at %d; %d commands failed", h.s.Window(), len(h.failed))
	}
}

// TestThrottledCopy: a copy waits for the limit of a volume other than its own, and is declined only if it could neither
// wait nor be repaid.
func TestThrottledCopy(t *testing.T) {
	for segments, want := range map[int]struct {
		wait     time.Duration
		declined bool
	}{2: {2 * time.Second, false}, 11: {throttle.WaitMax, false}, 32: {throttle.WaitMax, true}} {
		r := newLimitRig(t)
		h := r.host(2)
		list := make([]byte, 16+2*32+28*segments)
		list[3] = 2 * 32
		binary.BigEndian.PutUint32(list[8:], uint32(28*segments))
		for i, m := range h.luns.Mappings() {
			d := list[16+32*i:]
			id := m.Unit.Identity().NAA
			d[0], d[4], d[5], d[7] = 0xE4, 1, 3, byte(copy(d[8:], id[:]))
		}
		for i := range segments {
			s := list[80+28*i:]
			s[0], s[3], s[7], s[10] = 0x02, 0x18, 1, 16*mib/blockSize>>8
		}
		c := pdu.SCSICommand{CDB: [16]byte{0x83}, LUN: pdu.LUN{1: 1}}
		binary.BigEndian.PutUint32(c.CDB[10:], uint32(len(list)))
		h.command(c, list)
		r.run(throttle.WaitMax)
		if len(h.ended) != 1 || (h.longest-want.wait).Abs() > time.Second/4 || want.declined != (string(h.failed) == "\x55") {
			t.Errorf("%d segments: ended %v after %v, sense %x", segments, h.ended, h.longest, h.failed)
		}
	}
}

// TestMemoryIsLeftToOthers: with a gateway's default memory, 8 sessions of 32 x 1 MiB make no other session wait.
func TestMemoryIsLeftToOthers(t *testing.T) {
	o := defaults()
	o.window = 128
	o.bytes = 128 * mib
	o.params.FirstBurstLength = 64 << 10
	o.pool = bufferpool.New(1 << 30)
	o.pool.ReserveBases(2048, BaseBytes)
	start := func(sizes ...int) int {
		p := newPeer(t, o)
		o.disk = p.disk
		p.hold = true
		for i, n := range sizes {
			c := readOf(n)
			c.Final = true
			c.ITT = pdu.ITT(i)
			c.CmdSN = p.s.window.exp
			check(p.send(p.conns[0], header(&c, 0), nil, nil))
		}
		return len(p.tasks)
	}
	for range 8 {
		start(slices.Repeat([]int{mib}, 32)...)
	}
	if n := start(4096, 128<<10, mib); n != 3 {
		t.Errorf("%d of 3 commands have their memory", n)
	}
}

// TestMemoryIsFair: a command does not wait for memory behind the queue of another logical unit.
func TestMemoryIsFair(t *testing.T) {
	r := newLimitRig(t)
	r.limiter.SetLimit(throttle.Limit{}, 1)
	h := r.host(2)
	h.hold = true
	for range 100 {
		h.command(readOf(mib), nil)
	}
	small, medium := readOf(4096), readOf(128<<10)
	small.LUN[1], medium.LUN[1] = 1, 1
	if h.finish(h.command(small, nil)) != 1 {
		t.Error("a command that fits its slot waits for memory")
	}
	itt := h.command(medium, nil)
	h.finish(1)
	h.receive()
	if len(h.s.memory.queue) < 50 || h.finish(itt) != 1 {
		t.Errorf("it is not served before the %d that wait", len(h.s.memory.queue))
	}
	for h.hold = false; h.finish(pdu.ReservedTag) > 0; {
		h.receive()
	}
}

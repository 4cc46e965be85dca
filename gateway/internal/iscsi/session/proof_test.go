package session

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu/pdutest"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
)

// proving is a backend whose writes wait for a liveness check.
type proving struct {
	*disk
	proof *backend.Proof
}

func (m *proving) Write(ctx context.Context, p []byte, off int64) error {
	if err := m.proof.Await(ctx); err != nil {
		return err
	}
	return m.disk.Write(ctx, p, off)
}

// newProvingPeer returns a peer whose LUN 0 has a proving backend. Its tasks do not run by themselves.
func newProvingPeer(t *testing.T) (*peer, *proving) {
	t.Helper()
	p := newPeer(t, defaults())
	p.asks = make(chan ask)
	p.hold = true
	m := &proving{p.disk, new(backend.Proof)}
	maps := p.luns.Mappings()
	maps[0].Backend = m
	if err := p.luns.Update(maps...); err != nil {
		t.Fatal(err)
	}
	return p, m
}

// write writes n to block n on a connection. The returned task runs in its own goroutine, which closes ended when it is done.
func (p *peer) write(t *testing.T, c *Conn, n byte) (task *Task, ended chan struct{}) {
	t.Helper()
	task = p.begin(t, c, n)
	ended = make(chan struct{})
	go func() {
		defer close(ended)
		task.Run()
	}()
	return task, ended
}

// begin sends a write of n to block n, and returns the task without running it.
func (p *peer) begin(t *testing.T, c *Conn, n byte) *Task {
	t.Helper()
	h := pdu.SCSICommand{
		Final: true, Write: true, Attr: pdu.AttrSimple, ITT: pdu.ITT(n), ExpectedDataTransferLength: blockSize, CDB: rw10(0x2a, uint32(n), 1),
		InitiatorSNs: pdu.InitiatorSNs{CmdSN: p.s.window.exp},
	}
	data := make([]byte, blockSize)
	data[0] = n
	if err := p.send(c, header(&h, len(data)), nil, data); err != nil || len(p.tasks) != 1 {
		t.Fatalf("%d tasks, %v", len(p.tasks), err)
	}
	task := p.tasks[0]
	p.tasks = nil
	return task
}

// wrote reports whether block n was written.
func (p *peer) wrote(n byte) bool { return p.disk.data[int(n)*blockSize] == n }

// pinged serves the next call of Config.Prove, and returns the tag of the resulting NOP-In, or the reserved tag if none was sent.
func (p *peer) pinged(t *testing.T) pdu.TTT {
	t.Helper()
	var a ask
	select {
	case a = <-p.asks:
	case <-time.After(10 * time.Second):
		t.Fatal("nobody asks")
	}
	answered := a.c.Prove(a.m)
	p.settle()
	ttt := pdu.TTT(pdu.ReservedTag)
	p.take(t, a.c, func(u *PDU) {
		if u.Header.Opcode() == pdu.OpNOPIn {
			ttt = u.Header.TTT()
		}
	})
	a.reply <- answered
	return ttt
}

func (p *peer) pong(t *testing.T, c *Conn, ttt pdu.TTT) {
	t.Helper()
	h := pdu.NOPOut{Immediate: true, ITT: pdu.ReservedTag, TTT: ttt, InitiatorSNs: pdu.InitiatorSNs{CmdSN: p.s.window.exp}}
	if err := p.send(c, header(&h, 0), nil, nil); err != nil {
		t.Fatal(err)
	}
}

func (p *peer) complete(task *Task, ended chan struct{}) {
	<-ended
	p.s.Complete(task)
	p.settle()
}

// TestProof: a command reaches the backend after its own connection has replied to a ping. Later commands need no ping, and neither
// do those of a newer connection.
func TestProof(t *testing.T) {
	p, m := newProvingPeer(t)
	a, b := p.conns[0], p.join(t, defaults(), 1)
	one, ended := p.write(t, a, 1)
	ttt := p.pinged(t)
	if ttt.IsReserved() || p.wrote(1) {
		t.Fatalf("ping %v, written %v", ttt, p.wrote(1))
	}
	p.pong(t, a, ttt)
	p.complete(one, ended)
	p.complete(p.write(t, a, 2))
	other, ended := p.write(t, b, 3) // the ping on a does not cover b
	ttt = p.pinged(t)
	if !p.wrote(1) || !p.wrote(2) || p.wrote(3) {
		t.Fatalf("written %v, %v and %v", p.wrote(1), p.wrote(2), p.wrote(3))
	}
	p.pong(t, b, ttt)
	p.complete(other, ended)
	p.complete(p.write(t, p.join(t, defaults(), 2), 4))
	if !p.wrote(3) || !p.wrote(4) {
		t.Errorf("written %v and %v", p.wrote(3), p.wrote(4))
	}
	a.Ping() // this ping precedes the next liveness check
	before := a.ping
	m.proof = new(backend.Proof)
	one, ended = p.write(t, a, 5)
	ttt = p.pinged(t)
	if ttt != before {
		t.Fatalf("ping %v, want %v", ttt, before)
	}
	p.pong(t, a, before)
	ttt = p.pinged(t)
	if ttt.IsReserved() || p.wrote(5) {
		t.Fatalf("ping %v, written %v", ttt, p.wrote(5))
	}
	p.pong(t, a, ttt)
	p.complete(one, ended)
	if !p.wrote(5) {
		t.Error("not written")
	}
	p.over(t)
}

// TestProofOfALateCommand: a command that has waited a second before it starts needs a new ping, even if its connection has already
// passed the backend's liveness check.
func TestProofOfALateCommand(t *testing.T) {
	p, _ := newProvingPeer(t)
	c := p.conns[0]
	first, ended := p.write(t, c, 1)
	p.pong(t, c, p.pinged(t))
	p.complete(first, ended)
	for n, ticks := range map[byte]int{2: lateTicks - 1, 3: lateTicks} {
		task := p.begin(t, c, n)
		for range ticks {
			p.s.Tick()
		}
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			task.Run()
		}()
		if ticks == lateTicks {
			ttt := p.pinged(t)
			if ttt.IsReserved() || p.wrote(n) {
				t.Errorf("ping %v, written %v", ttt, p.wrote(n))
			}
			p.pong(t, c, ttt)
		}
		p.complete(task, ended)
		if !p.wrote(n) {
			t.Errorf("%d ticks: not written", ticks)
		}
	}
}

// TestPingWaitsForData: the ping waits while a write on the connection has data to send. It is sent once that data has arrived, or
// the write is aborted.
func TestPingWaitsForData(t *testing.T) {
	for name, abort := range map[string]bool{"data": false, "abort": true} {
		t.Run(name, func(t *testing.T) {
			p, _ := newProvingPeer(t)
			c := p.conns[0]
			h := pdu.SCSICommand{
				Final: true, Write: true, Attr: pdu.AttrSimple, ITT: 7, ExpectedDataTransferLength: blockSize, CDB: rw10(0x2a, 7, 1),
				InitiatorSNs: pdu.InitiatorSNs{CmdSN: p.s.window.exp},
			}
			if err := p.send(c, header(&h, 0), nil, nil); err != nil {
				t.Fatal(err)
			}
			one, ended := p.write(t, c, 1)
			a := <-p.asks
			a.reply <- a.c.Prove(a.m)
			ttts := map[pdu.Opcode]pdu.TTT{}
			look := func() {
				p.settle()
				p.take(t, c, func(u *PDU) { ttts[u.Header.Opcode()] = u.Header.TTT() })
			}
			look()
			if _, pinged := ttts[pdu.OpNOPIn]; pinged || ttts[pdu.OpR2T].IsReserved() {
				t.Fatalf("%v: a ping, or no R2T", ttts)
			}
			p.hold = true
			if abort {
				m := pdu.TMFRequest{
					Immediate: true, Function: pdu.TMFAbortTask, ITT: 9, ReferencedTaskTag: 7, RefCmdSN: h.CmdSN,
					InitiatorSNs: pdu.InitiatorSNs{CmdSN: p.s.window.exp},
				}
				if err := p.send(c, header(&m, 0), nil, nil); err != nil {
					t.Fatal(err)
				}
			} else {
				d := pdu.DataOut{Final: true, ITT: 7, TTT: ttts[pdu.OpR2T]}
				if err := p.send(c, header(&d, blockSize), nil, make([]byte, blockSize)); err != nil {
					t.Fatal(err)
				}
			}
			look()
			ttt, pinged := ttts[pdu.OpNOPIn]
			if !pinged || ttt.IsReserved() || p.wrote(1) {
				t.Fatalf("%v, written %v", ttts, p.wrote(1))
			}
			p.pong(t, c, ttt)
			p.complete(one, ended)
			if !p.wrote(1) {
				t.Error("not written")
			}
			p.over(t)
		})
	}
}

// stream sends a write of size bytes without data to LUN 1, which needs no liveness check.
func (p *peer) stream(t *testing.T, c *Conn, itt pdu.ITT, size uint32, final bool) {
	t.Helper()
	h := pdu.SCSICommand{
		Final: final, Write: true, Attr: pdu.AttrSimple, ITT: itt, ExpectedDataTransferLength: size, LUN: pdu.LUN{1: 1},
		CDB: rw10(0x2a, 0, uint16(size/blockSize)), InitiatorSNs: pdu.InitiatorSNs{CmdSN: p.s.window.exp},
	}
	if err := p.send(c, header(&h, 0), nil, nil); err != nil {
		t.Fatal(err)
	}
}

// TestPingAmongStreams: long writes get no further R2T until the ping is sent, and then get the remaining ones in order.
func TestPingAmongStreams(t *testing.T) {
	const streams = 31
	p, _ := newProvingPeer(t)
	c := p.conns[0]
	burst := p.s.params.MaxBurstLength
	one, ended := p.write(t, c, 1)
	for i := range streams {
		p.stream(t, c, pdu.ITT(100+i), 3*burst, true)
	}
	var r2ts []pdu.Header
	ping := -1 // the number of R2Ts before the ping
	var ttt pdu.TTT
	look := func() {
		p.take(t, c, func(u *PDU) {
			switch u.Header.Opcode() {
			case pdu.OpR2T:
				r2ts = append(r2ts, u.Header)
			case pdu.OpNOPIn:
				ping = len(r2ts)
				ttt = u.Header.TTT()
			}
		})
	}
	a := <-p.asks
	a.reply <- a.c.Prove(a.m)
	look()
	for next := 0; next < len(r2ts); next++ {
		r, err := pdutest.ParseR2T(&r2ts[next], nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		if next >= streams && next < 2*streams && r.ITT != pdu.ITT(100+next-streams) {
			t.Errorf("R2T %d is for task %d", next, r.ITT)
		}
		d := pdu.DataOut{Final: true, ITT: r.ITT, TTT: r.TTT, BufferOffset: r.BufferOffset}
		if err := p.send(c, header(&d, int(burst)), nil, make([]byte, burst)); err != nil {
			t.Fatal(err)
		}
		look()
	}
	if ping != streams || len(r2ts) != 3*streams || len(p.tasks) != streams {
		t.Fatalf("the ping after %d R2Ts of %d, %d tasks have their data", ping, len(r2ts), len(p.tasks))
	}
	p.pong(t, c, ttt)
	p.complete(one, ended)
	p.finish(pdu.ReservedTag)
	p.over(t)
}

// TestPingIsSentAnyway: outstanding unsolicited data delays a ping by at most pingTicks. The same holds for the next ping.
func TestPingIsSentAnyway(t *testing.T) {
	p, m := newProvingPeer(t)
	c := p.conns[0]
	for n := byte(1); n <= 2; n++ {
		m.proof = new(backend.Proof)
		p.stream(t, c, pdu.ITT(100+n), blockSize, false) // its data never arrives
		one, ended := p.write(t, c, n)
		a := <-p.asks
		a.reply <- a.c.Prove(a.m)
		ttt := pdu.TTT(pdu.ReservedTag)
		ticks := 0
		for ; ttt.IsReserved() && ticks <= pingTicks; ticks++ {
			p.s.Tick()
			p.settle()
			p.take(t, c, func(u *PDU) {
				if u.Header.Opcode() == pdu.OpNOPIn {
					ttt = u.Header.TTT()
				}
			})
		}
		if ticks != pingTicks {
			t.Fatalf("ping %v after %d ticks", ttt, ticks)
		}
		p.pong(t, c, ttt)
		p.complete(one, ended)
	}
	p.over(t)
}

// TestUnwanted: whatever cancels a command before the reply to the ping keeps it from reaching the backend.
func TestUnwanted(t *testing.T) {
	for name, end := range map[string]func(t *testing.T, p *peer, c *Conn, ttt pdu.TTT){
		"abort": func(t *testing.T, p *peer, c *Conn, ttt pdu.TTT) {
			h := pdu.TMFRequest{
				Immediate: true, Function: pdu.TMFAbortTask, ITT: 9, ReferencedTaskTag: 1, InitiatorSNs: pdu.InitiatorSNs{CmdSN: p.s.window.exp},
			}
			if err := p.send(c, header(&h, 0), nil, nil); err != nil {
				t.Fatal(err)
			}
			p.pong(t, c, ttt)
		},
		"logout": func(t *testing.T, p *peer, c *Conn, _ pdu.TTT) {
			h := pdu.LogoutRequest{Immediate: true, ITT: 9, InitiatorSNs: pdu.InitiatorSNs{CmdSN: p.s.window.exp}}
			if err := p.send(c, header(&h, 0), nil, nil); err != nil {
				t.Fatal(err)
			}
		},
		"loss":  func(_ *testing.T, _ *peer, c *Conn, _ pdu.TTT) { c.Lost() },
		"end":   func(_ *testing.T, p *peer, _ *Conn, _ pdu.TTT) { p.s.End() },
		"reset": func(_ *testing.T, p *peer, _ *Conn, _ pdu.TTT) { p.s.AbortUnit(0, p.s.cfg.Resets.Add(1)) },
	} {
		t.Run(name, func(t *testing.T) {
			p, _ := newProvingPeer(t)
			c := p.conns[0]
			task, ended := p.write(t, c, 1)
			end(t, p, c, p.pinged(t))
			p.settle()
			p.complete(task, ended)
			if p.wrote(1) {
				t.Error("written")
			}
			p.take(t, c, func(u *PDU) {
				if u.Header.Opcode() == pdu.OpSCSIResponse {
					t.Error("a status")
				}
			})
			p.over(t)
		})
	}
}

// TestProofOfACopy: a copy between logical units is checked on the connection of its command, whichever backend requests the check.
func TestProofOfACopy(t *testing.T) {
	p, _ := newProvingPeer(t)
	maps := p.luns.Mappings()
	maps[1].Backend = maps[0].Backend
	maps[0].Backend = p.disk
	if err := p.luns.Update(maps...); err != nil {
		t.Fatal(err)
	}
	c := p.conns[0]
	task, ended := p.copy(t, c)
	ttt := p.pinged(t)
	if ttt.IsReserved() {
		t.Fatal("no ping")
	}
	p.pong(t, c, ttt)
	p.complete(task, ended)
	status := sam.Status(0xff)
	p.take(t, c, func(u *PDU) { status = sam.Status(u.Header[3]) })
	if status != sam.StatusGood {
		t.Errorf("status %v", status)
	}
	p.over(t)
}

// TestNoCommand: a liveness check fails unless its context belongs to a command that an initiator is waiting for.
func TestNoCommand(t *testing.T) {
	p, m := newProvingPeer(t)
	inline := p.s.tasks.add(p.conns[0])
	for _, ctx := range []context.Context{context.Background(), inline.ctx} {
		if err := m.Write(ctx, make([]byte, blockSize), 0); !errors.Is(err, backend.ErrNoCommand) {
			t.Errorf("%v", err)
		}
	}
	inline.recycle()
	p.over(t)
}

var _ backend.Backend = (*proving)(nil)

// pingsDuring lets some ticks pass, and returns the tags of the pings sent on c.
func (p *peer) pingsDuring(t *testing.T, c *Conn, ticks int) []pdu.TTT {
	t.Helper()
	var tags []pdu.TTT
	for range ticks {
		p.s.Tick()
		p.settle()
		p.take(t, c, func(u *PDU) {
			if u.Header.Opcode() == pdu.OpNOPIn && !u.Header.TTT().IsReserved() {
				tags = append(tags, u.Header.TTT())
			}
		})
	}
	return tags
}

// TestDroppedPing: a ping is resent only to an initiator that has sent something since. Replies to its copies are no liveness check
// for a command that arrived after the first copy.
func TestDroppedPing(t *testing.T) {
	p, _ := newProvingPeer(t)
	c := p.conns[0]
	c.Ping()
	p.pong(t, c, p.pingsDuring(t, c, 1)[0]) // it is no boot firmware
	c.Ping()
	dropped := c.ping
	wantCopies := func(when string, ticks, want int) {
		t.Helper()
		if tags := p.pingsDuring(t, c, ticks); len(tags) != want || want > 0 && tags[0] != dropped {
			t.Fatalf("%s: pings %v, want %d with tag %v", when, tags, want, dropped)
		}
	}
	wantCopies("silent initiator", 3*resendTicks, 1)
	p.pong(t, c, pdu.ReservedTag)
	wantCopies("after a keepalive", 1, 1)
	task, ended := p.write(t, c, 1)
	if ttt := p.pinged(t); !ttt.IsReserved() {
		t.Fatalf("ping %v directly after another", ttt)
	}
	wantCopies("before the interval", resendTicks-1, 0)
	wantCopies("after a command", 3*resendTicks, 1)
	p.pong(t, c, dropped)
	fresh := p.pinged(t)
	p.pong(t, c, dropped)
	if fresh.IsReserved() || !c.Pinging() || p.wrote(1) {
		t.Fatalf("ping %v, outstanding %v, written %v", fresh, c.Pinging(), p.wrote(1))
	}
	p.pong(t, c, fresh)
	p.complete(task, ended)
	if !p.wrote(1) {
		t.Error("not written")
	}
	wantCopies("after the reply", 3*resendTicks, 0)
}

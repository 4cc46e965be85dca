package portal

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu/pdutest"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/sessionstate"
)

// TestHandoverKeepsTheSession checks the state that outlives commands.
func TestHandoverKeepsTheSession(t *testing.T) {
	bothWays(t, func(t *testing.T, next continuation) {
		g := newGateway(t, nil)
		g.session(3).logout()
		a, b := g.session(1, "MaxConnections=2", "InitiatorAlias=first"), g.session(2)
		eventually(t, "a session ends", func() bool { return g.p.Stats().Sessions == 2 })
		g.registry.Unit(testVolume).Attention(sense.AttentionSpaceThreshold, nil)
		g.registry.Unit(testVolume).Attention(sense.AttentionModeChanged, nil)
		if got := b.attention(); got != 0x3807 {
			t.Fatalf("attention %04x", got)
		}
		before := describe(g.p)
		total := g.p.Stats().Session
		g.handOver(next)
		if after := describe(g.p); !slices.Equal(after, before) || g.p.Stats().Session != total {
			t.Errorf("before: %v %v\nafter:  %v %v", before, total, after, g.p.Stats().Session)
		}
		got := []uint16{a.attention(), a.attention(), a.attention(), b.attention(), b.attention()}
		if !slices.Equal(got, []uint16{0x3807, 0x2a01, 0, 0x2a01, 0}) {
			t.Errorf("attentions %04x", got)
		}
		second, err := a.more(g.p, 1)
		if err != nil || second.attention() != 0 {
			t.Fatalf("another connection: %v", err)
		}
		again := dial(t, g.p)
		if err := again.login(testInitiator, 2); err != nil || again.tsih != b.tsih+1 || again.attention() != 0x2907 {
			t.Errorf("reinstatement: %v, TSIH %d after %d", err, again.tsih, b.tsih)
		}
		b.closed()
	})
}

// describe returns what an administrator sees of the sessions.
func describe(p *Portal) (out []string) {
	for _, s := range p.Sessions() {
		l := *s.Login
		l.ExpCmdSN = 0
		l.MaxCmdSN = 0
		l.StatSN = 0
		line := fmt.Sprint(l, s.Since.UnixNano(), s.Window, s.Stats)
		for _, c := range s.Conns {
			line += " " + c.Initiator + " " + c.Portal
		}
		out = append(out, line)
	}
	slices.Sort(out)
	return out
}

// TestHandoverPingsFirst: after a pause, no write runs before the host has replied to a ping that was sent after it,
// whether the write was carried or waited in the socket.
func TestHandoverPingsFirst(t *testing.T) {
	bothWays(t, func(t *testing.T, next continuation) {
		g := newGateway(t, func(g *gateway) { g.store.proof = &backend.Proof{Arrival: true} })
		i := g.session(1)
		r := g.p.runners()[0]
		r.locked("test", r.engine.Conns()[0].Ping)
		early := i.must(pdu.OpNOPIn)
		f := g.freeze()
		data, id := stamped(512)
		i.rw(0x2a, 0, 512, data)
		i.answer(early)
		next(g, f)
		ping := i.must(pdu.OpNOPIn)
		i.manage(pdu.TMFAbortTask)
		i.answer(ping)
		i.must(pdu.OpTMFResponse)
		if g.store.end(id) {
			t.Error("an abandoned write has run")
		}
		data, _ = stamped(512)
		i.rw(0x2a, 0, 512, data)
		i.good()
	})
}

// TestHandoverWithASilentWriter: a host that stops within the data of a write neither delays the handover nor loses its
// session.
func TestHandoverWithASilentWriter(t *testing.T) {
	bothWays(t, func(t *testing.T, next continuation) {
		g := newGateway(t, nil)
		i := g.session(1)
		data, _ := stamped(200 << 10)
		i.rw(0x2a, 0, len(data), data[:4096])
		r := i.must(pdu.OpR2T)
		h := pdu.DataOut{Final: true, ITT: i.itt, TTT: r.TTT(), BufferOffset: 4096}
		stream := append(pdutest.AppendHeader(nil, &h, len(data)-4096), data[4096:]...)
		for piece := range slices.Chunk(stream[:len(stream)-1], 90<<10) {
			g.received(len(piece), func() { _, _ = i.nc.Write(piece) })
			g.handOver(next)
		}
		_, _ = i.nc.Write(stream[len(stream)-1:])
		i.good()
		if !g.store.disk.holds(0, data) {
			t.Error("the data differs")
		}
	})
}

// slowReader hands the gateway over before the initiator reads on, once for every step bytes.
type slowReader struct {
	io.Reader
	step, left int
	handOver   func()
}

func (r *slowReader) Read(p []byte) (int, error) {
	if r.left == 0 {
		r.handOver()
		r.left = r.step
	}
	n, err := r.Reader.Read(p[:min(len(p), r.left)])
	r.left -= n
	return n, err
}

// TestHandoverWithASlowReader: responses that the socket has not taken are carried, also from the middle of a PDU, and
// also if there are so many that the portal has stopped reading.
func TestHandoverWithASlowReader(t *testing.T) {
	bothWays(t, func(t *testing.T, next continuation) {
		const reads, size, pings = 3, 4 << 20, 700
		g := newGateway(t, func(g *gateway) { g.finish = 20 * time.Millisecond })
		data, _ := stamped(size)
		copy(g.store.disk.data, data)
		i := g.session(1)
		_ = i.nc.(*net.TCPConn).SetReadBuffer(128 << 10)
		for range reads {
			i.rw(0x28, 0, size, nil)
		}
		r := g.p.runners()[0]
		queued := func(n int) (is bool) {
			r.locked("test", func() { is = r.engine.Running() == 0 && r.engine.Conns()[0].Waiting() >= n })
			return is
		}
		eventually(t, "the reads complete", func() bool { return g.store.came.Load() == reads && queued(1) })
		for n := range pdu.ITT(pings) {
			h := pdu.NOPOut{Immediate: true, ITT: 100 + n, TTT: pdu.ReservedTag, InitiatorSNs: pdu.InitiatorSNs{CmdSN: i.cmdSN}}
			i.write(pdutest.AppendHeader(nil, &h, 0), nil)
		}
		eventually(t, "the send queue fills", func() bool { return queued(512) })
		carried := 0
		i.in.Reset(&slowReader{Reader: i.nc, step: 3<<20 + 1, handOver: func() {
			carried = max(carried, len(g.handOver(next).GetSessions()[0].GetSockets()[0].GetUnsent()))
		}})
		for range reads {
			if !bytes.Equal(i.readData(), data) {
				t.Fatal("the data differs")
			}
		}
		for n := range pdu.ITT(pings) {
			if a := i.must(pdu.OpNOPIn); a.ITT() != 100+n {
				t.Fatalf("reply %v to ping %d", a.ITT(), 100+n)
			}
		}
		if carried < size {
			t.Errorf("only %d bytes were carried", carried)
		}
	})
}

// TestHandoverWaitsForLargeTransfers: data that a host keeps reading is sent before the pause, and not copied during it.
func TestHandoverWaitsForLargeTransfers(t *testing.T) {
	const reads = 32
	g := newGateway(t, nil)
	i := g.session(1)
	for range reads {
		i.rw(0x28, 0, 1<<20, nil)
	}
	eventually(t, "the reads reach the store", func() bool { return g.store.came.Load() == reads })
	frozen := g.freezeInBackground()
	var reading sync.WaitGroup
	defer reading.Wait()
	reading.Go(func() {
		for range reads {
			time.Sleep(2 * time.Millisecond) // the network's pace
			i.readData()
		}
	})
	if n := len(g.exec(frozen()).GetSessions()[0].GetSockets()[0].GetUnsent()); n > 3<<20 {
		t.Errorf("%d bytes were carried", n)
	}
}

// TestHandoverWithADeepQueue: a store that needs longer than the pause for a session's commands does not cost the
// session, and other hosts are served in the meantime.
func TestHandoverWithADeepQueue(t *testing.T) {
	t.Parallel()
	const depth = 24
	g := newGateway(t, func(g *gateway) { g.finish = time.Second })
	deep, other := g.session(1), g.session(2)
	turns := make(chan struct{})
	g.store.delay.Store(new(func(context.Context) { <-turns }))
	for n := range uint32(depth) {
		data, _ := stamped(512)
		deep.rw(0x2a, n, 512, data)
	}
	eventually(t, "the writes reach the store", func() bool { return g.store.came.Load() == depth })
	g.store.delay.Store(nil)
	frozen := g.freezeInBackground()
	for n := range depth {
		if n < depth/4 {
			time.Sleep(g.finish / 4) // the store's pace
		}
		other.rw(0x28, 0, 512, nil)
		other.readData()
		turns <- struct{}{}
		deep.good()
	}
	f := frozen()
	g.exec(f)
	if len(f.Dropped) > 0 || deep.attention() != 0 {
		t.Errorf("dropped: %v", f.Dropped)
	}
}

// TestHandoverDropsAStuckSession: only the session with the stuck write is dropped, and its next login waits for the
// fence in the new process.
func TestHandoverDropsAStuckSession(t *testing.T) {
	g := newGateway(t, func(g *gateway) { g.finish = 20 * time.Millisecond })
	stuck, other := g.session(1), g.session(2)
	fences := make(chan func(), 4)
	g.store.fences.Store(&fences)
	resume := g.store.stall()
	data, id := stamped(512)
	stuck.rw(0x2a, 0, 512, data)
	eventually(t, "the write reaches the store", func() bool { return g.store.came.Load() == 1 })
	f := g.freeze()
	if len(f.Dropped) != 1 || f.Dropped[0].Initiator != testInitiator || f.Dropped[0].Target != testTarget {
		t.Fatalf("dropped: %v", f.Dropped)
	}
	if a := stuck.must(pdu.OpAsyncMessage); pdu.AsyncEvent(a.Header[36]) != pdu.AsyncDropSession {
		t.Errorf("event %d", a.Header[36])
	}
	g.exec(f)
	stuck.closed()
	resume()
	g.handOver((*gateway).exec) // the session is still not fenced
	if other.attention() != 0 {
		t.Error("the other session has noticed")
	}
	again := dial(t, g.p)
	done := make(chan error, 1)
	go func() { done <- again.login(testInitiator, 1) }()
	eventually(t, "the login is admitted", func() bool { return len(g.registry.Sessions()) == 3 })
	<-fences // of the first process
	<-fences
	if len(done) > 0 {
		t.Error("the login does not wait for the fence")
	}
	(<-fences)()
	if err := <-done; err != nil || again.attention() != 0x2907 || g.store.end(id) {
		t.Errorf("login: %v, written: %v", err, g.store.end(id))
	}
}

// TestHandoverWaitsForFences: an abort or a reset that arrives during the freeze gets its response when its fence is
// done.
func TestHandoverWaitsForFences(t *testing.T) {
	for _, function := range []pdu.TMFFunction{pdu.TMFAbortTask, pdu.TMFLogicalUnitReset, pdu.TMFTargetWarmReset} {
		g := newGateway(t, nil)
		i := g.session(1)
		fences := make(chan func(), 1)
		g.store.fences.Store(&fences)
		resume := g.store.stall()
		data, id := stamped(512)
		i.rw(0x2a, 0, 512, data)
		eventually(t, "the write reaches the store", func() bool { return g.store.came.Load() == 1 })
		frozen := g.freezeInBackground()
		i.manage(function)
		done := <-fences
		r := g.p.runners()[0]
		eventually(t, "the write returns", func() (is bool) {
			r.locked("test", func() { is = r.engine.Running() == 0 })
			return is
		})
		if settled, _ := r.settle(false); settled {
			t.Errorf("%v: the session is at rest before its fence", function)
		}
		done()
		g.exec(frozen())
		resume()
		if a := i.must(pdu.OpTMFResponse); a.Header[2] != 0 || g.store.end(id) {
			t.Errorf("%v: result %d, written: %v", function, a.Header[2], g.store.end(id))
		}
		if got := i.attention(); (got>>8 == 0x29) != (function != pdu.TMFAbortTask) {
			t.Errorf("%v: attention %04x", function, got)
		}
	}
}

// TestResetOfAFrozenSession: a reset between Freeze and State, as from another gateway, ends the commands that wait.
func TestResetOfAFrozenSession(t *testing.T) {
	bothWays(t, func(t *testing.T, next continuation) {
		g := newGateway(t, nil)
		i := g.session(1)
		data, id := stamped(8192)
		i.rw(0x2a, 0, len(data), data[:512])
		r2t := i.must(pdu.OpR2T)
		f := g.freeze()
		g.registry.Unit(testVolume).Reset(nil, sense.AttentionDeviceReset, func() {})
		next(g, f)
		i.answerR2T(r2t, data)
		if got := i.attention(); got != 0x2903 || i.attention() != 0 || g.store.end(id) {
			t.Errorf("attention %04x, written: %v", got, g.store.end(id))
		}
	})
}

// TestHandoverWaitsForAReceipt: the backend learns in the old process that a COMPARE AND WRITE's status has arrived.
func TestHandoverWaitsForAReceipt(t *testing.T) {
	g := newGateway(t, nil)
	i := g.session(1)
	h := pdu.SCSICommand{Final: true, Write: true, ITT: 77, ExpectedDataTransferLength: 1024, InitiatorSNs: i.sns(), CDB: [16]byte{0: 0x89, 13: 1}}
	i.write(h.AppendHeader(nil, 1024), make([]byte, 1024))
	i.good()
	frozen := g.freezeInBackground()
	if settled, _ := g.p.runners()[0].settle(false); settled {
		t.Error("the session is at rest before the receipt")
	}
	i.pong()
	f := frozen()
	if len(g.store.receipts) != 1 || !<-g.store.receipts || len(f.Dropped) > 0 {
		t.Errorf("no receipt; dropped: %v", f.Dropped)
	}
	g.exec(f)
	i.logout()
}

// withCHAP adds targets that require CHAP.
func withCHAP(g *gateway) {
	auth := login.Auth{Initiator: &login.Credentials{User: "u", Secrets: []login.Secret{login.Secret(guardSecret)}}}
	g.exports.Targets[0].Access = []target.Access{{Initiator: testInitiator, Auth: auth}}
	for n := range 30 {
		g.exports.Targets = append(g.exports.Targets, target.Target{Name: fmt.Sprint(testTarget, n), Access: g.exports.Targets[0].Access})
	}
}

// TestLoginsDuringAHandover: a login in progress finishes, and a new connection waits in the accept queue.
func TestLoginsDuringAHandover(t *testing.T) {
	bothWays(t, func(t *testing.T, next continuation) {
		g := newGateway(t, withCHAP)
		early := dial(t, g.p)
		_, challenge := early.challenged(testInitiator)
		frozen := g.freezeInBackground()
		late := dial(t, g.p)
		if s, _ := early.security(true, "CHAP_N=u", "CHAP_R="+responseTo(t, challenge, guardSecret)); s != login.StatusSuccess {
			t.Fatalf("status %v", s)
		}
		next(g, frozen())
		if got := early.attention(); got != 0x2900 || g.p.Sessions()[0].Login.User != "u" {
			t.Errorf("attention %04x, user %q", got, g.p.Sessions()[0].Login.User)
		}
		if s := late.prove(testInitiator, guardSecret); s != login.StatusSuccess {
			t.Errorf("status %v", s)
		}
	})
}

// TestHandoverClosesASilentLogin: a connection that does not finish its login is closed, and counts as no session.
func TestHandoverClosesASilentLogin(t *testing.T) {
	g := newGateway(t, func(g *gateway) { g.finish = 20 * time.Millisecond })
	silent := dial(t, g.p)
	eventually(t, "the connection is accepted", func() bool { return g.p.Stats().Logins == 1 })
	if state := g.handOver((*gateway).exec); len(state.GetSessions()) > 0 {
		t.Errorf("sessions: %v", state.GetSessions())
	}
	silent.closed()
}

// TestHandoverOfADiscoverySession hands over before each request of a SendTargets exchange, whose answer depends on the
// CHAP secret of the login.
func TestHandoverOfADiscoverySession(t *testing.T) {
	g := newGateway(t, withCHAP)
	i := dial(t, g.p)
	i.security(false, "InitiatorName="+testInitiator, "SessionType=Discovery", "AuthMethod=CHAP")
	_, challenge := i.security(false, "CHAP_A=5")
	i.security(true, "CHAP_N=u", "CHAP_R="+responseTo(t, challenge, guardSecret))
	exchange := func(parts ...string) (text string, pdus int) {
		for ttt := pdu.TTT(pdu.ReservedTag); ; pdus++ {
			g.handOver((*gateway).exec)
			h := pdu.TextRequest{Final: len(parts) <= 1, Continue: len(parts) > 1, ITT: 7, TTT: ttt, InitiatorSNs: i.sns()}
			data := ""
			if len(parts) > 0 {
				data, parts = parts[0], parts[1:]
			}
			i.write(pdutest.AppendHeader(nil, &h, len(data)), []byte(data))
			a := i.must(pdu.OpTextResponse)
			text, ttt = text+string(a.data), a.TTT()
			if a.Final() {
				return text, pdus
			}
		}
	}
	exchange("MaxRecvDataSeg", "mentLength=512\x00")
	if text, pdus := exchange("SendTar", "gets=All\x00"); strings.Count(text, "TargetName=") != 31 || pdus != 1+len(text)/512 {
		t.Errorf("%d PDUs: %q", pdus, text)
	}
}

// TestHostLeavesDuringAHandover: a connection that is reset while no process reads it ends like any other.
func TestHostLeavesDuringAHandover(t *testing.T) {
	g := newGateway(t, nil)
	a, gone := g.session(1, "MaxConnections=2"), g.session(2)
	second, err := a.more(g.p, 1)
	if err != nil {
		t.Fatal(err)
	}
	f := g.freeze()
	state, fds := g.state(f)
	g.exit(f)
	for _, i := range []*initiator{second, gone} {
		_ = i.nc.(*net.TCPConn).SetLinger(0)
		_ = i.nc.Close()
	}
	g.resume(state, fds)
	describe(g.p)
	eventually(t, "the connections end", func() bool { return g.p.Stats().Conns == 1 && g.p.Stats().Sessions == 1 })
	if a.attention() != 0 {
		t.Error("the remaining connection has noticed")
	}
}

// TestResumeWithOtherExports: hosts learn of a difference as they would from Apply.
func TestResumeWithOtherExports(t *testing.T) {
	g := newGateway(t, nil)
	i := g.session(1)
	g.exports = exported("127.0.0.1:3260", 8<<20, 512)
	g.exports.Targets[0].LUNs = append(g.exports.Targets[0].LUNs, target.LUN{Number: 1, Volume: testVolume})
	g.handOver((*gateway).exec)
	if got := []uint16{i.attention(), i.attention(), i.attention()}; !slices.Equal(got, []uint16{0x3f0e, 0x2a09, 0}) {
		t.Errorf("attentions %04x", got)
	}
	g.exports.Targets = nil
	g.handOver((*gateway).exec)
	i.must(pdu.OpAsyncMessage)
	i.closed()
}

// TestInterruptedFreeze: the portal serves on after a canceled Freeze, and closes while it is frozen.
func TestInterruptedFreeze(t *testing.T) {
	g := newGateway(t, nil)
	i := g.session(1)
	resume := g.store.stall()
	i.rw(0x28, 0, 512, nil)
	eventually(t, "the read reaches the store", func() bool { return g.store.came.Load() == 1 })
	ctx, cancel := context.WithCancel(t.Context())
	var freezing sync.WaitGroup
	freezing.Go(func() {
		if _, err := g.p.Freeze(ctx, g.finish); err == nil {
			t.Error("no error")
		}
	})
	eventually(t, "the listener stops", g.p.listeners[0].accepting.asked.Load)
	if _, err := g.p.Freeze(t.Context(), g.finish); err == nil {
		t.Error("two freezes at a time")
	}
	cancel()
	freezing.Wait()
	resume()
	i.readData()
	g.session(2).logout()
	g.freeze()
	g.p.shut()
	i.must(pdu.OpAsyncMessage)
	i.closed()
}

// TestHandoverOfManySessions logs the time that a handover of idle sessions takes.
func TestHandoverOfManySessions(t *testing.T) {
	sessions := 1000
	if testing.Short() {
		sessions = 50
	}
	g := newGateway(t, nil)
	var all []*initiator
	for n := range sessions {
		i := dial(t, g.p)
		if err := i.login(fmt.Sprint(testInitiator, n), 1, "FirstBurstLength=65536"); err != nil {
			t.Fatal(err)
		}
		i.ready()
		all = append(all, i)
	}
	var frozen, resumed time.Duration
	g.handOver(func(g *gateway, f *Frozen) *sessionstate.Portal {
		state, fds := g.state(f)
		frozen = time.Since(f.Since)
		g.exit(f)
		began := time.Now()
		g.resume(state, fds)
		for _, i := range all {
			if i.attention() != 0 {
				t.Fatal("a session has noticed")
			}
		}
		resumed = time.Since(began)
		return state
	})
	t.Logf("%d sessions: %v until the state is encoded, %v until each has completed a command", sessions, frozen, resumed)
}

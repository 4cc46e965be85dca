//go:build e2e

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
	"github.com/ashlar-storage/ashlar/scripts/e2e/initiator"
	"github.com/ashlar-storage/ashlar/scripts/e2e/load"
)

// spin is eventually for a state that lasts only milliseconds.
var spin = testenv.Poll{Limit: toolMax, Every: 100 * time.Microsecond}.Eventually

// begin installs the other build and sends SIGHUP.
func (g upgradable) begin(t *testing.T) (wait func() (cluster.Handover, error)) {
	t.Helper()
	must(t, g.alternate())
	wait, err := g.StartHandover(t.Context())
	must(t, err)
	return wait
}

// TestFaultHandoverKilled kills a gateway at each step of a handover. It starts again, the host logs in again, and no acknowledged write
// and no registration is lost.
func TestFaultHandoverKilled(t *testing.T) {
	in := newInstallation(t, "")
	cl := startCluster(t, cluster.Options{Env: in.env()})
	r := startLoad(t, cl, mixed)
	must(t, reserveOut(t.Context(), host(t.Context(), t, cl, cl.Portals[0], "registered"), prRegister, 0, 0, 0xA))
	type step struct {
		name    string
		reached func(g upgradable) bool
		// delay moves the kill further into the step.
		delay time.Duration
	}
	checking := func(g upgradable) bool { return len(childrenOf(g.PID)) > 0 }
	executed := func(g upgradable) bool { return g.runs(g.PID) }
	steps := []step{{"the check", checking, 0}, {"the exec", executed, 0}}
	if !testing.Short() {
		checked := func(g upgradable) bool {
			spin(t, "the check", func() bool { return checking(g) || executed(g) })
			spin(t, "its end", func() bool { return !checking(g) })
			return true
		}
		for _, ms := range []time.Duration{0, 1, 2, 5, 10, 20, 50} {
			steps = append(steps, step{"the drain", checked, ms * time.Millisecond}, step{"the resumption", executed, (2*ms + 5) * time.Millisecond})
		}
	}
	for _, s := range steps {
		g := in.firstGateway(cl)
		g.begin(t)
		spin(t, s.name, func() bool { return s.reached(g) || executed(g) })
		time.Sleep(s.delay)
		must(t, cl.Kill("gateway-1"))
		must(t, cl.StartRole(t.Context(), "gateway-1"))
		r.flow(100)
		r.check(fmt.Sprintf("killed %v into %s", s.delay, s.name), 0)
	}
	r.stop()
	r.verify("after the kills")
	if keys := reservationKeys(t.Context(), t, host(t.Context(), t, cl, cl.Portals[0], "other")); !slices.Equal(keys, []uint64{0xA}) {
		t.Errorf("the registered keys are %X", keys)
	}
}

// TestFaultHandoverMovedPath: a host sends a write to a gateway that is handing over, gives it up, and writes the same block through
// another gateway. The first write must not take effect, although the block's copyset has not seen the first gateway's epoch end.
func TestFaultHandoverMovedPath(t *testing.T) {
	const chunks = 16 << 20 / 512
	const here, there = 8 * chunks, 9 * chunks // in two copysets
	in := newInstallation(t, "")
	cl := startCluster(t, cluster.Options{Gateways: 2, Env: in.env()})
	awaitHealthy(t, cl, 30*time.Second)
	g := in.firstGateway(cl)
	for _, name := range sized([]string{"silent"}, []string{"silent", "closed", "aborted"}) {
		t.Run(name, func(t *testing.T) {
			s := staleHost{t, cl, "iqn.2026-11.dev.ashlar.test:moved-" + name}
			first, second := s.login(0, 1), s.login(1, 1)
			for _, lba := range []uint32{here, there} {
				s.write(first, lba, 0x01)
				s.write(second, lba, 0x02)
			}
			s.write(first, here, 0x03)
			wait := g.begin(t)
			spin(t, "the exec", func() bool { return g.runs(g.PID) })
			hang(t, cl) // before the new process has a clock that could notice it
			_, err := first.Start(staleCDB(0x2a, there), 0, bytes.Repeat([]byte{0xA1}, staleLength))
			must(t, err)
			s.write(second, there, 0xB2)
			switch name {
			case "closed":
				first.Close()
			case "aborted":
				must(t, first.Request(wire.TMF(wire.AbortTaskSet, first.NextITT(), first.LUN, wire.Reserved, 0)))
			}
			must(t, cl.Signal("gateway-1", syscall.SIGCONT))
			if result, err := wait(); err != nil || result.State != "done" {
				t.Fatalf("%+v, %v", result, err)
			}
			if name == "aborted" {
				(&succession{t: t}).await(first, wire.OpTMFRsp)
			}
			for until := time.Now().Add(time.Second); time.Now().Before(until); time.Sleep(20 * time.Millisecond) {
				s.read("at the other gateway", second, there, 0xB2)
			}
			if name == "aborted" { // the path comes back, in the same session
				s.read("at the first gateway", first, there, 0xB2)
				s.write(first, there, 0xC3)
				s.read("in the end", second, there, 0xC3)
			}
		})
	}
}

// TestFaultHandoverPreempted: a host is preempted through another gateway while its own is between two builds. Its write, which waits
// there, is refused.
func TestFaultHandoverPreempted(t *testing.T) {
	long(t)
	const keyA, keyB = 0xA, 0xB
	ctx := t.Context()
	in := newInstallation(t, "")
	cl := startCluster(t, cluster.Options{Gateways: 2, Env: in.env()})
	awaitHealthy(t, cl, 30*time.Second)
	a := host(ctx, t, cl, cl.Portals[0], "preempted")
	b := host(ctx, t, cl, cl.Portals[1], "preempting")
	stale, mine := bytes.Repeat([]byte{0xA1}, 4096), bytes.Repeat([]byte{0xB2}, 4096)
	must(t, reserveOut(ctx, a, prRegister, 0, 0, keyA))
	must(t, reserveOut(ctx, b, prRegister, 0, 0, keyB))
	must(t, reserveOut(ctx, a, prReserve, prRegistrantsOnly, keyA, 0))
	must(t, a.Write(ctx, 0, 512, stale))
	g := in.firstGateway(cl)
	wait := g.begin(t)
	spin(t, "the exec", func() bool { return g.runs(g.PID) })
	hang(t, cl)
	must(t, reserveOut(ctx, b, prPreemptAndAbort, prRegistrantsOnly, keyB, keyA))
	must(t, b.Write(ctx, 0, 512, mine))
	written := make(chan error, 1)
	go func() { written <- again(func() error { return a.Write(ctx, 0, 512, stale) }) }()
	must(t, cl.Signal("gateway-1", syscall.SIGCONT))
	_, err := wait()
	must(t, err)
	select {
	case err := <-written:
		if !conflicted(err) && !initiator.Aborted(err) {
			t.Errorf("the write of the preempted host: %v", err)
		}
	case <-time.After(3 * time.Second): // PREEMPT AND ABORT may end it without a status
	}
	if err := again(func() error { return a.Write(ctx, 0, 512, stale) }); !conflicted(err) {
		t.Errorf("a later write of the preempted host: %v", err)
	}
	got := make([]byte, len(mine))
	must(t, b.Read(ctx, 0, 512, got))
	if !bytes.Equal(got, mine) {
		t.Error("a write of the preempted host took effect")
	}
}

// TestFaultHandoverAlone hands over a gateway of a closed cluster: with metaservers, without any, and while no copyset has a quorum.
func TestFaultHandoverAlone(t *testing.T) {
	long(t)
	in := newInstallation(t, "")
	f := newFleet(t)
	p := f.daemons["c3/gateway"]
	p.binary = in.path // as an administrator starts it, without a variable
	says(t, f.init(), `"access": "closed"`)
	f.joinAll()
	r := f.serve()
	g := upgradable{in, cluster.Gateway{PID: p.cmd.Process.Pid, Admin: p.admin}}
	g.twice(t)
	r.flow(100)

	f.kill(control...)
	for range 2 {
		g.twice(t)
		r.flow(100)
	}
	s, _, err := at(t, p.listen, fleetTarget, "iqn.2026-11.dev.ashlar.test:stranger", 0)
	if _, refused := errors.AsType[*initiator.LoginError](err); !refused {
		s.Close()
		t.Errorf("a login of a host that is not allowed: %v", err)
	}
	f.start(control...)
	f.healthy()
	says(t, f.on("m1", "volume resize payroll --size 512M"), "512")
	r.unnoticed()

	// Commands cannot finish now. Whether the gateway refuses or drops the session, no write may be lost or take effect late.
	r.begin((*load.Load).Run)
	r.flow(50)
	f.kill("c1/chunkserver", "c2/chunkserver")
	eventually(t, "commands wait for a quorum", func() bool { return g.metric("volume_waiting_operations", "") >= float64(mixed.Depth) })
	result, err := g.begin(t)()
	must(t, err)
	t.Logf("without a quorum: %+v", result)
	f.start("c1/chunkserver", "c2/chunkserver")
	r.flow(100)
	r.stop()
	r.verify("without a quorum")
}

// TestFaultHandoverFullDisks hands over while the disks are full. Writes are still refused, and succeed once there is space. No write
// is in flight: one that finds a disk full can wait for longer than a handover does, which then drops its session.
func TestFaultHandoverFullDisks(t *testing.T) {
	long(t)
	in := newInstallation(t, "")
	cl := onSmallDisks(t, in.env()...)
	g := in.firstGateway(cl)
	f := newFiller(t, demo(cl, "fill", cl.Portals...))
	fill := func() {
		var longest time.Duration
		var at uint32
		for full := false; !full; {
			began := time.Now()
			full = f.write(4)
			if elapsed(began) > longest {
				longest = elapsed(began)
				at = f.next
			}
		}
		t.Logf("full at piece %d; the slowest writes took %v, at piece %d", f.next, longest.Round(time.Millisecond), at)
	}
	fill()
	g.twice(t)
	fill() // what a checkpoint has freed since
	f.refused(1)
	stop := g.repeat(t)
	f.verify("full")
	f.unmap(128 << 20 / pieceLen)
	t.Logf("%d handovers during the reads and the UNMAP", stop())
	f.until(32<<20/pieceLen, roomMax)
	f.verify("after the UNMAP")
	if n := f.c.Reconnects(); n > 0 {
		t.Errorf("the host logged in again %d times", n)
	}
}

//go:build e2e

package faults

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// spin is eventually for a state that lasts only milliseconds.
var spin = testenv.Poll{Limit: e2e.ToolMax, Every: 100 * time.Microsecond}.Eventually

// TestFaultHandoverKilled kills a gateway at each step of a handover. It starts again, the host logs in again, and no acknowledged write
// and no registration is lost.
func TestFaultHandoverKilled(t *testing.T) {
	in := e2e.NewInstallation(t, "")
	cl := e2e.StartCluster(t, cluster.Options{Env: in.Env()})
	r := e2e.StartLoad(t, cl, e2e.MixedLoad)
	e2e.Must(t, e2e.ReserveOut(t.Context(), e2e.DemoSession(t.Context(), t, cl, cl.Portals[0], "registered"), e2e.PRRegister, 0, 0, 0xA))
	type step struct {
		name    string
		reached func(g e2e.Upgradable) bool
		// delay moves the kill further into the step.
		delay time.Duration
	}
	checking := func(g e2e.Upgradable) bool { return len(e2e.ChildrenOf(g.PID)) > 0 }
	executed := func(g e2e.Upgradable) bool { return g.Runs(g.PID) }
	steps := []step{{"the check", checking, 0}, {"the exec", executed, 0}}
	checked := func(g e2e.Upgradable) bool {
		spin(t, "the check", func() bool { return checking(g) || executed(g) })
		spin(t, "its end", func() bool { return !checking(g) })
		return true
	}
	for _, ms := range []time.Duration{0, 1, 2, 5, 10, 20, 50} {
		steps = append(steps, step{"the drain", checked, ms * time.Millisecond}, step{"the resumption", executed, (2*ms + 5) * time.Millisecond})
	}
	for _, s := range steps {
		g := in.FirstGateway(cl)
		g.Begin(t)
		spin(t, s.name, func() bool { return s.reached(g) || executed(g) })
		time.Sleep(s.delay)
		e2e.Must(t, cl.Kill("gateway-1"))
		e2e.Must(t, cl.StartRole(t.Context(), "gateway-1"))
		r.Flow(100)
		r.Check(fmt.Sprintf("killed %v into %s", s.delay, s.name), 0)
	}
	r.Stop()
	r.Verify("after the kills")
	if keys := e2e.ReservationKeys(t.Context(), t, e2e.DemoSession(t.Context(), t, cl, cl.Portals[0], "other")); !slices.Equal(keys, []uint64{0xA}) {
		t.Errorf("the registered keys are %X", keys)
	}
}

// TestFaultHandoverMovedPath: a host sends a write to a gateway that is handing over, gives it up, and writes the same block through
// another gateway. The first write must not take effect, although the block's copyset has not seen the first gateway's epoch end.
func TestFaultHandoverMovedPath(t *testing.T) {
	const chunks = 16 << 20 / 512
	const here, there = 8 * chunks, 9 * chunks // in two copysets
	in := e2e.NewInstallation(t, "")
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2, Env: in.Env()})
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	g := in.FirstGateway(cl)
	for _, name := range []string{"silent", "closed", "aborted"} {
		t.Run(name, func(t *testing.T) {
			s := staleHost{t, cl, "iqn.2026-11.dev.ashlar.test:moved-" + name}
			first, second := s.login(0, 1), s.login(1, 1)
			for _, lba := range []uint32{here, there} {
				s.write(first, lba, 0x01)
				s.write(second, lba, 0x02)
			}
			s.write(first, here, 0x03)
			wait := g.Begin(t)
			spin(t, "the exec", func() bool { return g.Runs(g.PID) })
			hang(t, cl) // before the new process has a clock that could notice it
			_, err := first.Start(staleCDB(0x2a, there), 0, bytes.Repeat([]byte{0xA1}, staleLength))
			e2e.Must(t, err)
			s.write(second, there, 0xB2)
			switch name {
			case "closed":
				first.Close()
			case "aborted":
				e2e.Must(t, first.Request(wire.TMF(wire.AbortTaskSet, first.NextITT(), first.LUN, wire.Reserved, 0)))
			}
			e2e.Must(t, cl.Signal("gateway-1", syscall.SIGCONT))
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
	const keyA, keyB = 0xA, 0xB
	ctx := t.Context()
	in := e2e.NewInstallation(t, "")
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2, Env: in.Env()})
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	a := e2e.DemoSession(ctx, t, cl, cl.Portals[0], "preempted")
	b := e2e.DemoSession(ctx, t, cl, cl.Portals[1], "preempting")
	stale, mine := bytes.Repeat([]byte{0xA1}, 4096), bytes.Repeat([]byte{0xB2}, 4096)
	e2e.Must(t, e2e.ReserveOut(ctx, a, e2e.PRRegister, 0, 0, keyA))
	e2e.Must(t, e2e.ReserveOut(ctx, b, e2e.PRRegister, 0, 0, keyB))
	e2e.Must(t, e2e.ReserveOut(ctx, a, e2e.PRReserve, e2e.PRRegistrantsOnly, keyA, 0))
	e2e.Must(t, a.Write(ctx, 0, 512, stale))
	g := in.FirstGateway(cl)
	wait := g.Begin(t)
	spin(t, "the exec", func() bool { return g.Runs(g.PID) })
	hang(t, cl)
	e2e.Must(t, e2e.ReserveOut(ctx, b, e2e.PRPreemptAndAbort, e2e.PRRegistrantsOnly, keyB, keyA))
	e2e.Must(t, b.Write(ctx, 0, 512, mine))
	written := make(chan error, 1)
	go func() { written <- e2e.Retry(func() error { return a.Write(ctx, 0, 512, stale) }) }()
	e2e.Must(t, cl.Signal("gateway-1", syscall.SIGCONT))
	_, err := wait()
	e2e.Must(t, err)
	select {
	case err := <-written:
		if !e2e.Conflicted(err) && !initiator.Aborted(err) {
			t.Errorf("the write of the preempted host: %v", err)
		}
	case <-time.After(3 * time.Second): // PREEMPT AND ABORT may end it without a status
	}
	if err := e2e.Retry(func() error { return a.Write(ctx, 0, 512, stale) }); !e2e.Conflicted(err) {
		t.Errorf("a later write of the preempted host: %v", err)
	}
	got := make([]byte, len(mine))
	e2e.Must(t, b.Read(ctx, 0, 512, got))
	if !bytes.Equal(got, mine) {
		t.Error("a write of the preempted host took effect")
	}
}

// TestFaultHandoverAlone hands over a gateway of a closed cluster: with metaservers, without any, and while no copyset has a quorum.
func TestFaultHandoverAlone(t *testing.T) {
	in := e2e.NewInstallation(t, "")
	f := newFleet(t)
	p := f.daemons["c3/gateway"]
	p.binary = in.Path // as an administrator starts it, without a variable
	e2e.Says(t, f.init(), `"access": "closed"`)
	f.joinAll()
	r := f.serve()
	g := e2e.Upgradable{Installation: in, Gateway: cluster.Gateway{PID: p.cmd.Process.Pid, Admin: p.admin}}
	g.Twice(t)
	r.Flow(100)

	f.kill(control...)
	for range 2 {
		g.Twice(t)
		r.Flow(100)
	}
	s, _, err := e2e.Login(t, p.listen, fleetTarget, "iqn.2026-11.dev.ashlar.test:stranger", 0)
	if _, refused := errors.AsType[*initiator.LoginError](err); !refused {
		s.Close()
		t.Errorf("a login of a host that is not allowed: %v", err)
	}
	f.start(control...)
	f.healthy()
	e2e.Says(t, f.on("m1", "volume resize payroll --size 512M"), "512")
	r.Unnoticed()

	// Commands cannot finish now. Whether the gateway refuses or drops the session, no write may be lost or take effect late.
	r.Begin((*load.Load).Run)
	r.Flow(50)
	f.kill("c1/chunkserver", "c2/chunkserver")
	e2e.Eventually(t, "commands wait for a quorum", func() bool { return g.Metric("volume_waiting_operations", "") >= float64(e2e.MixedLoad.Depth) })
	result, err := g.Begin(t)()
	e2e.Must(t, err)
	t.Logf("without a quorum: %+v", result)
	f.start("c1/chunkserver", "c2/chunkserver")
	r.Flow(100)
	r.Stop()
	r.Verify("without a quorum")
}

// TestFaultHandoverFullDisks hands over while the disks are full. Writes are still refused, and succeed once there is space. No write
// is in flight: one that finds a disk full can wait for longer than a handover does, which then drops its session.
func TestFaultHandoverFullDisks(t *testing.T) {
	in := e2e.NewInstallation(t, "")
	cl := e2e.OnSmallDisks(t, in.Env()...)
	g := in.FirstGateway(cl)
	f := e2e.NewFiller(t, e2e.DemoClient(cl, "fill", cl.Portals...))
	fill := func() {
		var longest time.Duration
		var at uint32
		for full := false; !full; {
			began := time.Now()
			full = f.Write(4)
			if e2e.Elapsed(began) > longest {
				longest = e2e.Elapsed(began)
				at = f.Next
			}
		}
		t.Logf("full at piece %d; the slowest writes took %v, at piece %d", f.Next, longest.Round(time.Millisecond), at)
	}
	fill()
	g.Twice(t)
	fill() // what a checkpoint has freed since
	f.Refused(1)
	stop := g.Repeat(t)
	f.Verify("full")
	f.Unmap(128 << 20 / e2e.PieceLen)
	t.Logf("%d handovers during the reads and the UNMAP", stop())
	f.Until(32<<20/e2e.PieceLen, roomMax)
	f.Verify("after the UNMAP")
	if n := f.Client.Reconnects(); n > 0 {
		t.Errorf("the host logged in again %d times", n)
	}
}

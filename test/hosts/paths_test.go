//go:build e2e

package hosts

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// place returns where e2e.AccessStates has the group of the gateway that a session is at: the tag in page 83h, less 1.
func place(ctx context.Context, t *testing.T, s *initiator.Session) int {
	t.Helper()
	c := &initiator.Command{CDB: [16]byte{0x12, 0x01, 0x83, 0x01}, In: make([]byte, 256)}
	_, err := s.Do(ctx, c)
	e2e.Must(t, err)
	at := bytes.Index(c.In, []byte{0x51, 0x95, 0x00, 0x04}) // iSCSI, target port group
	if at < 0 {
		t.Fatalf("no target port group: % X", c.In)
	}
	return int(binary.BigEndian.Uint16(c.In[at+6:])) - 1
}

// awaitStatesChanged sends TEST UNIT READY until it is told of a change.
func awaitStatesChanged(ctx context.Context, t *testing.T, s *initiator.Session, limit time.Duration) {
	t.Helper()
	for began := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		_, err := s.Do(ctx, &initiator.Command{})
		switch {
		case initiator.AccessChanged(err):
			t.Logf("told after %v", time.Since(began).Round(time.Millisecond))
			return
		case err != nil:
			t.Fatal(err)
		case e2e.Elapsed(began) > limit:
			t.Fatalf("not told within %v", limit)
		}
	}
}

// TestPathsAreToldOf asks two gateways for the paths of hosts: both say the same, and each host has one gateway that is
// optimized. One stops in order and comes back, then is killed: the hosts of the other one are told each time, in the first
// case long before the metaserver would have noticed. A change of the metaserver is nothing that hosts hear of.
func TestPathsAreToldOf(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2})
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	hosts := map[int]*initiator.Session{} // by the place of the gateway that is optimized, the session at gateway 1
	names := map[int]string{}
	var one int // the place of gateway 1
	for i := 0; len(hosts) < 2; i++ {
		if i == 64 {
			t.Fatal("all hosts are drawn to one gateway")
		}
		name := fmt.Sprint("paths-", i)
		s, err := initiator.Dial(ctx, initiator.Config{
			Portal: cl.Portals[0], Target: cl.Target, LUN: cl.LUN, Name: "iqn.2026-11.dev.ashlar.test:" + name, ReportAccess: true,
		})
		e2e.Must(t, err)
		t.Cleanup(s.Close)
		e2e.Must(t, s.Ready(ctx))
		one = place(ctx, t, s)
		states := e2e.AccessStates(ctx, t, s)
		if other := e2e.AccessStates(ctx, t, e2e.DemoSession(ctx, t, cl, cl.Portals[1], name)); !bytes.Equal(states, other) {
			t.Fatalf("%s: gateway 1 reports % X, gateway 2 % X", name, states, other)
		}
		best := bytes.IndexByte(states, e2e.Optimized)
		if best < 0 || len(states) != 2 || states[1-best] != e2e.NonOptimized {
			t.Fatalf("%s: % X", name, states)
		}
		hosts[best] = s
		names[best] = name
	}
	// want looks at what the host that is drawn to gateway 1 is told of gateways 1 and 2, and then the other host.
	want := func(when string, states ...[2]byte) {
		t.Helper()
		for i, s := range []*initiator.Session{hosts[one], hosts[1-one]} {
			got := e2e.AccessStates(ctx, t, s)
			if got[one] != states[i][0] || got[1-one] != states[i][1] {
				t.Errorf("%s: host %d is told %d and %d, want %v", when, i+1, got[one], got[1-one], states[i])
			}
		}
	}
	all := func(limit time.Duration) {
		t.Helper()
		for _, s := range hosts {
			awaitStatesChanged(ctx, t, s, limit)
		}
	}
	down := [2]byte{e2e.Optimized, e2e.Unavailable}
	first := [2]byte{e2e.Optimized, e2e.NonOptimized}
	second := [2]byte{e2e.NonOptimized, e2e.Optimized}

	// Until the first logins count, any gateway that is up may be optimized. That takes at most 5 s.
	time.Sleep(6 * time.Second)
	e2e.Must(t, cl.Signal("gateway-2", syscall.SIGTERM))
	all(2 * time.Second)
	want("gateway 2 stopped", down, down)
	awaitRoleGone(t, cl, "gateway-2")
	e2e.Must(t, cl.StartRole(ctx, "gateway-2"))
	all(10 * time.Second)
	want("gateway 2 is back", first, first)
	e2e.DemoSession(ctx, t, cl, cl.Portals[1], names[1-one])
	awaitStatesChanged(ctx, t, hosts[1-one], 30*time.Second)
	want("the hosts have logged in again", first, second)

	e2e.Must(t, cl.Kill("metaserver-1"))
	e2e.Must(t, cl.StartRole(ctx, "metaserver-1"))
	for range 20 {
		time.Sleep(100 * time.Millisecond)
		for _, s := range hosts {
			if _, err := s.Do(ctx, &initiator.Command{}); err != nil {
				t.Fatalf("after a restart of the metaserver: %v", err)
			}
		}
	}
	want("a new metaserver", first, second)

	e2e.Must(t, cl.Kill("gateway-2"))
	all(15 * time.Second)
	want("gateway 2 killed", down, down)
}

// awaitRoleGone waits for the end of a process that was asked to stop.
func awaitRoleGone(t *testing.T, cl *cluster.Cluster, role string) {
	t.Helper()
	pid, err := cl.PID(role)
	for deadline := time.Now().Add(15 * time.Second); err == nil && cluster.Running(pid); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%s does not stop", role)
		}
	}
}

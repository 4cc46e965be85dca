package target

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/internal/control/portgroups"
)

// paths returns n running gateways with IDs from 1, and a target that all of them serve.
func paths(n int) (*view, *target) {
	s := &view{}
	for i := range n {
		s.gateways = append(s.gateways, Gateway{ID: uint64(i + 1), Port: Port{Group: uint16(i + 10), RelativeID: uint16(i + 20)}, Up: true})
	}
	return s, &target{}
}

// optimized returns the index of the active/optimized group. It checks that there is exactly one, and the states of the others.
func optimized(t *testing.T, s *view, tg *target, initiator string) int {
	t.Helper()
	found := -1
	for i, g := range s.groups(tg, initiator) {
		gw := s.gateways[i]
		want := scsi.ActiveNonOptimized
		switch {
		case !gw.Up:
			want = scsi.Unavailable
		case g.State == scsi.ActiveOptimized && found < 0:
			found = i
			want = scsi.ActiveOptimized
		}
		if g.State != want || g.Tag != gw.Port.Group || g.Port != gw.Port.RelativeID {
			t.Fatalf("gateway %d: %+v, want state %d", gw.ID, g, want)
		}
	}
	return found
}

func TestOneGatewayIsOptimized(t *testing.T) {
	const hosts = 3000
	s, tg := paths(3)
	before, count := make([]int, hosts), make([]int, 3)
	name := func(i int) string { return fmt.Sprintf("iqn.1993-08.org.debian:01:%d", i) }
	for i := range hosts {
		before[i] = optimized(t, s, tg, name(i))
		count[before[i]]++
	}
	for i, n := range count {
		if n < hosts/3-150 || n > hosts/3+150 {
			t.Errorf("gateway %d has %d of %d hosts", i+1, n, hosts)
		}
	}
	// Only the hosts of the failed gateway move, and they return when it recovers.
	s.gateways[1].Up = false
	for i := range hosts {
		if now := optimized(t, s, tg, name(i)); before[i] != 1 && now != before[i] || now == 1 {
			t.Fatalf("host %d moved from %d to %d", i, before[i], now)
		}
	}
	s.gateways[1].Up = true
	for i := range hosts {
		if now := optimized(t, s, tg, name(i)); now != before[i] {
			t.Fatalf("host %d is at %d, was at %d", i, now, before[i])
		}
	}
	// The order of the gateways makes no difference.
	s.gateways[0], s.gateways[2] = s.gateways[2], s.gateways[0]
	for i := range hosts {
		if now := optimized(t, s, tg, name(i)); now != 2-before[i] {
			t.Fatalf("host %d is at place %d, was at %d", i, now, before[i])
		}
	}
}

func TestRedirectedGatewayIsNotOptimized(t *testing.T) {
	s, tg := paths(3)
	tg.elsewhere = []uint64{1, 3}
	for i := range 100 {
		if now := optimized(t, s, tg, fmt.Sprint(i)); now != 1 {
			t.Fatalf("host %d is at %d", i, now)
		}
	}
	s.gateways[1].Up = false // a redirecting gateway is chosen then, so its remaining hosts continue
	for i := range 100 {
		if now := optimized(t, s, tg, fmt.Sprint(i)); now != 0 && now != 2 {
			t.Fatalf("host %d is at %d", i, now)
		}
	}
	s.gateways[0].Up, s.gateways[2].Up = false, false
	if now := optimized(t, s, tg, "x"); now != -1 {
		t.Fatal(now)
	}
	if got := (&view{}).groups(tg, "x"); len(got) != 0 {
		t.Fatal(got)
	}
}

// TestOptimizedGatewayIsInUse tries all combinations of gateways that are up, that send hosts elsewhere, and that the host uses.
func TestOptimizedGatewayIsInUse(t *testing.T) {
	for bits := range 1 << 9 {
		s, tg := paths(3)
		var loggedIn []uint64
		var usable, best []int
		for i := range s.gateways {
			s.gateways[i].Up = bits>>i&1 != 0
			elsewhere := bits>>(3+i)&1 != 0
			if elsewhere {
				tg.elsewhere = append(tg.elsewhere, uint64(i+1))
			}
			if bits>>(6+i)&1 == 0 {
				continue
			}
			loggedIn = append(loggedIn, uint64(i+1))
			if s.gateways[i].Up {
				usable = append(usable, i)
			}
			if s.gateways[i].Up && !elsewhere {
				best = append(best, i)
			}
		}
		before := optimized(t, s, tg, "host")
		s.hostPaths = map[Login][]uint64{{Initiator: "host"}: loggedIn}
		if len(best) == 0 {
			best = usable
		}
		if len(best) == 0 || slices.Contains(best, before) {
			best = []int{before}
		}
		if now := optimized(t, s, tg, "host"); !slices.Contains(best, now) {
			t.Errorf("%09b: place %d is optimized, want one of %v", bits, now, best)
		}
	}
}

// TestPathsOfSessions: a session reports the gateways' states as of its login, and is notified of changes.
func TestPathsOfSessions(t *testing.T) {
	r, _ := newRegistry(t, roomy)
	c := config()
	for id := uint64(1); id <= 2; id++ {
		c.Gateways = append(c.Gateways, Gateway{ID: id, Port: Port{Group: uint16(id), RelativeID: uint16(id)}, Up: true})
	}
	if err := r.Apply(c); err != nil {
		t.Fatal(err)
	}
	s, _ := admit(t, r, host1, nameA, 1)
	do := func(cdb ...byte) *scsi.Command {
		t.Helper()
		cmd := &scsi.Command{CDB: cdb, LUN: sam.FlatLUN(1), MaxDataIn: 4096}
		if err := s.nexus.Execute(t.Context(), cmd); err != nil {
			t.Fatal(err)
		}
		return cmd
	}
	ready := func() sense.Code { return do(0, 0, 0, 0, 0, 0).SenseCode() }
	states := func() [2]scsi.PortGroup {
		t.Helper()
		d := do(0xA3, 0x0A, 0, 0, 0, 0, 0, 0, 0x10, 0, 0, 0).DataIn
		if len(d) != 4+2*12 {
			t.Fatalf("% X", d)
		}
		var out [2]scsi.PortGroup
		for i := range out {
			g := d[4+12*i:]
			out[i] = scsi.PortGroup{Tag: uint16(g[3]), Port: uint16(g[11])}
			switch g[0] {
			case 1:
				out[i].State = scsi.ActiveNonOptimized
			case 3:
				out[i].State = scsi.Unavailable
			}
		}
		return out
	}
	if code := ready(); code != sense.AttentionPowerOn {
		t.Fatal(code)
	}
	both := states()
	if both[0].Tag != 1 || both[1].Tag != 2 || both[0].State == both[1].State {
		t.Fatalf("%+v", both)
	}
	// Unchanged exports cause no unit attention.
	if err := r.Apply(c); err != nil || ready() != sense.NoSense {
		t.Fatal("something was told")
	}
	next := c
	next.Gateways = []Gateway{c.Gateways[0], c.Gateways[1]}
	next.Gateways[1].Up = false
	if err := r.Apply(next); err != nil {
		t.Fatal(err)
	}
	if code := ready(); code != sense.AttentionAccessChanged {
		t.Fatal(code)
	}
	if now := states(); now[0].State != scsi.ActiveOptimized || now[1].State != scsi.Unavailable {
		t.Fatalf("%+v", now)
	}
	if err := r.Apply(c); err != nil || ready() != sense.AttentionAccessChanged || ready() != sense.NoSense {
		t.Fatal("the gateway that is back was not told of, or twice")
	}
	if now := states(); now != both {
		t.Fatalf("%+v, was %+v", now, both)
	}
}

// TestIsolatedGatewayRemembersPaths: exports in which all other gateways are down keep no host at an isolated one.
func TestIsolatedGatewayRemembersPaths(t *testing.T) {
	r := New(nil, Limits{})
	both, single := Login{"target", "both"}, Login{"target", "single"}
	export := func(otherIsUp bool, hostPaths map[Login][]uint64) {
		gateways := []Gateway{{ID: 1, Port: Port{Group: 1, RelativeID: 1}, Up: true}, {ID: 2, Port: Port{Group: 2, RelativeID: 2}, Up: otherIsUp}}
		if err := r.Update(Config{Gateways: gateways, HostPaths: hostPaths}, Scope{}); err != nil {
			t.Fatal(err)
		}
	}
	export(true, map[Login][]uint64{single: {1}, both: {1, 2}})
	export(false, nil)
	r.SetIsolated(1)
	if !r.MayHaveOtherPath(both, 1) || !r.Avoids(both) {
		t.Error("the multipath host is kept")
	}
	if r.MayHaveOtherPath(single, 1) || r.Avoids(single) {
		t.Error("the host with one path is sent away")
	}
	if unlisted := (Login{"target", "new"}); r.MayHaveOtherPath(unlisted, 1) || r.Avoids(unlisted) {
		t.Error("the host without an entry is sent away")
	}
	if r.HasOtherPath(both, 1) {
		t.Error("a gateway that is down counts as a path")
	}
	export(true, map[Login][]uint64{both: {1}}) // the other gateway has yet to become a candidate again
	if !r.Avoids(both) {
		t.Error("the multipath host is called back")
	}
}

// TestListedGroups: in a cluster of any size, each gateway lists itself, the optimized one and those that the host uses, within
// the limit. A gateway that goes down stays listed.
func TestListedGroups(t *testing.T) {
	for _, c := range []struct{ gateways, used int }{{3, 0}, {portgroups.Fixed, 1}, {33, 0}, {33, 4}, {100, portgroups.Max}, {100, 100}} {
		s, tg := paths(c.gateways)
		var used []uint64
		for _, g := range s.gateways[:c.used] {
			used = append(used, g.ID)
		}
		s.used = map[Login][]uint64{{Initiator: "host"}: used}
		s.hostPaths = s.used
		for own, self := range s.gateways {
			s.self = self.ID
			all := s.groups(tg, "host")
			listed := s.listedGroups(tg, "host")
			want := []scsi.PortGroup{all[own], all[optimized(t, s, tg, "host")]}
			switch {
			case c.gateways <= portgroups.Fixed:
				want = all
			case c.used <= portgroups.Max && own < c.used:
				want = append(want, all[:c.used]...)
			}
			missing := slices.ContainsFunc(want, func(g scsi.PortGroup) bool { return !slices.Contains(listed, g) })
			if missing || len(listed) > min(portgroups.Max, portgroups.Fixed+c.used+1) {
				t.Fatalf("%+v: gateway %d lists %v, want at least %v", c, self.ID, listed, want)
			}

			gone := slices.IndexFunc(all, func(g scsi.PortGroup) bool { return g.State != scsi.ActiveOptimized && slices.Contains(listed, g) })
			s.gateways[gone].Up = false
			if after := s.listedGroups(tg, "host"); !slices.EqualFunc(listed, after, func(a, b scsi.PortGroup) bool { return a.Tag == b.Tag }) {
				t.Fatalf("%+v: gateway %d lists %v, and %v after a failure", c, self.ID, listed, after)
			}
			s.gateways[gone].Up = true
		}
	}
}

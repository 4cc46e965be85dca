package topology_test

import (
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// rest ends the hosts' requests.
func (s *site) rest() {
	s.idle = true
	s.run(3 * time.Second)
}

// TestIdlePool takes nothing over, however long a fault lasts. The first request then waits only for the order.
func TestIdlePool(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*site, *modelDisk){
		"stop": func(s *site, d *modelDisk) {
			if waited := s.stop(d); waited > 0 {
				s.t.Errorf("the stop waited for %v", waited)
			}
		},
		"crash":     func(_ *site, d *modelDisk) { d.off = true },
		"partition": func(s *site, _ *modelDisk) { s.parted = true },
		"stall":     func(_ *site, d *modelDisk) { d.disk.Stalled = 2 * time.Second },
	} {
		t.Run(name, func(t *testing.T) {
			inSite(t, "ab", func(t *testing.T, s *site) {
				s.rest()
				fault(s, s.disks[1])
				s.run(2 * siteRecoverAfter)
				s.wantQuiet()
				if s.disks[1].off && slices.ContainsFunc(s.View().Copysets, func(c topology.Copyset) bool { return !c.Quorum }) {
					t.Errorf("copysets count as stopped:\n%s", s.describe())
				}
				s.idle = false
				s.awaitAlone(s.disks[0], 2500*time.Millisecond)
			})
		})
	}
}

// TestIdlePoolChanges: planned work and repairs get their takeovers without a host.
func TestIdlePoolChanges(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*site, *modelDisk){
		"maintenance":             func(s *site, d *modelDisk) { s.maintain(d) },
		"maintenance of one away": func(s *site, d *modelDisk) { s.stop(d); s.maintain(d) },
		"failed disk":             func(_ *site, d *modelDisk) { d.diskError = "input/output error" },
		"stop during an upgrade":  func(s *site, d *modelDisk) { s.older = true; s.stop(d) },
	} {
		t.Run(name, func(t *testing.T) {
			inSite(t, "ab", func(_ *testing.T, s *site) {
				s.rest()
				change(s, s.disks[1])
				s.awaitAlone(s.disks[0], 3*time.Second)
			})
		})
	}
	for name, c := range map[string]struct {
		change   func(*site)
		replicas int
	}{
		"rebuild":     {func(s *site) { s.add("b") }, 2},
		"one replica": {func(s *site) { s.setReplicas(1) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inSite(t, "ab", func(_ *testing.T, s *site) {
				s.rest()
				s.disks[1].off = true
				s.run(10 * time.Second)
				c.change(s)
				s.awaitWhole(c.replicas)
			})
		})
	}
}

// TestRepeatedWaits: none is long enough alone. The slower disk gives way, unless the other is slow too.
func TestRepeatedWaits(t *testing.T) {
	inSite(t, "ab", func(_ *testing.T, s *site) {
		a, b := s.disks[0], s.disks[1]
		s.waited = 1900 * time.Millisecond
		a.disk.SyncP99, b.disk.SyncP99 = s.waited, s.waited
		s.run(time.Minute)
		s.wantQuiet()
		b.disk.SyncP99 = time.Millisecond
		s.awaitAlone(b, 2*time.Second)
	})
}

// TestSurvivorUnheard: lost heartbeats are urgent only when the other replica fails too.
func TestSurvivorUnheard(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		s.disks[1].unheard = true
		s.run(10 * time.Second)
		if s.Copysets.SurvivorUnheard() {
			t.Error("urgent although both replicas work")
		}
		s.disks[0].diskError = "input/output error"
		s.await("urgency", 2*time.Second, s.Copysets.SurvivorUnheard)
	})
}

// TestTakeoverDoesNotSplit: a has the only current replica of one copyset. Nothing that may pass costs it the other.
func TestTakeoverDoesNotSplit(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*site, *modelDisk){
		"isolated":    func(_ *site, d *modelDisk) { d.unheard, d.cut = true, true },
		"stall":       func(_ *site, d *modelDisk) { d.disk.Stalled = 2 * time.Second },
		"stop":        func(s *site, d *modelDisk) { s.stop(d) },
		"maintenance": func(s *site, d *modelDisk) { s.maintain(d) },
	} {
		t.Run(name, func(t *testing.T) {
			inSite(t, "ab", func(t *testing.T, s *site) {
				a, b := s.disks[0], s.disks[1]
				s.stop(b)
				late := s.Copysets.Members()[0].ID
				b.replicas[late].behind, b.off = true, false
				s.await("half of the return", 5*time.Second, func() bool {
					return s.all(func(r *placement.Copyset) bool { return (len(r.Current()) == 1) == (r.ID == late) })
				})

				before := s.takeovers
				fault(s, a)
				s.run(30 * time.Second)
				if s.takeovers != before {
					t.Fatalf("the copysets are split:\n%s", s.describe())
				}
				a.repair()
				s.maintain()
				s.parted = true
				s.awaitAlone(a, 2*partitionMax)
			})
		})
	}
}

package topology_test

import (
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// maintain puts exactly these chunkservers into maintenance.
func (s *site) maintain(disks ...*modelDisk) {
	ids := map[layout.ChunkserverID]bool{}
	for _, d := range disks {
		ids[d.id] = true
	}
	s.SetPlanned(topology.Planned{Maintenance: ids, Expected: ids})
}

// repair ends the faults of a chunkserver.
func (d *modelDisk) repair() {
	*d = modelDisk{id: d.id, zone: d.zone, replicas: d.replicas, run: d.run, revision: d.revision, lost: d.lost}
}

// TestTakeover: each fault of either replica leads to a takeover in time, and the replica returns without being copied again.
func TestTakeover(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name  string
		limit time.Duration
		fault func(*site, *modelDisk)
	}{
		{"dead", 7 * time.Second, func(_ *site, d *modelDisk) { d.off = true }},
		{"isolated", 7 * time.Second, func(_ *site, d *modelDisk) { d.unheard, d.cut = true, true }},
		{"failed disk", 2500 * time.Millisecond, func(_ *site, d *modelDisk) { d.diskError = "input/output error" }},
		{"stalled disk", 7 * time.Second, func(_ *site, d *modelDisk) { d.disk.Stalled = 2 * time.Second }},
		{"failing replica", 4 * time.Second, func(_ *site, d *modelDisk) { d.replicaError = "no space" }},
		{"maintenance", 3 * time.Second, func(s *site, d *modelDisk) { s.maintain(d) }},
		{"maintenance, and the leader stays", 4 * time.Second, func(s *site, d *modelDisk) {
			d.deaf = true
			s.maintain(d)
		}},
		{"maintenance in a partition", 3 * time.Second, func(s *site, d *modelDisk) {
			d.cut = true
			s.run(2 * time.Second)
			s.maintain(d)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			inSite(t, "ab", func(t *testing.T, s *site) {
				for i, d := range s.disks {
					c.fault(s, d)
					began := s.now
					s.awaitAlone(s.disks[1-i], c.limit)
					s.run(5 * time.Second)
					since := time.UnixMilli(s.Copysets.Members()[0].Pair.OneCopyUnixMs)
					if !s.alone(s.disks[1-i]) || since.Before(began) || since.After(began.Add(c.limit)) {
						t.Fatalf("one copy since %v, after a fault at %v:\n%s", since, began, s.describe())
					}

					d.repair()
					s.maintain()
					s.awaitWhole(2)
					s.run(5 * time.Second)
				}
				if s.takeovers != 4 || s.created != 0 {
					t.Errorf("%d takeovers and %d new replicas, want 4 and 0", s.takeovers, s.created)
				}
			})
		})
	}
}

func TestNoTakeover(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(s *site, a, b *modelDisk){
		"a port is down for 3 s": func(s *site, _, b *modelDisk) {
			b.unheard, b.cut = true, true
			s.run(4 * time.Second) // until the next probe
			b.cut = false
			s.run(3 * time.Second) // until TCP retransmits
		},
		"only the heartbeats are lost": func(s *site, _, b *modelDisk) {
			b.unheard = true
			s.run(30 * time.Second)
		},
		"a new metaserver hears one late": func(s *site, _, b *modelDisk) {
			s.failover()
			b.off = true
			s.run(5 * time.Second)
		},
		"both boot": func(s *site, a, b *modelDisk) {
			a.off, b.off = true, true
			s.run(30 * time.Second)
			a.off = false
			s.run(5 * time.Second)
		},
		"both stop": func(s *site, a, b *modelDisk) {
			a.leaving = true
			s.beat(a, false)
			s.stop(b)
			s.run(time.Second)
			s.stop(a)
			s.run(10 * time.Second)
			a.off = false
			s.run(3 * time.Second)
		},
		"shutdown": func(s *site, a, b *modelDisk) {
			s.SetPlanned(topology.Planned{Shutdown: true})
			waited := s.stop(a)
			s.run(10 * time.Second)
			if waited += s.stop(b); waited > 0 {
				s.t.Errorf("the stops waited for %v", waited)
			}
		},
		"both disks stall": func(s *site, a, b *modelDisk) {
			b.disk.Stalled = 2 * time.Second
			s.beat(b, false)
			s.run(400 * time.Millisecond)
			a.disk.Stalled = 2 * time.Second
			s.run(28 * time.Second)
			a.diskError, b.diskError = "not responding", "not responding"
			s.run(5 * time.Second)
			a.repair()
			s.run(time.Second)
		},
		"both disks are very slow": func(s *site, a, b *modelDisk) {
			a.disk.SyncP99 = 2 * time.Second
			b.disk.Stalled = 3 * time.Second
			s.run(10 * time.Second)
		},
		"a busy disk": func(s *site, _, b *modelDisk) {
			b.disk = placement.Disk{Syncs: 5, SyncP50: time.Second, SyncP99: 1900 * time.Millisecond}
			s.run(30 * time.Second)
		},
		"an error passes": func(s *site, _, b *modelDisk) {
			b.replicaError = "no space"
			s.run(1900 * time.Millisecond)
		},
		"the link between them is down for 3 s, twice": func(s *site, _, b *modelDisk) {
			for range 2 {
				b.cut = true
				s.run(5 * time.Second) // until the streams are replaced
				b.cut = false
				s.run(5 * time.Second)
			}
		},
		"a restart, and the link returns a moment later": func(s *site, _, b *modelDisk) {
			b.off, b.cut = true, true
			b.run++
			s.run(5 * time.Second)
			b.off = false
			s.run(2 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inSite(t, "ab", func(_ *testing.T, s *site) {
				event(s, s.disks[0], s.disks[1])
				s.disks[0].repair()
				s.disks[1].repair()
				s.run(10 * time.Second)
				s.wantQuiet()
				s.awaitWhole(2)
			})
		})
	}
}

// TestSilentPartner: a chunkserver that only answers probes gives way when hosts wait for it.
func TestSilentPartner(t *testing.T) {
	inSite(t, "ab", func(_ *testing.T, s *site) {
		s.disks[1].unheard = true
		s.run(10 * time.Second)
		s.disks[1].replicaError = "stopped"
		s.run(5 * time.Second)
		s.wantQuiet()
		s.awaitAlone(s.disks[0], 2*time.Second)
	})
}

func TestPlannedStop(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		for i, d := range s.disks {
			if waited := s.stop(d); waited == 0 || waited >= 3*time.Second || !s.alone(s.disks[1-i]) {
				t.Fatalf("the stop waited for %v:\n%s", waited, s.describe())
			}
			if s.step(); !s.commits() {
				t.Error("the stop paused the writes")
			}
			s.run(3 * time.Second)
			if interval := s.disks[1-i].reply.Interval; interval != time.Second {
				t.Errorf("heartbeats every %v while nothing changes", interval)
			}
			d.off = false
			s.await("return", 2*time.Second, func() bool { return s.all(func(r *placement.Copyset) bool { return len(r.Current()) == 2 }) })
		}

		s.stop(s.disks[0])
		if waited := s.stop(s.disks[1]); waited > 0 {
			t.Errorf("the only voter waited for %v", waited)
		}
	})
}

// TestAllTakeoversInOneReply: the limit of other orders does not apply.
func TestAllTakeoversInOneReply(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		const copysets = 300
		s := newSite(t, "ab", copysets)
		s.disks[1].diskError = "input/output error"
		s.await("takeover", 3*time.Second, func() bool { return s.takeovers > 0 })
		if s.takeovers != copysets {
			t.Errorf("%d takeovers in the first reply, want %d", s.takeovers, copysets)
		}
	})
}

// TestTakeoverIsNeverWithdrawn: the next metaserver repeats the order, although its reason has gone.
func TestTakeoverIsNeverWithdrawn(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		a, b := s.disks[0], s.disks[1]
		a.deaf, b.off = true, true
		s.await("order", 8*time.Second, func() bool { return s.all((*placement.Copyset).TakeoverOrdered) })
		a.off, b.off = true, false
		s.failover()
		s.run(20 * time.Second)
		if s.takeovers != 0 {
			t.Fatal("the other replica took over")
		}

		a.repair()
		s.awaitWhole(2)
		if s.takeovers != 2 {
			t.Errorf("%d takeovers, want 2", s.takeovers)
		}
	})
}

// TestFlappingDisk: a disk that keeps stalling causes one takeover.
func TestFlappingDisk(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		for range 5 {
			s.disks[1].disk.Stalled = 2 * time.Second
			s.run(7 * time.Second)
			s.disks[1].repair()
			s.run(3 * time.Second)
		}
		s.awaitWhole(2)
		if s.takeovers != 2 {
			t.Errorf("%d takeovers in two copysets", s.takeovers)
		}
	})
}

// TestDeposedLeader: gateways are not sent to a former leader that has yet to learn of the takeover.
func TestDeposedLeader(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		a, b := s.disks[0], s.disks[1]
		b.off = true
		s.awaitAlone(a, 7*time.Second)
		s.stop(a)
		for _, r := range b.replicas {
			r.Leader = true
		}
		s.beat(b, false)
		for _, c := range s.View().Copysets {
			if c.LeaderOn != 0 {
				t.Errorf("chunkserver %d counts as the leader", c.LeaderOn)
			}
		}
	})
}

func TestTwoDigestsDiffer(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		a, b := s.disks[0], s.disks[1]
		a.digest, b.digest = 1, 2
		s.run(3 * time.Second)
		s.maintain(b)
		s.awaitAlone(a, 3*time.Second)
		s.run(3 * time.Second)
		undecided := func(c topology.Copyset) bool { return c.Verdict.Differ && len(c.Verdict.Odd) == 0 }
		if all := s.View().Copysets; b.replicaError != "" || len(slices.DeleteFunc(all, undecided)) > 0 {
			t.Errorf("error %q, verdict %+v", b.replicaError, s.View().Copysets[0].Verdict)
		}
	})
}

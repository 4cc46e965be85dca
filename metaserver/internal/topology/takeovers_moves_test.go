package topology_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

// awaitEmpty waits until a chunkserver is a member of no copyset, and all have two replicas.
func (s *site) awaitEmpty(d *modelDisk) {
	s.t.Helper()
	s.await("move", 2*time.Minute, func() bool { return s.all(func(r *placement.Copyset) bool { return !r.Holds(d.id) }) })
	s.awaitWhole(2)
}

func (s *site) drain(d *modelDisk, cancel bool) {
	s.t.Helper()
	s.check(s.Chunkservers.Drain(s.t.Context(), d.id, cancel))
}

// TestAbsentLearner: it counts as an unavailable replica, and is rebuilt after recover-after.
func TestAbsentLearner(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		a, b := s.disks[0], s.disks[1]
		b.off = true
		s.awaitAlone(a, 7*time.Second)
		for _, want := range []placement.Blocker{placement.NoZone, placement.Waiting} {
			all := placement.Violations(s.View().Placement)
			if len(all) != 2 || all[0].Rule != placement.RuleReplicas || all[0].Chunkserver != b.id || all[0].Blocker != want {
				t.Fatalf("want %v: %+v", want, all)
			}
			s.add("b")
			s.run(time.Second)
		}

		s.run(siteRecoverAfter - 11*time.Second)
		if !s.all(func(r *placement.Copyset) bool { return r.Op == nil }) {
			t.Fatalf("a rebuild has begun before recover-after:\n%s", s.describe())
		}
		s.awaitEmpty(b)
		b.off = false
		s.await("deletion", 5*time.Second, func() bool { return len(b.replicas) == 0 })
	})
}

// TestLearnerCatchesUp: its catch-up shows, and is not interrupted however long it takes.
func TestLearnerCatchesUp(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		a, b := s.disks[0], s.disks[1]
		b.off = true
		s.awaitAlone(a, 7*time.Second)
		b.off, b.behind = false, true
		s.run(2 * siteRecoverAfter)
		for _, c := range s.View().Copysets {
			if len(c.CatchUps) != 1 || c.CatchUps[0].Chunkserver != b.id {
				t.Errorf("catch-ups: %+v", c.CatchUps)
			}
		}

		b.behind = false
		s.awaitWhole(2)
		if s.created != 0 {
			t.Errorf("%d new replicas", s.created)
		}
	})
}

// TestMoveWithTwoReplicas: writes continue, and one copy is current for only a few heartbeats.
func TestMoveWithTwoReplicas(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]func(*site, *modelDisk){
		"drain": func(s *site, d *modelDisk) { s.drain(d, false) },
		"zone": func(s *site, d *modelDisk) {
			must(s.Chunkservers.Register(s.t.Context(), s.registration(int(d.id), "b")))(s.t)
		},
		"pool": func(s *site, d *modelDisk) {
			r := s.registration(int(d.id), "a")
			r.Pool = "other"
			must(s.Chunkservers.Register(s.t.Context(), r))(s.t)
		},
		"rebalance": func(s *site, _ *modelDisk) {
			s.options.Limits.Balance = true
			s.failover()
		},
	} {
		t.Run(name, func(t *testing.T) {
			inSite(t, "ab", func(t *testing.T, s *site) {
				c := s.add("a")
				c.behind = true
				begin(s, s.disks[0])
				s.run(10 * time.Second)
				s.wantQuiet()

				c.behind = false
				var oneCopy time.Duration
				for range 10 * time.Second / siteStep {
					if s.step(); !s.commits() {
						t.Fatalf("the writes have paused:\n%s", s.describe())
					}
					if !s.all(func(r *placement.Copyset) bool { return len(r.Current()) == 2 }) {
						oneCopy += siteStep
					}
				}
				s.awaitWhole(2)
				if s.takeovers == 0 || s.takeovers > 2 || oneCopy > 2*time.Second || len(placement.Violations(s.View().Placement)) > 0 {
					t.Errorf("%d takeovers, and one copy for %v:\n%s", s.takeovers, oneCopy, s.describe())
				}
			})
		})
	}
}

// TestFaultDuringMove: whichever of the three replicas is away for a while, no other is copied.
func TestFaultDuringMove(t *testing.T) {
	t.Parallel()
	for i, name := range []string{"old", "staying", "new"} {
		t.Run(name, func(t *testing.T) {
			inSite(t, "ab", func(t *testing.T, s *site) {
				c := s.add("a")
				c.behind = true
				s.drain(s.disks[0], false)
				s.run(3 * time.Second)
				created := s.created

				s.disks[i].off = true
				s.run(10 * time.Second)
				s.disks[i].run++
				if s.disks[i].off = false; i == 0 { // it votes again while the copy takes long
					s.await("return", 5*time.Second, func() bool { return s.all(func(r *placement.Copyset) bool { return len(r.Current()) == 2 }) })
				}
				c.behind = false
				s.awaitEmpty(s.disks[0])
				if s.created != created {
					t.Errorf("%d further replicas", s.created-created)
				}
			})
		})
	}
}

// TestDrainOfOnlyCopy: a disk can be replaced while the other machine is away, whose replicas stay.
func TestDrainOfOnlyCopy(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		a, b := s.disks[0], s.disks[1]
		b.off = true
		s.awaitAlone(a, 7*time.Second)
		c := s.add("a")
		s.drain(a, false)
		s.await("move", 10*time.Second, func() bool { return len(a.replicas) == 0 && s.alone(c) })
		b.off = false
		s.awaitWhole(2)
		if s.created != 2 {
			t.Errorf("%d new replicas, want 2", s.created)
		}
	})
}

// TestReplacementInPlace: with only two disks, a replica is replaced on its own.
func TestReplacementInPlace(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		r := s.View().Copysets[0].Record
		for _, p := range r.Peers {
			s.check(s.Copysets.ReplacePeer(t.Context(), r.ID, p.ID, 0))
			s.awaitWhole(2)
		}

		delete(s.disks[1].replicas, r.ID)
		s.run(4 * time.Second)
		if !s.commits() {
			t.Error("no takeover from a missing replica")
		}
		s.awaitWhole(2)
		if s.created != 3 {
			t.Errorf("%d new replicas, want 3", s.created)
		}
	})
}

// TestNewDiskInOldPlace: it gets the replicas without the wait for recover-after.
func TestNewDiskInOldPlace(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		s.disks[1].off = true
		r := s.registration(2, "b")
		r.UUID = [16]byte{99}
		id := must(s.Chunkservers.Register(t.Context(), r))(t)
		s.disks = append(s.disks, newModelDisk(id, s.zones["b"]))
		s.run(12 * time.Second)
		if !s.all(func(r *placement.Copyset) bool { return r.Holds(id) && len(r.Current()) == 2 }) {
			t.Error(s.describe())
		}
	})
}

// TestCountChanges changes between one, two and three replicas, and back after each possible number of steps.
func TestCountChanges(t *testing.T) {
	t.Parallel()
	for _, c := range [][2]int{{2, 1}, {2, 3}, {1, 2}, {3, 2}, {1, 3}, {3, 1}} {
		t.Run(fmt.Sprint(c[0], " to ", c[1]), func(t *testing.T) {
			inSite(t, "abc", func(_ *testing.T, s *site) {
				for delay := time.Duration(0); delay <= 4*time.Second; delay += siteStep {
					s.setReplicas(c[0])
					s.awaitWhole(c[0])
					s.setReplicas(c[1])
					s.run(delay)
				}
				s.awaitWhole(c[1])
			})
		})
	}
}

// TestOneReplicaWhileAway: the absent replica is the one that is removed.
func TestOneReplicaWhileAway(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		s.disks[0].off = true
		s.awaitAlone(s.disks[1], 7*time.Second)
		s.setReplicas(1)
		s.awaitWhole(1)
	})
}

// TestRandomFaultsWithTwoReplicas: no acknowledged write is lost, and the pool is whole after the faults have ended.
func TestRandomFaultsWithTwoReplicas(t *testing.T) {
	t.Parallel()
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inSite(t, "abca", func(_ *testing.T, s *site) {
				rnd := rand.New(rand.NewPCG(seed, 0))
				restore := s.backUp()
				for range 60 {
					switch d := s.disks[rnd.IntN(len(s.disks))]; rnd.IntN(14) {
					case 0:
						d.off = true
					case 1:
						d.cut = true
					case 2:
						d.disk.Stalled = 2 * time.Second
					case 3:
						d.behind = true
					case 4:
						s.maintain(d)
					case 5:
						s.drain(d, rnd.IntN(2) == 0)
					case 6:
						s.setReplicas(min(1+rnd.IntN(4), 2+rnd.IntN(2)))
					case 7:
						s.failover()
					case 8:
						restore()
						restore = s.backUp()
					default:
						d.repair()
					}
					s.run(time.Duration(rnd.ExpFloat64() * float64(3*time.Second)))
				}

				s.maintain()
				for _, d := range s.disks {
					d.repair()
					s.drain(d, true)
				}
				s.run(5 * time.Second)
				s.setReplicas(2)
				s.awaitWhole(2)
			})
		})
	}
}

// TestNoHandOverToDead: a chunkserver counts as up for some seconds after it has died. A takeover is never withdrawn, so a planned
// one must not choose it then.
func TestNoHandOverToDead(t *testing.T) {
	t.Parallel()
	for name, plan := range map[string]func(s *site, leaves, spare *modelDisk){
		"move":        func(_ *site, _, spare *modelDisk) { spare.behind = false },
		"maintenance": func(s *site, leaves, _ *modelDisk) { s.maintain(leaves) },
		"restart": func(s *site, leaves, _ *modelDisk) {
			s.stop(leaves)
			leaves.off = false
		},
	} {
		for dead := range 2 { // the leader, and the follower
			t.Run(fmt.Sprint(name, "/", dead), func(t *testing.T) {
				inSite(t, "ab", func(_ *testing.T, s *site) {
					leaves := s.disks[1-dead]
					spare := s.add([]string{"b", "a"}[dead])
					spare.behind = true
					s.drain(leaves, false)
					s.run(3 * time.Second)

					s.disks[dead].off = true
					s.run(time.Second)
					plan(s, leaves, spare)
					s.await("writes", 15*time.Second, s.commits)
				})
			})
		}
	}
}

package topology_test

import (
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// remains judges the first copyset as if the chunkservers were lost.
func (s *site) remains(lost ...layout.ChunkserverID) *placement.Remains {
	v := s.View()
	loss := v.Salvage.Loss
	loss.Lost = lost
	return new(loss.Remains(v.Placement, v.Copysets[0].CopysetState))
}

// salvage gives up a chunkserver, and salvages all copysets.
func (s *site) salvage(lost *modelDisk) {
	s.t.Helper()
	ctx := s.t.Context()
	s.lossy = true
	s.check(s.Salvages.Begin(ctx, []layout.ChunkserverID{lost.id}, s.CopysetIDs(), nil))
	s.await("end of the salvage", 10*time.Second, func() bool {
		must(s.Salvages.Choose(ctx, func([]*placement.SalvageOrder) {}))(s.t)
		_, open := s.Salvages.Progress()
		s.check(s.Salvages.Finish(ctx, open))
		return s.Salvages.Run() == nil
	})
}

// acceptAsNewest registers a chunkserver whose directory has the file NEWEST.
func (s *site) acceptAsNewest(d *modelDisk, zone string) {
	r := s.registration(int(d.id), zone)
	r.Newest = true
	must(s.Chunkservers.Register(s.t.Context(), r))(s.t)
}

// wantWaiting runs the site beyond recover-after, and checks that nothing is written, taken over or copied.
func (s *site) wantWaiting() {
	s.t.Helper()
	began, takeovers, created := s.now, s.takeovers, s.created
	s.run(siteRecoverAfter + 10*time.Second)
	waits := s.all(func(r *placement.Copyset) bool {
		return !s.written[r.ID].After(began) && r.Op == nil && len(r.Peers) == 2
	})
	if !waits || s.takeovers != takeovers || s.created != created {
		s.t.Fatalf("the copysets do not wait:\n%s", s.describe())
	}
}

func TestOnlyOutdatedReplicaIsLeft(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		a, b := s.disks[0], s.disks[1]
		b.off = true
		s.run(5500 * time.Millisecond)
		if s.remains(b.id).Hopeless {
			t.Error("a current replica needs a salvage")
		}
		s.awaitAlone(a, 2*time.Second)
		since := s.View().Copysets[0].Record.Pair.OneCopyUnixMs
		a.off, b.off = true, false
		s.add("a")
		s.wantWaiting()
		if r := s.remains(a.id); !r.Ready() || r.Survivors[0].Chunkserver != b.id || r.OutdatedUnixMs != since {
			t.Fatalf("%+v, want writes lost since %d", r, since)
		}

		s.salvage(a)
		s.awaitWhole(2)
	})
}

// TestRestoreMissesTakeover: the restored record lists both replicas, and only the outdated one runs.
func TestRestoreMissesTakeover(t *testing.T) {
	inSite(t, "ab", func(_ *testing.T, s *site) {
		a, b := s.disks[0], s.disks[1]
		restore := s.backUp()
		b.off = true
		s.awaitAlone(a, 7*time.Second)
		a.off, b.off = true, false
		restore()
		s.wantWaiting()
		a.off = false
		s.awaitWhole(2)

		a.off = true
		s.awaitAlone(b, 7*time.Second)
	})
}

// TestRestoreOfOrderedTakeover: the order in the backup is not sent.
func TestRestoreOfOrderedTakeover(t *testing.T) {
	inSite(t, "ab", func(_ *testing.T, s *site) {
		a, b := s.disks[0], s.disks[1]
		a.deaf, b.off = true, true
		s.await("order", 8*time.Second, func() bool { return s.all((*placement.Copyset).TakeoverOrdered) })
		s.backUp()()
		a.deaf = false
		s.wantWaiting()
	})
}

// TestRestoreOfThreeReplicas: the reports alone show that the rules apply, so the absent replica stays.
func TestRestoreOfThreeReplicas(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		c := s.add("c")
		s.setReplicas(3)
		s.awaitWhole(3)
		restore := s.backUp()
		s.drain(c, false)
		s.setReplicas(2)
		s.awaitEmpty(c)
		s.disks[1].off = true
		s.awaitAlone(s.disks[0], 7*time.Second)

		restore()
		s.awaitAlone(s.disks[0], 3*time.Second)
		s.run(10 * time.Second)
		if !s.alone(s.disks[0]) {
			t.Error(s.describe())
		}
	})
}

func TestNewestIsNotCurrent(t *testing.T) {
	inSite(t, "ab", func(_ *testing.T, s *site) {
		a, b := s.disks[0], s.disks[1]
		a.off = true
		s.acceptAsNewest(b, "b")
		s.wantWaiting()
		a.off = false
		s.awaitWhole(2)
	})
}

// TestNewestOnlyVoter: the learner may have entries that the voter has lost, so it is copied again.
func TestNewestOnlyVoter(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		a, b := s.disks[0], s.disks[1]
		s.maintain(b)
		s.awaitAlone(a, 3*time.Second)
		s.acceptAsNewest(a, "a")
		s.maintain()
		s.awaitWhole(2)
		if s.created != 2 {
			t.Errorf("%d new replicas, want 2", s.created)
		}
	})
}

// TestNewestLacksMembership: both disks have lost a takeover or a return that the record has. The record follows them, or the
// copysets would get no orders any more.
func TestNewestLacksMembership(t *testing.T) {
	t.Parallel()
	for _, lost := range []string{"takeover", "return"} {
		t.Run(lost, func(t *testing.T) {
			inSite(t, "ab", func(_ *testing.T, s *site) {
				a, b := s.disks[0], s.disks[1]
				synced := map[*modelReplica]modelReplica{}
				sync := func() {
					for id := range a.replicas {
						synced[a.replicas[id]], synced[b.replicas[id]] = *a.replicas[id], *b.replicas[id]
					}
				}
				sync()
				s.maintain(b)
				s.awaitAlone(a, 3*time.Second)
				if lost == "return" {
					sync()
					s.maintain()
					s.awaitWhole(2)
				}

				for r, old := range synced {
					*r = old
				}
				clear(s.acknowledged)
				s.maintain()
				s.acceptAsNewest(a, "a")
				s.acceptAsNewest(b, "b")
				s.awaitWhole(2)
				a.off = true
				s.awaitAlone(b, 7*time.Second)
			})
		})
	}
}

// TestTwoHistories: nothing is ordered until a salvage gives up either of them, also while one is stopped.
func TestTwoHistories(t *testing.T) {
	t.Parallel()
	for i, name := range []string{"first", "second"} {
		t.Run(name, func(t *testing.T) {
			inSite(t, "ab", func(t *testing.T, s *site) {
				s.disks[1].off = true
				s.awaitAlone(s.disks[0], 7*time.Second)
				s.lossy = true
				for _, r := range s.disks[1].replicas {
					r.takeOver(1)
				}
				s.disks[1].off = false
				s.run(2 * time.Second)
				s.check(s.Salvages.Begin(t.Context(), nil, s.Salvages.Diverged(), nil))
				if r := s.remains(); !r.Hopeless || r.Ready() {
					t.Fatalf("while both run: %+v", r)
				}

				lost, kept := s.disks[i], s.disks[1-i]
				lost.off = true
				s.add("c")
				s.failover()
				for range (siteRecoverAfter + 10*time.Second) / siteStep {
					s.step()
					_, open := s.Salvages.Progress()
					diverged := s.View().Copysets[0].Diverged()
					if len(open)+len(kept.reply.Orders) > 0 || !diverged || s.remains().Ready() {
						t.Fatalf("orders %v, open %v:\n%s", kept.reply.Orders, open, s.describe())
					}
				}

				s.salvage(lost)
				s.awaitWhole(2)
				if slices.ContainsFunc(s.Copysets.Members(), func(r *placement.Copyset) bool { return !r.Holds(kept.id) }) {
					t.Error(s.describe())
				}
			})
		})
	}
}

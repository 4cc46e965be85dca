package topology_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

// partitionMax limits the time from a cut link to the takeover.
const partitionMax = 7 * time.Second

// TestPartitionWinner cuts the link between two zones with two disks each. One zone must get all copysets, and keep its gateway.
func TestPartitionWinner(t *testing.T) {
	t.Parallel()
	for name, favor := range map[string]func(s *site, winner, loser *modelZone){
		"it has the only current copies of a disk": func(s *site, winner, loser *modelZone) {
			loser.hosts = 5
			winner.smallOnly = true
			s.stop(s.diskIn(loser))
		},
		"it has the only hosts": func(_ *site, winner, _ *modelZone) {
			winner.hosts = 1
			winner.smallOnly = true
		},
		"the other loses large packets": func(_ *site, winner, loser *modelZone) {
			winner.hosts, loser.hosts = 1, 5
			loser.smallOnly = true
		},
		"it has more hosts": func(_ *site, winner, loser *modelZone) { winner.hosts, loser.hosts = 2, 1 },
	} {
		for n, zones := range []string{"ab", "ba"} {
			t.Run(fmt.Sprint(name, "/", n), func(t *testing.T) {
				inSite(t, "abab", func(t *testing.T, s *site) {
					winner, loser := s.zones[zones[:1]], s.zones[zones[1:]]
					favor(s, winner, loser)
					s.run(2 * time.Second)
					s.parted = true
					s.await("takeover", partitionMax, func() bool {
						if _, cut := s.View().Links.CutOff[winner.gateway]; cut {
							t.Fatal("the winner's gateway is cut off")
						}
						return s.wonBy(winner)
					})
					s.run(10 * time.Second)
					if !s.wonBy(winner) || !s.View().Links.CutOff[loser.gateway] {
						t.Fatalf("the gateways that are cut off: %v\n%s", s.View().Links.CutOff, s.describe())
					}
				})
			})
		}
	}
}

// TestPartitionKeepsWinner: a disk that applies its takeovers late, a new metaserver and hosts that move do not divide the copysets.
func TestPartitionKeepsWinner(t *testing.T) {
	inSite(t, "abab", func(_ *testing.T, s *site) {
		a, b := s.zones["a"], s.zones["b"]
		b.hosts = 1
		late := s.diskIn(b)
		s.parted = true
		s.run(4 * time.Second)
		late.run++ // its links begin again
		s.await("a first takeover", partitionMax, func() bool { return s.takeovers > 0 })
		if s.wonBy(b) {
			t.Fatal("all copysets were taken over at once")
		}

		a.hosts, b.hosts = 5, 0
		s.failover()
		s.await("the other takeovers", 2*partitionMax, func() bool { return s.wonBy(b) })
	})
}

// TestPartitionOfThreeZones: a zone that reaches neither of the others loses, because no gateway could reach all copysets otherwise.
func TestPartitionOfThreeZones(t *testing.T) {
	inSite(t, "abc", func(_ *testing.T, s *site) {
		lonely := s.disks[0]
		lonely.cut = true
		s.await("takeovers by the other zones", partitionMax, func() bool {
			return s.commits() && s.all(func(r *placement.Copyset) bool {
				return !slices.ContainsFunc(r.Current(), func(p placement.Peer) bool { return p.Chunkserver == lonely.id })
			})
		})
	})
}

// TestPartitionDuringReturn: a replica that votes but is not current yet cannot win.
func TestPartitionDuringReturn(t *testing.T) {
	inSite(t, "ab", func(_ *testing.T, s *site) {
		s.zones["b"].hosts = 1
		s.stop(s.disks[1])
		s.disks[1].off = false
		s.await("a promotion", 5*time.Second, func() bool {
			return s.all(func(r *placement.Copyset) bool { _, two := r.TwoVoters(); return two && len(r.Current()) == 1 })
		})
		s.disks[0].deaf = true // the confirmation is lost
		for _, r := range s.disks[1].replicas {
			r.Confirmed = 0
		}
		s.parted = true
		s.run(time.Second)
		s.disks[0].deaf = false
		s.awaitAlone(s.disks[0], partitionMax)
	})
}

// TestRest: the time for which a replica has to work before it votes again.
func TestRest(t *testing.T) {
	t.Parallel()
	const second = time.Second
	crash := func(s *site, d *modelDisk) {
		d.off = true
		d.run++
	}
	for name, c := range map[string]struct {
		fault func(*site, *modelDisk)
		rests []time.Duration
	}{
		"link": {
			func(s *site, _ *modelDisk) { s.parted = true },
			[]time.Duration{30 * second, time.Minute, 2 * time.Minute, 4 * time.Minute, 8 * time.Minute, 8 * time.Minute},
		},
		"disk":         {func(_ *site, d *modelDisk) { d.disk.Stalled = 2 * second }, []time.Duration{30 * second, time.Minute}},
		"crash":        {crash, []time.Duration{0, 30 * second, time.Minute}},
		"planned stop": {func(s *site, d *modelDisk) { s.stop(d) }, []time.Duration{0, 0, 0}},
		"maintenance":  {func(s *site, d *modelDisk) { s.maintain(d) }, []time.Duration{0, 0, 0}},
		"rare crash": {func(s *site, d *modelDisk) {
			s.run(31 * time.Minute)
			crash(s, d)
		}, []time.Duration{0, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			inSite(t, "ab", func(t *testing.T, s *site) {
				for n, rest := range c.rests {
					c.fault(s, s.disks[1])
					s.awaitAlone(s.disks[0], 8*second)
					s.run(10 * second)
					s.parted = false
					s.disks[1].repair()
					s.maintain()
					repaired := s.now
					s.await("return", rest+3*second, s.bothCurrent)
					if took := s.now.Sub(repaired); took < rest-second {
						t.Fatalf("after fault %d, the replica votes again after %v, want %v", n+1, took, rest)
					}
					s.run(5 * second)
				}
			})
		})
	}
}

// TestFlappingLink causes one takeover, however long it lasts. The rest ends early if the only voter has to leave.
func TestFlappingLink(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		for range 10 {
			s.parted = true
			s.run(8 * time.Second)
			s.parted = false
			s.run(15 * time.Second)
		}
		if want := len(s.Copysets.Members()); s.takeovers != want {
			t.Fatalf("%d takeovers, want %d", s.takeovers, want)
		}
		s.maintain(s.disks[0])
		s.awaitAlone(s.disks[1], 5*time.Second)
	})
}

// bothCurrent reports whether all copysets have two current replicas.
func (s *site) bothCurrent() bool {
	return s.all(func(r *placement.Copyset) bool { return len(r.Current()) == 2 })
}

// diskIn returns the first disk of a zone.
func (s *site) diskIn(z *modelZone) *modelDisk {
	for _, d := range s.disks {
		if d.zone == z {
			return d
		}
	}
	return nil
}

// wonBy reports whether all copysets commit with one replica in a zone.
func (s *site) wonBy(z *modelZone) bool {
	return s.commits() && s.all(func(r *placement.Copyset) bool {
		current := r.Current()
		return len(current) == 1 && s.disks[current[0].Chunkserver-1].zone == z
	})
}

package multiraft

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/quiesce"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// quick makes groups quiesce after one election timeout.
func quick(cfg *Config) { cfg.QuietTicks = cfg.ElectionTicks }

// hushed waits until the peers on these chunkservers have quiesced.
func (c *cluster) hushed(ids ...layout.ChunkserverID) {
	c.t.Helper()
	c.until("quiet groups", func() bool {
		for _, id := range ids {
			if g := c.group(id); g == nil || !g.node.Quiet() {
				return false
			}
		}
		return true
	})
}

// quietCluster returns three chunkservers with a quiesced copyset, whose block 0 is filled with 1.
func quietCluster(t *testing.T) (c *cluster, lead layout.ChunkserverID) {
	t.Helper()
	c = newCluster(t, 3, quick)
	c.found(1, 2, 3)
	c.leader()
	c.retry(c.command(0, 1))
	c.until("beats of all processes", func() bool {
		for id, s := range c.servers {
			if p := s.host.nodes.Liveness(); !p.Alive(id%3+1) || !p.Alive((id+1)%3+1) {
				return false
			}
		}
		return true
	})
	c.hushed(1, 2, 3)
	for id := range c.servers {
		if c.group(id).Leading() {
			lead = id
		}
	}
	return c, lead
}

// TestQuiet: a quiesced group has a leader but no lease. It stays quiesced until a read or a write wakes it.
func TestQuiet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, lead := quietCluster(t)
		g := c.group(lead)
		if g.node.LeaseEnd() != 0 || c.servers[lead].host.Quiet() != 1 {
			t.Errorf("quiet with a lease until %d", g.node.LeaseEnd())
		}
		term := g.Report().Term
		time.Sleep(3 * time.Duration(Default().ElectionTicks) * testTick)
		for id := range c.servers {
			if g := c.group(id); !g.node.Quiet() || g.Report().Term != term || g.Report().LeaderPeer != layout.PeerID(lead*10) {
				t.Errorf("on %d: %+v", id, g.Report())
			}
		}
		if _, r := c.read(lead, 0); r.Status != NotReady {
			t.Errorf("a quiet leader reads without asking anybody: %v", r)
		}
		c.mustRead(0, 1)
		c.hushed(1, 2, 3)
		if r := c.propose(lead, c.command(0, 2)); r.Status != Done || r.Outcome.Code != copyset.OK {
			t.Errorf("a write to a quiet leader: %v", r)
		}
		c.mustRead(0, 2)
		if now := g.Report().Term; now != term {
			t.Errorf("term %d after %d: to wake is no election", now, term)
		}
		c.equal(1, 2, 3)
	})
}

// TestQuietIsUsed: a group that serves reads does not quiesce.
func TestQuietIsUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := quietCluster(t)
		c.mustRead(0, 1)
		for end := time.Now().Add(30 * testTick); time.Now().Before(end); time.Sleep(testTick / 4) {
			if _, r := c.read(lead, 0); !served(r) {
				t.Fatalf("a read: %v", r)
			}
		}
	})
}

// TestQuietLeaderLost: the followers of a quiesced group notice that the leader's process has stopped.
func TestQuietLeaderLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := quietCluster(t)
		c.halt(lead)
		begin := time.Now()
		c.leader(lead)
		if d := time.Since(begin); d > 40*testTick {
			t.Errorf("a new leader took %v, that is more than 40 ticks", d)
		}
		c.mustRead(0, 1)
		c.retry(c.command(0, 2))
		c.start(lead)
		c.equal(1, 2, 3)
		c.hushed(1, 2, 3)
	})
}

// TestQuietLeaderLostByTurns: one follower notices that the leader's process has stopped and campaigns, but the other has not
// noticed yet and ignores it. Once the second follower notices too, it must not keep waiting for the old leader.
func TestQuietLeaderLostByTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tick = 3 * testTick
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.QuietTicks = cfg.ElectionTicks
			cfg.Tick = tick
		})
		c.found(1, 2, 3)
		c.leader()
		c.retry(c.command(0, 1))
		c.hushed(1, 2, 3)
		lead := c.group(1).Members().Chunkservers[c.group(1).Report().LeaderPeer]
		first := lead%3 + 1
		second := (lead+1)%3 + 1
		pulse := c.servers[second].host.nodes.Liveness()
		own := c.servers[lead].host.nodes.Liveness().Own()
		c.halt(lead)
		c.until("the first campaigns", func() bool {
			pulse.Heard(lead, own)
			return c.group(first).Report().LeaderPeer == 0 && !c.group(second).node.Quiet()
		})
		for pulse.Alive(lead) {
			pulse.Tick()
		}
		c.servers[second].host.Rouse(lead)
		began := time.Now()
		c.until("the second forgets the leader", func() bool { return c.group(second).Report().LeaderPeer != layout.PeerID(lead*10) })
		if d := time.Since(began); d > 5*tick {
			t.Errorf("after %v, more than 5 ticks", d)
		}
		c.leader(lead)
		c.mustRead(0, 1)
	})
}

// TestQuietLeaderRestarts: the leader's process restarts before it is missed, and before it could campaign. The followers notice its
// new incarnation and wake up.
func TestQuietLeaderRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tick = 4 * testTick
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.QuietTicks = cfg.ElectionTicks
			cfg.Tick = tick
		})
		c.found(1, 2, 3)
		c.leader()
		c.hushed(1, 2, 3)
		lead := c.group(1).Members().Chunkservers[c.group(1).Report().LeaderPeer]
		began := time.Now()
		c.restart(lead)
		c.until("the others are awake", func() bool { return !c.group(lead%3+1).node.Quiet() && !c.group((lead+1)%3+1).node.Quiet() })
		d := time.Since(began)
		beat := time.Duration(Default().HeartbeatTicks) * tick
		if d > time.Duration(Default().ElectionTicks)*tick-beat {
			t.Errorf("after %v, when it would have been missed", d)
		}
		c.leader()
		c.retry(c.command(0, 1))
		c.hushed(1, 2, 3)
	})
}

// TestQuietFollowerRestarts: a restarted follower learns the commit index from a leader that had quiesced.
func TestQuietFollowerRestarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, lead := quietCluster(t)
		term := c.group(lead).Report().Term
		c.restart(lead%3 + 1)
		c.equal(1, 2, 3)
		c.hushed(1, 2, 3)
		if !c.group(lead).Leading() || c.group(lead).Report().Term != term {
			t.Error("the leader is another one")
		}
	})
}

// TestQuietLeaderIsolated: the followers elect a new leader. The old one serves no reads, and joins the new term when it wakes.
func TestQuietLeaderIsolated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, old := quietCluster(t)
		c.net.isolate(old, true)
		next := c.leader(old)
		c.until("a write elsewhere", func() bool { return c.propose(next, c.command(0, 2)).Status == Done })
		for range 20 {
			if v, r := c.read(old, 0); r.Status == Done {
				t.Fatalf("the isolated leader reads %d", v)
			}
			time.Sleep(testTick / 2)
		}
		c.net.isolate(old, false)
		c.mustRead(0, 2)
		c.equal(1, 2, 3)
		c.hushed(1, 2, 3)
	})
}

// TestQuietLeaderDeaf: a follower that stops receiving the leader's messages wakes the group, but the leader and the term stay the
// same.
func TestQuietLeaderDeaf(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, lead := quietCluster(t)
		deaf := lead%3 + 1
		term := c.group(lead).Report().Term
		c.net.cut(lead, deaf, true)
		c.until("the group is awake", func() bool { return !c.group(lead).node.Quiet() && !c.group(deaf).node.Quiet() })
		time.Sleep(2 * time.Duration(Default().ElectionTicks) * testTick)
		if !c.group(lead).Leading() || c.group(lead).Report().Term != term {
			t.Error("leadership moved, although a majority hears the leader")
		}
		c.net.cut(lead, deaf, false)
		c.hushed(1, 2, 3)
	})
}

// TestQuietLeaderStops: the followers notice that a quiesced leader's peer has stopped, although its process keeps running.
func TestQuietLeaderStops(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, lead := quietCluster(t)
		c.net.setDrop(1) // the last message of the leader is lost
		if err := c.servers[lead].host.Distrust(testCopyset, layout.PeerID(lead*10)); err != nil {
			t.Fatal(err)
		}
		c.until("the peer has stopped", func() bool { return c.group(lead).node.Err() != nil })
		c.net.setDrop(0)
		c.leader(lead)
		c.mustRead(0, 1)
	})
}

// TestQuietFollowerStops: a quiesced follower's peer stops while its process keeps running. The leader wakes, and does not choose
// that peer as its successor.
func TestQuietFollowerStops(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, lead := quietCluster(t)
		c.stopFollower(lead)
		c.until("the leader is awake", func() bool { return !c.group(lead).node.Quiet() })
		c.mustRead(0, 1)
		c.yields(lead)
	})
}

// TestQuietFollowerStopsBeforeTransfer: the leader transfers its leadership right after learning that a follower has stopped, before
// any follower has responded again.
func TestQuietFollowerStopsBeforeTransfer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, lead := quietCluster(t)
		stopped := c.stopFollower(lead)
		c.servers[lead].host.receiveBeat(stopped, c.servers[stopped].host.nodes.Liveness().Own())
		c.yields(lead)
	})
}

// stopFollower stops the follower with the higher id.
func (c *cluster) stopFollower(lead layout.ChunkserverID) layout.ChunkserverID {
	c.t.Helper()
	stopped := layout.ChunkserverID(3)
	if lead == stopped {
		stopped = 2
	}
	if err := c.servers[stopped].host.Distrust(testCopyset, layout.PeerID(stopped*10)); err != nil {
		c.t.Fatal(err)
	}
	c.until("the peer has stopped", func() bool { return c.group(stopped).node.Err() != nil })
	return stopped
}

// yields makes the leader transfer its leadership, and checks that this takes at most an election timeout.
func (c *cluster) yields(lead layout.ChunkserverID) {
	c.t.Helper()
	if err := c.group(lead).Yield(c.ctx()); err != nil {
		c.t.Fatal(err)
	}
	began := time.Now()
	c.leader(lead)
	if time.Since(began) > time.Duration(Default().ElectionTicks)*testTick {
		c.t.Errorf("another one leads after %v, more than an election timeout", time.Since(began))
	}
}

// TestQuietTransfer: the first request to transfer the leadership of a quiesced group succeeds.
func TestQuietTransfer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, lead := quietCluster(t)
		if err := c.group(lead).TransferLeader(c.ctx(), layout.PeerID(lead%3+1)*10); err != nil {
			t.Fatal(err)
		}
		c.until("another leader", func() bool { return c.leader() == lead%3+1 })
		c.mustRead(0, 1)
		c.hushed(1, 2, 3)
		if err := c.group(lead%3 + 1).Yield(c.ctx()); err != nil {
			t.Fatal(err)
		}
		c.until("another leader", func() bool { return c.leader(lead%3+1) != 0 })
	})
}

// TestQuietDiskFails: a quiesced leader whose disk fails transfers its leadership immediately.
func TestQuietDiskFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := quietCluster(t)
		begin := time.Now()
		c.servers[lead].host.fail(ErrStopped)
		c.leader(lead)
		if d := time.Since(begin); d > time.Duration(Default().ElectionTicks)*testTick {
			t.Errorf("a new leader took %v, more than an election timeout", d)
		}
	})
}

// TestQuietUnderLoss: a group that quiesces and wakes while messages are lost still serves all requests.
func TestQuietUnderLoss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, quick)
		c.found(1, 2, 3)
		c.leader()
		c.net.setDrop(0.1)
		for i := range scaled(20, 8) {
			c.retry(c.command(i, byte(i+1)))
			time.Sleep(time.Duration(i%4) * 6 * testTick)
			c.mustRead(i, byte(i+1))
		}
		c.net.setDrop(0)
		c.equal(1, 2, 3)
		c.hushed(1, 2, 3)
	})
}

// TestQuietAskedTwice: a follower that gets the request to quiesce twice before it responds still records that it has quiesced, and
// wakes again.
func TestQuietAskedTwice(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := quietCluster(t)
		c.net.setTwice()
		for i := range scaled(10, 4) {
			c.retry(c.command(0, byte(i+2)))
			c.hushed(1, 2, 3)
		}
	})
}

// TestQuietAsProcessRenews: a follower that quiesces just as its leader's process starts a new incarnation rejoins raft.
func TestQuietAsProcessRenews(t *testing.T) {
	c := newCluster(t, 3, func(cfg *Config) {
		cfg.QuietTicks = cfg.ElectionTicks
		cfg.Tick = testTick / 4
	})
	c.found(1, 2, 3)
	c.leader()
	c.retry(c.command(0, 1))
	for i, end := 0, time.Now().Add(time.Duration(scaled(3, 1))*time.Second); time.Now().Before(end); i++ {
		for id, s := range c.servers {
			for of := range c.servers {
				if of != id {
					s.host.nodes.Liveness().Heard(of, c.servers[of].host.nodes.Liveness().Own()+quiesce.Incarnation(i%2))
				}
			}
		}
	}
	c.retry(c.command(0, 2))
	c.equal(1, 2, 3)
	c.hushed(1, 2, 3)
}

// TestQuietTooSoon: Validate rejects an idle time below the election timeout, because a client that retries must not find the group
// quiesced again.
func TestQuietTooSoon(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		cfg := c.servers[1].host.cfg
		for ticks, ok := range map[int]bool{0: true, cfg.ElectionTicks - 1: false, cfg.ElectionTicks: true} {
			cfg.QuietTicks = ticks
			if err := cfg.Validate(); (err == nil) != ok {
				t.Errorf("quiet after %d ticks: %v", ticks, err)
			}
		}
	})
}

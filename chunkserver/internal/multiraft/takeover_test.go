package multiraft

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// electionTimeout is that of a cluster with the default number of ticks.
const electionTimeout = 8 * testTick

// newPair returns a copyset with two confirmed voters, in which block 0 is 1.
func newPair(t *testing.T, tune func(*Config)) (c *cluster, leader, follower layout.ChunkserverID) {
	c = newCluster(t, 2, tune)
	c.found(1, 2)
	c.retry(c.command(0, 1))
	c.confirm(1)
	leader = c.leader()
	return c, leader, 3 - leader
}

// confirm repeats a confirmation until both replicas have applied it, and are settled.
func (c *cluster) confirm(token uint64) {
	c.t.Helper()
	c.until("the confirmation", func() bool {
		done := true
		for _, id := range []layout.ChunkserverID{1, 2} {
			r := c.group(id).Report()
			done = done && r.Confirmed == token && r.Settled
			if r.Leading {
				_ = c.group(id).Confirm(c.ctx(), r.Members.Version, token) // retried
			}
		}
		return done
	})
}

// takeOver repeats the order until the peer leads as the only voter.
func (c *cluster) takeOver(at layout.ChunkserverID, number uint64) {
	c.t.Helper()
	g := c.group(at)
	c.until("the takeover", func() bool {
		_ = g.TakeOver(c.ctx(), number) // retried
		r := g.Report()
		return r.Takeover == number && r.Settled && leased(g)
	})
	r := g.Report()
	if m := r.Members; !m.Voter(g.Peer()) || len(m.Conf.GetVoters()) != 1 || len(m.Conf.GetLearners()) != 1 || r.Confirmed != 0 || g.Closed() {
		c.t.Fatalf("after the takeover: %+v with %+v", r, m)
	}
}

// rejoin promotes the learner, and confirms both voters.
func (c *cluster) rejoin(learner layout.ChunkserverID, token uint64) {
	c.t.Helper()
	c.equal(1, 2)
	c.change(copyset.MemberChange{Peer: c.group(learner).Peer(), Kind: copyset.Promote})
	c.confirm(token)
}

// TestTakeOver: a peer takes over in any state. The other returns, and can take over in turn. A late order does nothing.
func TestTakeOver(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"leader", "follower", "candidate", "quiesced leader", "quiesced follower"} {
		t.Run(state, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, absent, at := newPair(t, nil)
				if state == "leader" || state == "quiesced leader" {
					absent, at = at, absent
				}
				if state == "quiesced leader" || state == "quiesced follower" {
					c.until("both are quiesced", func() bool { return c.group(1).Quiet() && c.group(2).Quiet() })
				}
				c.halt(absent)
				if state == "candidate" {
					time.Sleep(4 * electionTimeout)
				}
				c.takeOver(at, 1)
				c.mustRead(0, 1)
				c.retry(c.command(0, 2))

				c.start(absent)
				c.rejoin(absent, 2)
				if err := c.group(at).TakeOver(c.ctx(), 1); err != nil {
					t.Fatal(err)
				}
				c.retry(c.command(1, 3))
				if r := c.group(at).Report(); r.Confirmed != 2 || r.OtherHistory {
					t.Fatalf("after a late order: %+v", r)
				}

				c.until("two replicas are enough", func() bool { return !c.group(at).Degraded() })

				c.halt(at)
				c.takeOver(absent, 2)
				c.mustRead(0, 2)
				c.mustRead(1, 3)
			})
		})
	}
}

// TestTakeOverWaitsForLease: the old leader has no lease when the survivor is elected. A leader does not wait.
func TestTakeOverWaitsForLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, leader, follower := newPair(t, nil)
		c.net.isolate(leader, true)
		if err := c.group(follower).TakeOver(c.ctx(), 1); err != nil || !c.group(leader).node.Leased() {
			t.Fatalf("the order: %v, or the leader has no lease", err)
		}
		for range 10 * electionTimeout / time.Millisecond {
			if c.group(follower).Leading() && c.group(leader).node.Leased() {
				t.Fatal("the survivor leads during the old leader's lease")
			}
			time.Sleep(time.Millisecond)
		}
		c.net.isolate(leader, false)
		c.rejoin(leader, 2)

		c.until("a transfer", func() bool {
			_ = c.group(follower).TransferLeader(c.ctx(), c.group(leader).Peer())
			return leased(c.group(leader))
		})
		began := time.Now()
		c.takeOver(leader, 2)
		if d := time.Since(began); d >= electionTimeout/2 {
			t.Errorf("the leader's takeover took %v", d)
		}
	})
}

// TestTakeOverCommitsLog: a follower has a write of which only the leader knows that it is committed. The leader has another
// that it loses.
func TestTakeOverCommitsLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, leader, follower := newPair(t, nil)
		commit := c.group(leader).Applied()
		c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool { return to == follower && m.GetCommit() > commit })
		if r := c.propose(leader, c.command(0, 2)); !served(r) {
			t.Fatal(r)
		}
		c.net.isolate(leader, true)
		if r := c.propose(leader, c.command(0, 3)); r.Status != NotReady || c.group(follower).Applied() != commit {
			t.Fatalf("%+v, and the follower has applied %d after %d", r, c.group(follower).Applied(), commit)
		}
		c.net.lose(nil)
		c.takeOver(follower, 1)
		c.net.isolate(leader, false)
		c.rejoin(leader, 2)
		c.mustRead(0, 2)
	})
}

// TestTakeOverCrash: the survivor restarts at each stage. It continues without another order if the entry was stored, never
// takes over twice, and waits for an election timeout after its start.
func TestTakeOverCrash(t *testing.T) {
	t.Parallel()
	for name, reached := range map[string]func(*Group) bool{
		"accepted": func(*Group) bool { return true },
		"applied":  func(g *Group) bool { return g.Report().Takeover == 1 },
		"elected":  func(g *Group) bool { return leased(g) },
		"checkpointed": func(g *Group) bool {
			g.host.checkpoints.Kick()
			durable, _ := g.content.Store().Durable()
			return leased(g) && durable == g.Applied()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, absent, at := newPair(t, nil)
				c.halt(absent)
				if err := c.group(at).TakeOver(c.ctx(), 1); err != nil {
					t.Fatal(err)
				}
				if r := c.group(at).Report(); r.Settled && r.Takeover == 0 {
					t.Fatalf("settled with an accepted takeover: %+v", r)
				}
				c.until(name, func() bool { return reached(c.group(at)) })
				c.restart(at)
				if name == "accepted" {
					if err := c.group(at).TakeOver(c.ctx(), 1); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(electionTimeout - 2*testTick)
				if c.group(at).Leading() {
					t.Error("it leads before an earlier promise has expired")
				}
				c.mustRead(0, 1)
				c.takeOver(at, 1)
				if m := c.group(at).Members(); m.Version != 2 {
					t.Errorf("it has taken over again: %+v", m)
				}

				c.start(absent)
				c.rejoin(absent, 2)
				c.restart(at) // replays its takeover, and the promotion after it
				c.until("a transfer", func() bool {
					_ = c.group(at).TransferLeader(c.ctx(), c.group(absent).Peer())
					return leased(c.group(absent))
				})
				c.restart(at)
				c.retry(c.command(0, 2))
				if c.group(at).Report().OtherHistory {
					t.Error("it takes the other voter for another history")
				}
			})
		})
	}
}

// TestTakeOverRefused: a learner is outdated, and so may be any of three voters.
func TestTakeOverRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, nil)
		c.found(1, 2, 3)
		c.retry(c.command(0, 1))
		g := c.group(c.leader())
		if g.TakeOver(c.ctx(), 1) == nil || g.Confirm(c.ctx(), 1, 1) == nil {
			t.Error("a copyset with three voters has accepted the orders")
		}

		c, leader, follower := newPair(t, nil)
		if err := c.group(follower).Confirm(c.ctx(), 1, 2); !errors.Is(err, ErrNotLeader) {
			t.Errorf("a confirmation on a follower: %v", err)
		}
		c.takeOver(leader, 1)
		c.equal(1, 2)
		if c.group(follower).TakeOver(c.ctx(), 2) == nil || c.group(leader).Confirm(c.ctx(), 1, 2) == nil {
			t.Error("a learner has taken over, or an earlier membership was confirmed")
		}
	})
}

// TestSettled: a change in the log that is not committed shows in the reports immediately, and also after a restart. It no
// longer does once another entry has replaced it.
func TestSettled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, leader, follower := newPair(t, nil)
		c.net.isolate(leader, true)
		add := &copyset.Change{Replaces: 1, Changes: []copyset.MemberChange{{Peer: 30, Chunkserver: 3, Kind: copyset.AddLearner}}}
		if err := c.group(leader).ChangeMembers(c.ctx(), add); err != nil {
			t.Fatal(err)
		}
		for _, when := range []string{"after the order", "after a restart"} {
			if r := c.group(leader).Report(); r.Settled {
				t.Fatalf("settled %s: %+v", when, r)
			}
			time.Sleep(electionTimeout)
			c.restart(leader)
		}
		c.takeOver(follower, 1)
		c.net.isolate(leader, false)
		c.until("settled", func() bool { r := c.group(leader).Report(); return r.Settled && r.Takeover == 1 && !r.Members.Has(30) })
	})
}

// TestTwoHistories: both replicas have taken over. Neither follows the other, not even after a restart, nor lets itself be deleted.
func TestTwoHistories(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _, _ := newPair(t, nil)
		c.net.isolate(1, true)
		for _, at := range []layout.ChunkserverID{1, 2} {
			c.takeOver(at, 1)
			if r := c.propose(at, c.command(0, byte(10*at))); !served(r) {
				t.Fatal(r)
			}
		}
		c.restart(2) // for a higher term
		c.leader(1)
		c.net.isolate(1, false)
		c.restart(1)
		c.until("a report", func() bool { return c.group(1).Report().OtherHistory })
		time.Sleep(10 * electionTimeout)
		for _, at := range []layout.ChunkserverID{1, 2} {
			c.leader(3 - at)
			if got, r := c.read(at, 0); !served(r) || got != byte(10*at) {
				t.Errorf("chunkserver %d has %d: %+v", at, got, r)
			}
		}
		if err := c.group(1).PrepareRemoval(c.ctx(), []layout.ChunkserverID{2}); !errors.Is(err, errOnlyVoter) {
			t.Errorf("the removal of one history: %v", err)
		}
	})
}

// TestPairAwaitMetaserver: with an unconfirmed directory, neither the only voter nor one of two serves.
func TestPairAwaitMetaserver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, at, other := newPair(t, func(cfg *Config) { cfg.DirUnconfirmed = true })
		for voters := 2; voters > 0; voters-- {
			c.restart(at)
			time.Sleep(20 * electionTimeout)
			if c.group(at).Leading() || c.group(other).Leading() {
				t.Fatalf("%d voters have a leader without a metaserver", voters)
			}
			c.servers[at].host.ConfirmDir()
			c.mustRead(0, 1)
			c.takeOver(at, 1)
		}
	})
}

// TestReturnCopiesChanges: checkpoints and a restart of the survivor keep the log for the absent replica. Without that log,
// it gets a difference.
func TestReturnCopiesChanges(t *testing.T) {
	t.Parallel()
	const blocks = 512
	for name, retain := range map[string]int64{"log": 1 << 30, "difference": 0} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, absent, at := newPair(t, func(cfg *Config) { cfg.RetainBytes, cfg.TailEntries = retain, 4 })
				checkpoint := func(id layout.ChunkserverID) {
					time.Sleep(electionTimeout)
					g := c.group(id)
					c.until("a checkpoint", func() bool {
						g.host.checkpoints.Force([]layout.CopysetID{testCopyset})
						durable, _ := g.content.Store().Durable()
						return durable == g.Applied()
					})
					time.Sleep(time.Second)
				}
				for b := range blocks {
					c.retry(c.command(b, 1))
				}
				checkpoint(absent)
				c.halt(absent)
				c.takeOver(at, 1)
				for range 2 {
					for b := range 16 {
						c.retry(c.command(b, 2))
					}
					checkpoint(at)
					c.restart(at)
				}

				c.start(absent)
				c.leader()
				c.rejoin(absent, 2)
				sent := c.servers[at].host.SnapshotBytes()
				if (sent == 0) != (name == "log") || sent > blocks*layout.BlockSize/4 {
					t.Errorf("%d bytes of raft snapshots", sent)
				}
				c.until("both are quiesced", func() bool { return c.group(1).Quiet() && c.group(2).Quiet() })
			})
		})
	}
}

// TestIdlePairNoticesLoss: a quiesced leader of two voters steps down and says so when the other is lost, before a host has to
// wait for that. A leader with a learner quiesces.
func TestIdlePairNoticesLoss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		notified := make(chan struct{}, 1)
		c, leader, follower := newPair(t, func(cfg *Config) {
			cfg.Takeovers = func() {
				select {
				case notified <- struct{}{}:
				default:
				}
			}
		})
		quiet := func() bool { return c.group(1).Quiet() && c.group(2).Quiet() }
		c.until("both are quiesced", quiet)
		<-notified
		time.Sleep(20 * electionTimeout)
		if !quiet() || len(notified) > 0 {
			t.Fatal("an idle copyset has woken")
		}

		c.halt(follower)
		time.Sleep(pairSilence + 5*electionTimeout)
		if len(notified) == 0 || c.group(leader).Report().Leading {
			t.Fatalf("%d notifications: %+v", len(notified), c.group(leader).Report())
		}

		c.takeOver(leader, 1)
		c.start(follower)
		c.until("both are quiesced", quiet)
		if r := c.group(leader).Report(); r.QuietPeriod == 0 || !r.Settled || !c.group(leader).Degraded() {
			t.Errorf("with a learner: %+v", r)
		}
	})
}

// TestRepairFromFormerVoter: the only voter repairs a block from the learner if that has missed no write to it. It does so before
// it gives up that learner.
func TestRepairFromFormerVoter(t *testing.T) {
	testRemoval(t, []layout.ChunkserverID{1, 2}, func(t *testing.T, c *removalTest) {
		c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool { return to == 2 && m != nil })
		c.takeOver(1, 1)
		c.retry(c.command(1, 9))
		c.damageBlocks(1)
		c.change(removePeer(2))
		if !c.hasBlocks(1) || c.group(2).Report().Takeover != 0 {
			t.Error("the blocks are lost, or the learner has not lagged")
		}
	})
}

// TestTakeOversShareSyncs: the takeovers of many copysets take a few syncs together.
func TestTakeOversShareSyncs(t *testing.T) {
	t.Parallel()
	const copysets, syncTime = 100, 5 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		for id := range layout.CopysetID(copysets) {
			if err := c.servers[1].host.Found(c.ctx(), id+1, 10, map[layout.PeerID]layout.ChunkserverID{10: 1, 20: 2}); err != nil {
				t.Fatal(err)
			}
		}
		c.servers[1].logFault = func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpWriteAt {
				time.Sleep(syncTime)
			}
			return vfstest.Fault{}
		}
		c.restart(1)
		time.Sleep(electionTimeout)

		began := time.Now()
		all := c.servers[1].host.groups.Load().all
		for _, g := range all {
			if err := g.TakeOver(c.ctx(), 1); err != nil {
				t.Fatal(err)
			}
		}
		c.until("all serve", func() bool { return !slices.ContainsFunc(all, func(g *Group) bool { return !leased(g) }) })
		if d := time.Since(began); d < syncTime || d > 20*syncTime {
			t.Errorf("the takeovers took %v", d)
		}
	})
}

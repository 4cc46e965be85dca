package multiraft

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// salvageOrder returns the order with the given number for a peer.
func salvageOrder(number uint64, peer layout.PeerID) Salvage {
	return Salvage{Number: number, Peer: peer, Version: number << 24, Term: number << 24}
}

// salvage gives the order twice, and waits until the peer leads a closed copyset as its only member.
func (c *cluster) salvage(at layout.ChunkserverID, o Salvage) {
	c.t.Helper()
	for range 2 {
		if err := c.servers[at].host.Salvage(c.ctx(), testCopyset, o); err != nil {
			c.t.Fatal(err)
		}
	}
	c.closed(at, o.Number)
	r := c.group(at).Report()
	if m := r.Members; m.Version != o.Version || len(m.Chunkservers) != 1 || !m.Voter(o.Peer) || m.Joint() || r.Term <= o.Term || r.Err != nil {
		c.t.Fatalf("after the salvage: %+v with %+v", r, m)
	}
}

// closed waits until a peer leads, and checks that it serves no host meanwhile, nor then.
func (c *cluster) closed(at layout.ChunkserverID, number uint64) {
	c.t.Helper()
	g := c.group(at)
	c.until("the salvaged peer leads", func() bool {
		salvaged := g.Report().Salvaged.Number == number
		if _, r := c.read(at, 0); salvaged && r.Status == Done {
			c.t.Fatal("a closed copyset served a read")
		}
		return salvaged && leased(g)
	})
	before := g.Applied()
	raise := copyset.Command{Op: copyset.OpRaise, Chunk: layout.ChunkID{Volume: 3}, Initiator: 5, Fence: layout.Fence{Epoch: 9}, Access: 1}
	_, read := c.read(at, 0)
	_, allocated := g.Allocated(layout.ChunkID{Volume: 3, Index: 1}, 0, layout.BlockSize, nil, access())
	for _, r := range []Reply{read, allocated, c.propose(at, c.command(0, 99)), c.propose(at, raise)} {
		if r.Status != Busy {
			c.t.Fatalf("a host's request to a closed copyset: %+v", r)
		}
	}
	if r := g.Report(); r.Applied != before || !r.Salvaged.Closed {
		c.t.Fatalf("requests of hosts left a trace after index %d: %+v", before, r)
	}
}

func (c *cluster) open(at layout.ChunkserverID, number uint64) {
	c.t.Helper()
	c.until("the copyset opens", func() bool {
		return served(c.propose(at, copyset.Command{Op: copyset.OpOpen, Seq: layout.Seq(number)}))
	})
}

// grow adds a peer to the copyset that lead leads, as a learner or a voter.
func (c *cluster) grow(lead, at layout.ChunkserverID, peer layout.PeerID, voter bool) {
	c.t.Helper()
	if err := c.servers[at].host.Join(c.ctx(), testCopyset, peer); err != nil {
		c.t.Fatal(err)
	}
	c.until("the new peer", func() bool {
		g := c.group(lead)
		m := g.Members()
		change := copyset.MemberChange{Peer: peer, Chunkserver: at, Kind: copyset.AddLearner}
		switch {
		case !m.Has(peer):
		case voter && !m.Voter(peer) && c.group(at).Applied() > 0:
			change.Kind = copyset.Promote
		default:
			return c.group(at).Members().Has(peer) && c.group(at).Members().Voter(peer) == voter
		}
		_ = g.ChangeMembers(c.ctx(), &copyset.Change{Replaces: m.Version, Changes: []copyset.MemberChange{change}}) // retried
		return false
	})
}

// TestSalvage: the survivor keeps its uncommitted entries. The copyset stays closed across a restart, a raft snapshot
// and a change of the leader, and only the right number opens it.
func TestSalvage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, nil)
		c.found(1, 2, 3)
		c.retry(c.command(0, 1))
		var at layout.ChunkserverID
		c.until("an uncommitted entry", func() bool {
			c.net.isolate(at, false)
			at = c.leader()
			c.net.isolate(at, true)
			last := c.group(at).Report().LastIndex
			return c.propose(at, c.command(1, 2)).Status == NotReady && c.group(at).Report().LastIndex > last
		})
		for id := range layout.ChunkserverID(3) {
			if id+1 != at {
				c.halt(id + 1)
			}
		}
		c.net.isolate(at, false)
		if r := c.group(at).Report(); r.LastTerm == 0 || r.LastIndex <= r.Applied || r.LeaderlessLonger {
			t.Errorf("before the salvage: %+v", r)
		}
		c.until("time without a leader", func() bool { return c.group(at).Report().Leaderless > 2*testTick })
		peer := layout.PeerID(at * 10)
		c.salvage(at, salvageOrder(2, peer))
		c.restart(at)
		c.closed(at, 2)
		if err := c.servers[at].host.Salvage(c.ctx(), testCopyset, salvageOrder(1, peer)); err != nil {
			t.Fatal(err)
		}
		c.grow(at, 4, 40, true)
		c.until("the new peer leads", func() bool { _ = c.group(at).TransferLeader(c.ctx(), 40); return leased(c.group(4)) })
		c.closed(4, 2)
		if out := c.retry(copyset.Command{Op: copyset.OpOpen, Seq: 1}); out.Code != copyset.StaleCut || out.Cut != 2 {
			t.Errorf("the number of an earlier salvage: %+v", out)
		}
		if out := c.retry(copyset.Command{Op: copyset.OpOpen, Seq: 2}); out.Code != copyset.OK {
			t.Fatal(out)
		}
		c.mustRead(0, 1)
		c.mustRead(1, 2)
		c.retry(c.command(2, 3))
		c.restart(at) // replays the salvage, and the changes after it
		c.retry(c.command(3, 4))
		c.equal(at, 4)
		if r := c.group(at).Report(); r.Salvaged.Closed || len(r.Members.Chunkservers) != 2 {
			t.Errorf("after the replay: %+v", r)
		}
	})
}

// TestSalvageFromLearner: a learner that restarted without a metaserver takes over. The old voters still form a quorum,
// because they were only cut off, and neither side affects the other.
func TestSalvageFromLearner(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, func(cfg *Config) { cfg.DirUnconfirmed = cfg.Self == 4 })
		c.found(1, 2, 3)
		c.retry(c.command(0, 1))
		c.grow(c.leader(), 4, 40, false)
		c.equal(1, 2, 3, 4)
		c.restart(4)
		if r := c.group(4).Report(); !r.LeaderlessLonger || r.LastIndex == 0 {
			t.Errorf("after a restart: %+v", r)
		}
		o := salvageOrder(1, 40)
		c.salvage(4, o)
		c.retry(c.command(0, 2)) // only the old members accept it
		c.restart(4)
		c.open(4, 1)
		time.Sleep(quietFor) // the old leader keeps sending heartbeats
		c.until("a read", func() bool {
			got, r := c.read(4, 0)
			if served(r) && got != 1 {
				t.Fatalf("read %d", got)
			}
			return served(r)
		})
		for id := range layout.ChunkserverID(3) {
			if term := c.group(id + 1).Report().Term; term >= o.Term {
				t.Errorf("an old member has reached term %d", term)
			}
		}
	})
}

// TestSalvageInJointChange: the survivor's log ends with a change that removes it, through a joint configuration.
func TestSalvageInJointChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, func(cfg *Config) { cfg.ElectionTicks = 50 })
		c.found(1, 2, 3)
		c.retry(c.command(0, 1))
		lead := c.leader()
		c.grow(lead, 4, 40, false)
		c.equal(1, 2, 3, 4)
		at := lead%3 + 1
		g := c.group(at)
		peer := layout.PeerID(at * 10)
		c.net.lose(func(_ layout.ChunkserverID, m *raftpb.Message) bool { return m.GetType() == raftpb.MsgAppResp })
		change := &copyset.Change{
			Replaces: g.Members().Version, Changes: []copyset.MemberChange{{Peer: 40, Kind: copyset.Promote}, {Peer: peer, Kind: copyset.Remove}},
		}
		if err := c.group(lead).ChangeMembers(c.ctx(), change); err != nil {
			t.Fatal(err)
		}
		c.until("the change is in the log", func() bool { return g.Report().LastIndex > g.Applied() })
		for id := range c.servers {
			if id != at {
				c.halt(id)
			}
		}
		c.salvage(at, salvageOrder(1, peer))
		c.salvage(at, salvageOrder(2, peer))
		c.restart(at)
		c.closed(at, 2)
		c.open(at, 2)
		c.mustRead(0, 1)
	})
}

// TestSalvageKeepsHold: the metaserver can still complete a write barrier that was holding.
func TestSalvageKeepsHold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.found(1)
		c.retry(c.command(0, 1))
		step := copyset.Command{Op: copyset.OpHold, Seq: 5, Payload: cut.Volumes([]layout.VolumeID{3})}
		c.retry(step)
		c.salvage(1, salvageOrder(1, 10))
		if n, _ := HoldOf(c.group(1), 3); n != 5 {
			t.Errorf("the volume is held by %d", n)
		}
		step.Op = copyset.OpKeep
		step.Fence.Epoch = 1
		if out := c.retry(step); out.Code != copyset.OK {
			t.Error(out)
		}
	})
}

// TestSalvageEmpty: a copyset without a survivor starts closed, and fills later peers with a raft snapshot.
func TestSalvageEmpty(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, nil)
		o := salvageOrder(1, 10)
		o.Empty = true
		c.salvage(1, o)
		c.restart(1)
		c.salvage(1, o)
		c.grow(1, 2, 20, true)
		if s := c.group(2).Report().Salvaged; s.Number != 1 || !s.Closed {
			t.Errorf("the new peer has %+v", s)
		}
		c.open(c.leader(), 1)
		c.retry(c.command(0, 1))
		c.equal(1, 2)
	})
}

// TestSalvageRefused: a replica that cannot be used stays as it is, and reports why.
func TestSalvageRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1)
		c.retry(c.command(0, 1))
		if err := errors.Join(c.servers[1].host.Distrust(testCopyset, 10), c.servers[2].host.Join(c.ctx(), testCopyset, 20)); err != nil {
			t.Fatal(err)
		}
		for _, at := range []layout.ChunkserverID{1, 2} {
			last := c.group(at).Report().LastIndex
			err := c.servers[at].host.Salvage(c.ctx(), testCopyset, salvageOrder(1, layout.PeerID(at*10)))
			if r := c.group(at).Report(); err == nil || r.Err == nil || r.LastIndex != last || r.Salvaged.Number != 0 {
				t.Errorf("chunkserver %d: %v, reporting %+v", at, err, r)
			}
		}
		other, empty := salvageOrder(1, 21), salvageOrder(1, 21)
		empty.Empty = true
		got := []error{
			c.servers[2].host.Salvage(c.ctx(), testCopyset, other), c.servers[3].host.Salvage(c.ctx(), testCopyset, other),
			c.servers[2].host.Salvage(c.ctx(), testCopyset, empty),
		}
		if !slices.EqualFunc(got, []error{ErrNoGroup, ErrNoGroup, ErrExists}, errors.Is) {
			t.Errorf("orders for other peers: %v", got)
		}
		for _, o := range []Salvage{{Peer: 30, Term: 9, Empty: true}, {Number: 1, Peer: 30, Empty: true}, {Number: 1, Peer: 30, Term: ^uint64(0), Empty: true}} {
			if err := c.servers[3].host.Salvage(c.ctx(), testCopyset, o); err == nil || c.group(3) != nil {
				t.Errorf("%+v was executed", o)
			}
		}
	})
}

// TestSalvageWithDamage: the last entry of the survivor changes a part of a damaged block. If the survivor knows that
// the entry is committed, it is blocked and refuses the order. Otherwise it is blocked during the salvage. It reports
// that, and continues with another survivor's copy, unless the copy has entries that the salvaged log lacks.
func TestSalvageWithDamage(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"committed", "uncommitted", "newer copy"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, func(cfg *Config) {
					cfg.CheckpointEvery = time.Hour
					cfg.ElectionTicks = 200
					cfg.QuietTicks = 0
				})
				c.found(1, 2, 3)
				c.retry(c.command(0, 11))
				c.equal(1, 2, 3)
				lead := c.leader()
				at := lead%3 + 1
				other := (lead+1)%3 + 1
				g, h, before := c.group(at), c.servers[at].host, c.group(at).Applied()
				c.checkpointed(at)
				c.until("the block is in the file", func() bool { return c.servers[at].store.Usage().Deferred == 0 })
				c.damage(at, 11)
				c.net.cut(at, lead, true)
				c.net.cut(at, other, true)
				c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
					return kind != "committed" && to == at && m.GetCommit() > before
				})
				part := c.command(0, 33)
				part.Length = 512
				part.Payload = part.Payload[:512]
				part.CRCs = nil
				c.retry(part)
				if kind != "uncommitted" {
					c.retry(c.command(0, 44))
				}
				c.equal(lead, other)
				c.until("the entry", func() bool { r := g.Report(); return r.LastIndex > before && (kind != "committed" || r.Err != nil) })
				c.halt(lead)
				if err := h.Salvage(c.ctx(), testCopyset, salvageOrder(1, g.Peer())); (err != nil) != (kind == "committed") {
					t.Fatal(err)
				}
				c.until("the report of the damage", func() bool { return errors.As(g.Report().Err, new(*blockstore.ChecksumError)) })
				if r := g.Report(); r.Salvaged.Number != 0 || r.Leading {
					t.Fatalf("a blocked replica: %+v", r)
				}
				c.net.cut(at, other, false)
				switch kind {
				case "uncommitted":
					c.closed(at, 1)
					c.open(at, 1)
					c.mustRead(0, 33)
				case "newer copy":
					c.until("the replica stops", func() bool { return g.node.Err() != nil || g.Report().Salvaged.Number != 0 })
					if r := g.Report(); r.Salvaged.Number != 0 {
						t.Fatalf("a block is newer than the salvaged log: %+v", r)
					}
				}
			})
		})
	}
}

package multiraft

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

func TestWriteReadRestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		c.leader()
		for i := range 20 {
			if out := c.retry(c.command(i, byte(i+1))); out.Code != copyset.OK {
				t.Fatalf("write %d: %v", i, out)
			}
		}
		for i := range 20 {
			c.mustRead(i, byte(i+1))
		}
		c.equal(1, 2, 3)
		for id := range layout.ChunkserverID(3) {
			c.restart(id + 1)
		}
		for i := range 20 {
			c.mustRead(i, byte(i+1))
		}
		c.retry(c.command(0, 99))
		c.mustRead(0, 99)
		c.equal(1, 2, 3)
	})
}

func TestLeaderLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		old := c.leader()
		c.retry(c.command(1, 1))
		c.halt(old)
		begin := time.Now()
		if next := c.leader(old); next == old {
			t.Fatal("the leader is gone")
		}
		if d := time.Since(begin); d > 40*testTick {
			t.Errorf("a new leader took %v, that is more than 40 ticks", d)
		}
		c.mustRead(1, 1)
		c.retry(c.command(1, 2))
		c.start(old)
		c.mustRead(1, 2)
		c.equal(1, 2, 3)
	})
}

// TestImage: a peer that has missed entries which the log no longer has catches up from a raft snapshot.
func TestImage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.CheckpointEvery = 50 * time.Millisecond
			cfg.TailEntries = 4
		})
		c.found(1, 2, 3)
		lead := c.leader()
		behind := lead%3 + 1
		c.retry(c.command(0, 1))
		c.halt(behind)
		for i := range 60 {
			c.retry(c.command(i, byte(i+1)))
		}
		c.until("a cut log", func() bool {
			first, err := c.group(c.leader(behind)).log.FirstIndex()
			return err == nil && first > 20
		})
		c.start(behind)
		c.equal(1, 2, 3)
		c.retry(c.command(1, 77))
		c.equal(1, 2, 3)
		c.restart(behind)
		c.equal(1, 2, 3)
		c.mustRead(1, 77)
	})
}

// change changes the membership and waits until the change is complete.
func (c *cluster) change(changes ...copyset.MemberChange) {
	c.t.Helper()
	version := c.group(c.leader()).Members().Version
	c.until("a change", func() bool {
		g := c.group(c.leader())
		if m := g.Members(); m.Version > version && !m.Joint() {
			return true
		}
		_ = g.ChangeMembers(c.ctx(), &copyset.Change{Replaces: version, Changes: changes})
		return false
	})
}

// hold blocks a peer's applier, after the work that is already queued, until goOn is called.
func (c *cluster) hold(id layout.ChunkserverID) (goOn func()) {
	g := c.group(id)
	ctx, cancel := context.WithCancel(c.ctx()) // also canceled when the test ends
	over, now := context.WithCancel(ctx)
	now() // Own returns without waiting
	_ = g.Own(over, func(*blockstore.Copyset) error { <-ctx.Done(); return nil })
	return cancel
}

// TestImageOvertakesChange: raft adopts the membership of a raft snapshot while the last entry of an earlier membership change is
// still waiting to be applied.
func TestImageOvertakesChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, func(cfg *Config) {
			cfg.CheckpointEvery = 50 * time.Millisecond
			cfg.TailEntries = 4
		})
		c.found(1, 2, 3)
		if err := c.servers[4].host.Join(c.ctx(), testCopyset, 40); err != nil {
			t.Fatal(err)
		}
		c.retry(c.command(0, 1))
		c.change(copyset.MemberChange{Peer: 40, Chunkserver: 4, Kind: copyset.AddLearner})
		lead := c.leader()
		slow := lead%3 + 1
		gone := (lead+1)%3 + 1
		c.equal(lead, slow, 4)
		g := c.group(lead)
		last := c.group(lead).Applied()
		leads, begins := c.hold(lead), c.hold(slow)
		if err := g.ChangeMembers(c.ctx(), &copyset.Change{Replaces: g.Members().Version, Changes: []copyset.MemberChange{
			{Peer: 40, Kind: copyset.Promote}, {Peer: layout.PeerID(gone * 10), Kind: copyset.Remove},
		}}); err != nil {
			t.Fatal(err)
		}
		c.until("the slow one to know of the change", func() bool { return c.group(slow).Report().Commit > last })
		ends := c.hold(slow)
		begins()
		leads()
		c.until("the change", func() bool { m := g.Members(); return m.Voter(40) && !m.Joint() })
		c.until("the slow one to know of its end", func() bool { return c.group(slow).Report().Commit >= g.Applied() })
		c.net.isolate(slow, true)
		for i := range 60 {
			c.retry(c.command(i, byte(i+1)))
		}
		c.until("a cut log", func() bool {
			first, err := g.log.FirstIndex()
			last, _ := c.group(slow).log.LastIndex()
			return err == nil && first > last+1
		})
		c.net.isolate(slow, false)
		c.until("an image", func() bool { return g.Report().Sending != nil })
		time.Sleep(100 * time.Millisecond) // the snapshot is small, so raft has it by now, but the applier does not
		ends()
		c.equal(lead, slow, 4)
		c.noneStopped(lead)
	})
}

// TestReplacePeer moves a peer to a fourth chunkserver: learner, joint swap, removal.
func TestReplacePeer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, nil)
		c.found(1, 2, 3)
		c.leader()
		for i := range 20 {
			c.retry(c.command(i, byte(i+1)))
		}
		if err := c.servers[4].host.Join(c.ctx(), testCopyset, 40); err != nil {
			t.Fatal(err)
		}
		c.change(copyset.MemberChange{Peer: 40, Chunkserver: 4, Kind: copyset.AddLearner})
		c.until("the learner's copy", func() bool { return c.group(4).Applied() == c.group(c.leader()).Applied() })
		stale := c.group(c.leader()).Members().Version - 1
		if err := c.group(c.leader()).ChangeMembers(c.ctx(), &copyset.Change{Replaces: stale, Changes: []copyset.MemberChange{{Peer: 40, Kind: copyset.Promote}}}); err == nil {
			t.Error("a change of an old configuration was accepted")
		}
		gone := layout.ChunkserverID(1)
		if c.leader() == 1 {
			gone = 2
		}
		c.change(copyset.MemberChange{Peer: 40, Kind: copyset.Promote}, copyset.MemberChange{Peer: layout.PeerID(gone * 10), Kind: copyset.Remove})
		m := c.group(c.leader()).Members()
		if !m.Voter(40) || m.Has(layout.PeerID(gone*10)) || len(m.Conf.GetVoters()) != 3 {
			t.Fatalf("members are %v at %v", m.Conf, m.Chunkservers)
		}
		h := c.servers[gone].host
		for range 2 {
			if err := h.Remove(c.ctx(), testCopyset, layout.PeerID(gone*10)); err != nil {
				t.Fatal(err)
			}
		}
		if h.Group(testCopyset) != nil {
			t.Error("the removed peer is there")
		}
		if err := h.Join(c.ctx(), testCopyset, layout.PeerID(gone*10)); err == nil {
			t.Error("a removed peer came back under its id")
		}
		c.retry(c.command(0, 200))
		rest := []layout.ChunkserverID{}
		for id := layout.ChunkserverID(1); id <= 4; id++ {
			if id != gone {
				rest = append(rest, id)
			}
		}
		c.equal(rest...)
		for id := range c.servers {
			c.restart(id)
		}
		c.mustRead(0, 200)
		c.equal(rest...)
	})
}

// TestSleepingLeader: a leader that was suspended past the end of its lease must not serve reads under that lease.
func TestSleepingLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slept [4]atomic.Int64
		c := newCluster(t, 3, func(cfg *Config) {
			begin := time.Now()
			mine := &slept[cfg.Self]
			cfg.Clock = func() time.Duration { return time.Since(begin) + 1 + time.Duration(mine.Load()) }
		})
		c.found(1, 2, 3)
		for range 10 {
			lead := c.leader()
			c.until("a read", func() bool { _, r := c.read(lead, 0); return served(r) || r.Status != NotReady })
			lease := c.group(lead).node.LeaseEnd()
			slept[lead].Add(int64(time.Second))
			if _, r := c.read(lead, 0); r.Status == Done && c.group(lead).node.LeaseEnd() == lease {
				t.Fatal("a read was served from a lease that had ended")
			}
		}
	})
}

// TestIsolatedLeader: no other peer leads before the old leader's lease has expired, and the old leader serves no reads after that.
func TestIsolatedLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		old := c.leader()
		c.retry(c.command(0, 1))
		c.net.isolate(old, true)
		g := c.group(old)
		end := g.node.LeaseEnd()
		next := c.leader(old)
		c.until("a write elsewhere", func() bool { return c.propose(next, c.command(0, 2)).Status == Done })
		if now := c.servers[old].host.now(); now < end {
			t.Fatalf("another leader %v before the lease ended", end-now)
		}
		if v, r := c.read(old, 0); r.Status == Done {
			t.Fatalf("the isolated leader reads %d", v)
		}
		c.net.isolate(old, false)
		c.equal(1, 2, 3)
		c.mustRead(0, 2)
	})
}

// TestDuplicate sends a command again, to the same leader and to the next one.
func TestDuplicate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		old := c.leader()
		first := c.command(0, 1)
		c.retry(first)
		c.retry(c.command(0, 2))
		c.retry(first)
		c.mustRead(0, 2)
		c.halt(old)
		c.leader(old)
		c.retry(first)
		c.mustRead(0, 2)
		low := c.command(1, 9)
		low.LowWater = low.Seq
		c.retry(low)
		if out := c.retry(first); out.Code != copyset.Forgotten {
			t.Errorf("below the low-water mark: %v", out)
		}
		c.start(old)
		c.equal(1, 2, 3)
	})
}

// TestFences: a request with an older fence or access generation neither changes nor reads anything.
func TestFences(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		lead := c.leader()
		c.retry(c.command(0, 1))
		g := c.group(lead)
		dst := make([]byte, layout.BlockSize)
		ch := layout.ChunkID{Volume: 3, Index: 1}
		newer := Access{Initiator: 5, Fence: layout.Fence{Epoch: 2}, Access: 1}
		if _, r := g.Read(ch, 0, dst, nil, &newer); r.Status != Behind {
			t.Fatalf("a read with a newer fence: %v", r)
		}
		c.retry(copyset.Command{Op: copyset.OpRaise, Chunk: ch, Initiator: 5, Fence: newer.Fence, Access: 1})
		if _, r := g.Read(ch, 0, dst, nil, &newer); !served(r) || dst[0] != 1 {
			t.Fatalf("a read with the raised fence: %v", r)
		}
		if _, r := c.read(lead, 0); r.Outcome.Code != copyset.StaleFence {
			t.Fatalf("a read with the old fence: %v", r)
		}
		if out := c.retry(c.command(0, 3)); out.Code != copyset.StaleFence || out.Fence != newer.Fence {
			t.Fatalf("a write with the old fence: %v", out)
		}
		c.retry(copyset.Command{Op: copyset.OpRaiseAccess, Chunk: ch, Access: 4})
		if _, r := g.Read(ch, 0, dst, nil, &newer); r.Outcome.Code != copyset.StaleAccess || r.Outcome.Access != 4 {
			t.Fatalf("a read with the old access generation: %v", r)
		}
		c.retry(copyset.Command{Op: copyset.OpDeleteVolume, Chunk: ch})
		newer.Access = 9
		if _, r := g.Read(ch, 0, dst, nil, &newer); r.Outcome.Code != copyset.StaleAccess || r.Outcome.Access != layout.DeletedAccess {
			t.Fatalf("a read of a deleted volume: %v", r)
		}
		if u := g.content.Store().Usage(); len(u) != 0 {
			t.Errorf("a deleted volume uses %v", u)
		}
	})
}

// TestDiskFull: a leader without space rejects writes before proposing them, and still accepts other commands.
func TestDiskFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.SpaceMargin = 1 << 40 })
		c.found(1, 2, 3)
		lead := c.leader()
		c.until("no space", func() bool { return c.propose(lead, c.command(0, 1)).Status == NoSpace })
		raise := copyset.Command{Op: copyset.OpRaise, Chunk: layout.ChunkID{Volume: 3}, Initiator: 5, Fence: testFence, Access: 1}
		if r := c.propose(lead, raise); r.Status != Done {
			t.Errorf("a raise: %v", r)
		}
	})
}

// TestSpaceComesBack: writes never exceed the free space, however fast they arrive. Discarding data on a full disk frees its space
// promptly, although the entries that wrote it fit in the log's tail for lagging followers. A write waits for that space instead of
// failing.
func TestSpaceComesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const room = 8 << 20 // of the 256 MiB that each disk has
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.SpaceMargin = 256<<20 - room
			cfg.CheckpointEvery = time.Minute
		})
		c.found(1, 2, 3)
		lead := c.leader()
		n := 0
		c.until("a full disk", func() bool {
			cmd := c.large(n*largeBlocks, 1)
			cmd.Initiator = layout.FirstBulkInitiator // it has no allowance
			r := c.propose(lead, cmd)
			if r.Status == Done {
				n++
			}
			return r.Status == NoSpace
		})
		// Some writes may be in flight when the disk is found to be full.
		if full := largeBlocks * layout.BlockSize * n; full < room/2 || full > room+4*largeBlocks*layout.BlockSize {
			t.Fatalf("full with %d bytes, there was room for %d", full, room)
		}
		// Each disk decides at its own polls. One that still waits would become full before it has noticed the discard.
		noDisk := func(v diskspace.Verdict) bool {
			for _, s := range c.servers {
				if s.host.space.Verdict() == v {
					return false
				}
			}
			return true
		}
		c.until("the end of all waits", func() bool { return noDisk(diskspace.Low) })
		discard := c.large(0, 0)
		discard.Op = copyset.OpDiscard
		discard.Payload = nil
		discard.CRCs = nil
		discard.Length = uint32(n * largeBlocks * layout.BlockSize)
		if r := c.propose(lead, discard); r.Status != Done {
			t.Fatalf("a discard: %v", r)
		}
		grow := func(i int) Reply {
			cmd := c.large(i*largeBlocks, 2)
			cmd.Initiator = layout.FirstBulkInitiator
			return c.propose(lead, cmd)
		}
		c.until("that it is known", func() bool { return noDisk(diskspace.Full) && grow(0).Status != NoSpace })
		c.until("room", func() bool {
			r := grow(1)
			if r.Status == NoSpace {
				t.Fatal("refused while space is being reclaimed")
			}
			return r.Status == Done
		})
	})
}

// TestBusy: proposals above the limit are rejected immediately, and do not count against the limit afterwards.
func TestBusy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.ProposalsMax = 4 })
		c.found(1, 2, 3)
		lead := c.leader()
		g := c.group(lead)
		for other := range c.servers {
			if other != lead {
				c.net.isolate(other, true)
			}
		}
		replies := make(waiter, 64)
		for range 64 {
			cmd := c.command(0, 1)
			g.Propose(&cmd, replies)
		}
		busy := 0
		for range 64 {
			if r := <-replies; r.Status == Busy {
				busy++
			}
		}
		if busy != 60 {
			t.Errorf("%d proposals were refused, want 60", busy)
		}
		if n, b := g.node.Waiting(); n != 0 || b != 0 || g.host.nodes.Proposed() != 0 {
			t.Errorf("%d proposals of %d bytes are still counted", n, b)
		}
	})
}

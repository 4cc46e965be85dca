package multiraft

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftnode"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// In these tests, chunkserver 1 leads all copysets, and chunkserver 3 has missed writes to each. The peers of the i-th
// copyset are 100+i, 200+i and 300+i.

const (
	missingSets, setsMax = 10, 90
	// messageBytes has space for one large write.
	messageBytes = 128 << 10
)

// missingCluster returns the cluster while chunkserver 3 is still halted. It has missed so many large writes to each copyset.
func missingCluster(t *testing.T, sets, writes int) *cluster {
	c := newCluster(t, 3, func(cfg *Config) {
		cfg.MessageBytes = messageBytes
		cfg.InflightBytes = 16 * messageBytes
	})
	c.net.lose(func(_ layout.ChunkserverID, m *raftpb.Message) bool {
		return m.GetType() == raftpb.MsgPreVote && m.GetFrom() >= 200
	})
	for i := range layout.PeerID(sets) {
		members := map[layout.PeerID]layout.ChunkserverID{100 + i: 1, 200 + i: 2, 300 + i: 3}
		for p, cs := range members {
			if err := c.servers[cs].host.Found(c.ctx(), testCopyset+layout.CopysetID(i), p, members); err != nil {
				t.Fatal(err)
			}
		}
	}
	write := func(block int) {
		for _, g := range c.servers[1].host.Groups() {
			c.until("a write", func() bool {
				w := make(waiter, 1)
				cmd := c.large(block, 1)
				g.Propose(&cmd, w)
				return (<-w).Status == Done
			})
		}
	}
	write(0)
	c.until("equal replicas", func() bool { return c.caughtUp() == sets })
	c.halt(3)
	c.servers[1].host.Unreachable(3)
	for i := range writes {
		write(i * largeBlocks)
	}
	return c
}

// caughtUp returns the number of copysets that chunkserver 3 has applied as far as chunkserver 1.
func (c *cluster) caughtUp() (n int) {
	for id, g := range c.servers[3].host.Groups() {
		if g.Applied() == c.servers[1].host.Group(id).Applied() {
			n++
		}
	}
	return n
}

// countEntries counts the bytes of the entries for chunkserver 3, and loses the messages of which lost says so.
func (c *cluster) countEntries(lost func(*raftpb.Message) bool) *atomic.Int64 {
	sent := new(atomic.Int64)
	c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
		if to == 3 {
			sent.Add(raftnode.Payload(m.GetEntries()))
		}
		return lost(m)
	})
	return sent
}

// TestProbesCarryNoEntries: a follower responds to heartbeats, while its other messages wait on a slow link.
func TestProbesCarryNoEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := missingCluster(t, 1, 4)
		sent := c.countEntries(func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgApp && m.GetTo() >= 300 })
		c.start(3)
		time.Sleep(100 * testTick)
		if sent.Load() > 0 {
			t.Errorf("the probes have carried %d bytes", sent.Load())
		}
	})
}

// TestCopysetsShareWindow: a disk that acknowledges nothing is sent one window, however many copysets lag and however long
// it takes. Afterwards it gets each entry once.
func TestCopysetsShareWindow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const writes = 4
		c := missingCluster(t, missingSets, writes)
		last, _ := c.servers[1].host.Group(testCopyset).log.LastIndex()
		var slow atomic.Bool
		slow.Store(true)
		sent := c.countEntries(func(m *raftpb.Message) bool {
			return slow.Load() && m.GetType() == raftpb.MsgAppResp && m.GetFrom() >= 300 && m.GetIndex() > last-writes
		})
		c.start(3)
		time.Sleep(10 * time.Second)
		if n := sent.Load(); n == 0 || n > 3*messageBytes {
			t.Errorf("%d bytes are unacknowledged", n)
		}

		slow.Store(false)
		c.until("the catch-up", func() bool { return c.caughtUp() == missingSets })
		if n := sent.Load(); n > missingSets*writes*largeBytes*101/100 {
			t.Errorf("%d bytes were sent", n)
		}
	})
}

// TestSilentPeerReleasesWindow: the peers that get the first entries stop responding. The others of their disk catch up.
func TestSilentPeerReleasesWindow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := missingCluster(t, missingSets, 4)
		var silent [missingSets]atomic.Bool
		var count atomic.Int64
		c.countEntries(func(m *raftpb.Message) bool {
			if m.GetTo() < 300 {
				return false
			}
			peer := &silent[m.GetTo()-300]
			if len(m.GetEntries()) > 0 && count.Load() < 3 && !peer.Swap(true) {
				count.Add(1)
			}
			return peer.Load()
		})
		c.start(3)
		c.until("the other copysets", func() bool { return c.caughtUp() == missingSets-3 })
	})
}

// TestLostEntriesAreResent: entries that are lost on the way to a disk with space cost no raft snapshot.
func TestLostEntriesAreResent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := missingCluster(t, 1, 8)
		var lossy atomic.Bool
		lossy.Store(true)
		c.countEntries(func(m *raftpb.Message) bool { return lossy.Load() && len(m.GetEntries()) > 0 })
		c.start(3)
		time.Sleep(10 * time.Second)
		lossy.Store(false)
		c.equal(1, 2, 3)
		if n := c.servers[1].host.SnapshotBytes(); n > 0 {
			t.Errorf("%d bytes of raft snapshots", n)
		}
	})
}

// TestDiskLimitsUnappliedEntries: a disk that appends but does not apply takes a bounded amount, although each of its
// copysets has missed less than its own limit.
func TestDiskLimitsUnappliedEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := missingCluster(t, setsMax, 2)
		c.net.isolate(3, true)
		c.start(3)
		h := c.servers[3].host
		resume := make(chan struct{})
		for _, g := range h.Groups() {
			go func() { _ = g.Own(c.ctx(), func(*blockstore.Copyset) error { <-resume; return nil }) }()
		}
		synctest.Wait()
		c.net.isolate(3, false)
		time.Sleep(40 * testTick)
		if n := h.nodes.Unapplied(); n < 60*messageBytes || n > 100*messageBytes {
			t.Errorf("%d bytes are unapplied", n)
		}

		close(resume)
		c.until("the catch-up", func() bool { return c.caughtUp() == setsMax && h.nodes.Unapplied() == 0 })
	})
}

// overwriteBesideCatchUp overwrites a block until the small disk has caught up.
func (c *cluster) overwriteBesideCatchUp() {
	c.t.Helper()
	for i := range 100 {
		if r := c.decide(c.command(0, byte(i))); r.Status != Done || c.group(small).Report().OutOfSpace {
			c.t.Fatalf("overwrite %d: %+v, %v", i, r, c.group(small).Report().Err)
		}
		time.Sleep(2 * testTick)
	}
	c.equal(1, 2, 3)
}

// TestDeletedHistory: a small disk has missed twice its size of writes, which were discarded since. Overwrites continue
// while it catches up, and it is never reported as out of space.
func TestDeletedHistory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, leader := unevenCluster(t, func(cfg *Config) { cfg.MessageBytes = messageBytes })
		c.retry(c.large(0, 1))
		c.discard(1, c.overtake())
		c.start(small)
		c.overwriteBesideCatchUp()
		if n := c.servers[leader].host.SnapshotBytes(); n == 0 || n > 4*largeBytes {
			t.Errorf("%d bytes of raft snapshots", n)
		}
	})
}

// TestOverwrittenHistory: a small disk has missed twice its size of overwrites. Checkpoints make space for them, so it needs
// no raft snapshot.
func TestOverwrittenHistory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, leader := unevenCluster(t, func(cfg *Config) {
			cfg.MessageBytes = messageBytes
			cfg.InflightBytes = 2 * messageBytes
		})
		c.retry(c.large(0, 1))
		c.halt(small)
		for i := range 2 * smallSize / largeBytes {
			c.retry(c.large(0, byte(i)))
		}
		c.start(small)
		c.equal(1, 2, 3)
		if n := c.servers[leader].host.SnapshotBytes(); n > 0 {
			t.Errorf("%d bytes of raft snapshots", n)
		}
	})
}

// TestFullFollowerCommitsDeletion: a small disk has missed about as much as its margin holds, and the third replica is down.
// The deletion that frees the space can only be committed with that disk.
func TestFullFollowerCommitsDeletion(t *testing.T) {
	t.Parallel()
	for _, writesLeft := range []int{8, 4, 1, -2} {
		synctest.Test(t, func(t *testing.T) {
			c, leader := unevenCluster(t, func(cfg *Config) { cfg.MessageBytes = messageBytes })
			written := c.fill()
			c.equal(1, 2, 3)
			u := c.servers[small].store.Usage()
			c.halt(small)
			for range int(u.Free-u.Reserve)/largeBytes - writesLeft {
				c.retry(c.large(written*largeBlocks, 1))
				written++
			}
			c.halt(3 - leader)
			c.start(small)
			time.Sleep(2 * time.Second)

			began := time.Now()
			c.discard(1, written)
			if took := time.Since(began); took > 15*time.Second {
				t.Errorf("%d writes left: the deletion took %v", writesLeft, took)
			}
		})
	}
}

// TestSpareFollowerKeepsMargin: while the other replicas commit, a follower that has missed more than it holds leaves the
// space for overwrites, although hosts keep writing and its raft snapshots fail.
func TestSpareFollowerKeepsMargin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, leader := unevenCluster(t, func(cfg *Config) { cfg.MessageBytes = messageBytes })
		c.overtake()
		c.start(small)
		c.until("a report", func() bool { return c.group(small).Report().OutOfSpace })
		for range 200 {
			c.propose(leader, c.large(0, 2))
			time.Sleep(100 * time.Millisecond)
		}
		if u := c.servers[small].store.Usage(); u.Free-u.Reserve < smallMargin/4 {
			t.Errorf("%d bytes of a margin of %d are left", u.Free-u.Reserve, smallMargin)
		}
	})
}

// TestSlowCatchUpKeepsMargin: the disk is polled while missed entries wait for the sync of their payloads. Neither more entries nor
// a raft snapshot may use the space that they will take.
func TestSlowCatchUpKeepsMargin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := unevenCluster(t, func(cfg *Config) { cfg.MessageBytes = messageBytes })
		c.overtake()
		var stalled atomic.Bool
		old := wrapFS
		t.Cleanup(func() { wrapFS = old })
		wrapFS = func(fs vfs.FS) vfs.FS {
			return vfstest.NewFault(fs, func(op vfstest.Op) vfstest.Fault {
				for op.Kind == vfstest.OpSync && op.Base() == "blocks" && stalled.Load() {
					time.Sleep(testTick)
				}
				return vfstest.Fault{}
			})
		}
		c.net.isolate(small, true)
		c.start(small)
		time.Sleep(time.Second)
		g, h := c.group(small), c.servers[small].host
		before := h.cfg.Store.Usage()

		stalled.Store(true)
		defer stalled.Store(false)
		c.net.isolate(small, false)
		c.until("missed entries", func() bool { return h.Received() >= largeBytes })
		c.net.isolate(small, true)
		time.Sleep(time.Second)

		room := before.Free - before.Reserve - diskspace.KeptFromCatchUps(smallMargin) - h.Received()/largeBytes*largeBytes
		if h.space.FitsMissed(room + layout.BlockSize) {
			t.Errorf("missed entries may use more than %d bytes", room)
		}
		if free := g.newImageSpace(&Message{ImageBytes: smallSize}).free(); free > room {
			t.Errorf("a raft snapshot may use %d bytes, want at most %d", free, room)
		}

		stalled.Store(false)
		c.until("the entries", func() bool { return h.unapplied() == 0 })
	})
}

// sourceWrites is the size of each clone of missFlattenedClones, in large writes.
const sourceWrites = 8

// missFlattenedClones halts the small disk, and flattens so many clones without it. Their volumes are 10 and up.
func (c *cluster) missFlattenedClones(clones layout.VolumeID) {
	source := c.command(0, 0).Chunk
	for i := range sourceWrites {
		c.retry(c.large(i*largeBlocks, 1))
	}
	for _, op := range []copyset.Op{copyset.OpHold, copyset.OpKeep} {
		c.retry(copyset.Command{Op: op, Seq: 1, Payload: cut.Volumes([]layout.VolumeID{source.Volume})})
	}
	c.retry(c.command(0, 2))
	c.equal(1, 2, 3)

	c.halt(small)
	for i := range clones {
		clone := layout.ChunkID{Volume: 10 + i, Index: source.Index}
		c.retry(copyset.Command{Op: copyset.OpRebase, Chunk: clone, Seq: 2, Payload: cut.Base(layout.Base{Volume: source.Volume, Version: 1})})
		for at := range uint32(sourceWrites) {
			c.retry(copyset.Command{Op: copyset.OpFill, Chunk: clone, Offset: at * largeBytes, Length: largeBytes})
		}
	}
}

// TestFlattenedHistory is TestDeletedHistory for clones that were flattened. Their entries are tiny, and take their space
// only when they are applied.
func TestFlattenedHistory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const clones = 10
		c, _ := unevenCluster(t, func(*Config) {})
		c.missFlattenedClones(clones)
		for i := range layout.VolumeID(clones) {
			c.retry(copyset.Command{Op: copyset.OpDeleteVolume, Chunk: layout.ChunkID{Volume: 10 + i}})
		}
		c.start(small)
		c.overwriteBesideCatchUp()
	})
}

// TestAppliedFillsCountOnce: missed fills need more than half of the free space, and are slow to apply. The disk has space
// for other missed entries all the time.
func TestAppliedFillsCountOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clones = 15
		c, _ := unevenCluster(t, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
		c.servers[small].capacity = 4 * smallSize
		c.restart(small)
		c.missFlattenedClones(clones)

		old := wrapFS
		t.Cleanup(func() { wrapFS = old })
		wrapFS = func(fs vfs.FS) vfs.FS {
			return vfstest.NewFault(fs, func(op vfstest.Op) vfstest.Fault {
				if op.Kind == vfstest.OpReadAt && op.Base() == "blocks" {
					time.Sleep(5 * testTick)
				}
				return vfstest.Fault{}
			})
		}
		c.start(small)
		for began := time.Now(); c.group(small).Applied() < c.group(1).Applied(); time.Sleep(testTick) {
			if h := c.servers[small].host; !h.space.FitsMissed(largeBytes) || time.Since(began) > hangMax {
				t.Fatalf("no progress or no space after %v, with %d bytes free", time.Since(began), h.cfg.Store.Usage().Free)
			}
		}
	})
}

// TestDroppedEntryIsReported: a leader keeps resending missed entries, and sends no raft snapshot. The
// follower reports that it is out of space after a while, so that it is replaced.
func TestDroppedEntryIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := unevenCluster(t, func(*Config) {})
		c.net.isolate(small, true)
		g := c.group(small)
		began := time.Now()
		for !g.Report().OutOfSpace && time.Since(began) < 2*droppedMax {
			if g.fitsMissed(smallSize, 100, 100) {
				t.Fatal("an entry of the disk's size fits")
			}
			time.Sleep(time.Second)
		}
		if took := time.Since(began); took < droppedMax || took >= 2*droppedMax {
			t.Errorf("the report came after %v", took)
		}
	})
}

// TestFullDiskTakesMissedOverwrites: a follower that is full for growth lags for a moment. It takes the overwrites that were
// committed meanwhile.
func TestFullDiskTakesMissedOverwrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, leader := unevenCluster(t, func(*Config) {})
		c.fill()
		c.equal(1, 2, 3)
		c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
			return to == small && m.GetType() == raftpb.MsgApp
		})
		c.retry(c.large(0, 2))
		c.retry(c.large(largeBlocks, 2))
		c.net.lose(nil)
		c.equal(1, 2, 3)
		if n := c.servers[leader].host.SnapshotBytes(); n > 0 || c.group(small).dropped.Load() != nil || !c.servers[small].host.Full() {
			t.Errorf("%d bytes of raft snapshots, after it has dropped %+v", n, c.group(small).dropped.Load())
		}
	})
}

// TestReadWaitsForItsCopysetOnly: a new leader serves reads only after it has committed an entry. If it needs a lagging
// follower for that, the copyset in which a host reads catches up first.
func TestReadWaitsForItsCopysetOnly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const writes = 8
		c := missingCluster(t, missingSets, writes)
		c.halt(2)
		tune := c.tune
		c.tune = func(cfg *Config) {
			tune(cfg)
			cfg.InflightBytes = 2 * messageBytes
			cfg.Transport = newLatePort(cfg.Transport, testTick)
		}
		c.restart(1)
		c.start(3)
		sent := c.countEntries(func(*raftpb.Message) bool { return false })
		c.until("a read", func() bool {
			_, r := c.read(1, 0)
			return served(r)
		})
		if n := sent.Load(); n > missingSets*writes*largeBytes/2 {
			t.Errorf("the read has waited for %d of %d missed writes", n/largeBytes, missingSets*writes)
		}
	})
}

// TestBusyApplierDelaysNoHost: followers that wait for their applier hold the whole window. A copyset of the other applier
// needs its follower on that disk for a write.
func TestBusyApplierDelaysNoHost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := missingCluster(t, 8, 16)
		c.net.isolate(3, true)
		c.start(3)
		resume := make(chan struct{})
		defer close(resume)
		go func() { _ = c.group(3).Own(c.ctx(), func(*blockstore.Copyset) error { <-resume; return nil }) }()
		synctest.Wait()
		c.net.isolate(3, false)
		var g *Group
		c.until("a copyset of the other applier", func() bool {
			for id, follower := range c.servers[3].host.Groups() {
				if g = c.servers[1].host.Group(id); follower.Applied() == g.Applied() {
					return true
				}
			}
			return false
		})
		time.Sleep(5 * testTick)
		write := func() {
			w := make(waiter, 1)
			cmd := c.large(0, 2)
			g.Propose(&cmd, w)
			if r := <-w; r.Status != Done {
				t.Fatalf("%+v", r)
			}
		}

		c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
			return to == 3 && m.GetTo() == uint64(g.peer+200)
		})
		write()
		c.net.lose(nil)
		time.Sleep(5 * testTick) // it waits for the window before any host does
		c.halt(2)
		began := time.Now()
		write()
		if took := time.Since(began); took > 10*testTick {
			t.Errorf("the write took %v", took)
		}
	})
}

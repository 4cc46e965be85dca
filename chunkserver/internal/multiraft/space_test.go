package multiraft

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync"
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
)

const (
	// small is the chunkserver with the small disk, which has smallSize bytes and a margin of smallMargin.
	small                  = layout.ChunkserverID(3)
	smallSize, smallMargin = 4 << 20, 1 << 20
	largeBytes             = largeBlocks * layout.BlockSize
)

// unevenCluster returns three chunkservers with one copyset, and its leader, which has a large disk.
func unevenCluster(t *testing.T, tune func(*Config)) (*cluster, layout.ChunkserverID) {
	c := newCluster(t, 3, func(cfg *Config) {
		cfg.SpaceMargin = smallMargin
		cfg.CheckpointEvery = 100 * time.Millisecond
		tune(cfg)
	})
	c.servers[small].capacity = smallSize
	c.restart(small)
	c.net.lose(func(_ layout.ChunkserverID, m *raftpb.Message) bool {
		return m.GetType() == raftpb.MsgPreVote && m.GetFrom() == uint64(small*10)
	})
	c.found(1, 2, 3)
	return c, c.leader()
}

// fill writes until a write is rejected, and returns the number of large writes.
func (c *cluster) fill() (n int) {
	c.t.Helper()
	c.until("a full disk", func() bool {
		r := c.propose(c.leader(), c.large(n*largeBlocks, 1))
		if r.Status == Done {
			n++
		}
		return r.Status == NoSpace
	})
	return n
}

// discard discards all but the first keep of n large writes.
func (c *cluster) discard(keep, n int) {
	cmd := c.command(keep*largeBlocks, 0)
	cmd.Op = copyset.OpDiscard
	cmd.Payload = nil
	cmd.CRCs = nil
	cmd.Length = uint32((n - keep) * largeBytes)
	c.retry(cmd)
}

// TestFullFollower: a leader with space rejects writes for which a follower has none. They resume when the follower has
// space again, and when it is dead.
func TestFullFollower(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := unevenCluster(t, func(*Config) {})
		n := c.fill()
		if got := n * largeBytes; got < smallSize-2*smallMargin || got > smallSize {
			t.Errorf("full after %d bytes", got)
		}
		c.equal(1, 2, 3)
		c.discard(1, n)
		c.retry(c.large(largeBlocks, 2))
		n = c.fill()
		c.halt(small)
		c.retry(c.large(n*largeBlocks, 3))
	})
}

// TestManyLeaders: the leaders of several copysets write as fast as they can, and no replica runs out of space.
func TestManyLeaders(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := unevenCluster(t, func(cfg *Config) { cfg.SpaceMargin = 2 * smallMargin })
		var wg sync.WaitGroup
		for id := testCopyset + 1; id <= testCopyset+4; id++ {
			for cs, s := range c.servers {
				if err := s.host.Found(c.ctx(), id, layout.PeerID(cs*10), map[layout.PeerID]layout.ChunkserverID{10: 1, 20: 2, 30: 3}); err != nil {
					t.Fatal(err)
				}
			}
		}
		c.until("reports", func() bool {
			return c.servers[1].host.nodes.Liveness().Alive(small) && c.servers[2].host.nodes.Liveness().Alive(small)
		})
		for id := testCopyset + 1; id <= testCopyset+4; id++ {
			wg.Go(func() {
				w := make(waiter, 1)
				for n, try := 0, 0; n*largeBytes < smallSize; try++ {
					cmd := c.large(n*largeBlocks, 1)
					c.servers[layout.ChunkserverID(1+try%2)].host.Group(id).Propose(&cmd, w)
					switch (<-w).Status {
					case NoSpace:
						return
					case Done:
						n++
					default:
						time.Sleep(time.Millisecond)
					}
				}
				t.Errorf("copyset %d has accepted more than the small disk holds", id)
			})
		}
		wg.Wait()
		for id, g := range c.servers[small].host.Groups() {
			c.until("all entries on the small disk", func() bool { return g.Applied() == c.servers[1].host.Group(id).Applied() })
		}
	})
}

// overtake writes twice the size of the small disk while its chunkserver is down, and returns the number of writes.
func (c *cluster) overtake() (n int) {
	c.halt(small)
	for ; n*largeBytes < 2*smallSize; n++ {
		c.retry(c.large(n*largeBlocks, 1))
	}
	return n
}

// TestFollowerOutOfSpace: a follower has missed more than it can hold. It says so, leaves the shared log to its other
// copysets, and catches up once there is space.
func TestFollowerOutOfSpace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := unevenCluster(t, func(cfg *Config) {
			cfg.MessageBytes = 128 << 10
			cfg.InflightBytes = 256 << 10
		})
		s := c.servers[small]
		if err := s.host.Found(c.ctx(), testCopyset+1, 30, map[layout.PeerID]layout.ChunkserverID{30: small}); err != nil {
			t.Fatal(err)
		}
		c.overtake()
		c.start(small)
		g := c.group(small)
		c.until("dropped entries", func() bool {
			return g.spaceErr() != nil && c.servers[c.leader()].host.shares.Missed(small) == diskspace.Full
		})
		if r := g.Report(); !r.OutOfSpace || r.Bytes < smallSize-2*smallMargin || r.Bytes > smallSize {
			t.Errorf("%+v", r)
		}

		var beats, sent atomic.Int64
		c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
			if to == small && m.GetType() == raftpb.MsgHeartbeat {
				beats.Add(1)
			}
			if to == small && raftnode.Payload(m.GetEntries()) > 0 {
				sent.Add(1)
			}
			return false
		})
		c.until("heartbeats", func() bool { return beats.Load() >= 20 })
		if live := s.log.Usage().LiveBytes; live > 2<<20 || sent.Load() > 10 {
			t.Errorf("the log holds %d bytes, and entries were resent %d times", live, sent.Load())
		}
		c.until("the other copyset", func() bool {
			w := make(waiter, 1)
			s.host.Group(testCopyset+1).Propose(&copyset.Command{Op: copyset.OpDeleteVolume, Chunk: layout.ChunkID{Volume: 3}}, w)
			return (<-w).Status == Done
		})

		s.capacity = 0
		c.restart(small)
		c.equal(1, 2, 3)
		if r := c.group(small).Report(); r.Err != nil {
			t.Error(r.Err)
		}
	})
}

// TestRaftSnapshotTooLarge: it is rejected before it takes any space, and installed once enough data is deleted.
func TestRaftSnapshotTooLarge(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := unevenCluster(t, func(cfg *Config) { cfg.TailEntries = 1 })
		n := c.overtake()
		c.until("truncated logs", func() bool {
			a, _ := c.group(1).log.FirstIndex()
			b, _ := c.group(2).log.FirstIndex()
			return min(a, b) > uint64(n)
		})
		c.start(small)
		g := c.group(small)
		c.until("a report", func() bool { return g.Report().OutOfSpace })
		if space := c.servers[small].store.Space(); space.File > layout.BlockSize {
			t.Errorf("the raft snapshot has taken space: %+v", space)
		}
		needSnapshot := func() []layout.PeerID {
			return slices.Concat(c.group(1).Report().NeedSnapshot, c.group(2).Report().NeedSnapshot)
		}
		c.until("the leader's report", func() bool { return slices.Equal(needSnapshot(), []layout.PeerID{g.Peer()}) })
		c.discard(8, n)
		c.equal(1, 2, 3)
		if r := g.Report(); r.Err != nil {
			t.Error(r.Err)
		}
		c.until("the end of the leader's report", func() bool { return len(needSnapshot()) == 0 })
	})
}

// TestEverythingButWrites: on full disks, all commands that need no space succeed, also after a restart. The copyset
// moves to a new disk, and the removed replica's space comes back.
func TestEverythingButWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, func(cfg *Config) {
			cfg.SpaceMargin = smallMargin
			cfg.CheckpointEvery = time.Hour
		})
		for id := range layout.ChunkserverID(3) {
			c.servers[id+1].capacity = smallSize
			c.restart(id + 1)
		}
		c.found(1, 2, 3)
		c.fill()
		for id := range layout.ChunkserverID(3) {
			c.halt(id + 1)
		}
		for id := range layout.ChunkserverID(3) {
			c.start(id + 1)
		}
		c.mustRead(0, 1)
		c.fill()
		volume := layout.ChunkID{Volume: 3}
		base := binary.LittleEndian.AppendUint64(cut.Volumes([]layout.VolumeID{3}), 1) // version 1 of that volume
		fill := copyset.Command{Op: copyset.OpFill, Chunk: layout.ChunkID{Volume: 3, Index: 2}, Length: 1 << 20}
		zeroes := c.command(1<<10, 0)
		zeroes.Op = copyset.OpWriteZeroes
		zeroes.Payload = nil
		zeroes.CRCs = nil
		for _, cmd := range []copyset.Command{
			{Op: copyset.OpRaise, Chunk: volume, Initiator: 6, Fence: testFence, Access: 1},
			zeroes,
			{Op: copyset.OpHold, Seq: 1, Payload: base[:8]},
			{Op: copyset.OpKeep, Seq: 1, Payload: base[:8]},
			{Op: copyset.OpRebase, Chunk: volume, Seq: 2, Payload: base},
			{Op: copyset.OpRebase, Chunk: layout.ChunkID{Volume: 4}, Seq: 2, Payload: base},
			fill,
			{Op: copyset.OpDetach, Chunk: layout.ChunkID{Volume: 4}, Seq: 2},
			{Op: copyset.OpDrop, Seq: 1, Payload: base[:8]},
			{Op: copyset.OpDeleteVolume, Chunk: layout.ChunkID{Volume: 4}},
		} {
			if out := c.retry(cmd); out.Code != copyset.OK {
				t.Fatalf("op %d: %v", cmd.Op, out.Code)
			}
		}
		fill.Chunk.Index = 1
		if r := c.propose(c.leader(), fill); r.Status == Done {
			t.Error("a fill with blocks to copy was accepted")
		}

		if err := c.servers[4].host.Join(c.ctx(), testCopyset, 40); err != nil {
			t.Fatal(err)
		}
		c.until("a replica on the new disk", func() bool {
			g := c.group(c.leader())
			add := []copyset.MemberChange{{Peer: 40, Chunkserver: 4, Kind: copyset.AddLearner}}
			_ = g.ChangeMembers(c.ctx(), &copyset.Change{Replaces: g.Members().Version, Changes: add}) // repeated
			return c.group(4).Applied() > 0
		})
		c.equal(1, 2, 3, 4)
		s := c.servers[small]
		if err := s.host.Remove(c.ctx(), testCopyset, 30); err != nil {
			t.Fatal(err)
		}
		c.until("free space", func() bool { return !s.host.Full() && s.store.Usage().Free >= smallSize-layout.BlockSize })
	})
}

// TestForeignFiles: another program fills a follower's file system. Writes stop although its data file has free blocks,
// and a replica can still be removed.
func TestForeignFiles(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := unevenCluster(t, func(*Config) {})
		s := c.servers[small]
		s.capacity = 0
		s.reserve = 64 << 20
		c.restart(small)
		c.retry(c.large(0, 1))
		c.equal(1, 2, 3)
		c.until("spare segments", func() bool { return s.log.Usage().Spares > 1 })
		s.fs.SetCapacity(0) // whatever becomes free is taken too
		// A fast leader would use up the free blocks before the next poll.
		c.until("the follower's report", func() bool {
			s.host.checkpoints.Hurry()
			return c.servers[c.leader()].host.shares.Missed(small) == diskspace.Full
		})
		c.fill()
		c.equal(1, 2, 3)
		s.fs.SetCapacity(1 << 40)
		space, _ := s.fs.Space("/")
		s.fs.SetCapacity(space.Total - space.Free)
		c.until("the removal", func() bool {
			err := s.host.Remove(c.ctx(), testCopyset, 30)
			if err != nil && !isShortage(err) {
				t.Fatal(err)
			}
			return err == nil
		})
		if _, err := s.store.Copyset(testCopyset); !errors.Is(err, blockstore.ErrNotFound) {
			t.Error(err)
		}
	})
}

// TestLogShrinks: the space that the log has taken since it was opened comes back while the disk is full.
func TestLogShrinks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, func(cfg *Config) {
			cfg.SpaceMargin = 16 * smallMargin
			cfg.CheckpointEvery = 100 * time.Millisecond
			cfg.TailEntries = 1
		})
		c.found(1)
		s := c.servers[1]
		for s.log.Length() < 6 {
			cmd := c.large(0, 1)
			cmd.Offset = copyset.SectorSize
			cmd.CRCs = nil // not sideloaded
			c.retry(cmd)
		}
		c.halt(1)
		s.capacity = 16 * smallMargin
		c.start(1)
		c.until("a short log", func() bool { u := s.log.Usage(); return u.Segments == 1 && u.Spares <= 2 })
	})
}

// TestSealedOnFullDisk: a write to a sealed volume is retried instead of failing, because the volume may have moved to
// disks with space.
func TestSealedOnFullDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := unevenCluster(t, func(*Config) {})
		write := c.large(c.fill()*largeBlocks, 2)
		volume := layout.ChunkID{Volume: write.Chunk.Volume}
		c.retry(copyset.Command{Op: copyset.OpPause, Chunk: volume, Seq: 1})
		if out := c.retry(copyset.Command{Op: copyset.OpSeal, Chunk: volume, Seq: 1, Payload: cut.Successor(9)}); out.Code != copyset.OK {
			t.Fatal(out.Code)
		}
		if r := c.propose(c.leader(), write); r.Status != Busy {
			t.Errorf("%+v", r)
		}
	})
}

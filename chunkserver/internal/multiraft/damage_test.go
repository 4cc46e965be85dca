package multiraft

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestImageCarriesDamage: the only replica has a damaged block in its content, and one that a snapshot has and a clone
// inherits. The copyset gets its other replicas, which report these blocks and can read all others.
func TestImageCarriesDamage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		type report struct {
			by     layout.ChunkserverID
			volume layout.VolumeID
			block  uint32
		}
		var reports sync.Map
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.CheckpointEvery = testTick
			cfg.Damaged = func(e *blockstore.ChecksumError) { reports.Store(report{cfg.Self, e.Chunk.Volume, e.Block}, true) }
		})
		c.found(1)
		first := c.command(0, 7)
		ch := first.Chunk
		clone := layout.ChunkID{Volume: first.Chunk.Volume + 1, Index: first.Chunk.Index}
		c.retry(first)
		for _, op := range []copyset.Op{copyset.OpHold, copyset.OpKeep} {
			c.retry(copyset.Command{Op: op, Seq: 1, Payload: cut.Volumes([]layout.VolumeID{ch.Volume})})
		}
		c.retry(copyset.Command{Op: copyset.OpRebase, Chunk: clone, Seq: 2, Payload: cut.Base(layout.Base{Volume: ch.Volume, Version: 1})})
		for block, v := range []byte{20, 30, 40} {
			c.retry(c.command(block, v))
		}
		c.checkpointed(1)
		c.until("the blocks are in the file", func() bool { return c.servers[1].store.Usage().Deferred == 0 })
		c.damage(1, 7)
		c.damage(1, 30)

		p := make([]byte, layout.BlockSize)
		_, err := c.group(1).content.Store().Read(clone, 0, p, nil)
		if c.servers[1].host.Repair(c.ctx(), c.group(1), checksumError(t, err)) == nil {
			t.Fatal("repaired without a good copy")
		}
		if _, ok := reports.Load(report{1, ch.Volume, 0}); !ok {
			t.Error("the failed read of the clone has not reported the block of its base")
		}

		c.grow(1, 2, 20, true)
		c.grow(1, 3, 30, true)
		for id := range c.servers {
			c.until("the reports", func() bool {
				_, old := reports.Load(report{id, ch.Volume, 0})
				_, current := reports.Load(report{id, ch.Volume, 1})
				return old && current
			})
			cs := c.group(id).content.Store()
			for block, want := range []byte{20, 0, 40} {
				_, err := cs.Read(ch, uint32(block)*layout.BlockSize, p, nil)
				if errors.As(err, new(*blockstore.ChecksumError)) != (want == 0) || err == nil && p[0] != want {
					t.Errorf("chunkserver %d, block %d: %d, %v", id, block, p[0], err)
				}
			}
			if _, err := cs.Read(clone, 0, p, nil); !errors.As(err, new(*blockstore.ChecksumError)) {
				t.Errorf("chunkserver %d, the clone: %v", id, err)
			}
		}
		c.retry(c.command(1, 50))
		c.equal(1, 2, 3)
	})
}

// mutePort fails the first reads of other replicas, as a timeout does.
type mutePort struct {
	Transport
	left *atomic.Int64
}

func (p mutePort) ReadBlocks(ctx context.Context, to layout.ChunkserverID, id layout.CopysetID, ch layout.ChunkID, off, length uint32, from uint64) (apply.Copy, error) {
	if p.left.Add(-1) >= 0 {
		return apply.Copy{}, context.DeadlineExceeded
	}
	return p.Transport.ReadBlocks(ctx, to, id, ch, off, length, from)
}

// TestImageKeepsOnlyGoodCopy: a lagging replica has the only good copy of a block that the others have moved into a
// snapshot, and responds late. Its raft snapshot does not destroy the copy, and repairs the sender.
func TestImageKeepsOnlyGoodCopy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var mute atomic.Int64
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.TailEntries = 1
			cfg.CheckpointEvery = testTick
			cfg.Transport = mutePort{cfg.Transport, &mute}
		})
		c.found(1, 2, 3)
		first := c.command(0, 7)
		c.retry(first)
		c.equal(1, 2, 3)
		behind := c.group(3).Applied()
		c.net.isolate(3, true)
		c.leader(3)
		for _, op := range []copyset.Op{copyset.OpHold, copyset.OpKeep} {
			c.retry(copyset.Command{Op: op, Seq: 1, Payload: cut.Volumes([]layout.VolumeID{first.Chunk.Volume})})
		}
		for _, id := range []layout.ChunkserverID{1, 2} {
			c.until("the truncation of the log", func() bool {
				c.retry(c.command(0, 8))
				c.checkpointed(id)
				index, err := c.group(id).log.FirstIndex()
				return err == nil && index > behind+4
			})
			c.damage(id, 7)
		}
		mute.Store(15) // five rounds
		c.net.isolate(3, false)
		c.equal(1, 2, 3)
		p := make([]byte, layout.BlockSize)
		if _, err := c.group(3).content.Store().History().Read(1, first.Chunk, 0, p, nil); err != nil || p[0] != 7 {
			t.Errorf("the receiver has %d: %v", p[0], err)
		}
		if mute.Load() >= 0 || c.servers[1].host.Repaired()+c.servers[2].host.Repaired() == 0 {
			t.Error("the sender has not asked again, or is not repaired")
		}
	})
}

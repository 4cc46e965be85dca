package multiraft

import (
	"bytes"
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// decide retries a command until it is done or rejected for lack of space.
func (c *cluster) decide(cmd copyset.Command) (r Reply) {
	c.t.Helper()
	c.until("a final reply", func() bool {
		r = c.propose(c.leader(), cmd)
		return r.Status == Done || r.Status == NoSpace
	})
	return r
}

// mustLock replaces the first sector of a block of a volume with a compare and write.
func (c *cluster) mustLock(v layout.VolumeID, block int, old, next byte) {
	c.t.Helper()
	cmd := c.command(block, 0)
	cmd.Op = copyset.OpCompareAndWrite
	cmd.Chunk.Volume = v
	cmd.Length = copyset.SectorSize
	cmd.CRCs = nil
	cmd.Payload = append(bytes.Repeat([]byte{old}, copyset.SectorSize), bytes.Repeat([]byte{next}, copyset.SectorSize)...)
	if r := c.decide(cmd); r.Status != Done || r.Outcome.Code != copyset.OK {
		c.t.Fatalf("compare and write of block %d of volume %d: %+v", block, v, r)
	}
}

// TestOverwritesOnFullDisks: with a full follower, and then with a full leader, several margins of overwrites succeed
// without a timed checkpoint, and no replica runs out of space.
func TestOverwritesOnFullDisks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := unevenCluster(t, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
		c.fill()
		overwrite := func(v byte) {
			for i := range 2 * smallMargin / largeBytes {
				if r := c.decide(c.large(i%2*largeBlocks, v)); r.Status != Done {
					t.Fatalf("overwrite %d: %+v", i, r)
				}
				if r := c.group(small).Report(); r.Err != nil {
					t.Fatal(r.Err)
				}
			}
			c.mustRead(0, v)
		}
		overwrite(2)
		c.net.lose(nil)
		c.until("a full leader", func() bool {
			_ = c.group(c.leader()).TransferLeader(c.ctx(), 30) // retried
			return c.leader() == small
		})
		overwrite(3)
		c.equal(1, 2, 3)
		if !c.servers[small].host.Full() {
			t.Error("the disk is not full")
		}
	})
}

// TestSharedBlocksOnFullDisks: writes to blocks of a snapshot or a base are growth, but compare and writes get them.
func TestSharedBlocksOnFullDisks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := unevenCluster(t, func(*Config) {})
		n := c.fill()
		c.mustLock(3, 0, 1, 2)
		base := binary.LittleEndian.AppendUint64(cut.Volumes([]layout.VolumeID{3}), 1)
		c.retry(copyset.Command{Op: copyset.OpHold, Seq: 1, Payload: base[:8]})
		c.retry(copyset.Command{Op: copyset.OpKeep, Seq: 1, Payload: base[:8]})
		c.retry(copyset.Command{Op: copyset.OpRebase, Chunk: layout.ChunkID{Volume: 4}, Seq: 2, Payload: base})
		for _, v := range []layout.VolumeID{3, 4} {
			accepted := 0
			for ; accepted < n; accepted++ {
				cmd := c.large((1+accepted)*largeBlocks, 5)
				cmd.Chunk.Volume = v
				if c.decide(cmd).Status == NoSpace {
					break
				}
			}
			if accepted*largeBytes > smallMargin/8 {
				t.Errorf("volume %d has replaced %d bytes of a snapshot", v, accepted*largeBytes)
			}
			c.mustLock(v, 0, 2, 3)
			c.mustLock(v, 2*n*largeBlocks, 0, 1) // unallocated
		}
		c.equal(1, 2, 3)
	})
}

// TestOverwritesBesideStuckVoter: a voter of a full disk misses overwrites, and has no space for the raft snapshot. The
// leader, which is full too, retains no log for it.
func TestOverwritesBesideStuckVoter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.SpaceMargin = smallMargin
			cfg.CheckpointEvery = time.Hour
			cfg.TailEntries = 1024
			cfg.TailBytes = 16 << 20
		})
		for id := layout.ChunkserverID(1); id <= 3; id++ {
			c.servers[id].capacity = smallSize
			c.restart(id)
		}
		c.found(1, 2, 3)
		c.fill()
		overwrite := func(v byte) { // different blocks, so that the difference exceeds the margin
			for i := range 2 * smallMargin / largeBytes {
				if r := c.decide(c.large(i*largeBlocks, v)); r.Status != Done {
					t.Fatalf("overwrite %d: %+v", i, r)
				}
			}
			c.mustRead(0, v)
		}
		stuck := c.leader()%3 + 1
		c.halt(stuck)
		overwrite(2)
		c.restart(stuck)
		c.until("a replica without space", func() bool { return c.group(stuck).Report().OutOfSpace })
		overwrite(3)
	})
}

// TestFullDiskGainsOnOverwrites: a full disk takes only a few missed entries for each checkpoint. The host is slowed for it.
func TestFullDiskGainsOnOverwrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, leader := unevenCluster(t, func(cfg *Config) { cfg.MessageBytes = messageBytes })
		written := c.fill()
		c.equal(1, 2, 3)
		c.halt(small)
		for i := range 12 {
			c.retry(c.large(i%written*largeBlocks, 2))
		}
		old := wrapFS
		t.Cleanup(func() { wrapFS = old })
		wrapFS = func(fs vfs.FS) vfs.FS {
			return vfstest.NewFault(fs, func(op vfstest.Op) vfstest.Fault {
				if op.Kind == vfstest.OpSync && op.Base() == "blocks" {
					time.Sleep(50 * time.Millisecond)
				}
				return vfstest.Fault{}
			})
		}

		c.start(small)
		for began := time.Now(); c.group(small).Applied()+1 < c.group(leader).Applied(); time.Sleep(200 * time.Millisecond) {
			if time.Since(began) > time.Minute {
				t.Fatal("the disk stays behind")
			}
			c.retry(c.large(0, 3))
		}
		c.equal(1, 2, 3)
	})
}

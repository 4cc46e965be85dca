package multiraft

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// The values of the two blocks of a removalTest.
const onlyInVersion, inCurrent = 7, 8

// removalTest is a cluster whose copyset has one block in its current content, and one that only a version has.
type removalTest struct {
	*cluster
	chunk layout.ChunkID
	// failing is the file system whose blocks cannot be read, or nil.
	failing atomic.Pointer[vfstest.Mem]
}

// timeoutPort ends a read of blocks like the real transport, if the replica does not catch up.
type timeoutPort struct{ Transport }

func (p timeoutPort) ReadBlocks(
	ctx context.Context, to layout.ChunkserverID, id layout.CopysetID, ch layout.ChunkID, off, length uint32, from uint64,
) (apply.Copy, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return p.Transport.ReadBlocks(ctx, to, id, ch, off, length, from)
}

// testRemoval runs f on four chunkservers, with a copyset on the founders.
func testRemoval(t *testing.T, founders []layout.ChunkserverID, f func(*testing.T, *removalTest)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &removalTest{}
		before := wrapFS
		t.Cleanup(func() { wrapFS = before })
		wrapFS = func(fs vfs.FS) vfs.FS {
			return vfstest.NewFault(fs, func(op vfstest.Op) vfstest.Fault {
				if fs == c.failing.Load() && op.Kind == vfstest.OpReadAt && op.Base() == "blocks" && op.Offset > 0 {
					return vfstest.Fault{Err: syscall.EIO}
				}
				return vfstest.Fault{}
			})
		}
		c.cluster = newCluster(t, 4, func(cfg *Config) {
			cfg.Tick = 5 * testTick
			cfg.TailEntries = 1
			cfg.Transport = timeoutPort{cfg.Transport}
		})

		c.found(founders...)
		first := c.command(0, onlyInVersion)
		c.chunk = first.Chunk
		c.retry(first)
		for _, op := range []copyset.Op{copyset.OpHold, copyset.OpKeep} {
			c.retry(copyset.Command{Op: op, Seq: 1, Payload: cut.Volumes([]layout.VolumeID{c.chunk.Volume})})
		}
		c.retry(c.command(0, inCurrent))
		c.equal(founders...)
		for _, id := range founders {
			c.checkpointed(id)
			c.until("the blocks are in the file", func() bool { return c.servers[id].store.Usage().Deferred == 0 })
		}
		f(t, c)
	})
}

// hasBlocks reports whether a chunkserver can read both blocks.
func (c *removalTest) hasBlocks(id layout.ChunkserverID) bool {
	old, err := c.group(id).ReadVersion(1, c.chunk, 0, layout.BlockSize)
	if err != nil || old.Data[0] != onlyInVersion {
		return false
	}
	current, err := c.group(id).ReadBlocks(c.ctx(), c.chunk, 0, layout.BlockSize, 0)
	return err == nil && current.Data[0] == inCurrent
}

func (c *removalTest) damageBlocks(ids ...layout.ChunkserverID) {
	for _, id := range ids {
		c.damage(id, onlyInVersion)
		c.damage(id, inCurrent)
	}
}

// growWithReadErrors adds voters while the only replica, on chunkserver 1, cannot be read. Its read errors continue.
func (c *removalTest) growWithReadErrors(ids ...layout.ChunkserverID) {
	c.failing.Store(c.servers[1].fs)
	for _, id := range ids {
		c.grow(1, id, layout.PeerID(id*10), true)
	}
	c.until("another leader", func() bool {
		_ = c.group(1).Yield(c.ctx()) // retried
		return !c.group(1).Leading()
	})
	c.leader(1)
}

func removePeer(id layout.ChunkserverID) copyset.MemberChange {
	return copyset.MemberChange{Peer: layout.PeerID(id * 10), Kind: copyset.Remove}
}

// mustWait repeats an order for 20 s, in which it has to wait, finally for the given reason.
func (c *removalTest) mustWait(reason error, order func() error) {
	c.t.Helper()
	var err error
	for range 20 {
		err = order()
		if !errors.Is(err, ErrRemovalWaits) {
			c.t.Fatalf("the order does not wait: %v", err)
		}
		time.Sleep(time.Second)
	}
	if !errors.Is(err, reason) {
		c.t.Fatalf("the order waits for %q, not for %q", err, reason)
	}
}

// prepare returns the order to prepare the removal of a chunkserver's replica.
func (c *removalTest) prepare(id layout.ChunkserverID, voters ...layout.ChunkserverID) func() error {
	return func() error { return c.group(id).PrepareRemoval(c.ctx(), voters) }
}

func (c *removalTest) mustSucceed(order func() error) {
	c.t.Helper()
	c.until("the order", func() bool { return order() == nil })
}

// TestRemovalWaitsForReadErrors: read errors do not stop the growth to three replicas. The first one is then kept, also
// across restarts, until its blocks are durable on another one.
func TestRemovalWaitsForReadErrors(t *testing.T) {
	testRemoval(t, []layout.ChunkserverID{1}, func(t *testing.T, c *removalTest) {
		c.growWithReadErrors(2, 3)
		c.change(removePeer(1))
		order := c.prepare(1, 2, 3)
		c.mustWait(apply.ErrUnreadable, order)
		if err := c.group(1).Report().RemovalErr; !errors.Is(err, apply.ErrUnreadable) {
			t.Errorf("the report has %v", err)
		}

		for id := range c.servers {
			c.restart(id)
		}
		c.mustWait(apply.ErrUnreadable, order)

		c.failing.Store(nil)
		c.mustSucceed(order)
		for _, id := range []layout.ChunkserverID{2, 3} {
			c.crash(id, rand.New(rand.NewPCG(1, 1)))
			c.start(id)
		}
		if !c.hasBlocks(2) && !c.hasBlocks(3) {
			t.Error("the blocks are lost")
		}
	})
}

// TestRemovalRestoresEqualBlocks: a host has written the same data twice, so two versions have it at different addresses.
func TestRemovalRestoresEqualBlocks(t *testing.T) {
	testRemoval(t, []layout.ChunkserverID{1}, func(t *testing.T, c *removalTest) {
		c.keepAgain()
		c.checkpointed(1)
		c.until("the blocks are in the file", func() bool { return c.servers[1].store.Usage().Deferred == 0 })
		c.growWithReadErrors(2, 3)
		c.change(removePeer(1))

		c.failing.Store(nil)
		c.mustSucceed(c.prepare(1, 2))
		if !c.hasBlocks(2) {
			t.Error("the block of the older version is lost")
		}
		if _, err := c.group(2).ReadVersion(2, c.chunk, 0, layout.BlockSize); err != nil {
			t.Error(err)
		}
	})
}

// TestRemovalAsksForOlderVersion: the former peer has missed the newest version with a block, and has it in an older one.
func TestRemovalAsksForOlderVersion(t *testing.T) {
	testRemoval(t, []layout.ChunkserverID{1, 2, 3}, func(t *testing.T, c *removalTest) {
		c.halt(3)
		c.leader(3)
		c.damage(1, onlyInVersion)
		c.damage(2, onlyInVersion)
		c.keepAgain()
		c.change(removePeer(3))

		c.start(3)
		c.mustSucceed(c.prepare(3, 1))
		if !c.hasBlocks(1) {
			t.Error("the block of the older version is lost")
		}
	})
}

// keepAgain writes the block of version 1 again, and keeps it as version 2.
func (c *removalTest) keepAgain() {
	c.retry(c.command(0, onlyInVersion))
	for _, op := range []copyset.Op{copyset.OpHold, copyset.OpKeep} {
		c.retry(copyset.Command{Op: op, Seq: 2, Payload: cut.Volumes([]layout.VolumeID{c.chunk.Volume})})
	}
	c.retry(c.command(0, inCurrent))
}

// TestSalvagedPeerConfirms: a former peer that was waiting for its removal becomes the only voter.
func TestSalvagedPeerConfirms(t *testing.T) {
	testRemoval(t, []layout.ChunkserverID{1, 2, 3}, func(_ *testing.T, c *removalTest) {
		c.halt(3)
		c.leader(3)
		c.change(removePeer(3))
		c.halt(1)
		c.halt(2)
		c.start(3)
		c.mustWait(ErrNoGroup, c.prepare(3, 1, 2))

		c.salvage(3, salvageOrder(2, 30))
		c.open(3, 2)
		c.start(2)
		c.mustSucceed(c.prepare(2, 3))
	})
}

// TestSalvagedPeerIsKept: a stale order names voters from before a salvage. They lack the writes that have followed it.
func TestSalvagedPeerIsKept(t *testing.T) {
	testRemoval(t, []layout.ChunkserverID{1, 2, 3}, func(_ *testing.T, c *removalTest) {
		c.halt(3)
		c.leader(3)
		c.change(removePeer(3))
		c.halt(1)
		c.halt(2)
		c.start(3)
		c.salvage(3, salvageOrder(2, 30))
		c.open(3, 2)
		c.retry(c.command(1, 9))

		c.start(1)
		c.start(2)
		c.leader(3)
		c.mustWait(errCannotConfirm, c.prepare(3, 1, 2))
	})
}

// TestRemovalOfLostBlocks: a block that is damaged on the former peer too delays nothing.
func TestRemovalOfLostBlocks(t *testing.T) {
	testRemoval(t, []layout.ChunkserverID{1, 2, 3}, func(_ *testing.T, c *removalTest) {
		c.damageBlocks(1, 2, 3)
		c.halt(3)
		c.leader(3)
		c.change(removePeer(3))
		c.start(3)
		c.mustSucceed(c.prepare(3, 1, 2))
	})
}

// TestRemovalOfSilentMember: the only good copies are on a member that is down. It is rebuilt elsewhere, and supplies
// them when it returns, even if it has stopped.
func TestRemovalOfSilentMember(t *testing.T) {
	testRemoval(t, []layout.ChunkserverID{1, 2, 3}, func(t *testing.T, c *removalTest) {
		c.damageBlocks(1, 2)
		if err := c.servers[3].host.Distrust(testCopyset, 30); err != nil {
			t.Fatal(err)
		}
		c.halt(3)
		c.grow(c.leader(3), 4, 40, false)
		c.change(copyset.MemberChange{Peer: 40, Kind: copyset.Promote}, removePeer(3))

		c.start(3)
		c.mustSucceed(c.prepare(3, 1, 2, 4))
		if !slices.ContainsFunc([]layout.ChunkserverID{1, 2, 4}, c.hasBlocks) {
			t.Error("the blocks are lost")
		}
	})
}

// TestRemovalNeedsEvidence: no voter allows the removal of a member, which a stale order may ask for. Voters that are
// silent, lag or are to be removed themselves allow nothing.
func TestRemovalNeedsEvidence(t *testing.T) {
	testRemoval(t, []layout.ChunkserverID{1}, func(t *testing.T, c *removalTest) {
		c.grow(1, 2, 20, true)
		c.grow(1, 3, 30, true)
		c.mustWait(errStillMember, c.prepare(3, 1, 2))

		c.change(removePeer(3))
		c.net.isolate(3, true)
		c.mustWait(ErrNoGroup, c.prepare(3, 1, 2))

		q := Removal{Copyset: testCopyset, Peer: 30, Chunkserver: 3, Applied: c.group(2).Applied()}
		if err := c.group(2).CheckRemoval(q); err != nil {
			t.Errorf("a voter that has just been copied: %v", err)
		}
		ahead := q
		ahead.Applied += 100
		if err := c.group(2).CheckRemoval(ahead); !errors.Is(err, errCannotConfirm) {
			t.Errorf("a voter that lags: %v", err)
		}

		c.mustWait(errStillMember, c.prepare(2, 1))
		if err := c.group(2).CheckRemoval(q); !errors.Is(err, errCannotConfirm) {
			t.Errorf("a voter that is to be removed: %v", err)
		}
	})
}

// TestLastReplicaIsChecked: before the replica count falls to one, the remaining replica finds and repairs damage that
// nobody knew of.
func TestLastReplicaIsChecked(t *testing.T) {
	testRemoval(t, []layout.ChunkserverID{1, 2}, func(t *testing.T, c *removalTest) {
		stays := c.leader()
		c.damageBlocks(stays)
		c.change(removePeer(3 - stays))
		if !c.hasBlocks(stays) {
			t.Error("the blocks are lost")
		}
	})
}

// TestDroppedVersionOfLostBlock: a dropped version delays nothing, also if no replica has the block's current data.
func TestDroppedVersionOfLostBlock(t *testing.T) {
	testRemoval(t, []layout.ChunkserverID{1, 2, 3}, func(_ *testing.T, c *removalTest) {
		c.halt(3)
		c.leader(3)
		c.change(removePeer(3))
		c.retry(copyset.Command{Op: copyset.OpDrop, Seq: 1, Payload: cut.Volumes([]layout.VolumeID{c.chunk.Volume})})
		c.equal(1, 2)

		c.start(3)
		for _, id := range []layout.ChunkserverID{1, 2, 3} {
			c.damage(id, inCurrent)
		}
		c.mustSucceed(c.prepare(3, 1, 2))
	})
}

// TestImageWaitsForReadErrors: a raft snapshot does not replace blocks that only its receiver may have with placeholders.
func TestImageWaitsForReadErrors(t *testing.T) {
	testRemoval(t, []layout.ChunkserverID{1}, func(t *testing.T, c *removalTest) {
		c.growWithReadErrors(2, 3)
		c.net.isolate(1, true)
		behind := c.group(1).Applied()
		lead := c.leader(1)
		c.until("the truncation of the log", func() bool {
			c.retry(c.command(1, 9))
			c.checkpointed(lead)
			index, err := c.group(lead).log.FirstIndex()
			return err == nil && index > behind+4
		})

		c.net.isolate(1, false)
		c.until("the refusal", func() bool { return errors.Is(c.group(lead).Report().SendErr, apply.ErrUnreadable) })
		c.failing.Store(nil)
		c.equal(1, lead)
		// The receiver has kept the version's block, so the raft snapshot has not read it.
		require(t, c.group(lead).Repair(c.ctx(), &blockstore.ChecksumError{Copyset: testCopyset, Chunk: c.chunk, Version: 1}))
		if !c.hasBlocks(1) || !c.hasBlocks(lead) {
			t.Error("the blocks are lost")
		}
	})
}

// TestImageOutlastsReadErrors: a short fault of the sender's disk puts no placeholders into a raft snapshot.
func TestImageOutlastsReadErrors(t *testing.T) {
	testRemoval(t, []layout.ChunkserverID{1}, func(t *testing.T, c *removalTest) {
		c.failing.Store(c.servers[1].fs)
		time.AfterFunc(3*time.Second, func() { c.failing.Store(nil) })
		c.grow(1, 2, 20, true)
		if !c.hasBlocks(2) {
			t.Error("the new replica lacks blocks")
		}
	})
}

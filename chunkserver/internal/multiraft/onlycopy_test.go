package multiraft

import (
	"bytes"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// catchesUp reports whether the replica behind reaches the leader within a minute.
func (c *twinTest) catchesUp() bool {
	for range 60 {
		time.Sleep(time.Second)
		lead := c.leader(c.behind)
		if c.group(c.behind).Applied() == c.group(lead).Applied() {
			return true
		}
	}
	return false
}

// missFlatten lets the replica behind miss a flatten, which changes no data, and return with the only good copy of block 0. It
// needs a raft snapshot. missFlatten returns the block.
func (c *twinTest) missFlatten() []byte {
	c.cutOff(false)
	data := bytes.Repeat([]byte{7}, layout.BlockSize)
	c.write(0, data)
	c.snapshot(1)
	c.retry(copyset.Command{Op: copyset.OpRebase, Chunk: c.chunk, Seq: 2, Payload: cut.Base(layout.Base{Volume: c.chunk.Volume, Version: 1})})
	c.retry(copyset.Command{Op: copyset.OpDrop, Seq: 1, Payload: cut.Volumes([]layout.VolumeID{c.chunk.Volume})})
	c.equal(1, 2, 3)
	c.cutOff(true)

	c.retry(copyset.Command{Op: copyset.OpFill, Chunk: c.chunk, Length: layout.BlockSize})
	c.retry(copyset.Command{Op: copyset.OpDetach, Chunk: c.chunk, Seq: 2})
	c.outrun()
	c.spoilCurrent(c.lead, c.other)
	c.mustHave(c.behind, 0, data)

	c.cutOff(false)
	return data
}

// TestImageKeepsOnlyCopyOfFlattenedBlock: the raft snapshot does not overwrite that copy with a placeholder.
func TestImageKeepsOnlyCopyOfFlattenedBlock(t *testing.T) {
	testTwins(t, (*blockstore.Store).DateBlocks, func(_ *testing.T, c *twinTest) {
		data := c.missFlatten()
		c.catchesUp()
		c.mustHave(c.behind, 0, data)
	})
}

// TestRescueOfFlattenedBlock: that copy repairs the leader, so that the replica catches up.
func TestRescueOfFlattenedBlock(t *testing.T) {
	testTwins(t, (*blockstore.Store).DateBlocks, func(t *testing.T, c *twinTest) {
		data := c.missFlatten()
		if !c.catchesUp() {
			t.Errorf("the replica stays behind: %v", c.group(c.lead).Report().SendErr)
		}
		c.mustHave(c.lead, 0, data)
	})
}

// spoilCurrent damages block 0 of the current content, wherever its data also is.
func (c *twinTest) spoilCurrent(ids ...layout.ChunkserverID) {
	for _, id := range ids {
		c.checkpointed(id)
		c.until("the damage", func() bool {
			data, err := c.readBlock(id, 0)
			if err == nil {
				c.spoilAll(id, data)
			}
			return err != nil
		})
	}
}

// TestWritesResumeBesideUndatedDamage: one chunkserver is dead, and another returns and needs a raft snapshot. The leader has one
// damaged block, which nobody has written since. Only a neighbour has changed.
func TestWritesResumeBesideUndatedDamage(t *testing.T) {
	testTwins(t, (*blockstore.Store).TrackChanges, func(t *testing.T, c *twinTest) {
		c.cutOff(false)
		data := bytes.Repeat([]byte{7}, layout.BlockSize)
		c.write(0, data)
		c.equal(1, 2, 3)

		c.checkpointed(c.behind)
		c.halt(c.behind)
		c.outrunStopped(c.lead, c.other)
		c.restart(c.lead)
		c.restart(c.other)
		if c.leader() != c.lead {
			c.lead, c.other = c.other, c.lead
		}
		c.spoilCurrent(c.lead)
		c.halt(c.other)

		c.start(c.behind)
		c.mustHave(c.behind, 0, data)
		if !c.catchesUp() {
			w := make(waiter, 1)
			cmd := c.command(0, 8)
			c.group(c.leader()).Propose(&cmd, w)
			time.Sleep(time.Minute)
			t.Errorf("no quorum; replies to an overwrite of the block: %d; %v", len(w), c.group(c.lead).Report().SendErr)
		}
		c.mustHave(c.behind, 0, data)
	})
}

// outrunStopped is outrun for a replica that is not running.
func (c *twinTest) outrunStopped(ids ...layout.ChunkserverID) {
	goal := c.group(c.lead).Applied() + 8
	for _, id := range ids {
		c.until("the truncation of the log", func() bool {
			c.retry(c.command(1, 9))
			c.checkpointed(id)
			first, err := c.group(id).log.FirstIndex()
			return err == nil && first > goal
		})
	}
}

// spoilAll damages every block of a chunkserver's file that has the given data.
func (c *twinTest) spoilAll(id layout.ChunkserverID, data []byte) {
	f, err := c.servers[id].fs.Open("store/blocks", vfs.ReadWrite)
	require(c.t, err)
	block := make([]byte, layout.BlockSize)
	for off := int64(0); ; off += layout.BlockSize {
		_, err := f.ReadAt(block, off)
		if err != nil {
			break
		}
		if bytes.Equal(block, data) {
			_, err = f.WriteAt([]byte{^data[0]}, off)
			require(c.t, err)
		}
	}
	require(c.t, f.Close())
}

// TestSurvivorIsRestoredFromOldMember: the survivor of a salvage has a damaged block. An old member returns with a good copy,
// which nobody has written since long before the salvage.
func TestSurvivorIsRestoredFromOldMember(t *testing.T) {
	testRemoval(t, []layout.ChunkserverID{1, 2, 3}, nil, func(t *testing.T, c *removalTest) {
		for _, s := range c.servers {
			require(t, s.store.DateBlocks())
		}
		c.halt(1)
		c.halt(2)
		c.salvage(3, salvageOrder(2, 30))
		c.open(3, 2)
		for range 20 {
			c.retry(c.command(1, 9))
			c.checkpointed(3)
		}
		c.damage(3, inCurrent)

		c.start(2)
		var err error
		for range 120 {
			err = c.prepare(2, 3)()
			if err == nil {
				break
			}
			time.Sleep(time.Second)
		}
		if err != nil || !c.hasBlocks(3) {
			t.Errorf("the survivor has its blocks: %v; the removal of the old member: %v", c.hasBlocks(3), err)
		}
	})
}

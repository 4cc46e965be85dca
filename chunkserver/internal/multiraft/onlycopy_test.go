package multiraft

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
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

// TestRescueOfFlattenedBlock: that copy repairs the leader, so that the replica catches up.
func TestRescueOfFlattenedBlock(t *testing.T) {
	testTwins(t, dated, func(t *testing.T, c *twinTest) {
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

// outdateUndatedCopy writes block 0 and returns it. It stops the replica behind, which then misses writes to a neighbour.
func (c *twinTest) outdateUndatedCopy() []byte {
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
	return data
}

// TestWritesResumeBesideUndatedDamage: one chunkserver is dead, and another returns and needs a raft snapshot. The leader has one
// damaged block without a date, so the receiver's copy cannot be proved. That is kept until writes wait, and then set aside.
func TestWritesResumeBesideUndatedDamage(t *testing.T) {
	testTwins(t, undated, func(t *testing.T, c *twinTest) {
		data := c.outdateUndatedCopy()
		c.spoilCurrent(c.lead)
		c.halt(c.other)

		c.start(c.behind)
		c.mustHave(c.behind, 0, data)
		w := make(waiter, 1)
		cmd := c.command(2, 8)
		c.group(c.leader()).Propose(&cmd, w)
		if !c.catchesUp() || len(w) == 0 {
			t.Fatalf("writes do not resume: %v", c.group(c.lead).Report().SendErr)
		}
		c.mustBeDamaged(c.behind)
		if saved := c.setAside(c.lead); len(saved) != 1 || !bytes.Equal(saved[0], data) {
			t.Errorf("%d blocks were set aside, or not the receiver's", len(saved))
		}
	})
}

// TestUnprovenCopyStaysBesideQuorum: while the other replicas commit writes, nothing is set aside.
func TestUnprovenCopyStaysBesideQuorum(t *testing.T) {
	testTwins(t, undated, func(t *testing.T, c *twinTest) {
		data := c.outdateUndatedCopy()
		c.spoilCurrent(c.lead, c.other)
		c.start(c.behind)
		for range 600 {
			c.retry(c.command(2, 8))
			time.Sleep(100 * time.Millisecond)
		}
		c.mustHave(c.behind, 0, data)
		if saved := len(c.setAside(c.lead)) + len(c.setAside(c.other)); saved > 0 {
			t.Errorf("%d blocks were set aside", saved)
		}
	})
}

// setAside returns the blocks that a chunkserver has set aside.
func (c *twinTest) setAside(id layout.ChunkserverID) (blocks [][]byte) {
	s := c.servers[id]
	dir := s.host.cfg.Dir + "/" + SetAsideDir
	names, _ := s.fs.List(dir) // it may not exist
	for _, name := range names {
		f, err := s.fs.Open(dir+"/"+name, vfs.ReadWrite)
		require(c.t, err)
		block := make([]byte, layout.BlockSize)
		_, err = f.ReadAt(block, 0)
		require(c.t, errors.Join(err, f.Close()))
		blocks = append(blocks, block)
	}
	return blocks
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

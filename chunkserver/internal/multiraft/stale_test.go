package multiraft

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// twin returns a block of v that contains its own CRC32C, as ext4's superblock does. All such blocks have the same checksum.
func twin(v byte) []byte {
	b := bytes.Repeat([]byte{v}, layout.BlockSize)
	end := layout.BlockSize - 4
	binary.LittleEndian.PutUint32(b[end:], layout.CRC(b[:end]))
	return b
}

// twinPort gives reads of blocks the real transport's timeout.
type twinPort struct {
	Transport
	// slow is a chunkserver that responds after the others.
	slow *atomic.Uint64
}

func (p twinPort) ReadBlocks(
	ctx context.Context, to layout.ChunkserverID, id layout.CopysetID, ch layout.ChunkID, off, length uint32, from uint64,
) (apply.Copy, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if uint64(to) == p.slow.Load() {
		time.Sleep(time.Millisecond)
	}
	return p.Transport.ReadBlocks(ctx, to, id, ch, off, length, from)
}

// twinTest is a copyset whose block 0 is twin(1) on all replicas. Then the replica behind is cut off from the leader.
type twinTest struct {
	*cluster
	chunk               layout.ChunkID
	lead, other, behind layout.ChunkserverID
}

// Whether the blocks of a twinTest keep their dates when a server restarts.
const dated, undated = true, false

func testTwins(t *testing.T, keepDates bool, test func(*testing.T, *twinTest)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var slow atomic.Uint64
		c := &twinTest{}
		c.cluster = newCluster(t, 3, func(cfg *Config) {
			cfg.CheckpointEvery = time.Hour
			cfg.TailEntries = 8
			cfg.Transport = twinPort{cfg.Transport, &slow}
		})
		c.undated = !keepDates
		c.found(1, 2, 3)
		c.chunk = c.command(0, 0).Chunk
		c.lead = c.leader()
		c.behind, c.other = c.lead%3+1, (c.lead+1)%3+1
		slow.Store(uint64(c.lead))

		c.write(0, twin(1))
		c.equal(1, 2, 3)
		c.cutOff(true)
		test(t, c)
	})
}

func require(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (c *twinTest) cutOff(cut bool) {
	c.net.cut(c.lead, c.behind, cut)
	c.net.cut(c.behind, c.lead, cut)
}

func (c *twinTest) write(block int, data []byte) {
	cmd := c.command(block, 0)
	cmd.Payload, cmd.CRCs = data, []uint32{layout.CRC(data)}
	c.retry(cmd)
}

func (c *twinTest) snapshot(n layout.Seq) {
	for _, op := range []copyset.Op{copyset.OpHold, copyset.OpKeep} {
		c.retry(copyset.Command{Op: op, Seq: n, Payload: cut.Volumes([]layout.VolumeID{c.chunk.Volume})})
	}
}

// spoil damages a block on replicas that are not behind, once they have checkpointed all entries.
func (c *twinTest) spoil(data []byte, ids ...layout.ChunkserverID) {
	c.until("the entries", func() bool { return c.group(c.other).Applied() == c.group(c.lead).Applied() })
	for _, id := range ids {
		c.checkpointed(id)
		f, err := c.servers[id].fs.Open("store/blocks", vfs.ReadWrite)
		if err == nil {
			_, err = f.WriteAt([]byte{^data[0]}, c.offsetOf(id, data))
			err = errors.Join(err, f.Close())
		}
		if err != nil {
			c.t.Fatal(err)
		}
	}
}

// outrun writes a neighbour of block 0 until the logs have no entry that the replica behind needs.
func (c *twinTest) outrun() {
	for _, id := range []layout.ChunkserverID{c.lead, c.other} {
		c.until("the truncation of the log", func() bool {
			c.retry(c.command(1, 9))
			c.checkpointed(id)
			first, err := c.group(id).log.FirstIndex()
			return err == nil && first > c.group(c.behind).Applied()+8
		})
	}
}

// forgetDates restarts the other follower, which loses the dates of its blocks if the cluster is undated.
func (c *twinTest) forgetDates() {
	c.halt(c.other)
	c.start(c.other)
	c.until("the restart", func() bool { return c.group(c.other).Applied() == c.group(c.lead).Applied() })
}

// readBlock reads block 0 of a version, or of the current content.
func (c *twinTest) readBlock(id layout.ChunkserverID, version uint64) ([]byte, error) {
	got := make([]byte, layout.BlockSize)
	cs := c.group(id).content.Store()
	if version != 0 {
		_, err := cs.History().Read(version, c.chunk, 0, got, nil)
		return got, err
	}
	_, err := cs.Read(c.chunk, 0, got, nil)
	return got, err
}

func (c *twinTest) repair(id layout.ChunkserverID, version uint64) error {
	_, err := c.readBlock(id, version)
	return c.servers[id].host.Repair(c.ctx(), c.group(id), checksumError(c.t, err))
}

func (c *twinTest) mustHave(id layout.ChunkserverID, version uint64, want []byte) {
	c.t.Helper()
	got, err := c.readBlock(id, version)
	if err != nil || !bytes.Equal(got, want) {
		c.t.Errorf("chunkserver %d, version %d: a block of %d, want %d: %v", id, version, got[0], want[0], err)
	}
}

func (c *twinTest) mustBeDamaged(id layout.ChunkserverID) {
	c.t.Helper()
	got, err := c.readBlock(id, 0)
	if !errors.As(err, new(*blockstore.ChecksumError)) {
		c.t.Errorf("chunkserver %d has a block of %d: %v", id, got[0], err)
	}
}

// TestRepairRefusesOverwrittenTwin: the replica that responds first has missed an overwrite that kept the checksum.
func TestRepairRefusesOverwrittenTwin(t *testing.T) {
	testTwins(t, undated, func(t *testing.T, c *twinTest) {
		c.write(0, twin(2))
		c.spoil(twin(2), c.other)
		require(t, c.repair(c.other, 0))
		c.mustHave(c.other, 0, twin(2))

		c.write(0, twin(3))
		c.spoil(twin(3), c.other, c.lead)
		c.forgetDates()
		if c.repair(c.other, 0) == nil {
			t.Error("repaired without a good copy")
		}
		c.mustBeDamaged(c.other)
	})
}

// TestRepairRefusesNewerTwin: a lagging replica does not take a block that the others have overwritten since.
func TestRepairRefusesNewerTwin(t *testing.T) {
	testTwins(t, dated, func(t *testing.T, c *twinTest) {
		c.write(0, twin(2))
		c.spoil(twin(1), c.behind)
		if c.repair(c.behind, 0) == nil {
			t.Error("repaired without a good copy")
		}
		c.mustBeDamaged(c.behind)
	})
}

// TestRepairFromBehindByLog: without stored dates, the log shows that only a neighbour of the block has changed.
func TestRepairFromBehindByLog(t *testing.T) {
	testTwins(t, undated, func(t *testing.T, c *twinTest) {
		c.write(1, twin(2))
		c.spoil(twin(1), c.other, c.lead)
		c.forgetDates()
		require(t, c.repair(c.other, 0))
		c.mustHave(c.other, 0, twin(1))
	})
}

// TestRepairFromBehindByDate: the block's date shows the same, after the log is gone.
func TestRepairFromBehindByDate(t *testing.T) {
	testTwins(t, dated, func(t *testing.T, c *twinTest) {
		c.outrun()
		c.spoil(twin(1), c.other, c.lead)
		c.forgetDates()
		require(t, c.repair(c.other, 0))
		c.mustHave(c.other, 0, twin(1))
	})
}

// TestRescueRefusesOverwrittenTwin: a raft snapshot does not take its receiver's outdated block for a good copy.
func TestRescueRefusesOverwrittenTwin(t *testing.T) {
	testTwins(t, dated, func(_ *testing.T, c *twinTest) {
		c.write(0, twin(2))
		c.outrun()
		c.spoil(twin(2), c.other, c.lead)
		c.cutOff(false)
		c.until("the raft snapshot", func() bool { return c.group(c.behind).Applied() == c.group(c.lead).Applied() })
		c.mustBeDamaged(c.behind)
		c.mustBeDamaged(c.lead)

		c.write(0, twin(3))
		c.equal(1, 2, 3)
	})
}

// TestRescueTellsTwinsApart: a snapshot's block and the current one have the same checksum, and are both damaged on the sender of
// a raft snapshot. The receiver has the only good copy of the first, and the third replica that of the second.
func TestRescueTellsTwinsApart(t *testing.T) {
	testTwins(t, dated, func(_ *testing.T, c *twinTest) {
		c.write(1, twin(5))
		c.snapshot(1)
		c.write(0, twin(2))
		c.outrun()
		c.spoil(twin(1), c.other, c.lead)
		c.spoil(twin(2), c.lead)
		c.cutOff(false)
		c.equal(1, 2, 3)
		for _, id := range []layout.ChunkserverID{c.lead, c.behind} {
			c.mustHave(id, 1, twin(1))
			c.mustHave(id, 0, twin(2))
		}
	})
}

// TestEntryTakesNewerTwinAsAhead: a partial write hits a damaged block on a lagging replica. The copy has later entries and the
// same checksum, so the compare and write that follows must not be replayed on it.
func TestEntryTakesNewerTwinAsAhead(t *testing.T) {
	testTwins(t, dated, func(t *testing.T, c *twinTest) {
		sector := func(op copyset.Op, off uint32, payload []byte) {
			cmd := c.command(0, 0)
			cmd.Op, cmd.Offset, cmd.Length, cmd.Payload, cmd.CRCs = op, off, 512, payload, nil
			out := c.retry(cmd)
			if out.Code != copyset.OK {
				t.Fatal(out.Code)
			}
		}
		sectorOf := func(v byte) []byte { return twin(v)[:512] }
		sector(copyset.OpWrite, 0, sectorOf(7))
		sector(copyset.OpCompareAndWrite, 512, append(sectorOf(1), sectorOf(8)...))
		c.write(0, twin(2))
		c.spoil(twin(1), c.behind)
		c.cutOff(false)
		c.equal(1, 2, 3)

		state := func(id layout.ChunkserverID) []byte {
			var im *blockstore.Image
			g := c.group(id)
			require(t, g.Own(c.ctx(), func(*blockstore.Copyset) (err error) {
				im, err = g.content.Image()
				return err
			}))
			defer im.Close()
			return im.State()
		}
		if !bytes.Equal(state(c.behind), state(c.lead)) {
			t.Error("the replicas have different outcomes")
		}
	})
}

// TestMiscompareKeepsTwinInherited: a lagging replica needs a damaged, inherited block for a compare and write that fails. It must
// not give the volume a block of its own, as it would for a write.
func TestMiscompareKeepsTwinInherited(t *testing.T) {
	testTwins(t, dated, func(t *testing.T, c *twinTest) {
		c.snapshot(1)
		c.retry(copyset.Command{Op: copyset.OpRebase, Chunk: c.chunk, Seq: 2, Payload: cut.Base(layout.Base{Volume: c.chunk.Volume, Version: 1})})
		cmd := c.command(0, 0)
		cmd.Op, cmd.Length, cmd.Payload, cmd.CRCs = copyset.OpCompareAndWrite, 512, twin(8)[:1024], nil
		if out := c.retry(cmd); out.Code != copyset.Miscompare {
			t.Fatal(out.Code)
		}
		c.spoil(twin(1), c.behind)
		c.cutOff(false)
		c.until("the entries", func() bool { return c.group(c.behind).Applied() == c.group(c.lead).Applied() })

		inherits, err := c.group(c.behind).content.Store().History().Inherits(c.chunk, 0)
		if err != nil || !inherits {
			t.Errorf("the block is not inherited: %v", err)
		}
	})
}

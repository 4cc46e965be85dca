package multiraft

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// encodedState returns the encoded state of a replica.
func (c *cluster) encodedState(ctx context.Context, id layout.ChunkserverID) (state []byte) {
	g := c.group(id)
	err := g.Own(ctx, func(*blockstore.Copyset) error {
		im, err := g.content.Image()
		if err == nil {
			state = slices.Clone(im.State())
			im.Close()
		}
		return err
	})
	if err != nil {
		c.t.Fatal(err)
	}
	return state
}

// TestLostBlocks: only the salvage changes versions and bases in a closed copyset. Commands that need a lost block fail
// on all replicas alike and stop none, after a raft snapshot, a replay of the log and a checkpoint.
func TestLostBlocks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, nil)
		c.found(1, 2, 3)
		c.retry(c.command(0, 1))
		c.equal(1, 2, 3)
		c.halt(2)
		c.halt(3)
		c.salvage(1, salvageOrder(7, 10))
		m := &layout.Map{Size: 2 << 20, ChunkSize: 1 << 20, StripeUnit: 1 << 20, StripeCount: 1}
		volume := layout.ChunkID{Volume: 3}
		for _, cmd := range []copyset.Command{
			{Op: copyset.OpLose, Chunk: volume, Seq: 1, Payload: cut.Base(layout.LostVersionBase(m))},
			{Op: copyset.OpLose, Chunk: volume, Seq: 2, Payload: cut.Base(layout.LostBase(m))},
			{Op: copyset.OpDetach, Chunk: volume, Seq: 2},
			{Op: copyset.OpHold, Seq: 3, Payload: cut.Volumes([]layout.VolumeID{3})},
			{Op: copyset.OpDrop, Seq: 3, Payload: cut.Volumes([]layout.VolumeID{3})},
		} {
			if r := c.propose(1, cmd); r.Status == Done {
				t.Fatalf("op %d in a closed copyset: %+v", cmd.Op, r)
			}
			cmd.Fence.Epoch = 7
			if c.retry(cmd).Code != copyset.OK {
				t.Fatalf("op %d of the salvage fails", cmd.Op)
			}
		}
		c.open(1, 7)
		c.grow(1, 4, 40, true)

		sector := c.command(0, 9)
		compare := c.command(0, 9)
		zeroes := c.command(0, 0)
		sector.Length = 512
		sector.Payload = sector.Payload[:512]
		sector.CRCs = nil
		compare.Op = copyset.OpCompareAndWrite
		compare.Payload = append(make([]byte, layout.BlockSize), compare.Payload...)
		zeroes.Op = copyset.OpWriteZeroes
		zeroes.Length = 512
		zeroes.Payload = nil
		zeroes.CRCs = nil
		for _, cmd := range []copyset.Command{sector, compare, zeroes, sector} {
			if out := c.retry(cmd); out.Code != copyset.Lost {
				t.Errorf("op %d: %+v", cmd.Op, out)
			}
		}
		c.retry(c.command(1, 5))
		for round := range 3 {
			c.mustRead(1, 5)
			c.until("a failed read", func() bool { _, r := c.read(c.leader(), 0); return r.Status == Done && r.Outcome.Code == copyset.Lost })
			c.until("equal states", func() bool { return bytes.Equal(c.encodedState(c.ctx(), 1), c.encodedState(c.ctx(), 4)) })
			for _, id := range []layout.ChunkserverID{1, 4} {
				cs := c.group(id).content.Store()
				ch := sector.Chunk
				buf := make([]byte, 512)
				_, errNow := cs.Read(ch, 0, buf, nil)
				_, errVersion := cs.History().Read(1, ch, layout.BlockSize, buf, nil)
				if r := c.group(id).Report(); !errors.Is(errNow, blockstore.ErrLost) || !errors.Is(errVersion, blockstore.ErrLost) || r.Err != nil {
					t.Fatalf("round %d, chunkserver %d: reads %v and %v, report %+v", round, id, errNow, errVersion, r)
				}
				if round == 1 {
					c.checkpointed(id)
				}
				c.restart(id)
			}
		}
	})
}

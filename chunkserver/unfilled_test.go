package chunkserver

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/direct"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// filledMap is a volume of a little more than 1 TiB, which ends within a block. chunk2 is the offset of the chunk of request.
var filledMap = &layout.Map{
	Volume: changedVolume, Size: 1<<40 + 512, ChunkSize: layout.DefaultChunkSize, StripeUnit: layout.DefaultChunkSize, StripeCount: 1,
	Ranges: []layout.Range{{Chunks: 1<<40/layout.DefaultChunkSize + 1, Copysets: []layout.CopysetID{1}}},
}

const chunk2 = 2 * layout.DefaultChunkSize

// filling returns a worker's client for a fill of filledMap.
func (b *testbed) filling(number uint64) *direct.Filling {
	b.t.Helper()
	routes := &metav1.ShowRoutesReply{ClusterId: testCluster[:], Addresses: map[uint64]string{}, Copysets: []*metav1.CopysetRoute{{Copyset: 1}}}
	for id, address := range b.addr {
		routes.Addresses[uint64(id)] = address
		r := routes.GetCopysets()[0]
		r.Voters, r.Readers = append(r.GetVoters(), uint64(id)), append(r.GetReaders(), address)
	}
	cluster := direct.New(direct.Options{Routes: func(context.Context, *metav1.ShowRoutesRequest) (*metav1.ShowRoutesReply, error) { return routes, nil }})
	b.t.Cleanup(cluster.Close)
	f, err := cluster.Filling(direct.VersionMessage(filledMap, 0), number)
	if err != nil {
		b.t.Fatal(err)
	}
	return f
}

// unfilled returns the joined unfilled ranges of a whole fill, as pairs of offsets.
func unfilled(ctx context.Context, f *direct.Filling) (all []int64, err error) {
	err = f.Unfilled(ctx, 0, 1<<50, func(r volumeio.Range) error {
		if n := len(all); n > 0 && all[n-1] == r.Offset {
			all[n-1] += r.Length
		} else {
			all = append(all, r.Offset, r.Offset+r.Length)
		}
		return nil
	})
	return all, err
}

func blocksOf(values ...byte) (data []byte) {
	for _, v := range values {
		data = append(data, bytes.Repeat([]byte{v}, layout.BlockSize)...)
	}
	return data
}

// expectBlocks reads the first blocks of the chunk of request.
func (c *client) expectBlocks(values ...byte) {
	c.t.Helper()
	for i, v := range values {
		if r := c.do(request(chunkv1.Op_OP_READ, uint32(i), 0, nil))[1]; !bytes.Equal(r.GetData(), blocksOf(v)) {
			c.t.Fatalf("block %d does not hold %d: %v", i, v, r.GetStatus())
		}
	}
}

// expectFill checks what InspectCopyset reports about the volume of request.
func (c *client) expectFill(number uint64, unfilled, lost bool) {
	c.t.Helper()
	a, err := chunkv1.NewVersionsClient(c.conn).InspectCopyset(c.t.Context(), &chunkv1.InspectCopysetRequest{Copyset: 1, FirstVolume: changedVolume})
	if err != nil {
		c.t.Fatal(err)
	}
	if v := a.GetVolumes()[0]; v.GetRebased() != number || v.GetUnfilled() != unfilled || v.GetLost() != lost {
		c.t.Fatalf("the volume is %v", v)
	}
}

func baseRequest(op chunkv1.Op, n uint64, data []byte) *chunkv1.Request {
	return &chunkv1.Request{Op: op, Copyset: 1, Volume: changedVolume, Seq: n, Data: data}
}

// TestFill follows a fill from its LOSE to its DETACH, through a restart.
func TestFill(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const ok, rejected = chunkv1.Status_STATUS_OK, chunkv1.Status_STATUS_UNFILLED
		ctx := t.Context()
		b := newTestbedOf(t, 1, 100*time.Millisecond)
		leader := b.leader()
		c := b.dial(leader)
		f := b.filling(5)
		source := bytes.Repeat(blocksOf(3), 64)
		crcs := layout.AppendCRCs(nil, source, 0)
		if _, err := unfilled(ctx, f); !errors.Is(err, direct.ErrNotBegun) || !errors.Is(f.Write(ctx, chunk2, source, crcs), direct.ErrNotBegun) {
			t.Fatalf("before the LOSE: %v", err)
		}

		c.expect(baseRequest(chunkv1.Op_OP_LOSE, 5, cut.Base(layout.UnfilledBase(filledMap))), ok)
		c.expectFill(5, true, false)
		partial := request(chunkv1.Op_OP_WRITE, 0, 1, blocksOf(1)[:512])
		partial.Length = 512
		for _, q := range []*chunkv1.Request{request(chunkv1.Op_OP_READ, 0, 0, nil), partial} {
			if r := c.do(q)[q.GetId()]; r.GetStatus() != rejected || r.GetCut() != 5 {
				t.Fatalf("%v of an unfilled block: %v", q.GetOp(), r)
			}
		}
		if runs := c.do(request(chunkv1.Op_OP_ALLOCATION, 0, 0, nil))[1].GetRuns(); len(runs) != 1 || !runs[0].GetAllocated() {
			t.Fatalf("an unfilled block is not mapped: %v", runs)
		}
		c.expect(request(chunkv1.Op_OP_WRITE, 1, 2, blocksOf(1)), ok)
		c.expect(request(chunkv1.Op_OP_DISCARD, 2, 3, nil), ok)
		err := errors.Join(f.Zero(ctx, chunk2+layout.BlockSize, 3*layout.BlockSize), f.Write(ctx, chunk2, source, crcs), f.Write(ctx, 0, source, crcs))
		if err != nil {
			t.Fatal(err)
		}
		c.close()

		for id, n := range b.nodes {
			if id == leader {
				b.awaitCheckpoint(id, n.s.mu.host.Group(1).Applied())
			}
			b.halt(id)
			b.start(id)
		}
		c = b.dial(b.leader())
		defer c.close()
		c.expect(partial, rejected) // a late duplicate
		c.expectBlocks(3, 1, 0, 0, 3)
		n := int64(len(source))
		if got, err := unfilled(ctx, f); err != nil || !slices.Equal(got, []int64{n, chunk2, chunk2 + n, 1<<40 + layout.BlockSize}) {
			t.Fatalf("the unfilled ranges are %v: %v", got, err)
		}

		c.expect(baseRequest(chunkv1.Op_OP_DETACH, 5, nil), ok)
		c.expectFill(5, false, false)
		if got, err := unfilled(ctx, f); len(got) > 0 || errors.Join(err, f.Write(ctx, chunk2+n, source, crcs)) != nil {
			t.Fatalf("after the DETACH, the unfilled ranges are %v: %v", got, err)
		}
		c.expectBlocks(append(append([]byte{3, 1, 0, 0}, bytes.Repeat([]byte{3}, 60)...), 0)...)
	})
}

// TestLostBlocksAreNotSupplied: neither are those of a salvage, nor those of a version that was taken during a fill.
func TestLostBlocksAreNotSupplied(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const ok = chunkv1.Status_STATUS_OK
		b := newTestbed(t, 1)
		c := b.dial(b.leader())
		defer c.close()
		check := func(number uint64) {
			t.Helper()
			for _, fill := range []uint64{5, number} {
				f := b.filling(fill)
				if got, err := unfilled(t.Context(), f); len(got) > 0 || errors.Join(err, f.Zero(t.Context(), chunk2, layout.BlockSize)) != nil {
					t.Fatalf("fill %d has the unfilled ranges %v: %v", fill, got, err)
				}
			}
			c.expect(baseRequest(chunkv1.Op_OP_DETACH, number, nil), ok)
			c.expect(request(chunkv1.Op_OP_READ, 0, 0, nil), chunkv1.Status_STATUS_CHECKSUM)
			c.expectFill(number, false, true)
		}
		c.expect(baseRequest(chunkv1.Op_OP_LOSE, 5, cut.Base(layout.UnfilledBase(filledMap))), ok)
		c.version(chunkv1.Op_OP_HOLD, 6)
		c.expect(baseRequest(chunkv1.Op_OP_REBASE, 7, cut.Base(layout.Base{Volume: changedVolume, Version: 6})), ok)
		check(7)
		c.expect(baseRequest(chunkv1.Op_OP_LOSE, 8, cut.Base(layout.LostBase(filledMap))), ok)
		check(8)
	})
}

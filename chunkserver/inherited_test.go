package chunkserver

import (
	"bytes"
	"testing"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestDiffOmitsOverwrittenBlocks: a replica omits the blocks that a volume no longer inherits, but only if it has applied
// the rollback in question. The volume's blocks from before that rollback say nothing about what it inherits afterwards.
func TestDiffOmitsOverwrittenBlocks(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		b := newTestbed(t, 1)
		c := b.dial(b.leader())
		defer c.close()
		block := bytes.Repeat([]byte{7}, layout.BlockSize)
		first := request(chunkv1.Op_OP_WRITE, 0, 0, nil)
		volume := layout.VolumeID(first.GetVolume())
		control := func(op chunkv1.Op, seq uint64, data []byte) *chunkv1.Request {
			q := &chunkv1.Request{Op: op, Copyset: first.GetCopyset(), Seq: seq, Data: data}
			if op == chunkv1.Op_OP_REBASE {
				q.Volume = uint64(volume)
			}
			return q
		}
		for _, q := range []*chunkv1.Request{
			request(chunkv1.Op_OP_WRITE, 0, 101, block), request(chunkv1.Op_OP_WRITE, 1, 102, block),
			control(chunkv1.Op_OP_HOLD, 1, cut.Volumes([]layout.VolumeID{volume})), control(chunkv1.Op_OP_KEEP, 1, cut.Volumes([]layout.VolumeID{volume})),
			control(chunkv1.Op_OP_REBASE, 2, cut.Base(layout.Base{Volume: volume, Version: 1})), request(chunkv1.Op_OP_WRITE, 0, 103, block),
		} {
			for _, r := range c.do(q) {
				if r.GetStatus() != chunkv1.Status_STATUS_OK {
					t.Fatalf("%v: %v", q.GetOp(), r)
				}
			}
		}
		for rebased, want := range map[uint64]uint32{2: layout.BlockSize, 3: 0} {
			r, err := chunkv1.NewVersionsClient(c.conn).DiffVersions(t.Context(), &chunkv1.DiffVersionsRequest{
				Copyset: first.GetCopyset(), Volume: uint64(volume), To: 1, Inheritor: uint64(volume), Rebased: rebased,
			})
			if got := r.GetChanges(); err != nil || len(got) != 1 || got[0].GetOffset() != want || got[0].GetLength() != 2*layout.BlockSize-want {
				t.Errorf("since REBASE %d: %v, %v, want the blocks from offset %d on", rebased, got, err, want)
			}
		}
	})
}

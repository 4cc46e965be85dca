package chunkserver

import (
	"bytes"
	"testing"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	raftv1 "github.com/ashlar-storage/ashlar/api/raft/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestCopyNamesItsSpan: a copy for a repair says from which entry to which it was the content, although a neighbour has changed.
func TestCopyNamesItsSpan(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newTestbed(t, 1)
		id := b.leader()
		c := b.dial(id)
		defer c.close()

		var written [2]uint64
		for block := range uint32(2) {
			w := request(chunkv1.Op_OP_WRITE, block, uint64(1+block), bytes.Repeat([]byte{7}, layout.BlockSize))
			for _, r := range c.do(w) {
				if r.GetStatus() != chunkv1.Status_STATUS_OK {
					t.Fatal(r)
				}
			}
			written[block] = b.nodes[id].s.mu.host.Group(1).Applied()
		}

		for _, from := range []uint64{0, written[1]} {
			r, err := raftv1.NewRaftClient(c.conn).ReadBlocks(t.Context(), &raftv1.ReadBlocksRequest{
				Version: 1, Cluster: testCluster[:], Copyset: 1, Volume: 9, Chunk: 2, Length: layout.BlockSize, MinApplied: from,
			})
			span := [2]uint64{r.GetUnchangedFrom(), r.GetUnchangedThrough()}
			if err != nil || span != written || r.GetReplicaIndex() != written[1] || r.GetReplicaTerm() == 0 {
				t.Errorf("from %d: span %v, want %v, at %d in term %d: %v", from, span, written, r.GetReplicaIndex(), r.GetReplicaTerm(), err)
			}
		}
	})
}

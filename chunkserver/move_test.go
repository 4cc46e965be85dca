package chunkserver

import (
	"bytes"
	"testing"
	"time"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// expect sends a request and checks the status of its response.
func (c *client) expect(q *chunkv1.Request, want chunkv1.Status) {
	c.t.Helper()
	if r := c.do(q)[q.GetId()]; r.GetStatus() != want {
		c.t.Fatalf("%v %d: %v, want %v", q.GetOp(), q.GetSeq(), r, want)
	}
}

// TestSealLasts: a replica gets a seal and the stored outcomes with a raft snapshot, and keeps them across a restart and
// the deletion of the volume.
func TestSealLasts(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const ok, sealed = chunkv1.Status_STATUS_OK, chunkv1.Status_STATUS_SEALED
		const volume, successor = 9, 20
		b := newTestbedOf(t, 1, 100*time.Millisecond)
		leader := b.leader()
		absent, other := leader%3+1, (leader+1)%3+1
		b.halt(absent)
		c := b.dial(leader)
		step := func(op chunkv1.Op, n uint64, data []byte) *chunkv1.Request {
			return &chunkv1.Request{Op: op, Copyset: 1, Volume: volume, Seq: n, Data: data}
		}
		write := func(seq uint64) *chunkv1.Request {
			return request(chunkv1.Op_OP_WRITE, uint32(seq), seq, bytes.Repeat([]byte{7}, layout.BlockSize))
		}
		c.expect(write(1), ok)
		c.expect(step(chunkv1.Op_OP_PAUSE, 1, nil), ok)
		c.expect(&chunkv1.Request{Op: chunkv1.Op_OP_KEEP, Copyset: 1, Seq: 1, Data: cut.Volumes([]layout.VolumeID{volume})}, ok)
		c.expect(write(2), ok)
		c.expect(step(chunkv1.Op_OP_PAUSE, 2, nil), ok)
		c.expect(write(3), chunkv1.Status_STATUS_BUSY)
		diff, err := chunkv1.NewVersionsClient(c.conn).DiffVersions(t.Context(), &chunkv1.DiffVersionsRequest{Copyset: 1, Volume: volume, From: 1, To: 2})
		if got := diff.GetChanges(); err != nil || len(got) != 1 || got[0].GetOffset() != 2*layout.BlockSize {
			t.Errorf("the difference is %v: %v", got, err)
		}
		c.expect(step(chunkv1.Op_OP_SEAL, 2, cut.Successor(successor)), ok)

		// More entries than the log retains.
		var raises []*chunkv1.Request
		for i := range multiraft.Default().TailEntries + 1 {
			raises = append(raises, &chunkv1.Request{Id: i, Op: chunkv1.Op_OP_RAISE_ACCESS, Copyset: 1, Volume: 1, AccessGeneration: 1})
		}
		time.Sleep(5 * time.Second) // until the leader no longer keeps its log for the absent replica
		c.do(raises...)
		index := b.nodes[leader].s.mu.host.Group(1).Applied()
		b.awaitCheckpoint(leader, index)
		b.start(absent)
		b.awaitCheckpoint(absent, index)
		if b.nodes[absent].s.mu.host.Group(1).LogBytesAfter(0) > int64(len(raises)) {
			t.Fatal("the replica has applied the log instead of a raft snapshot")
		}

		// Only that replica has the next entry after the restart, so it becomes the leader.
		b.halt(other)
		c.expect(raises[0], ok)
		c.close()
		b.halt(leader)
		b.halt(absent)
		b.start(absent)
		b.start(other)
		c = b.dial(absent)
		defer c.close()
		read := request(chunkv1.Op_OP_READ, 1, 0, nil)
		for end := time.Now().Add(hangMax); c.do(read)[1].GetStatus() != sealed && time.Now().Before(end); {
			time.Sleep(10 * time.Millisecond)
		}
		for range 2 {
			c.expect(read, sealed)
			c.expect(write(2), ok)
			c.expect(write(3), sealed)
			r, err := chunkv1.NewVersionsClient(c.conn).InspectCopyset(t.Context(), &chunkv1.InspectCopysetRequest{Copyset: 1, FirstVolume: volume, Only: true})
			if got := r.GetVolumes(); err != nil || len(got) != 1 || got[0].GetSuccessor() != successor {
				t.Errorf("the copyset reports %v: %v", got, err)
			}
			c.expect(step(chunkv1.Op_OP_DELETE_VOLUME, 0, nil), ok)
		}
	})
}

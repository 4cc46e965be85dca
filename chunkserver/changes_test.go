package chunkserver

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// changedVolume is the volume of request.
const changedVolume = 9

// version takes and keeps a version of changedVolume, with OP_HOLD or OP_PAUSE.
func (c *client) version(op chunkv1.Op, n uint64) {
	c.t.Helper()
	volumes := cut.Volumes([]layout.VolumeID{changedVolume})
	take := &chunkv1.Request{Op: op, Copyset: 1, Seq: n, Data: volumes}
	if op == chunkv1.Op_OP_PAUSE {
		take = &chunkv1.Request{Op: op, Copyset: 1, Seq: n, Volume: changedVolume}
	}
	c.expect(take, chunkv1.Status_STATUS_OK)
	c.expect(&chunkv1.Request{Op: chunkv1.Op_OP_KEEP, Copyset: 1, Seq: n, Data: volumes}, chunkv1.Status_STATUS_OK)
}

// diff returns the first step of a comparison of changedVolume.
func (c *client) diff(from, to uint64) *chunkv1.DiffVersionsReply {
	c.t.Helper()
	q := &chunkv1.DiffVersionsRequest{Copyset: 1, Volume: changedVolume, From: from, To: to}
	r, err := chunkv1.NewVersionsClient(c.conn).DiffVersions(c.t.Context(), q)
	if err != nil {
		c.t.Fatal(err)
	}
	return r
}

// TestSweeperListsOldVersions: the versions of a disk without change lists get them in the background.
func TestSweeperListsOldVersions(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		b := newTestbedOf(t, 1, 100*time.Millisecond)
		id := b.leader()
		c := b.dial(id)
		c.version(chunkv1.Op_OP_HOLD, 1)
		c.expect(request(chunkv1.Op_OP_WRITE, 0, 1, make([]byte, layout.BlockSize)), chunkv1.Status_STATUS_OK)
		c.close()
		b.awaitCheckpoint(id, b.nodes[id].s.mu.host.Group(1).Applied())
		b.halt(id)

		options := &pebble.Options{DisableWAL: true, DisableAutomaticCompactions: true}
		db, err := pebble.Open(filepath.Join(b.nodes[id].dir, "store", "index"), options)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(db.DeleteRange([]byte{0x08}, []byte{0x0a}, pebble.NoSync), db.Flush(), db.Close()); err != nil {
			t.Fatal(err)
		}
		b.start(id)
		for _, want := range []int{1, 0} {
			var got []layout.VolumeID
			err := b.nodes[id].s.mu.host.Group(1).History(func(h blockstore.History) error {
				got = h.Unlisted()
				return nil
			})
			if err != nil || len(got) != want {
				t.Fatalf("the volumes %v have no lists, want %d: %v", got, want, err)
			}
			time.Sleep(2 * sweepEvery)
		}
	})
}

// TestMoveAfterSalvage: with a lost base too, the comparisons of a move visit only what has changed. Others report all lost
// blocks.
func TestMoveAfterSalvage(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		b := newTestbed(t, 1)
		c := b.dial(b.leader())
		defer c.close()
		m := &layout.Map{Size: 1 << 30, ChunkSize: layout.DefaultChunkSize, StripeUnit: layout.DefaultChunkSize, StripeCount: 1}
		c.expect(&chunkv1.Request{Op: chunkv1.Op_OP_LOSE, Copyset: 1, Volume: changedVolume, Seq: 1, Data: cut.Base(layout.LostBase(m))}, chunkv1.Status_STATUS_OK)
		c.version(chunkv1.Op_OP_PAUSE, 2)
		c.expect(request(chunkv1.Op_OP_WRITE, 0, 1, make([]byte, layout.BlockSize)), chunkv1.Status_STATUS_OK)
		c.version(chunkv1.Op_OP_PAUSE, 3)
		c.version(chunkv1.Op_OP_HOLD, 4)
		for to, want := range map[uint64]uint32{3: 2, 4: 0} {
			if got := c.diff(2, to).GetChanges(); len(got) == 0 || got[0].GetChunk() != want {
				t.Errorf("up to version %d: %v, want chunk %d first", to, got, want)
			}
		}
	})
}

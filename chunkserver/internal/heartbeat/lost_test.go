package heartbeat

import (
	"slices"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestLost: lost chunkservers are refused immediately, but confirmed only when they are stored.
// The stored list does not shrink with the metaserver's.
func TestLost(t *testing.T) {
	b, m, h, fs := newBeat(t)
	var refused []layout.ChunkserverID
	b.cfg.Lost = func(ids []layout.ChunkserverID) { refused = ids }
	beat := func(lost []uint64, known uint32, sum uint64) error {
		t.Helper()
		m.reply.Lost = lost
		_, err := b.beat()
		if r := b.report(); r.GetLostKnown() != known || r.GetLostSum() != sum {
			t.Errorf("of %v it confirms %d with the sum %d", lost, r.GetLostKnown(), r.GetLostSum())
		}
		return err
	}
	m.reply = &metav1.ChunkserverHeartbeatReply{}
	if err := beat(nil, 0, 0); err != nil {
		t.Fatal(err)
	}
	if _, err := fs.Stat("d/LOST"); err == nil {
		t.Error("an empty list has a file")
	}
	m.reply.Orders = []*metav1.Order{{Copyset: 5, Do: &metav1.Order_Salvage{
		Salvage: &metav1.SalvageCopyset{Number: 1, Peer: 51, ConfVersion: 100, Term: 200, Empty: true},
	}}}
	if err := beat([]uint64{2, 3}, 2, 5); err != nil {
		t.Fatal(err)
	}
	if want := (multiraft.Salvage{Number: 1, Peer: 51, Version: 100, Term: 200, Empty: true}); !slices.Equal(h.salvaged, []multiraft.Salvage{want}) {
		t.Errorf("orders: %+v", h.salvaged)
	}
	m.reply.Orders = nil
	space, err := fs.Space("d")
	if err != nil {
		t.Fatal(err)
	}
	fs.SetCapacity(space.Total - space.Free)
	if err := beat([]uint64{1, 3}, 1, 3); err == nil || !slices.Contains(refused, 1) {
		t.Errorf("on a full disk: %v, refusing %v", err, refused)
	}
	fs.SetCapacity(space.Total)
	if err := beat([]uint64{1, 3}, 2, 4); err != nil {
		t.Fatal(err)
	}
	again, err := OpenIdentity(fs, "d")
	if err != nil {
		t.Fatal(err)
	}
	if got := again.Lost(); !slices.Equal(got, []layout.ChunkserverID{1, 2, 3}) {
		t.Errorf("after a restart: %v", got)
	}
}

package topology

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestReservedOnSharedFileSystem: what one disk owes is missing from the other, unless their limits keep them apart.
func TestReservedOnSharedFileSystem(t *testing.T) {
	const gib, reserved = 1 << 30, 40 << 30
	for limit, wantShared := range map[uint64]bool{0: true, 45 * gib: false} {
		top := &Topology{o: Options{Now: time.Now}}
		top.Chunkservers, top.Copysets = &Chunkservers{t: top}, &Copysets{t: top}
		servers := onFileSystem(100*gib, limit, placement.DiskBytes{1: 0, 2: 0})
		for id, s := range servers {
			s.rec = &ChunkserverRecord{ID: id}
		}
		servers[1].copysets = map[layout.CopysetID]struct{}{7: {}}
		top.Chunkservers.mu.servers = servers
		top.Copysets.mu.copysets = map[layout.CopysetID]*copyset{7: {
			rec: &placement.Copyset{ID: 7, Peers: []placement.Peer{{ID: 1, Chunkserver: 1}}}, usage: map[layout.VolumeID]uint64{},
		}}
		top.reserved.in = map[layout.CopysetID]map[layout.VolumeID]uint64{7: {5: reserved}}

		own, other := top.Chunkservers.reservedOrder(servers[1], ReservedReport{}), top.Chunkservers.reservedOrder(servers[2], ReservedReport{})
		if own.Sizes[5] != reserved || own.Shared != 0 || other.Sum != 0 || (other.Shared >= reserved/100*99) != wantShared {
			t.Errorf("limit %d: the orders are %+v and %+v", limit, own, other)
		}
		if again := top.Chunkservers.reservedOrder(servers[1], ReservedReport{Sum: own.Sum}); again.Sizes != nil {
			t.Errorf("limit %d: the list is sent again", limit)
		}
		for need, fits := range map[uint64]bool{44 * gib: true, 62 * gib: false} {
			if short := worstShortage(top.Chunkservers.withOwed(), placement.DiskBytes{2: need}, 100); (short.Disk == 0) != fits {
				t.Errorf("limit %d: %d bytes on the other disk: %+v", limit, need, short)
			}
		}
	}
}

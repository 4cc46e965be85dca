package metarpc

import (
	"encoding/binary"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// diskAddress returns the address of the n-th disk of a cluster with 12 disks in each machine.
func diskAddress(n int) string { return fmt.Sprintf("10.1.%d.%d:%d", n/12/250, n/12%250+1, 7500+n%12) }

// registerDisk registers the n-th disk, and returns its id.
func (w *world) registerDisk(n int, address string) uint64 {
	r, err := (&nodeServer{s: w.s}).RegisterChunkserver(w.ctx, &metav1.RegisterChunkserverRequest{
		Uuid: binary.BigEndian.AppendUint64([]byte("a disk: "), uint64(n)), Address: address, Level: uint32(level.Newest), Capacity: 1 << 40,
	})
	w.must(err)
	return r.GetId()
}

// diskHeartbeat sends the heartbeat of an empty chunkserver that has the addresses with a checksum.
func (w *world) diskHeartbeat(id, sum uint64, address string) *metav1.ChunkserverHeartbeatReply {
	r, err := (&nodeServer{s: w.s}).ChunkserverHeartbeat(w.ctx, &metav1.ChunkserverHeartbeatRequest{
		Id: id, Address: address, Level: uint32(level.Newest), KeepsRecords: true, AddressesSum: sum,
	})
	w.must(err)
	return r
}

// TestCostOfHeartbeat: neither the reply to a heartbeat nor the work for it grows with the number of chunkservers.
func TestCostOfHeartbeat(t *testing.T) {
	sizes := []int{100, 1000, 6000}
	if testing.Short() {
		sizes = []int{24, 240}
	}
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		var id uint64
		var firstBytes int
		var firstAllocations float64
		for n := range sizes[len(sizes)-1] {
			id = w.registerDisk(n, diskAddress(n))
			if !slices.Contains(sizes, n+1) {
				continue
			}
			whole := w.diskHeartbeat(id, 0, "")
			bytes := proto.Size(w.diskHeartbeat(id, whole.GetAddressesSum(), ""))
			allocations := testing.AllocsPerRun(20, func() { w.diskHeartbeat(id, whole.GetAddressesSum(), "") })
			t.Logf("%d chunkservers: %d bytes and %v allocations; %d bytes with all addresses", n+1, bytes, allocations, proto.Size(whole))
			if firstBytes == 0 {
				firstBytes, firstAllocations = bytes, allocations
			}
			if bytes > firstBytes+16 || allocations > firstAllocations+4 {
				t.Errorf("a heartbeat costs more with %d chunkservers than with %d", n+1, sizes[0])
			}
		}
	})
}

// TestAddressesInHeartbeats: a chunkserver gets each change of an address, and all addresses if the metaserver cannot tell
// which it has. A failover alone makes it get none.
func TestAddressesInHeartbeats(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		own := w.registerDisk(0, diskAddress(0))
		known := map[uint64]string{}
		var sum uint64
		expect := func(event string, count int) {
			t.Helper()
			r := w.diskHeartbeat(own, sum, "")
			sum = r.GetAddressesSum()
			for _, a := range r.GetAddresses() {
				known[a.GetId()] = a.GetAddress()
			}
			if len(r.GetAddresses()) != count {
				t.Errorf("after %s: %d addresses, want %d", event, len(r.GetAddresses()), count)
			}
			for id, address := range termOf(w.ctx).Topology.Chunkservers.Addresses() {
				if known[uint64(id)] != address {
					t.Errorf("after %s: chunkserver %d is at %s, not at %q", event, id, address, known[uint64(id)])
				}
			}
		}
		expect("the start", 4)
		expect("no change", 0)

		moving := w.registerDisk(1, diskAddress(1))
		gone := w.registerDisk(2, diskAddress(2))
		expect("two registrations", 2)
		w.registerDisk(1, diskAddress(1))
		expect("a restart", 0)
		w.now = w.now.Add(time.Minute) // otherwise it would count as a copy
		w.registerDisk(1, "10.2.0.1:7500")
		expect("a restart at another address", 1)
		w.now = w.now.Add(time.Minute)
		w.diskHeartbeat(moving, 0, "10.2.0.2:7500")
		expect("a heartbeat from another address", 1)

		w.must(termOf(w.ctx).Topology.Chunkservers.Remove(w.ctx, layout.ChunkserverID(gone)))
		expect("a removal", 0)
		w.now = w.now.Add(time.Second)
		w.elect("m2", "m1")
		expect("a failover", 0)

		sum++
		expect("a restore of other metadata", 5)
		for n := range 1100 {
			w.now = w.now.Add(time.Minute)
			w.diskHeartbeat(moving, sum, diskAddress(10+n))
		}
		expect("more changes than are remembered", 5)
	})
}

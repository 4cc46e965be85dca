package metaserver_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver"
)

// TestReplicasDiffer: a replica that a majority disproves is distrusted, named and replaced. Without a majority there is
// only an alarm, which an equal comparison ends. Real replicas do not differ, so the test sends the digests itself.
func TestReplicasDiffer(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := threeZones(t, func(m *metaserver.Config) { m.CopysetsPerChunkserver = 1 })
		show := func() *metav1.Copyset {
			return must(c.Admin.ShowCopyset(t.Context(), &metav1.ShowCopysetRequest{Id: 1}))(t)
		}
		set := show()
		peers := set.GetPeers()
		for _, s := range c.Chunkservers {
			s.Stop()
		}
		// report sends a heartbeat for each peer whose sum is not "-", and returns the orders to distrust a replica.
		report := func(index uint64, sums string) (orders []*metav1.DistrustReplica) {
			for i, p := range peers {
				if sums[i] == '-' {
					continue
				}
				r := &metav1.CopysetReport{
					Copyset: 1, Peer: p.GetId(), LeaderPeer: peers[0].GetId(), Term: 100, Commit: 100, ConfVersion: set.GetConfVersion(),
					Digest: &metav1.ReplicaDigest{Index: index, Format: 257, Sum: bytes.Repeat([]byte{sums[i]}, 16)},
				}
				if i == 0 {
					r.Leader = true
					r.Peers = peers
				}
				beat := &metav1.ChunkserverHeartbeatRequest{Level: known, Id: p.GetChunkserver(), Copysets: []*metav1.CopysetReport{r}}
				for _, o := range must(c.Client.Node().ChunkserverHeartbeat(t.Context(), beat))(t).GetOrders() {
					if o.GetDistrust() != nil {
						orders = append(orders, o.GetDistrust())
					}
				}
			}
			return orders
		}
		harmless := func(index uint64, sums string) *metav1.Comparison {
			t.Helper()
			if orders := slices.Concat(report(index, sums), report(index, sums)); len(orders) > 0 {
				t.Fatalf("after the digests %s at index %d: %v", sums, index, orders)
			}
			return show().GetComparison()
		}
		const outvoted = "differs from the majority"
		if got := harmless(10, "AAA"); got.GetIndex() != 10 || len(got.GetPeers()) != 3 || got.GetDiffer() || tells(t, c.Admin, "at index") {
			t.Fatalf("equal replicas: %v", got)
		}
		if got := harmless(20, "ABC"); !got.GetDiffer() || !tells(t, c.Admin, "no majority shows which is correct") {
			t.Fatalf("three different replicas: %v", got)
		}
		if got := harmless(30, "AA-"); got.GetDiffer() {
			t.Fatalf("two equal replicas: %v", got)
		}
		// While one of the two correct replicas is down, the copyset needs the odd one.
		harmless(40, "AA-")
		time.Sleep(7 * time.Second)
		if got := harmless(40, "A-B"); len(got.GetOdd()) != 1 || !tells(t, c.Admin, outvoted) {
			t.Fatalf("with a chunkserver down: %v", got)
		}
		odd := peers[2].GetId()
		orders := report(40, "AAB")
		if len(orders) != 1 || orders[0].GetPeer() != odd || orders[0].GetDigest().GetIndex() != 40 || orders[0].GetDigest().GetSum()[0] != 'B' {
			t.Fatalf("the orders are %v", orders)
		}
		// The next comparison of the others does not make it right.
		if got := harmless(50, "AA-"); !slices.Equal(got.GetOdd(), []uint64{odd}) || !tells(t, c.Admin, outvoted) {
			t.Fatalf("forgotten: %v", got)
		}
		// A distrusted replica will not recover, so it is replaced at once.
		failed := &metav1.ChunkserverHeartbeatRequest{
			Level: known, Id: peers[2].GetChunkserver(), Capacity: 1 << 40, Copysets: []*metav1.CopysetReport{{Copyset: 1, Peer: odd, Error: "distrusted"}},
		}
		began := time.Now()
		eventually(t, "the replacement begins", func() bool {
			report(50, "AA-")
			must(c.Client.Node().ChunkserverHeartbeat(t.Context(), failed))(t)
			return show().GetOperation().GetOldPeer() == odd
		})
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("the replacement began after %v", took)
		}
		for _, s := range c.Chunkservers {
			s.Start()
		}
		eventually(t, "the end of the alarm", func() bool {
			return !hasPeer(show(), odd) && !show().GetComparison().GetDiffer() && !tells(t, c.Admin, "at index")
		})
	})
}

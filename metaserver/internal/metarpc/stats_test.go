package metarpc

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/latency"
)

// TestShow: reports of different lengths add up as rates, quantiles come from the joined counts, and old reports do not count.
func TestShow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &topology.View{Gateways: []topology.Gateway{{GatewayRecord: topology.GatewayRecord{ID: 1}}, {GatewayRecord: topology.GatewayRecord{ID: 2}}}}
		volumes := []*catalog.VolumeRecord{{ID: 7, Name: "db"}, {ID: 8, Name: "idle"}}
		quick, slow := latency.Bucket(time.Millisecond), latency.Bucket(time.Second)
		var table statsTable
		table.gateway(1, &metav1.Traffic{SpanMs: 2000, Volumes: []*metav1.VolumeTraffic{
			{Volume: 7, Reads: 96, ReadBytes: 96 << 12, FirstBucket: uint32(quick), Latencies: []uint64{96}},
			{Volume: 99, Reads: 5, FirstBucket: 1 << 31, Latencies: []uint64{5}}, // deleted meanwhile
		}})
		time.Sleep(3 * time.Second)
		table.gateway(2, &metav1.Traffic{SpanMs: 4000, Volumes: []*metav1.VolumeTraffic{
			{Volume: 7, Writes: 4, WrittenBytes: 4096, Waiting: 3, HeldUs: 8000, FirstBucket: uint32(slow), Latencies: []uint64{4}},
		}})
		want := &metav1.Figures{
			ReadsPerSecond: 48, ReadBytesPerSecond: 48 << 12, WritesPerSecond: 1, WrittenBytesPerSecond: 1024, Waiting: 3, HeldMsPerSecond: 2,
			P50Us: uint64(latency.Upper(quick).Microseconds()), P99Us: uint64(latency.Upper(slow).Microseconds()),
		}
		r, err := table.show(cluster, volumes, nil, "")
		if err != nil || len(r.Volumes) != 1 || !proto.Equal(r.Volumes[0].Figures, want) || !proto.Equal(r.Total, want) || r.Gateways[1].Figures.ReadsPerSecond != 0 {
			t.Fatal(r, err)
		}
		if r, err = table.show(cluster, volumes, nil, "idle"); err != nil || r.Volumes[0].Name != "idle" || !proto.Equal(r.Total, &metav1.Figures{}) {
			t.Fatal(r, err)
		}
		if _, err = table.show(cluster, volumes, nil, "gone"); !apierr.Is(err, apierr.NotFound) {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		if r, _ = table.show(cluster, volumes, nil, ""); r.Gateways[0].Figures != nil || r.Total.ReadsPerSecond != 0 || r.Total.WritesPerSecond != 1 {
			t.Fatal(r)
		}
	})
}

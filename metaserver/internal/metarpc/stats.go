package metarpc

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/latency"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// statsTTL is how long a report is considered current.
const statsTTL = 5 * time.Second

// statsTable holds each daemon's last report about its I/O and scrubs, in memory for one term. The reports are
// informational: no decision depends on them. The zero value is empty, and it is safe for concurrent use.
type statsTable struct {
	mu       sync.Mutex
	gateways map[uint64]statsReport[*metav1.Traffic]
	disks    map[layout.ChunkserverID]statsReport[*metav1.Figures]
	scrubs   map[layout.ChunkserverID]*metav1.Scrubbing
}

type statsReport[T any] struct {
	value T
	at    time.Time
}

// fresh returns the report, or the zero value if it is stale.
func (r statsReport[T]) fresh() (said T) {
	if time.Since(r.at) > statsTTL {
		return said
	}
	return r.value
}

// gateway records a gateway's report, which may be nil.
func (t *statsTable) gateway(id uint64, traffic *metav1.Traffic) {
	if traffic.GetSpanMs() == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.gateways == nil {
		t.gateways = map[uint64]statsReport[*metav1.Traffic]{}
	}
	t.gateways[id] = statsReport[*metav1.Traffic]{traffic, time.Now()}
}

// chunkserver records a chunkserver's reports, which may be nil.
func (t *statsTable) chunkserver(id layout.ChunkserverID, disk *metav1.Figures, scrub *metav1.Scrubbing) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.disks == nil {
		t.disks = map[layout.ChunkserverID]statsReport[*metav1.Figures]{}
		t.scrubs = map[layout.ChunkserverID]*metav1.Scrubbing{}
	}
	t.disks[id] = statsReport[*metav1.Figures]{disk, time.Now()}
	t.scrubs[id] = scrub
}

// lastScrubs returns the last scrub reports. The caller must not modify them.
func (t *statsTable) lastScrubs() map[layout.ChunkserverID]*metav1.Scrubbing {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.scrubs)
}

// show builds the response to ShowFigures for the named volume, or for all if volume is empty.
func (t *statsTable) show(cluster *topology.View, volumes []*catalog.VolumeRecord, limited qos.Limited, volume string) (*metav1.ShowFiguresReply, error) {
	shown := map[uint64]*catalog.VolumeRecord{}
	sums := map[uint64]*statsSum{}
	var only *catalog.VolumeRecord
	for _, v := range volumes {
		if !v.Deleting && (volume == "" || v.Name == volume) {
			shown[uint64(v.ID)] = v
		}
		if !v.Deleting && v.Name == volume {
			only = v
			sums[uint64(v.ID)] = &statsSum{} // listed even if it has no I/O
		}
	}
	if volume != "" && only == nil {
		return nil, apierr.New(apierr.NotFound, "there is no volume %q: see ashlar volume list", volume)
	}
	t.mu.Lock()
	gateways, disks := maps.Clone(t.gateways), maps.Clone(t.disks)
	t.mu.Unlock()
	out := &metav1.ShowFiguresReply{}
	total := &statsSum{}
	for _, g := range cluster.Gateways {
		row := &metav1.NamedFigures{Id: g.ID, Name: g.Name}
		own := &statsSum{}
		traffic := gateways[g.ID].fresh()
		for _, v := range traffic.GetVolumes() {
			if id := v.GetVolume(); shown[id] != nil {
				if sums[id] == nil {
					sums[id] = &statsSum{}
				}
				for _, s := range []*statsSum{sums[id], own, total} {
					s.add(v, traffic.GetSpanMs())
				}
			}
		}
		if traffic != nil {
			row.Figures = own.message()
			if only != nil && only.Limit.Limited() {
				row.Figures.Limited = limited[g.ID][only.ID]
			}
		}
		out.Gateways = append(out.Gateways, row)
	}
	for id, s := range sums {
		v := shown[id]
		figures := s.message()
		if v.Limit.Limited() {
			figures.Limited = limited.Of(v.ID)
		}
		out.Volumes = append(out.Volumes, &metav1.NamedFigures{Id: id, Name: v.Name, Figures: figures, Limit: clusterview.Limit(v.Limit)})
	}
	slices.SortFunc(out.Volumes, busiestFirst)
	for _, c := range cluster.Chunkservers {
		if volume == "" {
			out.Disks = append(out.Disks, &metav1.NamedFigures{Id: uint64(c.ID), Name: c.Address, Figures: disks[c.ID].fresh(), Used: c.Used, Capacity: c.Capacity})
		}
	}
	out.Total = total.message()
	return out, nil
}

func busiestFirst(a, b *metav1.NamedFigures) int {
	busy := func(f *metav1.Figures) float64 {
		return f.GetReadsPerSecond() + f.GetWritesPerSecond() + float64(f.GetWaiting())
	}
	return cmp.Or(cmp.Compare(busy(b.GetFigures()), busy(a.GetFigures())), cmp.Compare(a.GetName(), b.GetName()))
}

// statsSum adds up reports that cover different intervals, as rates per second.
type statsSum struct {
	reads, writes, read, written, heldUs float64
	waiting                              uint64
	latencies                            [latency.Buckets]float64
}

func (s *statsSum) add(v *metav1.VolumeTraffic, spanMs uint64) {
	rate := func(n uint64) float64 { return float64(n) * 1000 / float64(spanMs) }
	s.reads, s.writes = s.reads+rate(v.GetReads()), s.writes+rate(v.GetWrites())
	s.read, s.written = s.read+rate(v.GetReadBytes()), s.written+rate(v.GetWrittenBytes())
	s.heldUs += rate(v.GetHeldUs())
	s.waiting += v.GetWaiting()
	for i, n := range v.GetLatencies() {
		s.latencies[min(uint64(v.GetFirstBucket())+uint64(i), latency.Buckets-1)] += float64(n)
	}
}

func (s *statsSum) message() *metav1.Figures {
	us := func(q float64) uint64 { return uint64(latency.Quantile(s.latencies[:], q).Microseconds()) }
	return &metav1.Figures{
		ReadsPerSecond: s.reads, WritesPerSecond: s.writes, ReadBytesPerSecond: s.read, WrittenBytesPerSecond: s.written,
		P50Us: us(0.5), P99Us: us(0.99), Waiting: s.waiting, HeldMsPerSecond: s.heldUs / 1000,
	}
}

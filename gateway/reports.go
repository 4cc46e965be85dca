package gateway

import (
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/qos"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// trafficEvery is the minimum interval between traffic reports: slightly less than two heartbeats.
const trafficEvery = 2*heartbeatInterval - heartbeatInterval/10

// linksEvery is the minimum interval between checks of the links. Heartbeats may come in quick succession.
const linksEvery = heartbeatInterval / 4

// reports builds the link and traffic reports of a heartbeat. Only the heartbeat goroutine uses it.
type reports struct {
	router      *chunkclient.Router
	meters      *qos.Meters
	metaservers func() []string

	looked, counted time.Time
	counts          map[layout.VolumeID]*qos.Counts
}

// links returns the chunkservers that the gateway cannot reach, or nil if no check is due.
func (r *reports) links() *metav1.Links {
	if time.Since(r.looked) < linksEvery {
		return nil
	}
	r.looked = time.Now()
	out := &metav1.Links{Metaservers: r.metaservers()}
	for id, b := range r.router.Broken() {
		out.Broken = append(out.Broken, &metav1.BrokenLink{
			Chunkserver: uint64(id), ForMs: uint64(b.For.Milliseconds()), Cause: strings.ToValidUTF8(b.Cause, "\uFFFD"),
			Relayed: b.Relayed,
		})
	}
	return out
}

// traffic returns the operations since the last report, or nil if no report is due.
func (r *reports) traffic() *metav1.Traffic {
	span := time.Since(r.counted)
	if span < trafficEvery {
		return nil
	}
	before := r.counts
	r.counted, r.counts = time.Now(), r.meters.Counts()
	out := &metav1.Traffic{SpanMs: uint64(span.Milliseconds())}
	for id, now := range r.counts {
		if c := now.Since(before[id]); c.Operations != [2]uint64{} || c.Waiting > 0 {
			out.Volumes = append(out.Volumes, volumeTraffic(id, &c))
		}
	}
	return out
}

func volumeTraffic(id layout.VolumeID, c *qos.Counts) *metav1.VolumeTraffic {
	first := 0
	end := len(c.Latencies)
	for first < end && c.Latencies[first] == 0 {
		first++
	}
	for end > first && c.Latencies[end-1] == 0 {
		end--
	}
	return &metav1.VolumeTraffic{
		Volume: uint64(id), Reads: c.Operations[qos.Read], Writes: c.Operations[qos.Write],
		ReadBytes: c.Bytes[qos.Read], WrittenBytes: c.Bytes[qos.Write], Waiting: c.Waiting, HeldUs: uint64(c.Held.Microseconds()),
		FirstBucket: uint32(first), Latencies: slices.Clone(c.Latencies[first:end]),
	}
}

// nameConflicts returns the initiator names that two hosts are using at the same time.
func (g *Gateway) nameConflicts() (out []*metav1.NameConflict) {
	if p := g.portal.Load(); p != nil {
		for _, c := range p.Conflicts() {
			out = append(out, &metav1.NameConflict{Initiator: c.Initiator, Addresses: c.Addresses[:]})
		}
	}
	return out
}

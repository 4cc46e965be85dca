package etcdmember

import (
	"context"
	"reflect"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/server/v3/etcdserver"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

// A member syncs its vote before it sends it, and a candidate waits only ten ticks of raft's clock for votes. With syncs
// of more than a second, each election would thus start over before its votes arrive, and add further syncs. A longer
// election timeout would delay every failover, so a member slows raft's clock only while the disks are slow. The safety of
// raft does not depend on that clock.

const (
	// sampleEvery is the interval between measurements of the syncs.
	sampleEvery = 2 * time.Second
	// normalTick is etcd's tick. slowestTick still sends heartbeats in time for a member with normal ticks.
	normalTick, slowestTick = 100 * time.Millisecond, 500 * time.Millisecond
	// ticksPerSync is the number of ticks that a sync should take at most.
	ticksPerSync = 4
	// slowSync is the sync time from which a member notifies the others, and slowSyncKept is how long they remember it.
	slowSync, slowSyncKept = ticksPerSync * normalTick, 10 * time.Second
)

// syncMeter measures the syncs of etcd's raft log.
type syncMeter struct {
	count   uint64
	seconds float64
	// means are the mean durations in the latest samples that had syncs.
	means [3]time.Duration
}

// add takes the totals of all syncs so far. It returns the lowest of the latest means, which ignores a short stall.
func (m *syncMeter) add(count uint64, seconds float64) time.Duration {
	if count > m.count {
		copy(m.means[1:], m.means[:])
		m.means[0] = time.Duration((seconds - m.seconds) / float64(count-m.count) * float64(time.Second))
		m.count, m.seconds = count, seconds
	}
	return slices.Min(m.means[:])
}

// syncTotals returns the number and the total duration of the syncs of etcd's raft log in this process.
func syncTotals() (count uint64, seconds float64) {
	families, _ := prometheus.DefaultGatherer.Gather() // an error concerns single metrics, and the others are returned
	for _, f := range families {
		if f.GetName() == "etcd_disk_wal_fsync_duration_seconds" {
			h := f.GetMetric()[0].GetHistogram()
			return h.GetSampleCount(), h.GetSampleSum()
		}
	}
	return 0, 0
}

// measureSyncs updates the member's sync time until ctx is done.
func (d *Daemon) measureSyncs(ctx context.Context) {
	var meter syncMeter
	for ctx.Err() == nil {
		d.syncMs.Store(uint32(meter.add(syncTotals()).Milliseconds()))
		_ = wait.Sleep(ctx, sampleEvery)
	}
}

func syncTime(s *metav1.EtcdState) time.Duration {
	return time.Duration(s.GetSyncMs()) * time.Millisecond
}

// tickFor returns the tick of a member, given its own sync time and those of the voters that are running, out of a total.
// One slow voter that the quorum can do without does not slow the others, so that they replace it as the leader.
func tickFor(own time.Duration, running []time.Duration, voters int) time.Duration {
	slowest := own
	if len(running) > 0 {
		slices.Sort(running)
		slowest = max(own, running[min(voters/2, len(running)-1)])
	}
	return min(max((slowest/ticksPerSync).Round(normalTick), normalTick), slowestTick)
}

// adjustTick sets the tick of the running etcd.
func (d *Daemon) adjustTick(server *etcdserver.EtcdServer) {
	s := d.state()
	voters := etcdwire.Voters(s.GetMembers())
	var running []time.Duration
	for _, m := range voters {
		if m.GetName() == s.GetSelf().GetName() {
			running = append(running, syncTime(s))
		} else if d.peers.inContact(m.GetName()) {
			running = append(running, d.peers.syncTime(m.GetName()))
		}
	}
	tick := tickFor(syncTime(s), running, len(voters))
	if tick != d.tick {
		d.tick = tick
		raftTicker(server).Reset(tick)
	}
}

// raftTicker returns the ticker that drives raft's clock. etcd has no setting that can be changed while it runs.
func raftTicker(server *etcdserver.EtcdServer) *time.Ticker {
	return (*time.Ticker)(reflect.ValueOf(server).Elem().FieldByName("r").FieldByName("ticker").UnsafePointer())
}

package chunkserver

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// register registers the metrics and returns a function that unregisters them.
func (s *Server) register(p *parts) (func(), error) {
	if s.opts.Registry == nil {
		return func() {}, nil
	}
	counter := func(name, help string, f func() float64) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{Namespace: "ashlar", Subsystem: "chunkserver", Name: name, Help: help}, f)
	}
	gauge := func(name, help string, f func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: "ashlar", Subsystem: "chunkserver", Name: name, Help: help}, f)
	}
	st := p.rpc.Stats()
	sc := p.scrub.Counters()
	value := func(v *atomic.Uint64) func() float64 { return func() float64 { return float64(v.Load()) } }
	all := []prometheus.Collector{
		counter("reads_total", "Read requests.", value(&st.Reads)),
		counter("writes_total", "Write requests.", value(&st.Writes)),
		counter("other_requests_total", "Requests other than reads and writes.", value(&st.Others)),
		counter("read_bytes_total", "Bytes requested by reads.", value(&st.ReadBytes)),
		counter("written_bytes_total", "Bytes received in write requests.", value(&st.WrittenBytes)),
		counter("damaged_requests_total", "Requests whose data failed checksum verification on arrival. The gateway retries them.",
			value(&st.Damaged)),
		counter("repaired_blocks_total", "Damaged blocks replaced with another peer's copy.", func() float64 { return float64(p.host.Repaired()) }),
		counter("scrub_verified_blocks_total", "Blocks read by the scrub.", func() float64 { return float64(sc.Verified.Load()) }),
		counter("scrub_damaged_blocks_total", "Damaged blocks found by the scrub.", func() float64 { return float64(sc.Damaged.Load()) }),
		counter("scrub_repaired_blocks_total", "Damaged blocks found by the scrub that have been repaired.", func() float64 { return float64(sc.Repaired.Load()) }),
		gauge("scrub_unrepairable_blocks", "Damaged blocks that no peer has been able to repair yet.", func() float64 { return float64(len(p.scrub.Status().Bad)) }),
		gauge("scrub_skipped_chunks", "Chunks that the last complete scrub pass skipped because their extent maps are damaged.",
			func() float64 { return float64(p.scrub.Status().Last.Skipped) }),
		gauge("scrub_last_pass_timestamp_seconds", "Unix time at which the last complete scrub pass finished, or 0 if none has.",
			func() float64 { return float64(unixMs(p.scrub.Status().Ended)) / 1000 }),
		gauge("raft_snapshot_share", "Share of time that rebuilds and rebalancing may take here, from 0 to 1. It falls while they delay hosts.",
			func() float64 { return p.pace.control.Share(time.Now()) }),
		gauge("copysets", "Copyset replicas on this disk.", func() float64 { return float64(len(p.host.Groups())) }),
		gauge("quiet_copysets", "Copyset replicas on this disk that are quiesced. They cost nothing until they are used.", func() float64 { return float64(p.host.Quiet()) }),
		gauge("leaders", "Copysets led by this chunkserver.", func() float64 { return float64(leads(p.host)) }),
		gauge("capacity_bytes", "Total space for data.", func() float64 { u, _ := p.disk.Usage(); return float64(u.Capacity) }),
		gauge("used_bytes", "Space used by data.", func() float64 { u, _ := p.disk.Usage(); return float64(u.Used) }),
		gauge("overlay_bytes", "Memory used by changes that have not been checkpointed yet.", func() float64 { u, _ := p.disk.Usage(); return float64(u.Overlay) }),
		gauge("log_bytes", "Disk space used by the raft log.", func() float64 { return float64(p.log.Bytes()) }),
		counter("append_rejections_total", "Raft appends that followers rejected because they lacked the preceding entry. The leader resends the entries. Expected only after elections, restarts and lost messages.",
			func() float64 { return float64(p.net.Rejections()) }),
		counter("received_entry_bytes_total", "Bytes of raft log entries received from leaders, including those missed during an outage.",
			func() float64 { return float64(p.host.Received()) }),
		counter("log_syncs_total", "Raft log syncs. Concurrent writes share one sync.", func() float64 { return float64(p.log.Syncs()) }),
		counter("sent_snapshot_bytes_total", "Bytes of raft snapshots sent to new or lagging replicas. Counted when a transfer ends or fails.",
			func() float64 { return float64(p.host.SnapshotBytes()) }),
		counter("log_entries_total", "Entries appended to the raft log.", func() float64 { return float64(p.log.Usage().Written) }),
	}
	all = append(all, diskMetrics(p, counter, gauge)...)
	all = append(all, s.spaceMetrics(p)...)
	all = append(all, cacheMetrics(p, counter, gauge)...)
	all = append(all, digestMetrics(p.digests.Counters(), counter)...)
	var done []prometheus.Collector
	undo := func() {
		for _, c := range done {
			s.opts.Registry.Unregister(c)
		}
	}
	for _, c := range all {
		if err := s.opts.Registry.Register(c); err != nil {
			undo()
			return func() {}, err
		}
		done = append(done, c)
	}
	return undo, nil
}

// diskMetrics returns the metrics of the disk's health and traffic.
func diskMetrics(p *parts, counter, gauge func(name, help string, f func() float64) prometheus.Collector) []prometheus.Collector {
	return []prometheus.Collector{
		gauge("disk_failed", "1 if the disk has failed or has been unresponsive for a long time, so that none of its replicas is serving.", func() float64 {
			return boolValue(p.host.Err() != nil || p.disk.Err() != nil)
		}),
		gauge("disk_slow", "1 while the metaserver considers the disk slow.",
			func() float64 { return boolValue(p.disk.slow.Load()) }),
		gauge("disk_stalled_seconds", "Age of the oldest overdue disk operation, or 0 if none is overdue.",
			func() float64 { return p.disk.report(nil).Stalled.Seconds() }),
		gauge("disk_log_sync_p50_seconds", "Median raft log sync latency over the last 2 s, including the write, or 0 without syncs.",
			func() float64 { return p.watch.Health().Syncs.P50.Seconds() }),
		gauge("disk_log_sync_p99_seconds", "99th percentile of raft log sync latency over the last 2 s.", func() float64 { return p.watch.Health().Syncs.P99.Seconds() }),
		gauge("disk_log_sync_usual_seconds", "Median raft log sync latency over the last few hours.", func() float64 { return p.watch.Health().UsualSync.Seconds() }),
		counter("disk_reads_total", "Read operations on the disk.", func() float64 { n, _ := p.watch.Operations(); return float64(n) }),
		counter("disk_writes_total", "Write operations on the disk.", func() float64 { _, n := p.watch.Operations(); return float64(n) }),
		counter("disk_read_bytes_total", "Bytes read from the disk.", func() float64 { n, _ := p.watch.Moved(); return float64(n) }),
		counter("disk_written_bytes_total", "Bytes written to the disk.", func() float64 { _, n := p.watch.Moved(); return float64(n) }),
		gauge("disk_waiting_operations", "Disk operations in flight.", func() float64 { return float64(p.watch.Health().Waiting) }),
		gauge("disk_read_p50_seconds", "Median data read latency over the last 2 s, or 0 without reads.", func() float64 { return p.watch.Health().Reads.P50.Seconds() }),
		gauge("disk_read_p99_seconds", "99th percentile of data read latency over the last 2 s.", func() float64 { return p.watch.Health().Reads.P99.Seconds() }),
	}
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

package gateway

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ashlar-storage/ashlar/gateway/internal/qos"
	"github.com/ashlar-storage/ashlar/storage/latency"
)

// collector exports the portal's counters as metrics.
type collector struct{ g *Gateway }

var (
	descSessions = prometheus.NewDesc("ashlar_gateway_sessions", "Sessions now.", nil, nil)
	descConns    = prometheus.NewDesc("ashlar_gateway_connections", "Connections now.", nil, nil)
	descMemory   = prometheus.NewDesc("ashlar_gateway_memory_bytes", "Data of commands in memory now.", nil, nil)
	descCommands = prometheus.NewDesc("ashlar_gateway_commands_total", "SCSI commands.", nil, nil)
	descBytes    = prometheus.NewDesc("ashlar_gateway_bytes_total", "Bytes of data moved for commands.", []string{"direction"}, nil)
	descLogins   = prometheus.NewDesc("ashlar_gateway_logins_total", "Logins that ended.", []string{"result"}, nil)
	descAuth     = prometheus.NewDesc("ashlar_gateway_authentications_refused_total", "CHAP that failed, and CHAP that was not begun because too much had failed.", []string{"why"}, nil)
	descRefused  = prometheus.NewDesc("ashlar_gateway_refused_connections_total", "Connections refused at a limit.", nil, nil)
	descErrors   = prometheus.NewDesc("ashlar_gateway_protocol_errors_total", "Connections closed because the peer broke the protocol.", nil, nil)
	descPanics   = prometheus.NewDesc("ashlar_gateway_panics_total", "Connections closed because of a defect; the log has the place.", nil, nil)
	descFailed   = prometheus.NewDesc("ashlar_gateway_failed_commands_total", "Commands that ended with another status than GOOD.", nil, nil)
	descRejected = prometheus.NewDesc("ashlar_gateway_rejected_requests_total", "Requests that were answered with an iSCSI Reject.", nil, nil)
	descMoves    = prometheus.NewDesc("ashlar_gateway_moves_total", "Times that an initiator's path to a volume came back from another gateway.", nil, nil)
	descAborted  = prometheus.NewDesc("ashlar_gateway_aborted_commands_total", "Commands that were aborted.", nil, nil)
)

// The metrics of each volume that has had an operation at this gateway. The label is the id of the volume: everybody
// may read the metrics, and a name may tell secrets.
var (
	descOperations = prometheus.NewDesc("ashlar_gateway_volume_operations_total", "Reads and writes of a volume.", []string{"volume", "direction"}, nil)
	descMoved      = prometheus.NewDesc("ashlar_gateway_volume_bytes_total", "Bytes of those.", []string{"volume", "direction"}, nil)
	descLatency    = prometheus.NewDesc("ashlar_gateway_volume_latency_seconds", "Time that the store took for those.", []string{"volume"}, nil)
	descWaiting    = prometheus.NewDesc("ashlar_gateway_volume_waiting_operations", "Reads and writes under way.", []string{"volume"}, nil)
	descHeld       = prometheus.NewDesc("ashlar_gateway_volume_held_seconds_total", "Time for which the bound on bytes in flight held operations back.", []string{"volume"}, nil)
)

var descAllLatency = prometheus.NewDesc("ashlar_gateway_latency_seconds", "Time that the store took for the reads and writes of all volumes.", nil, nil)

// The latency histograms cover 64 µs to 17 s. That of the gateway has four buckets for each doubling. That of a volume has
// one, because there may be thousands of volumes.
const (
	bucketFirst, bucketLast               = 6*latency.Steps - 1, 24*latency.Steps - 1
	gatewayBucketEvery, volumeBucketEvery = 1, latency.Steps
)

// buckets returns the number of operations, and their cumulative counts by upper bound in seconds.
func buckets(n *qos.Counts, every int) (uint64, map[float64]uint64) {
	below, bounds := uint64(0), map[float64]uint64{}
	for i, count := range n.Latencies {
		if below += count; i >= bucketFirst && i <= bucketLast && (i-bucketFirst)%every == 0 {
			bounds[latency.Upper(i).Seconds()] = below
		}
	}
	return below, bounds
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	prometheus.DescribeByCollect(c, ch)
	for _, d := range []*prometheus.Desc{descMoves, descOperations, descMoved, descLatency, descAllLatency, descWaiting, descHeld} {
		ch <- d
	}
}

// volumes sends the metrics of the volumes.
func (c *collector) volumes(ch chan<- prometheus.Metric) {
	total := c.g.volumes.Meters.Total()
	count, bounds := buckets(total, gatewayBucketEvery)
	ch <- prometheus.MustNewConstHistogram(descAllLatency, count, total.Took.Seconds(), bounds)
	for id, n := range c.g.volumes.Meters.Counts() {
		name := strconv.FormatUint(uint64(id), 10)
		for d, direction := range [...]string{qos.Read: "read", qos.Write: "write"} {
			ch <- prometheus.MustNewConstMetric(descOperations, prometheus.CounterValue, float64(n.Operations[d]), name, direction)
			ch <- prometheus.MustNewConstMetric(descMoved, prometheus.CounterValue, float64(n.Bytes[d]), name, direction)
		}
		count, bounds := buckets(n, volumeBucketEvery)
		ch <- prometheus.MustNewConstHistogram(descLatency, count, n.Took.Seconds(), bounds, name)
		ch <- prometheus.MustNewConstMetric(descWaiting, prometheus.GaugeValue, float64(n.Waiting), name)
		ch <- prometheus.MustNewConstMetric(descHeld, prometheus.CounterValue, n.Held.Seconds(), name)
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	s := c.g.stats()
	gauge := func(d *prometheus.Desc, v float64) { ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v) }
	count := func(d *prometheus.Desc, v uint64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v), labels...)
	}
	gauge(descSessions, float64(s.Sessions))
	gauge(descConns, float64(s.Conns))
	gauge(descMemory, float64(s.MemoryUsed))
	count(descCommands, s.Session.Commands)
	count(descBytes, s.Session.ReadBytes, "read")
	count(descBytes, s.Session.WriteBytes, "write")
	count(descLogins, s.LoginsDone, "done")
	count(descLogins, s.LoginsFailed, "failed")
	count(descAuth, s.AuthFailed, "failed")
	count(descAuth, s.HeldOff, "held-off")
	count(descRefused, s.Refused)
	count(descErrors, s.ProtocolErrors)
	count(descPanics, s.Panics)
	if c.g.portal.Load() != nil { // there are volumes
		count(descMoves, c.g.volumes.Moves())
		c.volumes(ch)
	}
	count(descAborted, s.Session.Aborted)
	count(descFailed, s.Session.Failed)
	count(descRejected, s.Session.Rejected)
}

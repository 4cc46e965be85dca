package gateway

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ashlar-storage/ashlar/gateway/internal/qos"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
	"github.com/ashlar-storage/ashlar/storage/latency"
)

// collector exports the portal's counters as metrics.
type collector struct{ g *Gateway }

var (
	descSessions = prometheus.NewDesc("ashlar_gateway_sessions", "Number of open sessions.", nil, nil)
	descConns    = prometheus.NewDesc("ashlar_gateway_connections", "Number of open connections.", nil, nil)
	descMemory   = prometheus.NewDesc("ashlar_gateway_memory_bytes", "Bytes of memory that sessions have reserved or are using for command data.", nil, nil)
	descCommands = prometheus.NewDesc("ashlar_gateway_commands_total", "Number of SCSI commands received.", nil, nil)
	descBytes    = prometheus.NewDesc("ashlar_gateway_bytes_total", "Bytes of command data transferred, by direction.", []string{"direction"}, nil)
	descLogins   = prometheus.NewDesc("ashlar_gateway_logins_total", "Number of finished logins, by result.", []string{"result"}, nil)
	descAuth     = prometheus.NewDesc("ashlar_gateway_authentications_refused_total", "Number of CHAP authentications that failed, or were held off after too many failures.", []string{"why"}, nil)
	descRefused  = prometheus.NewDesc("ashlar_gateway_refused_connections_total", "Number of connections refused because a limit was reached.", nil, nil)
	descErrors   = prometheus.NewDesc("ashlar_gateway_protocol_errors_total", "Number of connections closed because of a protocol violation.", nil, nil)
	descPanics   = prometheus.NewDesc("ashlar_gateway_panics_total", "Number of connections closed because of a panic. The log has the stack trace.", nil, nil)
	descFailed   = prometheus.NewDesc("ashlar_gateway_failed_commands_total", "Number of commands that ended with a status other than GOOD.", nil, nil)
	descRejected = prometheus.NewDesc("ashlar_gateway_rejected_requests_total", "Number of requests that received an iSCSI Reject.", nil, nil)
	descMoves    = prometheus.NewDesc("ashlar_gateway_moves_total", "Number of times that an initiator's path to a volume moved back from another gateway.", nil, nil)
	descAborted  = prometheus.NewDesc("ashlar_gateway_aborted_commands_total", "Number of aborted commands.", nil, nil)
)

// Metrics of each volume that has had I/O on this gateway. The label is the volume's id, because anyone can read the
// metrics and a name may be confidential.
var (
	descOperations = prometheus.NewDesc("ashlar_gateway_volume_operations_total", "Number of reads and writes of a volume.", []string{"volume", "direction"}, nil)
	descMoved      = prometheus.NewDesc("ashlar_gateway_volume_bytes_total", "Bytes read from and written to a volume.", []string{"volume", "direction"}, nil)
	descLatency    = prometheus.NewDesc("ashlar_gateway_volume_latency_seconds", "Latency of the store for the reads and writes of a volume.", []string{"volume"}, nil)
	descWaiting    = prometheus.NewDesc("ashlar_gateway_volume_waiting_operations", "Number of reads and writes of a volume in flight.", []string{"volume"}, nil)
	descHeld       = prometheus.NewDesc("ashlar_gateway_volume_held_seconds_total", "Time that the operations of a volume waited for the congestion window of a chunkserver, or for the limit on bytes in flight.", []string{"volume"}, nil)
)

// Metrics of each volume that has a limit or a weight.
var (
	descLimit    = prometheus.NewDesc("ashlar_gateway_volume_limit", "Limit of a volume on all gateways together, in commands or bytes per second.", []string{"volume", "unit"}, nil)
	descShare    = prometheus.NewDesc("ashlar_gateway_volume_limit_share", "This gateway's share of the limit of a volume, from 0 to 1.", []string{"volume", "unit"}, nil)
	descWeight   = prometheus.NewDesc("ashlar_gateway_volume_weight", "Weight of a volume that has a limit or a weight other than the default.", []string{"volume"}, nil)
	descLimited  = prometheus.NewDesc("ashlar_gateway_volume_limited_seconds_total", "Time during which at least one command waited for the limit of a volume.", []string{"volume"}, nil)
	descOverruns = prometheus.NewDesc("ashlar_gateway_volume_limit_overruns_total", "Number of commands that were executed beyond the limit of a volume, because they had reached the longest wait: 15 s, or 4 s for a small command or a stalled queue.", []string{"volume"}, nil)
)

var descAllLatency = prometheus.NewDesc("ashlar_gateway_latency_seconds", "Latency of the store for the reads and writes of all volumes.", nil, nil)

// The latency histograms cover 64 µs to 17 s. The gateway's histogram has four buckets per doubling. A volume's has
// one, because there may be thousands of volumes.
const (
	bucketFirst, bucketLast               = 6*latency.Steps - 1, 24*latency.Steps - 1
	gatewayBucketEvery, volumeBucketEvery = 1, latency.Steps
)

// buckets returns the number of operations, and their cumulative counts by upper bound in seconds.
func buckets(n *qos.Counts, every int) (uint64, map[float64]uint64) {
	below := uint64(0)
	bounds := map[float64]uint64{}
	for i, count := range n.Latencies {
		below += count
		if i >= bucketFirst && i <= bucketLast && (i-bucketFirst)%every == 0 {
			bounds[latency.Upper(i).Seconds()] = below
		}
	}
	return below, bounds
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	prometheus.DescribeByCollect(c, ch)
	for _, d := range []*prometheus.Desc{descLimit, descShare, descWeight, descLimited, descOverruns} {
		ch <- d
	}
	for _, d := range flowDescs {
		ch <- d
	}
	for _, d := range []*prometheus.Desc{descMoves, descOperations, descMoved, descLatency, descAllLatency, descWaiting, descHeld} {
		ch <- d
	}
}

// limits sends the metrics of the limits and weights.
func (c *collector) limits(ch chan<- prometheus.Metric) {
	for id, s := range c.g.volumes.Limits() {
		name := strconv.FormatUint(uint64(id), 10)
		for u, unit := range [...]string{throttle.Commands: "commands", throttle.Bytes: "bytes"} {
			if s.PerSecond[u] != 0 {
				ch <- prometheus.MustNewConstMetric(descLimit, prometheus.GaugeValue, float64(s.PerSecond[u]), name, unit)
				ch <- prometheus.MustNewConstMetric(descShare, prometheus.GaugeValue, s.Shares[u], name, unit)
			}
		}
		ch <- prometheus.MustNewConstMetric(descWeight, prometheus.GaugeValue, float64(s.Weight), name)
		ch <- prometheus.MustNewConstMetric(descLimited, prometheus.CounterValue, s.Limited.Seconds(), name)
		ch <- prometheus.MustNewConstMetric(descOverruns, prometheus.CounterValue, float64(s.Overruns), name)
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
	if c.g.portal.Load() != nil { // g.volumes is set
		count(descMoves, c.g.volumes.Moves())
		c.volumes(ch)
		c.limits(ch)
		c.flow(ch)
	}
	count(descAborted, s.Session.Aborted)
	count(descFailed, s.Session.Failed)
	count(descRejected, s.Session.Rejected)
}

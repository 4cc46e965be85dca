package gateway

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics of the flow control for the chunkservers.
var (
	descRetries        = prometheus.NewDesc("ashlar_gateway_request_retries_total", "Number of requests to chunkservers that had to be sent again, by reason: timeout, link, leader, busy or disk.", []string{"reason"}, nil)
	descWindowWait     = prometheus.NewDesc("ashlar_gateway_window_wait_seconds_total", "Time that requests have waited for the congestion windows of the chunkservers.", nil, nil)
	descWindow         = prometheus.NewDesc("ashlar_gateway_window_bytes", "Size of the congestion window for a chunkserver. Small and large requests may each use all of it.", []string{"chunkserver"}, nil)
	descWindowUsed     = prometheus.NewDesc("ashlar_gateway_window_used_bytes", "Part of the congestion window for a chunkserver that is in use. A request counts as its data plus 16 KiB.", []string{"chunkserver"}, nil)
	descWindowRequests = prometheus.NewDesc("ashlar_gateway_window_waiting_requests", "Number of requests that are waiting for the congestion window of a chunkserver.", []string{"chunkserver"}, nil)

	flowDescs = []*prometheus.Desc{descRetries, descWindowWait, descWindow, descWindowUsed, descWindowRequests}
)

// flow sends the metrics of the flow control.
func (c *collector) flow(ch chan<- prometheus.Metric) {
	s := c.g.router.Stats()
	r := &s.Retries
	for reason, n := range map[string]uint64{"timeout": r.Timeout, "link": r.Link, "leader": r.Leader, "busy": r.Busy, "disk": r.Disk} {
		ch <- prometheus.MustNewConstMetric(descRetries, prometheus.CounterValue, float64(n), reason)
	}
	ch <- prometheus.MustNewConstMetric(descWindowWait, prometheus.CounterValue, s.Waited.Seconds())
	for id, w := range s.Windows {
		name := strconv.FormatUint(uint64(id), 10)
		ch <- prometheus.MustNewConstMetric(descWindow, prometheus.GaugeValue, float64(w.Size), name)
		ch <- prometheus.MustNewConstMetric(descWindowUsed, prometheus.GaugeValue, float64(w.InFlight), name)
		ch <- prometheus.MustNewConstMetric(descWindowRequests, prometheus.GaugeValue, float64(w.Waiting), name)
	}
}

package metaserver

import (
	"context"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
)

// volumeCollector computes the space of each volume at scrape time. It has a registry of its own, because with thousands of
// volumes it costs several times as much as all metrics that alerts depend on.
type volumeCollector struct{ s *Server }

var (
	volumeLabels        = []string{"pool", "volume", "volume_id"}
	volumeSizeDesc      = desc("volume_size_bytes", "The size of a volume as hosts see it.", volumeLabels...)
	volumeAllocatedDesc = desc("volume_allocated_bytes", "Space of a volume's current content, per replica. It is absent while it is unknown.", volumeLabels...)
	volumeSnapshotDesc  = desc("volume_snapshot_bytes", "Space that only a volume's snapshots use, per replica. It is absent while it is unknown.", volumeLabels...)
	fillDoneDesc        = desc("volume_fill_done_bytes", "The part of a fill that is done. The three fill metrics exist only during a fill.", volumeLabels...)
	fillTotalDesc       = desc("volume_fill_total_bytes", "The size of a fill, or 0 while it is unknown.", volumeLabels...)
	fillLeftDesc        = desc("volume_fill_left_seconds", "The estimated time until a fill is done, or 0 while it is unknown.", volumeLabels...)
)

// Describe implements prometheus.Collector.
func (c *volumeCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- volumeSizeDesc
	ch <- volumeAllocatedDesc
	ch <- volumeSnapshotDesc
	ch <- fillDoneDesc
	ch <- fillTotalDesc
	ch <- fillLeftDesc
}

// Collect implements prometheus.Collector.
func (c *volumeCollector) Collect(ch chan<- prometheus.Metric) {
	view, hide := c.s.rpc.View(context.Background())
	if view == nil {
		return
	}
	for _, v := range view.Catalog.Volumes {
		if v.Deleting {
			continue
		}
		id := strconv.FormatUint(uint64(v.ID), 10)
		name := v.Name
		if hide {
			name = id
		}
		gauge := func(d *prometheus.Desc, value uint64) {
			ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), v.Pool, name, id)
		}
		gauge(volumeSizeDesc, uint64(v.Size))
		if f := view.Fill(v); f != nil {
			gauge(fillDoneDesc, f.GetDone())
			gauge(fillTotalDesc, f.GetTotal())
			gauge(fillLeftDesc, (f.GetLeftMs()+999)/1000)
		}
		if !view.AllocatedUnknown(v) {
			gauge(volumeAllocatedDesc, view.Cluster.Usage[v.CopyID()])
			gauge(volumeSnapshotDesc, view.Cluster.Kept[v.CopyID()].Bytes)
		}
	}
}

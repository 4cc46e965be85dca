package scenario

import (
	"maps"
	"strings"
	"testing"
)

// TestVolumeMetrics: the metrics have a volume's size, data and snapshot space, and omit it once it is deleted.
func TestVolumeMetrics(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		r.run("cluster set metric-names shown")
		await := func(want map[string]float64) {
			t.Helper()
			r.await("the space of db", func() bool {
				families, err := r.Metaservers[0].VolumeMetrics().Gather()
				got := map[string]float64{}
				for _, f := range families {
					for _, m := range f.GetMetric() {
						if m.GetLabel()[1].GetValue() == "db" {
							got[strings.TrimPrefix(f.GetName(), "ashlar_metaserver_volume_")] = m.GetGauge().GetValue()
						}
					}
				}
				return err == nil && maps.Equal(got, want)
			})
		}
		db := r.volume("db", "64MiB")
		overwrite(t, db, 5, 0)
		r.run("volume snapshot create db@s")
		overwrite(t, db, 2, 1000)
		await(map[string]float64{"size_bytes": 64 * mib, "allocated_bytes": 5 * mib, "snapshot_bytes": 2 * mib})

		r.run("volume snapshot delete db@s")
		r.unexport("db")
		r.run("volume delete db")
		await(nil)
	})
}

package metaserver_test

import (
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestVolumeDegraded: a volume is degraded while a replica of it is down, and has one copy only in a pool with two replicas.
func TestVolumeDegraded(t *testing.T) {
	for name, start := range map[string]func(*testing.T) *cluster{"two": twoReplicas, "three": func(t *testing.T) *cluster { return threeZones(t) }} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := start(t)
				must(c.Admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
				want := func(degraded, oneCopy bool) {
					t.Helper()
					listed := must(c.Admin.ListVolumes(t.Context(), &metav1.ListVolumesRequest{}))(t).GetVolumes()[0]
					for _, v := range []*metav1.Volume{listed, must(c.Admin.ShowVolume(t.Context(), &metav1.ShowVolumeRequest{Name: "v"}))(t)} {
						if v.GetDegraded() != degraded || (v.GetOneCopySinceUnixMs() != 0) != oneCopy || v.GetStalled() != "" {
							t.Errorf("want degraded %v and one copy %v: %v", degraded, oneCopy, v)
						}
					}
				}
				c.AwaitHealthy(time.Minute)
				want(false, false)
				c.Chunkservers[1].Stop()
				time.Sleep(20 * time.Second)
				want(true, name == "two")
				c.Chunkservers[1].Start()
				c.AwaitHealthy(time.Minute)
				want(false, false)
			})
		})
	}
}

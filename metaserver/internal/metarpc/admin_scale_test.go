package metarpc

import (
	"fmt"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// TestCostOfShowingOne: the work to show a target, the trash, or the figures or schedule of a volume does not grow with
// the other volumes.
func TestCostOfShowingOne(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		a, cat := &adminServer{s: w.s}, termOf(w.ctx).Catalog
		addGroup := func(group string, n int) {
			var volumes []string
			for i := range n {
				volumes = append(volumes, fmt.Sprint(group, i))
			}
			w.changeVolumes("store", volumes, "1")
			_, err := cat.Targets.Create(w.ctx, group, "")
			w.must(err)
			_, err = cat.Targets.MapVolumes(w.ctx, group, volumes, catalog.MapOptions{})
			w.must(err)
			for _, name := range volumes {
				_, err = cat.Snapshots.Schedules.Set(w.ctx, &snapshots.ScheduleRequest{Volumes: []string{name}, Every: time.Hour, Keep: "24h"})
				w.must(err)
			}
		}
		calls := map[string]func() (right bool, err error){
			"ShowTarget": func() (bool, error) {
				r, err := a.ShowTarget(w.ctx, &metav1.ShowTargetRequest{Iqn: "small"})
				return len(r.GetLuns()) == 1, err
			},
			"ListVolumes": func() (bool, error) {
				r, err := a.ListVolumes(w.ctx, &metav1.ListVolumesRequest{Deleted: true})
				return len(r.GetVolumes()) == 0, err
			},
			"ListSchedules": func() (bool, error) {
				r, err := a.ListSchedules(w.ctx, &metav1.ListSchedulesRequest{Volume: "small0"})
				return len(r.GetSchedules()) == 1, err
			},
			"ListFailing": func() (bool, error) { return len(cat.Snapshots.Schedules.ListFailing()) == 0, nil },
			"ShowFigures": func() (bool, error) {
				r, err := a.ShowFigures(w.ctx, &metav1.ShowFiguresRequest{Volume: "small0"})
				return len(r.GetVolumes()) == 1, err
			},
		}
		allocations := func(name string) float64 {
			return testing.AllocsPerRun(20, func() {
				if right, err := calls[name](); !right || err != nil {
					t.Fatalf("%s has a wrong reply: %v", name, err)
				}
			})
		}

		addGroup("small", 1)
		before := map[string]float64{}
		for name := range calls {
			before[name] = allocations(name)
		}
		addGroup("large", 60)
		for name := range calls {
			if after := allocations(name); after > before[name]+10 {
				t.Errorf("%s makes %v allocations, and %v with 60 other volumes", name, before[name], after)
			}
		}
	})
}

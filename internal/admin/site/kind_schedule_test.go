package site_test

import (
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/site"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// Selectors that resemble the words around them survive the way through a file.
func TestSelectorsSurviveFile(t *testing.T) {
	testcluster.Test(t, testcluster.Small(), func(t *testing.T, c *testcluster.Cluster) {
		r := &rig{t: t, Cluster: c, dir: t.TempDir()}
		selectors := map[[2]string]bool{}
		for _, labels := range []string{"", "all", "pool", "site=a in pool b", "site=a in pool", `site="a\ in pool ü"`, `site="a"`} {
			for _, pool := range []string{"", "default"} {
				selectors[[2]string{labels, pool}] = true
				_, err := c.Client.Admin().SetSchedule(t.Context(), &metav1.SetScheduleRequest{
					Selector: &metav1.VolumeSelector{Labels: labels, Pool: pool}, EverySeconds: 3600, Keep: "1",
				})
				r.must(err)
			}
		}
		for _, text := range []string{"default-schedules: {}", r.show()} {
			_, err := site.Run(r.plan(text), r.make, func(*site.Change) {})
			r.must(err)
		}
		list, err := c.Client.Admin().ListSchedules(t.Context(), &metav1.ListSchedulesRequest{})
		r.must(err)
		for _, d := range list.GetDefaults() {
			delete(selectors, [2]string{d.GetSelector().GetLabels(), d.GetSelector().GetPool()})
		}
		if len(selectors) > 0 {
			t.Errorf("lost selectors: %v", selectors)
		}
	})
}

package snapshots

import (
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// TestNewScheduleNamesWhatItDeletes: a schedule that would delete snapshots that are kept now is refused, and one that loses nothing is not.
func TestNewScheduleNamesWhatItDeletes(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		const first, second, third = "a@auto-20261201-000000", "a@auto-20261201-010000", "a@auto-20261201-020000"
		r := newRig(t)
		r.must(r.create("mine", "", "a"))
		r.must(r.schedule(time.Hour, "3", "a", "b"))
		for hour := range time.Duration(3) {
			r.runAt(hour * time.Hour)
		}
		r.must(r.schedule(time.Hour, "3", "a", "b")) // the oldest snapshot goes next in any case
		r.refused(r.schedule(day, "7d", "a"), "currently kept (2): "+second+", "+third+".")
		r.refused(r.schedule(time.Hour, "2", "a", "b"), "currently kept (2): "+second+", b@auto-20261201-010000.")
		r.refused(r.schedule(time.Minute, "3", "a", "b"), second) // within three minutes, although not with the next snapshot
		if all := r.Schedules.List(); len(all) != 1 || len(all[0].Names) != 2 || all[0].Keep.String() != "3" {
			t.Errorf("refusals have changed the schedule: %+v", all)
		}
		r.must(r.schedule(time.Hour, "10,7d", "a", "b"))

		r.must(r.schedule(0, "", "a", "b"))
		r.refused(r.schedule(day, "7d", "a"), "currently kept (3): "+first)
		expiring, err := r.Schedules.Set(t.Context(), &ScheduleRequest{Volumes: []string{"a"}, Every: day, Keep: "7d", Delete: true})
		r.must(err)
		if !slices.Equal(expiring, []string{first, second, third}) {
			t.Errorf("the schedule announces %q", expiring)
		}
		r.runAt(2*time.Hour + time.Second)
		r.eventually("exactly the announced snapshots go", func() bool {
			all, err := r.List("a")
			return err == nil && len(all[0].Records) == 2 && r.has("a", "mine") && !r.has("a", "auto-20261201-000000")
		})
	})
}

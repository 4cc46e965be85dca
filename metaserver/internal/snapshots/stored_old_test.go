package snapshots

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestCalendarOutlastsAnOlderMetaserver: one that knew no calendars has rewritten the schedule's record, or removed it.
func TestCalendarOutlastsAnOlderMetaserver(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		type older struct {
			ID         uint64            `json:"id"`
			Volumes    []layout.VolumeID `json:"volumes"`
			Every      time.Duration     `json:"every"`
			Keep       Retention         `json:"keep"`
			LastUnixMs int64             `json:"last_unix_ms,omitempty"`
		}
		r := newRig(t)
		_, err := r.Schedules.Set(t.Context(), &ScheduleRequest{Volumes: []string{"a"}, Months: 1, At: "02:00", Zone: "Europe/Berlin", Keep: "12mo"})
		r.must(err)
		r.runAt(0)
		rewrite := func(f func(x *metastore.Tx, key string, c *older)) {
			r.must(metastore.LoadAll(t.Context(), r.o.Store, scheduleTable, func(key string, c *older) error {
				if c.Every != 30*day {
					t.Errorf("an older metaserver runs the schedule every %v", c.Every)
				}
				return r.update(t.Context(), func(x *metastore.Tx) error { f(x, key, c); return nil })
			}))
			r.term()
		}
		rewrite(func(x *metastore.Tx, key string, c *older) { x.Put(scheduleTable, key, c) })
		if next := r.Schedules.List()[0].Next(r.o.Now()); !next.Equal(r.o.Now().Add(time.Hour)) {
			t.Errorf("the next snapshot is due at %v", next)
		}
		rewrite(func(x *metastore.Tx, key string, _ *older) { x.Delete(scheduleTable, key) })
		r.must(r.schedule(0, "", "a"))
		r.must(metastore.LoadAll(t.Context(), r.o.Store, calendarTable, func(key string, _ *Calendar) error {
			t.Errorf("the calendar %s outlasts its schedule", key)
			return nil
		}))
	})
}

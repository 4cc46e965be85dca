package clusterview

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// AddDefaults adds the default schedules to a list of schedules, and sets the selectors of those that follow one.
func AddDefaults(out *metav1.ListSchedulesReply, all []backups.DefaultInfo) {
	out.DefaultsSupported = true
	followed := map[string]backups.Selector{}
	for _, d := range all {
		m := Schedules([]snapshots.ScheduleInfo{d.ScheduleInfo}).GetSchedules()[0]
		m.Selector = d.Selector.Message()
		m.NextUnixMs = 0 // each volume has its own
		out.Defaults = append(out.Defaults, m)
		for _, name := range d.Names {
			followed[name] = d.Selector
		}
	}
	for _, m := range out.GetSchedules() {
		if selector, ok := followed[m.GetVolumes()[0]]; ok {
			m.Selector = selector.Message()
		}
	}
}

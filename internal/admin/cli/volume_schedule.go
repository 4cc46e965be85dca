package cli

import (
	"cmp"
	"context"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// addSchedule adds the schedule that applies to a volume, and the reason. A cluster without default schedules needs no
// explanation for a volume that has none.
func (inv *invocation) addSchedule(ctx context.Context, o *volumeOut) {
	r, err := inv.Admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
	if err != nil {
		inv.Err.Note("The schedule of the volume is not shown: %v", explainError(err, strings.Join(inv.Meta, ",")))
		return
	}
	at := slices.IndexFunc(r.GetSchedules(), func(c *metav1.Schedule) bool { return slices.Contains(c.GetVolumes(), o.Name) })
	if at < 0 {
		if len(r.GetDefaults()) > 0 {
			o.scheduleText = "none: it has none of its own, and follows no default schedule"
		}
		return
	}
	c := r.GetSchedules()[at]
	o.Schedule = new(newScheduleOut(c, r))
	o.scheduleText = "every " + adminapi.ScheduleText(c) + ", keep " + c.GetKeep()
	if c.GetBackupRepository() != "" {
		o.scheduleText += ", backups to " + c.GetBackupRepository() + ", keep " + cmp.Or(c.GetKeepBackups(), c.GetKeep())
	}
	others := slices.DeleteFunc(slices.Clone(c.GetVolumes()), func(name string) bool { return name == o.Name })
	switch {
	case c.GetSelector() != nil:
		o.scheduleText += " (the default for " + adminapi.SelectorText(c.GetSelector()) + ")"
	case c.GetFollowsDefault():
		o.scheduleText += " (a default)"
	case len(others) > 0:
		o.scheduleText += " (its own, together with " + strings.Join(others, ",") + ")"
	default:
		o.scheduleText += " (its own)"
	}
	if c.GetPaused() != "" {
		o.scheduleText += "; paused: " + c.GetPaused()
	}
}

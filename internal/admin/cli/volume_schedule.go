package cli

import (
	"cmp"
	"context"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
)

// addSchedule adds the schedule that applies to a volume, and the reason. A cluster without default schedules needs no
// explanation for a volume that has none.
func (inv *invocation) addSchedule(ctx context.Context, o *volumeOut) {
	r, err := inv.Admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{Volume: o.Name})
	if err != nil {
		inv.Err.Note("The schedule of the volume is not shown: %v", explainError(err, strings.Join(inv.Meta, ",")))
		return
	}
	at := slices.IndexFunc(r.GetSchedules(), func(c *metav1.Schedule) bool { return slices.Contains(c.GetVolumes(), o.Name) })
	selecting := slices.IndexFunc(r.GetDefaults(), func(d *metav1.Schedule) bool { return slices.Contains(d.GetVolumes(), o.Name) })
	blocked := ""
	if selecting >= 0 && (at < 0 || rulesText(r.GetSchedules()[at]) != rulesText(r.GetDefaults()[selecting])) {
		blocked = "the default for " + adminapi.SelectorText(r.GetDefaults()[selecting].GetSelector()) +
			" is blocked: see ashlar volume snapshot default-schedule"
	}
	if at < 0 {
		switch {
		case blocked != "":
			o.scheduleText = "none: " + blocked
		case o.Labels[labels.DefaultSchedule] == labels.Off:
			o.scheduleText = "none: it has none of its own, and the label " + labels.DefaultSchedule + "=" + labels.Off + " exempts it"
		case len(r.GetDefaults()) > 0:
			o.scheduleText = "none: it has none of its own, and follows no default schedule"
		}
		return
	}
	c := r.GetSchedules()[at]
	o.Schedule = new(newScheduleOut(c, r))
	o.scheduleText = rulesText(c)
	others := slices.DeleteFunc(slices.Clone(c.GetVolumes()), func(name string) bool { return name == o.Name })
	switch {
	case blocked != "":
		o.scheduleText += " (its previous one, because " + blocked + ")"
	case c.GetSelector() != nil:
		o.scheduleText += " (the default for " + adminapi.SelectorText(c.GetSelector()) + ")"
	case c.GetFollowsDefault() && len(r.GetDefaults()) > 0: // a limited user sees no default schedules
		o.scheduleText += " (kept from a default that no longer selects it)"
	case c.GetFollowsDefault():
		o.scheduleText += " (from a default)"
	case len(others) > 0:
		o.scheduleText += " (its own, together with " + strings.Join(others, ",") + ")"
	default:
		o.scheduleText += " (its own)"
	}
	if c.GetPaused() != "" {
		o.scheduleText += "; paused: " + c.GetPaused()
	}
}

// rulesText describes the times, the rules and the backups of a schedule.
func rulesText(c *metav1.Schedule) string {
	text := "every " + adminapi.ScheduleText(c) + ", keep " + c.GetKeep()
	if c.GetBackupRepository() != "" {
		text += ", backups to " + c.GetBackupRepository() + ", keep " + cmp.Or(c.GetKeepBackups(), c.GetKeep())
	}
	return text
}

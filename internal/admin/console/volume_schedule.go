package console

import (
	"context"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// scheduleOf returns the snapshot schedule of a volume, or nil.
func scheduleOf(r *metav1.ListSchedulesReply, volume string) *metav1.Schedule {
	for _, c := range r.GetSchedules() {
		if slices.Contains(c.GetVolumes(), volume) {
			return c
		}
	}
	return nil
}

// shownSchedule returns the schedule of the form's volume, or nil. It fails if the form has shown another.
func (v *visit) shownSchedule(ctx context.Context) (*metav1.Schedule, error) {
	r, err := v.admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{Volume: v.Field("name")})
	if err != nil {
		return nil, err
	}
	c := scheduleOf(r, v.Field("name"))
	return c, v.checkVersion("the schedule", scheduleVersion(c))
}

// setSchedule changes the schedule for all of its volumes, whose snapshots must still be taken together.
func setSchedule(ctx context.Context, v *visit) (string, error) {
	name := v.Field("name")
	old, err := v.shownSchedule(ctx)
	if err != nil {
		return "", err
	}
	q, err := v.scheduleRequest()
	if err != nil {
		return "", err
	}
	q.Volumes = []string{name}
	q.DeleteSnapshots = v.r.PostForm.Get("typed") == name
	q.DeleteBackups = q.GetDeleteSnapshots() && !q.GetNoBackups() && v.r.PostForm.Get("delete-backups") != ""
	if old != nil {
		q.Volumes = old.GetVolumes()
	}
	_, err = v.admin.SetSchedule(ctx, q)
	v.AskDelete = advises(err, action.DeleteSnapshots, action.DeleteBackups)
	return v.back("schedule"), err
}

// stopSchedule takes the volume out of its schedule.
func stopSchedule(ctx context.Context, v *visit) (string, error) {
	_, err := v.shownSchedule(ctx)
	if err == nil {
		_, err = v.admin.SetSchedule(ctx, &metav1.SetScheduleRequest{Volumes: []string{v.Field("name")}})
	}
	return v.back("unschedule"), err
}

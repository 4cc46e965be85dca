package console

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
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

// noBackups is the choice that stops the backups of a schedule. It is not a valid name.
const noBackups = "(none)"

// scheduleForm has the values for the form of a schedule.
type scheduleForm struct {
	Every, Keep, At, TimeZone string
	// Backup is a repository, or noBackups. If it or KeepBackups is empty, the current value stays.
	Backup, KeepBackups string
	// Refused is set if the values are those of a refused attempt.
	Refused bool
}

func (v *visit) scheduleForm(c *metav1.Schedule) scheduleForm {
	switch {
	case v.r.PostForm.Get("do") == "schedule":
		return scheduleForm{v.Field("every"), v.Field("keep"), v.Field("at"), v.Field("time-zone"), v.Field("backup"), v.Field("keep-backups"), true}
	case c == nil:
		return scheduleForm{}
	}
	every, _, _ := strings.Cut(adminapi.ScheduleText(c), " ")
	return scheduleForm{every, c.GetKeep(), c.GetTimeOfDay(), c.GetTimeZone(), c.GetBackupRepository(), c.GetKeepBackups(), false}
}

// setSchedule changes the schedule for all of its volumes, whose snapshots must still be taken together.
func setSchedule(ctx context.Context, v *visit) (string, error) {
	name := v.Field("name")
	f := v.scheduleForm(nil)
	r, err := v.admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
	if err != nil {
		return "", err
	}
	if !r.GetExtended() { // it would delete snapshots without a confirmation
		return "", errors.New("the active metaserver runs an older release: upgrade the metaservers, or use ashlar volume snapshot schedule")
	}
	q := &metav1.SetScheduleRequest{Volumes: []string{name}, Keep: f.Keep, TimeOfDay: f.At, TimeZone: f.TimeZone, DeleteSnapshots: v.r.PostForm.Get("typed") == name}
	q.NoBackups = f.Backup == noBackups
	if !q.GetNoBackups() {
		q.BackupRepository, q.KeepBackups = f.Backup, f.KeepBackups
		q.DeleteBackups = q.GetDeleteSnapshots() && v.r.PostForm.Get("delete-backups") != ""
	}
	if old := scheduleOf(r, name); old != nil {
		q.Volumes = old.GetVolumes()
	}
	if q.EverySeconds, q.EveryMonths, err = adminapi.ParseEvery(f.Every); err != nil {
		return "", fmt.Errorf("the interval %w", err)
	}
	_, err = v.admin.SetSchedule(ctx, q)
	return v.back("schedule"), err
}

// stopSchedule takes the volume out of its schedule.
func stopSchedule(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.SetSchedule(ctx, &metav1.SetScheduleRequest{Volumes: []string{v.Field("name")}})
	return v.back("unschedule"), err
}

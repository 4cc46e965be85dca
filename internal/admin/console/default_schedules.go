package console

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// defaultScheduleAdvice replaces formAdvice on the page of the default schedules, which has no volume name to type.
var defaultScheduleAdvice = map[action.Field]string{
	action.DeleteBackups:   "choose “Delete backups that are kept now”",
	action.DeleteSnapshots: "choose “Delete snapshots that are kept now”",
}

// defaultSchedulesPage lists the default schedules, and the volumes that no schedule backs up. The form has the values of
// a refused attempt, or of the default schedule in the fields "selector" and "pool" if "edit" is set.
func defaultSchedulesPage(ctx context.Context, v *visit) (data, error) {
	r, err := v.admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
	if err != nil {
		return nil, err
	}
	repositories, err := v.repositories(ctx)
	if err != nil {
		return nil, err
	}
	var edited *metav1.Schedule
	for _, c := range r.GetDefaults() {
		if v.Field("edit") != "" && c.GetSelector().GetLabels() == v.Field("selector") && c.GetSelector().GetPool() == v.Field("pool") {
			edited = c
		}
	}
	volumes, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	var gaps []*metav1.Volume
	for _, m := range volumes.GetVolumes() {
		if m.GetBackupGap() != nil {
			gaps = append(gaps, m)
		}
	}
	offered := writable(repositories, edited.GetBackupRepository())
	form := v.scheduleForm(edited)
	if edited == nil && form.Backup == "" && len(offered) > 0 {
		form.Backup = offered[0]
	}
	return data{
		"Defaults": r.GetDefaults(), "Edited": edited, "ScheduleForm": form, "Gaps": paged(v, gaps),
		"HasRepositories": len(repositories) > 0, "Repositories": offered,
	}, err
}

func setDefaultSchedule(ctx context.Context, v *visit) (string, error) {
	q, err := v.scheduleRequest()
	if err != nil {
		return "", err
	}
	return "/default-schedules?done=schedule", v.changeDefaultSchedule(ctx, q)
}

func removeDefaultSchedule(ctx context.Context, v *visit) (string, error) {
	return "/default-schedules?done=unschedule", v.changeDefaultSchedule(ctx, &metav1.SetScheduleRequest{})
}

// changeDefaultSchedule gives the default schedule in the form the settings in q.
func (v *visit) changeDefaultSchedule(ctx context.Context, q *metav1.SetScheduleRequest) error {
	q.Selector = &metav1.VolumeSelector{Labels: v.Field("selector"), Pool: v.Field("pool")}
	q.DeleteSnapshots = v.r.PostForm.Get("delete-snapshots") != ""
	q.DeleteBackups = v.r.PostForm.Get("delete-backups") != ""
	_, err := v.admin.SetSchedule(ctx, q)
	v.AskDelete = advises(err, action.DeleteSnapshots, action.DeleteBackups)
	return withAdvice(err, defaultScheduleAdvice)
}

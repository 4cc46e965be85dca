package console

import (
	"cmp"
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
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
	if v.Field("edit") != "" {
		edited = v.selectedDefault(r)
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
		"Defaults": r.GetDefaults(), "Edited": edited, "ScheduleForm": form, "Version": scheduleVersion(edited), "Gaps": paged(v, gaps),
		"HasRepositories": len(repositories) > 0, "Repositories": offered,
	}, err
}

// selectedDefault returns the default schedule in the fields "selector" and "pool", or nil.
func (v *visit) selectedDefault(r *metav1.ListSchedulesReply) *metav1.Schedule {
	terms, err := labels.ParseSelector(v.Field("selector"))
	for _, c := range r.GetDefaults() {
		if err == nil && c.GetSelector().GetLabels() == terms.String() && c.GetSelector().GetPool() == v.Field("pool") {
			return c
		}
	}
	return nil
}

func setDefaultSchedule(ctx context.Context, v *visit) (string, error) {
	r, err := v.admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
	if err != nil {
		return "", err
	}
	old := v.selectedDefault(r)
	if old != nil && v.Field("edit") == "" {
		return "", status.Errorf(codes.AlreadyExists, "there is already a default schedule for %s: choose “Change” in its row, or select other volumes",
			adminapi.SelectorText(old.GetSelector()))
	}
	if err := v.checkVersion("the schedule", scheduleVersion(old)); err != nil {
		return "", err
	}
	q, err := v.scheduleRequest()
	if err != nil {
		return "", err
	}
	return "/default-schedules?done=schedule", v.changeDefaultSchedule(ctx, q)
}

// defaultSchedule is a default schedule that is to be removed.
type defaultSchedule struct{ *metav1.Schedule }

// Version has the schedule's settings.
func (c defaultSchedule) Version() version { return scheduleVersion(c.Schedule) }

func (v *visit) defaultScheduleRemoval(ctx context.Context) (*removal, error) {
	r, err := v.admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
	if err != nil {
		return nil, err
	}
	c := v.selectedDefault(r)
	if c == nil {
		return nil, status.Error(codes.NotFound, "this default schedule has been removed")
	}
	title := "Remove the default schedule for " + adminapi.SelectorText(c.GetSelector())
	name := cmp.Or(c.GetSelector().GetLabels(), c.GetSelector().GetPool(), "all volumes")
	return &removal{defaultSchedule{c}, title, name, "/default-schedules", func(ctx context.Context) (string, error) {
		return "/default-schedules?done=unschedule", v.changeDefaultSchedule(ctx, &metav1.SetScheduleRequest{})
	}}, nil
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

package metarpc

import (
	"context"
	"math"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// expiringMax bounds the snapshots and the backups in the reply for a default schedule.
const expiringMax = 1000

// setDefaultSchedule is SetSchedule for a request with a selector.
func (a *adminServer) setDefaultSchedule(ctx context.Context, r *metav1.SetScheduleRequest) (*metav1.ListSchedulesReply, error) {
	if len(r.GetVolumes()) > 0 {
		return nil, apierr.New(apierr.Invalid, "specify either volumes or a selector, not both")
	}
	terms, err := labels.ParseSelector(r.GetSelector().GetLabels())
	if err != nil {
		return nil, apierr.New(apierr.Invalid, "%v", err)
	}
	q := &backups.DefaultRequest{
		Selector: backups.Selector{Labels: terms.String(), Pool: r.GetSelector().GetPool()},
		ScheduleSpec: snapshots.ScheduleSpec{
			EverySeconds: int64(min(r.GetEverySeconds(), math.MaxInt32)), Months: int(r.GetEveryMonths()), At: r.GetTimeOfDay(), Zone: r.GetTimeZone(),
			Keep: r.GetKeep(), Repository: r.GetBackupRepository(), KeepBackups: r.GetKeepBackups(),
		},
		NoBackups: r.GetNoBackups(), DeleteSnapshots: r.GetDeleteSnapshots(), DeleteBackups: r.GetDeleteBackups(),
	}
	b := termOf(ctx).VolumeBackups
	result, err := b.SetDefault(ctx, q)
	if err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	out := clusterview.Schedules(nil)
	clusterview.AddDefaults(out, slices.DeleteFunc(b.ListDefaults(), func(d backups.DefaultInfo) bool { return d.Selector != q.Selector }))
	out.Expiring = result.Snapshots[:min(len(result.Snapshots), expiringMax)]
	out.ExpiringBackups = result.Backups[:min(len(result.Backups), expiringMax)]
	out.Notes = result.Notes
	return out, nil
}

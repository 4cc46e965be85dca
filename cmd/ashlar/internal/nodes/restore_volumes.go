package nodes

import (
	"context"
	"fmt"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

const (
	// reconcileMax bounds the wait for the volumes of a restore. The metaserver continues without the command.
	reconcileMax = 10 * time.Minute
	// reconcilePoll is the time between two checks of that wait.
	reconcilePoll = 500 * time.Millisecond
)

// restoreAlarms are the alarms that a restore can leave for the administrator.
var restoreAlarms = []string{alarm.VolumeUnreconciled.ID, alarm.VolumeTruncated.ID, alarm.ImportUnknown.ID, alarm.VolumeDoubted.ID, alarm.VolumeGone.ID}

// awaitReconciled waits until the restored volumes have been compared with their copysets, or that cannot finish. It returns what is
// left to do for the administrator.
func (s *session) awaitReconciled(ctx context.Context) (todo []string) {
	ctx, cancel := context.WithTimeout(ctx, reconcileMax)
	defer cancel()
	for reported := time.Now(); ; {
		volumes, listErr := s.Admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
		status, statusErr := s.Admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
		if listErr != nil || statusErr != nil {
			return []string{"The volumes are still being compared with their copysets: see ashlar cluster status."}
		}
		total, stuck := len(volumes.GetVolumes()), false
		left := len(slices.DeleteFunc(volumes.GetVolumes(), func(v *metav1.Volume) bool { return !v.GetReconciling() }))
		todo = nil
		for _, a := range status.GetAlarms() {
			if slices.Contains(restoreAlarms, a.GetId()) {
				todo, stuck = append(todo, a.GetText()+" "+a.GetRemedy()), stuck || a.GetId() == alarm.VolumeUnreconciled.ID
			}
		}
		if left == 0 || stuck {
			return todo
		}
		if time.Since(reported) > backupProgressEvery {
			reported = time.Now()
			fmt.Fprintf(s.Err, "%d of %d volumes are compared with their copysets\n", total-left, total)
		}
		select {
		case <-ctx.Done():
		case <-time.After(reconcilePoll):
		}
	}
}

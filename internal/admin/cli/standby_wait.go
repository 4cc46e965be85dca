package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// standbyPatience is how long --wait tolerates an error of a standby that has no job.
const standbyPatience = 20 * time.Second

// findStandby returns the standby of a volume, or nil.
func (inv *invocation) findStandby(ctx context.Context, volume string) (*metav1.Standby, error) {
	r, err := callWithTimeout(ctx, inv, inv.Admin.ListStandbys, &metav1.ListStandbysRequest{})
	if i := slices.IndexFunc(r.GetStandbys(), func(b *metav1.Standby) bool { return slices.Contains(b.GetVolumes(), volume) }); i >= 0 {
		return r.GetStandbys()[i], nil
	}
	return nil, err
}

// awaitStandby waits until the standby of a volume has applied the newest backup. If it has just been created, created is
// its state then, and the newest backup of that time is enough.
func (inv *invocation) awaitStandby(ctx context.Context, volume string, created *metav1.Standby) (*metav1.Standby, error) {
	var since int64
	if created == nil {
		r, err := callWithTimeout(ctx, inv, inv.Admin.ListStandbys, &metav1.ListStandbysRequest{Poll: true})
		since = r.GetNowUnixMs()
		if err != nil {
			return nil, err
		}
	}
	done := func(b *metav1.Standby) bool {
		// Until it changes, Applied may be from another cluster that the volumes followed before, and its id says nothing.
		current := b.GetApplied() != "" && b.GetApplied() == b.GetNewest()
		if created != nil {
			return current || b.GetApplied() != created.GetApplied() && b.GetApplied() >= created.GetNewest()
		}
		return current && b.GetCheckedUnixMs() >= since && b.GetError() == ""
	}
	var b *metav1.Standby
	var meter rateMeter
	healthy := time.Now()
	w := work{Name: "the standby of volume " + volume, Resume: inv.sameCommand()}
	err := inv.follow(ctx, w, func(ctx context.Context) (_ progress, err error) {
		if b.GetJob() != 0 {
			j, err := inv.Admin.ShowJob(ctx, &metav1.ShowJobRequest{Id: b.GetJob()})
			if err == nil && !adminapi.JobEnded(j) {
				return jobProgress(j, &meter), nil
			}
			if j.GetState() == apistate.JobDone { // the standby reports any error of the job
				healthy = time.Now()
			}
		}
		b, err = inv.findStandby(ctx, volume)
		if b.GetError() == "" { // time without a metaserver does not count either
			healthy = time.Now()
		}
		switch {
		case err != nil:
			return progress{}, err
		case b == nil:
			return progress{}, fmt.Errorf("volume %q is no longer a standby volume: see ashlar standby list", volume)
		case done(b):
			return progress{Done: true}, nil
		case time.Since(healthy) >= standbyPatience:
			return progress{}, fmt.Errorf("standby %s cannot follow, and keeps trying: %s", standbyName(b), b.GetError())
		case b.GetError() != "":
			return progress{Text: "retrying after an error: " + b.GetError()}, nil
		}
		return progress{Text: "waiting for the standby to find and apply the newest backup"}, nil
	})
	return b, err
}

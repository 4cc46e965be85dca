package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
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
// its state then, and the newest backup of that time is enough. It prints the progress on stderr, and tolerates an
// unreachable cluster for the invocation's timeout.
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
	reached, healthy := time.Now(), time.Now()
	for {
		b, err := inv.findStandby(ctx, volume)
		switch code := status.Code(err); {
		case ctx.Err() != nil:
			return nil, &callError{"interrupted, but the standby continues: see ashlar standby list", ctx.Err()}
		case err != nil && (code != codes.Unavailable && code != codes.DeadlineExceeded || time.Since(reached) >= inv.Timeout):
			return nil, err
		case err != nil:
		case b == nil:
			return nil, fmt.Errorf("volume %q is no longer a standby volume: see ashlar standby list", volume)
		case done(b):
			return b, nil
		case b.GetError() != "" && time.Since(healthy) >= standbyPatience:
			return nil, fmt.Errorf("standby %s cannot follow, and keeps trying: %s", standbyName(b), b.GetError())
		case b.GetJob() != 0:
			if j, err := callWithTimeout(ctx, inv, inv.Admin.ShowJob, &metav1.ShowJobRequest{Id: b.GetJob()}); err == nil {
				if j, _ = inv.pollJob(ctx, j); j.GetState() == "done" { // the next round reports an error
					healthy = time.Now()
				}
			}
			reached = time.Now()
		default:
			reached = time.Now()
			if b.GetError() == "" {
				healthy = reached
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(jobPoll):
		}
	}
}

package cli

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// finishOfflineUpgrade raises a cluster that is below level.Oldest. Metaservers of earlier releases do not know the call, so
// they cannot mistake it for the end of a rolling upgrade.
//
// It repeats a refused call until ctx is done, because an old daemon counts as running for a while after it has stopped.
func (inv *invocation) finishOfflineUpgrade(ctx context.Context) (*metav1.UpgradeStatusReply, error) {
	var refusal error
	for {
		r, err := inv.Admin.FinishOfflineUpgrade(ctx, &metav1.FinishUpgradeRequest{})
		switch code := status.Code(err); {
		case code == codes.Unimplemented:
			return nil, &callError{"a metaserver of an earlier release is running, so nothing was changed. Install this release on every machine, " +
				"restart the service there (systemctl restart ashlar), and run this command again", err}
		case err != nil && ctx.Err() != nil && refusal != nil:
			return nil, refusal
		case code != codes.FailedPrecondition:
			return r, err
		case refusal == nil:
			inv.Err.Note("Waiting up to %v for the daemons of the earlier release to be gone.", inv.Timeout)
		}
		refusal = err
		if wait.Sleep(ctx, retryPause) != nil {
			return nil, refusal
		}
	}
}

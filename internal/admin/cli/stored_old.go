package cli

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// finishOfflineUpgrade raises a cluster that is below level.Oldest. Metaservers of earlier releases do not know the call, so
// they cannot mistake it for the end of a rolling upgrade.
func (inv *invocation) finishOfflineUpgrade(ctx context.Context) (*metav1.UpgradeStatusReply, error) {
	r, err := inv.Admin.FinishOfflineUpgrade(ctx, &metav1.FinishUpgradeRequest{})
	if status.Code(err) == codes.Unimplemented {
		return nil, &callError{"a metaserver of an earlier release is running, so nothing was changed. Install this release on every machine, " +
			"restart the service there (systemctl restart ashlar), and run this command again", err}
	}
	return r, err
}

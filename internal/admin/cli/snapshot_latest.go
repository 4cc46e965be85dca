package cli

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// latestSnapshot stands for the newest snapshot in the commands that only read one. A script that deletes or rolls back to it would
// get another snapshot in each run. The API does not know the word, because platforms look up names that their users have chosen.
const latestSnapshot = "latest"

const latestSnapshotHelp = `VOLUME@latest is the newest snapshot, unless one has that name.`

// resolveSnapshot returns name, or for latestSnapshot the name of the newest snapshot that was taken of all the volumes together.
func (inv *invocation) resolveSnapshot(ctx context.Context, name string, volumes ...string) (string, error) {
	if name != latestSnapshot {
		return name, nil
	}
	var common []*metav1.Snapshot
	for i, volume := range volumes {
		r, err := callWithTimeout(ctx, inv, inv.Admin.ListSnapshots, &metav1.ListSnapshotsRequest{Volume: volume})
		if err != nil {
			return "", err
		}
		all := slices.DeleteFunc(r.GetSnapshots(), func(s *metav1.Snapshot) bool { return s.GetState() == metav1.SnapshotState_SNAPSHOT_STATE_DELETING })
		if slices.ContainsFunc(all, func(s *metav1.Snapshot) bool { return s.GetName() == name }) {
			return name, nil
		}
		if i == 0 {
			common = slices.Clone(all)
		}
		common = slices.DeleteFunc(common, func(c *metav1.Snapshot) bool {
			return !slices.ContainsFunc(all, func(s *metav1.Snapshot) bool {
				return s.GetCut() == c.GetCut() && s.GetName() == c.GetName() && s.GetState() == metav1.SnapshotState_SNAPSHOT_STATE_READY
			})
		})
	}
	group := strings.Join(volumes, ",")
	if len(common) == 0 {
		return "", status.Errorf(codes.NotFound, "there is no snapshot of %s: take one (ashlar volume snapshot create %[1]s --name NAME)", group)
	}
	name = common[len(common)-1].GetName()
	inv.Err.Note("The latest snapshot is %s@%s.", group, name)
	return name, nil
}

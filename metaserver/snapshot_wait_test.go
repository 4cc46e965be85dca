package metaserver_test

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// TestChangesWaitForSnapshot resizes and deletes a volume while a snapshot is being taken on slow disks.
func TestChangesWaitForSnapshot(t *testing.T) {
	testcluster.Test(t, testcluster.Small(), func(t *testing.T, c *testcluster.Cluster) {
		ctx, admin := t.Context(), c.Client.Admin()
		c.CreateVolume("v", 1<<20)
		for _, s := range c.Chunkservers {
			s.Disk.SetSyncDelay(50 * time.Millisecond)
		}
		during := func(name string, change func()) {
			taken := make(chan error, 1)
			go func() {
				_, err := admin.CreateSnapshot(ctx, &metav1.CreateSnapshotRequest{Volumes: []string{"v"}, Name: name})
				taken <- err
			}()
			time.Sleep(20 * time.Millisecond)
			all := must(admin.ListSnapshots(ctx, &metav1.ListSnapshotsRequest{}))(t).GetSnapshots()
			if !slices.ContainsFunc(all, func(s *metav1.Snapshot) bool { return s.GetState() == metav1.SnapshotState_SNAPSHOT_STATE_CUTTING }) {
				t.Fatalf("no snapshot is being taken: %v", all)
			}
			change()
			if err := <-taken; err != nil {
				t.Fatal(err)
			}
		}
		during("first", func() {
			_, err := admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v"})
			wantCode(t, err, codes.FailedPrecondition, "has snapshots (1)")
		})
		during("second", func() { must(admin.ResizeVolume(ctx, &metav1.ResizeVolumeRequest{Name: "v", Size: 2 << 20}))(t) })
		during("third", func() { must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v", WithSnapshots: true}))(t) })
	})
}

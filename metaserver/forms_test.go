package metaserver_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// TestExpectedVolume: a call that knows the id of a volume never changes another one that has taken its name.
func TestExpectedVolume(t *testing.T) {
	simulate(t, func(t *testing.T) {
		admin := oneDisk(t).Admin
		first := must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "db", Size: 1 << 30}))(t)
		ctx := metadata.AppendToOutgoingContext(t.Context(), metaclient.VolumeKey, fmt.Sprint(first.GetId(), " db"))
		must(admin.RenameVolume(ctx, &metav1.RenameVolumeRequest{Name: "db", NewName: "old"}))(t)
		must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "db", Size: 1 << 30}))(t)
		_, err := admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "db"})
		wantCode(t, err, codes.FailedPrecondition, "belongs to another volume")
		must(admin.ShowVolume(t.Context(), &metav1.ShowVolumeRequest{Name: "db"}))(t)
	})
}

func TestShowAwaitedReportsAppliedCalls(t *testing.T) {
	simulate(t, func(t *testing.T) {
		admin := oneDisk(t).Admin
		done, refused := strings.Repeat("5e", 16), strings.Repeat("6f", 16)
		must(admin.CreateVolume(withName(t, done), &metav1.CreateVolumeRequest{Name: "a", Size: 1 << 30}))(t)
		must(admin.CreateVolume(withName(t, "ticket"), &metav1.CreateVolumeRequest{Name: "b", Size: 1 << 30}))(t)
		_, err := admin.CreateVolume(withName(t, refused), &metav1.CreateVolumeRequest{Name: "a", Size: 2 << 30})
		wantCode(t, err, codes.AlreadyExists, "")
		for name, want := range map[string]bool{done: true, refused: false, "ticket": false} {
			if r := must(admin.ShowAwaited(t.Context(), &metav1.ShowAwaitedRequest{Request: name}))(t); r.GetApplied() != want || r.GetRunning() {
				t.Errorf("%s: %v", name, r)
			}
		}
	})
}

func TestReplicaCountsNeedConsent(t *testing.T) {
	simulate(t, func(t *testing.T) {
		admin := threeZones(t).Admin
		ctx, no := t.Context(), new(false)
		_, err := admin.CreatePool(ctx, &metav1.CreatePoolRequest{Name: "five", Replicas: 5, Confirmed: no})
		wantCode(t, err, codes.FailedPrecondition, "the cluster has working disks in only 3 zones")
		_, err = admin.SetPool(ctx, &metav1.SetPoolRequest{Name: "default", Replicas: new(uint32(5)), Confirmed: no})
		wantCode(t, err, codes.FailedPrecondition, "pool default has working disks in only 3 zones")
		must(admin.CreatePool(ctx, &metav1.CreatePoolRequest{Name: "five", Replicas: 5}))(t)
		must(admin.SetPool(ctx, &metav1.SetPoolRequest{Name: "five", Replicas: new(uint32(5)), Confirmed: no}))(t)
		must(admin.CreatePool(ctx, &metav1.CreatePoolRequest{Name: "three", Replicas: 3, Confirmed: no}))(t)
		must(admin.CreatePool(ctx, &metav1.CreatePoolRequest{Name: "one", Replicas: 1, Confirmed: no}))(t)

		must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "db", Size: 1 << 30}))(t)
		for pool, confirmed := range map[string]*bool{"one": new(true), "three": no} { // they have no disks
			_, err = admin.MoveVolume(ctx, &metav1.MoveVolumeRequest{Name: "db", Pool: pool, Confirmed: confirmed})
			if err == nil || strings.Contains(err.Error(), "--yes") {
				t.Errorf("%s: %v", pool, err)
			}
		}
		_, err = admin.MoveVolume(ctx, &metav1.MoveVolumeRequest{Name: "db", Pool: "one", Confirmed: no})
		wantCode(t, err, codes.FailedPrecondition, "has 3 replicas in pool default, and would have only 1 in pool one")
	})
}

// TestPurgeByNAA: the NAA reaches a deleted volume whose id is the name of another, and the audit log has its name.
func TestPurgeByNAA(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		admin, ctx := c.Admin, t.Context()
		db := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "db", Size: 1 << 30}))(t)
		id := fmt.Sprint(db.GetId())
		must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: id, Size: 1 << 30}))(t)
		for _, name := range []string{"db", id} {
			must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: name}))(t)
		}
		_, err := admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Deleted: id})
		wantCode(t, err, codes.FailedPrecondition, "matches 2 deleted volumes")

		must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Deleted: fmt.Sprintf("naa:%x", db.GetNaa())}))(t)
		if got := auditOf(t, dial(t, c.meta.Address).Trust(), ""); !strings.Contains(got[0], `"volume_name":"db"`) {
			t.Errorf("the audit log has %q", got)
		}
		left := must(admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Deleted: true}))(t).GetVolumes()
		if len(left) != 1 || left[0].GetName() != id {
			t.Errorf("the trash has %v", left)
		}
	})
}

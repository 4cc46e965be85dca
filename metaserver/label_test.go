package metaserver_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func naaOf(v *metav1.Volume) string { return fmt.Sprintf("naa:%x", v.GetNaa()) }

// namesListed returns the names of the volumes that a request lists, separated by spaces.
func namesListed(t *testing.T, admin metav1.AdminClient, r *metav1.ListVolumesRequest) string {
	t.Helper()
	var names []string
	for _, v := range must(admin.ListVolumes(t.Context(), r))(t).GetVolumes() {
		names = append(names, v.GetName())
	}
	return strings.Join(names, " ")
}

// TestLabelsAndNAA: labels and naa:HEX follow a volume through a rename, the trash and a failover, and never its name.
func TestLabelsAndNAA(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx := t.Context()
		c := oneDisk(t)
		admin := c.Admin
		_, err := admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 20, Labels: map[string]string{"a b": ""}})
		wantCode(t, err, codes.InvalidArgument, "not a valid label key")
		naa := naaOf(must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 20, Labels: map[string]string{"app": "db", "x": ""}}))(t))
		must(admin.LabelVolume(ctx, &metav1.LabelVolumeRequest{Name: naa, Set: map[string]string{"tier": "1"}, Remove: []string{"x"}}))(t)
		must(admin.RenameVolume(ctx, &metav1.RenameVolumeRequest{Name: naa, NewName: "v"}))(t)
		must(admin.RenameVolume(ctx, &metav1.RenameVolumeRequest{Name: naa, NewName: "w"}))(t)
		must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 20}))(t)
		must(admin.ResizeVolume(ctx, &metav1.ResizeVolumeRequest{Name: "naa:" + strings.ToUpper(naa[4:]), Size: 2 << 20}))(t)
		if got := must(admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{Volume: naa}))(t).GetVolumes(); len(got) != 1 || got[0].GetName() != "w" {
			t.Errorf("statistics: %v", got)
		}
		_, err = admin.CreateSnapshot(ctx, &metav1.CreateSnapshotRequest{Volumes: []string{"w", naa}, Name: "s"})
		wantCode(t, err, codes.InvalidArgument, "specified twice")
		schedules := must(admin.SetSchedule(ctx, &metav1.SetScheduleRequest{Volumes: []string{naa}, EverySeconds: 3600, Keep: "3"}))(t).GetSchedules()
		if len(schedules) != 1 {
			t.Errorf("schedules: %v", schedules)
		}
		for selector, want := range map[string]string{"": "v w", "app=db,tier": "w", "!app": "v", "x": ""} {
			if got := namesListed(t, admin, &metav1.ListVolumesRequest{Selector: selector}); got != want {
				t.Errorf("%q selects %q, want %q", selector, got, want)
			}
		}
		_, err = admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Selector: "a,"})
		wantCode(t, err, codes.InvalidArgument, "KEY=VALUE")

		eventually(t, "the volume is deleted", func() bool { // the schedule's first snapshot may be in progress
			_, err := admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: naa, WithSnapshots: true})
			return err == nil
		})
		_, err = admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: naa})
		wantCode(t, err, codes.NotFound, "there is no volume")
		_, err = admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: naa[:20]})
		wantCode(t, err, codes.NotFound, "32 hexadecimal digits")
		c.restart()
		for selector, want := range map[string]string{"app=db": "w", "!app": ""} {
			if got := namesListed(t, admin, &metav1.ListVolumesRequest{Deleted: true, Selector: selector}); got != want {
				t.Errorf("%q selects %q in the trash, want %q", selector, got, want)
			}
		}
		must(admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: naa, NewName: "x"}))(t)
		v := must(admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: naa}))(t)
		if v.GetName() != "x" || v.GetSize() != 2<<20 || !maps.Equal(v.GetLabels(), map[string]string{"app": "db", "tier": "1"}) {
			t.Errorf("undeleted: %v", v)
		}
	})
}

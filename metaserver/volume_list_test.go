package metaserver_test

import (
	"testing"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestListOnlyWhatIsAsked: a brief list has no layouts, and a list of ids no other volumes.
func TestListOnlyWhatIsAsked(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx := t.Context()
		admin := oneDisk(t).Admin
		labels := map[string]string{"app": "db"}
		var ids []uint64
		for _, name := range []string{"a", "b", "c"} {
			ids = append(ids, must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: name, Size: 1 << 20, Labels: labels}))(t).GetId())
		}
		if got := namesListed(t, admin, &metav1.ListVolumesRequest{Ids: []uint64{ids[2], 999, ids[0]}}); got != "a c" {
			t.Errorf("the ids select %q", got)
		}
		got := must(admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Brief: true}))(t).GetVolumes()
		naa := must(admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: "b"}))(t).GetNaa()
		if len(got) != 3 || !proto.Equal(got[1], &metav1.Volume{Id: ids[1], Name: "b", Size: 1 << 20, Labels: labels, Naa: naa}) {
			t.Errorf("brief: %v", got)
		}
	})
}

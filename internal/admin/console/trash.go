package console

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

func trash(ctx context.Context, v *visit) (data, error) {
	r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Deleted: true})
	wanted := volumeSearch(v.Field("find"))
	page := paged(v, slices.DeleteFunc(slices.Clone(r.GetVolumes()), func(m *metav1.Volume) bool { return !wanted(m) }))
	return data{"Volumes": page, "Elsewhere": pickedElsewhere(v, r.GetVolumes(), page.Rows), "Keep": trashRetention(r)}, err
}

// trashRetention returns how long the trash keeps a volume, or "" if the trash is disabled.
func trashRetention(r *metav1.ListVolumesReply) string {
	if r.GetTrashKeepMs() == 0 {
		return ""
	}
	return format.Duration(time.Duration(r.GetTrashKeepMs()) * time.Millisecond)
}

func undelete(ctx context.Context, v *visit) (string, error) {
	m, err := v.admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: v.Field("id")})
	if m.GetReservedEnded() {
		return address("/volume", "name", m.GetName(), "done", "undeleted-thin"), err
	}
	return address("/volume", "name", m.GetName(), "done", "undeleted"), err
}

func noObstacle(*metav1.Volume) string { return "" }

// undeleteSelectionPage offers a name for each selected volume.
func undeleteSelectionPage(ctx context.Context, v *visit) (data, error) {
	s, err := v.selection(ctx, true, noObstacle)
	return data{"Selection": s}, err
}

func undeleteSelection(ctx context.Context, v *visit) (string, error) {
	volumes, err := v.confirmedVolumes(ctx, true)
	if err != nil {
		return "", err
	}
	next := "/volumes?done=undeleted-several"
	err = v.forEach(ctx, volumes, "restored", func(m *metav1.Volume) error {
		id := text(m.GetId())
		back, err := v.admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: id, NewName: v.Field("as-" + id)})
		if back.GetReservedEnded() {
			next = "/volumes?done=undeleted-several-thin"
		}
		return err
	})
	return next, err
}

func purgeSelectionPage(ctx context.Context, v *visit) (data, error) {
	s, err := v.selection(ctx, true, noObstacle)
	return data{"Selection": s, "Phrase": deletePhrase(len(s.Included))}, err
}

func purgeSelection(ctx context.Context, v *visit) (string, error) {
	volumes, err := v.confirmedVolumes(ctx, true)
	if err != nil {
		return "", err
	}
	return v.purgeAll(ctx, volumes)
}

// purgeAll deletes volumes of the trash, if the visitor has confirmed their number.
func (v *visit) purgeAll(ctx context.Context, volumes []*metav1.Volume) (string, error) {
	if err := v.checkDeletePhrase(len(volumes)); err != nil {
		return "", err
	}
	return "/trash?done=purge-several", v.forEach(ctx, volumes, "deleted", func(m *metav1.Volume) error {
		_, err := v.admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Deleted: text(m.GetId()), Now: true})
		return err
	})
}

// trashDigest stands for the volumes of the trash in a form, which has no room for all their ids.
func trashDigest(volumes []*metav1.Volume) string {
	sum := sha256.New()
	for _, m := range volumes {
		fmt.Fprintln(sum, m.GetId())
	}
	return fmt.Sprintf("%x", sum.Sum(nil))
}

func emptyTrashPage(ctx context.Context, v *visit) (data, error) {
	r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Deleted: true})
	var all []selectedVolume
	for _, m := range r.GetVolumes() {
		all = append(all, selectedVolume{m, v.leftOver[m.GetId()]})
	}
	return data{"Volumes": paged(v, all), "Phrase": deletePhrase(len(all)), "Digest": trashDigest(r.GetVolumes())}, err
}

// emptyTrash deletes the volumes that the page has shown, and so none that has come to the trash since.
func emptyTrash(ctx context.Context, v *visit) (string, error) {
	r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Deleted: true})
	if err != nil {
		return "", err
	}
	if v.Field("contents") != trashDigest(r.GetVolumes()) {
		return "", status.Error(codes.FailedPrecondition, "nothing was deleted: the trash has changed since this page was shown. Check the list again")
	}
	return v.purgeAll(ctx, r.GetVolumes())
}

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

var errNotInTrash = status.Error(codes.NotFound, "this volume is not in the trash")

// trashReferences returns, for each id in the trash, what stands for only that volume in a request. The metaserver takes a
// number for a name too, so an id that is another volume's name gives way to the NAA.
func (v *visit) trashReferences(ctx context.Context) (map[string]string, error) {
	r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Deleted: true})
	names := map[string]bool{}
	for _, m := range r.GetVolumes() {
		names[m.GetName()] = true
	}
	references := map[string]string{}
	for _, m := range r.GetVolumes() {
		id := text(m.GetId())
		references[id] = id
		if names[id] {
			references[id] = fmt.Sprintf("naa:%x", m.GetNaa())
		}
	}
	return references, err
}

// trashReference returns the reference to the deleted volume in the field "id".
func (v *visit) trashReference(ctx context.Context) (string, error) {
	references, err := v.trashReferences(ctx)
	reference := references[v.Field("id")]
	if err == nil && reference == "" {
		return "", errNotInTrash
	}
	return reference, err
}

// forEachTrashed is forEach for deleted volumes. change also gets the reference to the volume.
func (v *visit) forEachTrashed(ctx context.Context, volumes []*metav1.Volume, done string, change func(m *metav1.Volume, reference string) error) error {
	references, err := v.trashReferences(ctx)
	if err != nil {
		return err
	}
	return v.forEach(ctx, volumes, done, func(m *metav1.Volume) error {
		reference := references[text(m.GetId())]
		if reference == "" {
			return errNotInTrash
		}
		return change(m, reference)
	})
}

func undelete(ctx context.Context, v *visit) (string, error) {
	reference, err := v.trashReference(ctx)
	if err != nil {
		return "", err
	}
	m, err := v.admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: reference})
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
	err = v.forEachTrashed(ctx, volumes, "restored", func(m *metav1.Volume, reference string) error {
		back, err := v.admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: reference, NewName: v.Field("as-" + text(m.GetId()))})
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
	return "/trash?done=purge-several", v.forEachTrashed(ctx, volumes, "deleted", func(_ *metav1.Volume, reference string) error {
		_, err := v.admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Deleted: reference, Now: true})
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

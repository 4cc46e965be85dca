package console

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// selectedVolume is a volume that the visitor has selected in a list.
type selectedVolume struct {
	*metav1.Volume
	// Problem says why the action leaves the volume out, or why it has failed for it. It may be empty.
	Problem string
}

// selection divides the selected volumes into those that an action applies to, and the others.
type selection struct {
	Included, Excluded []selectedVolume
	// Gone counts those that no longer exist.
	Gone int
}

// Count returns the number of included volumes in words.
func (s selection) Count() string { return format.Counted(len(s.Included), "volume") }

// selectionMax limits a selection, so that its action ends in the time of one request.
const selectionMax = 500

// selectedVolumes is pickedVolumes for an action.
func (v *visit) selectedVolumes(ctx context.Context, deleted bool) ([]*metav1.Volume, error) {
	if len(v.pickedIDs()) > selectionMax {
		return nil, status.Errorf(codes.InvalidArgument, "select at most %d volumes", selectionMax)
	}
	return v.pickedVolumes(ctx, deleted)
}

// confirmedVolumes returns the volumes that a form has shown, or an error if one of them is gone.
func (v *visit) confirmedVolumes(ctx context.Context, deleted bool) ([]*metav1.Volume, error) {
	volumes, err := v.selectedVolumes(ctx, deleted)
	// The name of a volume that is being purged may belong to another one.
	purged := func(m *metav1.Volume) bool {
		return !deleted && m.GetState() == metav1.VolumeState_VOLUME_STATE_DELETING
	}
	switch {
	case err != nil:
		return nil, err
	case len(volumes) < len(v.pickedIDs()), slices.ContainsFunc(volumes, purged):
		return nil, status.Error(codes.FailedPrecondition, "nothing was changed: some of the selected volumes are gone. Check the list again")
	case len(volumes) == 0:
		return nil, errors.New("select at least one volume")
	}
	return volumes, nil
}

// expecting returns a context in which the metaserver refuses calls if the name of one of the volumes has passed to another.
func expecting(ctx context.Context, volumes ...*metav1.Volume) context.Context {
	var pairs []string
	for _, m := range volumes {
		pairs = append(pairs, metaclient.VolumeKey, volumeValue(m))
	}
	return metadata.AppendToOutgoingContext(ctx, pairs...)
}

// selection looks up the selected volumes. obstacle returns why the action cannot be applied to one, or "". After a partial
// failure, it has only the volumes that are left.
func (v *visit) selection(ctx context.Context, deleted bool, obstacle func(*metav1.Volume) string) (out selection, err error) {
	volumes, err := v.selectedVolumes(ctx, deleted)
	if v.leftOver == nil {
		out.Gone = len(v.pickedIDs()) - len(volumes)
	}
	for _, m := range volumes {
		switch why := obstacle(m); {
		case v.leftOver != nil && v.leftOver[m.GetId()] == "":
		case why != "":
			out.Excluded = append(out.Excluded, selectedVolume{m, why})
		default:
			out.Included = append(out.Included, selectedVolume{m, v.leftOver[m.GetId()]})
		}
	}
	return out, err
}

// changeObstacle returns why the console offers no action for a volume.
func changeObstacle(m *metav1.Volume) string {
	switch {
	case m.GetState() == metav1.VolumeState_VOLUME_STATE_DELETING:
		return "It does not exist any more."
	case inbound(m):
		return "It is a standby volume, or is being restored."
	case m.GetState() == metav1.VolumeState_VOLUME_STATE_PREPARING: // it can have no snapshot, and would bypass the trash
		return "It is still being imported or cloned."
	}
	return ""
}

func deleteObstacle(m *metav1.Volume) string {
	if len(m.GetMappedTo()) > 0 {
		return "It is bound or mapped. Unbind or unmap it first."
	}
	return changeObstacle(m)
}

func snapshotSelectionPage(ctx context.Context, v *visit) (data, error) {
	s, err := v.selection(ctx, false, changeObstacle)
	return data{"Selection": s}, err
}

// snapshotSelection takes one snapshot of all selected volumes, or of none.
func snapshotSelection(ctx context.Context, v *visit) (string, error) {
	volumes, err := v.confirmedVolumes(ctx, false)
	if err != nil {
		return "", err
	}
	_, err = v.admin.CreateSnapshot(expecting(ctx, volumes...), &metav1.CreateSnapshotRequest{Volumes: namesOf(volumes), Name: v.Field("snapshot")})
	return "/volumes?done=snapshots", err
}

func namesOf(volumes []*metav1.Volume) (names []string) {
	for _, m := range volumes {
		names = append(names, m.GetName())
	}
	return names
}

// deletePhrase is what the visitor types to confirm the deletion of n volumes.
func deletePhrase(n int) string { return "delete " + format.Counted(n, "volume") }

// checkDeletePhrase returns an error unless the visitor has confirmed the deletion of n volumes.
func (v *visit) checkDeletePhrase(n int) error {
	if v.Field("typed") != deletePhrase(n) {
		return fmt.Errorf("nothing was changed: to confirm, type “%s”", deletePhrase(n))
	}
	return nil
}

// deleteSelectionPage asks for the confirmation.
func deleteSelectionPage(ctx context.Context, v *visit) (data, error) {
	s, err := v.selection(ctx, false, deleteObstacle)
	if err != nil {
		return nil, err
	}
	r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Deleted: true})
	return data{"Selection": s, "Phrase": deletePhrase(len(s.Included)), "Keep": trashRetention(r)}, err
}

func deleteSelection(ctx context.Context, v *visit) (string, error) {
	volumes, err := v.confirmedVolumes(ctx, false)
	if err != nil {
		return "", err
	}
	if err := v.checkDeletePhrase(len(volumes)); err != nil {
		return "", err
	}
	next := "/volumes?done=purge-several"
	err = v.forEach(ctx, volumes, "deleted", func(m *metav1.Volume) error {
		r, err := v.admin.DeleteVolume(expecting(ctx, m), &metav1.DeleteVolumeRequest{Name: m.GetName(), WithSnapshots: true})
		if r.GetUntilUnixMs() != 0 {
			next = "/trash?done=delete-several"
		}
		return err
	})
	return next, err
}

// forEach changes volumes one by one. It continues after a failure, until ctx is done. The error then says what was done,
// beginning with the word done, and leftOver has the reasons for the rest.
func (v *visit) forEach(ctx context.Context, volumes []*metav1.Volume, done string, change func(*metav1.Volume) error) error {
	v.leftOver = map[uint64]string{}
	var failure error
	for _, m := range volumes {
		if ctx.Err() != nil {
			v.leftOver[m.GetId()], failure = "Not attempted, because the others took too long.", status.FromContextError(ctx.Err()).Err()
			continue
		}
		err := change(m)
		if err != nil {
			v.leftOver[m.GetId()], failure = sentence(err), err
		}
	}
	if failure == nil {
		return nil
	}
	changed := slices.DeleteFunc(slices.Clone(volumes), func(m *metav1.Volume) bool { return v.leftOver[m.GetId()] != "" })
	outcome := fmt.Sprintf("%s %d of %s", done, len(changed), format.Counted(len(volumes), "volume"))
	if len(changed) > 0 {
		outcome += ": " + format.Few(namesOf(changed), rowsMax)
	}
	return status.Error(status.Code(failure), outcome)
}

package console

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// selectedVolume is a volume that the visitor has selected in the list.
type selectedVolume struct {
	Name string
	// Volume is nil if it does not exist.
	Volume *metav1.Volume
	// Problem says why the action leaves the volume out, or why it has failed for it. It may be empty.
	Problem string
}

// selection divides the selected volumes into those that an action applies to, and the others.
type selection struct{ Included, Excluded []selectedVolume }

// selectedNames returns the names in the form field "volume", sorted. The list offers one page of them.
func (v *visit) selectedNames() ([]string, error) {
	names := slices.Compact(slices.Sorted(slices.Values(v.r.PostForm["volume"])))
	if len(names) > rowsMax {
		return nil, status.Errorf(codes.InvalidArgument, "select at most %d volumes", rowsMax)
	}
	return names, nil
}

// selection looks up some volumes. obstacle returns why the action cannot be applied to one, or "".
func (v *visit) selection(ctx context.Context, names []string, obstacle func(*metav1.Volume) string) (out selection, err error) {
	r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	if err != nil {
		return out, err
	}
	byName := map[string]*metav1.Volume{}
	for _, m := range r.GetVolumes() {
		byName[m.GetName()] = m
	}
	for _, name := range names {
		m := byName[name]
		if why := obstacle(m); why != "" {
			out.Excluded = append(out.Excluded, selectedVolume{name, m, why})
		} else {
			out.Included = append(out.Included, selectedVolume{name, m, v.leftOver[name]})
		}
	}
	return out, nil
}

// changeObstacle returns why the console offers no action for a volume, which may be nil.
func changeObstacle(m *metav1.Volume) string {
	switch {
	case m == nil || m.GetState() == metav1.VolumeState_VOLUME_STATE_DELETING:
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
	names, err := v.selectedNames()
	if err != nil {
		return nil, err
	}
	s, err := v.selection(ctx, names, changeObstacle)
	return data{"Selection": s, "Count": format.Counted(len(s.Included), "volume")}, err
}

// snapshotSelection takes one snapshot of all selected volumes, or of none.
func snapshotSelection(ctx context.Context, v *visit) (string, error) {
	names, err := v.selectedNames()
	if err == nil {
		_, err = v.admin.CreateSnapshot(ctx, &metav1.CreateSnapshotRequest{Volumes: names, Name: v.Field("snapshot")})
	}
	return "/volumes?done=snapshots", err
}

// deletePhrase is what the visitor types to confirm the deletion of n volumes.
func deletePhrase(n int) string { return "delete " + format.Counted(n, "volume") }

// deleteSelectionPage asks for the confirmation. After a partial failure it does so for the volumes that are left.
func deleteSelectionPage(ctx context.Context, v *visit) (data, error) {
	names, err := v.selectedNames()
	if err != nil {
		return nil, err
	}
	if v.leftOver != nil {
		names = slices.DeleteFunc(names, func(name string) bool { return v.leftOver[name] == "" })
	}
	s, err := v.selection(ctx, names, deleteObstacle)
	if err != nil {
		return nil, err
	}
	r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Deleted: true})
	return data{"Selection": s, "Count": format.Counted(len(s.Included), "volume"), "Phrase": deletePhrase(len(s.Included)), "Keep": trashRetention(r)}, err
}

// deleteSelection deletes the selected volumes one by one. It continues after a failure, until ctx is done.
func deleteSelection(ctx context.Context, v *visit) (string, error) {
	names, err := v.selectedNames()
	switch {
	case err != nil:
		return "", err
	case len(names) == 0:
		return "", errors.New("select at least one volume")
	case v.Field("typed") != deletePhrase(len(names)):
		return "", fmt.Errorf("nothing was changed: to confirm, type “%s”", deletePhrase(len(names)))
	}
	v.leftOver = map[string]string{}
	next := "/volumes?done=purge-several"
	var deleted []string
	var failure error
	for _, name := range names {
		if ctx.Err() != nil {
			v.leftOver[name], failure = "Not attempted, because the others took too long.", status.FromContextError(ctx.Err()).Err()
			continue
		}
		r, err := v.admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: name, WithSnapshots: true})
		if err != nil {
			v.leftOver[name], failure = sentence(err), err
			continue
		}
		deleted = append(deleted, name)
		if r.GetUntilUnixMs() != 0 {
			next = "/trash?done=delete-several"
		}
	}
	if failure == nil {
		return next, nil
	}
	outcome := fmt.Sprintf("deleted %d of %s", len(deleted), format.Counted(len(names), "volume"))
	if len(deleted) > 0 {
		outcome += ": " + format.List(deleted)
	}
	return "", status.Error(status.Code(failure), outcome)
}

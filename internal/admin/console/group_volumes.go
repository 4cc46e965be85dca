package console

import (
	"context"
	"errors"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// offeredVolume is a volume in the form that maps volumes.
type offeredVolume struct {
	*metav1.Volume
	Picked bool
}

// addVolumesPage offers the volumes that a target does not map, first those that no host has.
func addVolumesPage(ctx context.Context, v *visit) (data, error) {
	t, err := v.target(ctx)
	if err != nil {
		return nil, err
	}
	r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	if err != nil {
		return nil, err
	}
	wanted := volumeSearch(v.Field("find"))
	var free, used []offeredVolume
	for _, m := range r.GetVolumes() {
		offer := offeredVolume{m, slices.Contains(v.r.Form["volume"], m.GetName())}
		inTarget := slices.ContainsFunc(t.GetLuns(), func(l *metav1.LUN) bool { return l.GetVolume() == m.GetName() })
		switch {
		case inTarget, !wanted(m), m.GetState() == metav1.VolumeState_VOLUME_STATE_DELETING, m.GetState() == metav1.VolumeState_VOLUME_STATE_PREPARING:
		case len(m.GetMappedTo()) == 0:
			free = append(free, offer)
		default:
			used = append(used, offer)
		}
	}
	return data{"Target": t, "Volumes": paged(v, append(free, used...)), "AnyMapped": len(used) > 0}, nil
}

// mapVolumes maps the picked volumes to free LUNs.
func mapVolumes(ctx context.Context, v *visit) (string, error) {
	t, err := v.target(ctx)
	if err != nil {
		return "", err
	}
	names := v.r.PostForm["volume"]
	if len(names) == 0 {
		return "", errors.New("choose at least one volume")
	}
	var reserved []string
	for _, name := range names {
		m, err := v.admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: name})
		if err != nil {
			return "", err
		}
		if m.GetReservation().GetAbandoned() {
			reserved = append(reserved, name)
		}
	}
	t, err = v.admin.MapVolumes(ctx, &metav1.MapVolumesRequest{
		Iqn: t.GetIqn(), Volumes: names, ReadOnly: v.Field("read-only") != "", Shared: v.Field("shared") != "", Force: v.Field("reuse") != "",
	})
	if len(reserved) > 0 {
		return address("/target", "iqn", t.GetIqn(), "done", "volumes-added", "reserved", strings.Join(reserved, ",")), err
	}
	return targetChanged(t, "volumes-added"), err
}

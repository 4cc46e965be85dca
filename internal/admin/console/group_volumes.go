package console

import (
	"context"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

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
	var free, used []*metav1.Volume
	for _, m := range r.GetVolumes() {
		inTarget := slices.ContainsFunc(t.GetLuns(), func(l *metav1.LUN) bool { return l.GetVolume() == m.GetName() })
		switch {
		case inTarget, !wanted(m), m.GetState() == metav1.VolumeState_VOLUME_STATE_DELETING, m.GetState() == metav1.VolumeState_VOLUME_STATE_PREPARING:
		case len(m.GetMappedTo()) == 0:
			free = append(free, m)
		default:
			used = append(used, m)
		}
	}
	page := paged(v, append(free, used...))
	elsewhere := pickedElsewhere(v, r.GetVolumes(), page.Rows)
	anyMapped := len(used) > 0 || slices.ContainsFunc(elsewhere, func(m *metav1.Volume) bool { return len(m.GetMappedTo()) > 0 })
	return data{"Target": t, "Volumes": page, "Elsewhere": elsewhere, "AnyMapped": anyMapped}, nil
}

// mapVolumes maps the picked volumes to free LUNs.
func mapVolumes(ctx context.Context, v *visit) (string, error) {
	t, err := v.target(ctx)
	if err != nil {
		return "", err
	}
	volumes, err := v.confirmedVolumes(ctx, false)
	if err != nil {
		return "", err
	}
	names := namesOf(volumes)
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
	t, err = v.admin.MapVolumes(expecting(ctx, volumes...), &metav1.MapVolumesRequest{
		Iqn: t.GetIqn(), Volumes: names, ReadOnly: v.Field("read-only") != "", Shared: v.Field("shared") != "", Force: v.Field("reuse") != "",
	})
	if len(reserved) > 0 {
		return address("/target", "iqn", t.GetIqn(), "done", "volumes-added", "reserved", strings.Join(reserved, ",")), err
	}
	return targetChanged(t, "volumes-added"), err
}

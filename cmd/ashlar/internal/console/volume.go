package console

import (
	"context"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/adminapi"
)

func (v *visit) volume(ctx context.Context) (*metav1.Volume, error) {
	return v.admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: v.Field("name")})
}

// back returns the URL of the volume's page, with a success message.
func (v *visit) back(done string) string {
	return address("/volume", "name", v.Field("name"), "done", done)
}

// access is an access list entry through which hosts can use a volume.
type access struct {
	*metav1.Initiator
	Target string
	// Bound is set if the entry belongs to a binding.
	Bound bool
	// Hosts are the hosts that are logged in through this entry.
	Hosts []*host
}

// accesses returns the entries of all targets that map a volume.
func (v *visit) accesses(ctx context.Context, m *metav1.Volume) (out []access, err error) {
	for _, mapping := range m.GetMappedTo() {
		iqn, _ := cutMapping(mapping)
		t, err := v.admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: iqn})
		if err != nil {
			return nil, err
		}
		hosts, err := v.hosts(ctx, &metav1.ListSessionsRequest{Target: iqn})
		if err != nil {
			return nil, err
		}
		by := map[string][]*host{}
		for _, h := range hosts {
			entry := "*"
			if slices.ContainsFunc(t.GetInitiators(), func(i *metav1.Initiator) bool { return i.GetName() == h.Name }) {
				entry = h.Name
			}
			by[entry] = append(by[entry], h)
		}
		for _, i := range t.GetInitiators() {
			out = append(out, access{i, iqn, iqn == adminapi.BindingTarget(m), by[i.GetName()]})
		}
	}
	return out, nil
}

func volume(ctx context.Context, v *visit) (data, error) {
	m, err := v.volume(ctx)
	if err != nil {
		return nil, err
	}
	accesses, err := v.accesses(ctx, m)
	if err != nil {
		return nil, err
	}
	f, err := v.admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{Volume: m.GetName()})
	if err != nil {
		return nil, err
	}
	schedules, err := v.admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
	if err != nil {
		return nil, err
	}
	r, err := v.admin.ListSnapshots(ctx, &metav1.ListSnapshotsRequest{Volume: m.GetName()})
	ready := slices.DeleteFunc(r.GetSnapshots(), func(s *metav1.Snapshot) bool { return s.GetState() != metav1.SnapshotState_SNAPSHOT_STATE_READY })
	slices.Reverse(ready)
	return data{
		"Volume": m, "Accesses": paged(v, accesses), "Figures": f.GetTotal(), "Snapshots": ready, "Charts": v.charts("volume", m.GetId()), "Unmaps": unmaps(m),
		"Schedule": schedule(schedules.GetSchedules(), m), "LimitForm": v.limitForm(m.GetLimit()),
	}, err
}

// schedule describes the snapshot schedule of a volume, or returns "" if it has none.
func schedule(all []*metav1.Schedule, m *metav1.Volume) string {
	for _, c := range all {
		if slices.Contains(c.GetVolumes(), m.GetName()) {
			return fmt.Sprintf("Snapshots are scheduled every %s, with a retention of %s.", adminapi.ScheduleText(c), c.GetKeep())
		}
	}
	return ""
}

// unmaps returns the commands that unmap a volume from all targets except that of its binding.
func unmaps(m *metav1.Volume) (out []string) {
	for _, mapping := range m.GetMappedTo() {
		if iqn, lun := cutMapping(mapping); iqn != adminapi.BindingTarget(m) {
			out = append(out, "ashlar target unmap "+iqn+" --lun "+lun)
		}
	}
	return out
}

func resize(ctx context.Context, v *visit) (string, error) {
	n, err := v.size()
	if err == nil {
		_, err = v.admin.ResizeVolume(ctx, &metav1.ResizeVolumeRequest{Name: v.Field("name"), Size: n})
	}
	return v.back("resized"), err
}

func snapshot(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.CreateSnapshot(ctx, &metav1.CreateSnapshotRequest{Volumes: []string{v.Field("name")}, Name: v.Field("snapshot")})
	return v.back("snapshot"), err
}

func clone(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.CloneVolume(ctx, &metav1.CloneVolumeRequest{Volume: v.Field("name"), Snapshot: v.Field("base"), Name: v.Field("clone")})
	return address("/volume", "name", v.Field("clone"), "done", "cloned"), err
}

func flatten(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.FlattenVolume(ctx, &metav1.FlattenVolumeRequest{Name: v.Field("name")})
	return v.back("flatten"), err
}

package console

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/binding"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/size"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/top"
)

func volumes(ctx context.Context, v *visit) (data, error) {
	r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	if err != nil {
		return nil, err
	}
	f, err := v.admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{})
	found := slices.DeleteFunc(r.GetVolumes(), func(m *metav1.Volume) bool {
		return !strings.Contains(strings.ToLower(m.GetName()), strings.ToLower(v.Field("find")))
	})
	return data{"Volumes": paged(v, found), "Figures": byID(f.GetVolumes())}, err
}

// size returns the size in the form. A bare number is bytes, and no visitor means so with a short one.
func (v *visit) size() (uint64, error) {
	if text := v.Field("size"); strings.Trim(text, "0123456789.") == "" && len(text) < len("1048576") {
		return 0, errors.New("write the size with a unit, such as 100G or 1.5T")
	}
	n, err := size.Parse(v.Field("size"))
	return uint64(n), err
}

func createVolume(ctx context.Context, v *visit) (string, error) {
	n, err := v.size()
	if err == nil {
		_, err = v.admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: v.Field("name"), Size: n})
	}
	return address("/export", "name", v.Field("name"), "done", "created"), err
}

func (v *visit) volume(ctx context.Context) (*metav1.Volume, error) {
	return v.admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: v.Field("name")})
}

// back returns the address of the visit's volume after a change.
func (v *visit) back(done string) string {
	return address("/volume", "name", v.Field("name"), "done", done)
}

// access is an entry that lets hosts use a volume.
type access struct {
	*metav1.Initiator
	Target string
	// Bound: the entry is that of a binding.
	Bound bool
	// Hosts are logged in by it.
	Hosts []*host
}

// accesses returns the entries of all targets that map a volume.
func (v *visit) accesses(ctx context.Context, m *metav1.Volume) (out []access, err error) {
	for _, lun := range m.GetMappedTo() {
		iqn := lun[:strings.LastIndex(lun, "/")]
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
			out = append(out, access{i, iqn, iqn == binding.Target(m), by[i.GetName()]})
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
	r, err := v.admin.ListSnapshots(ctx, &metav1.ListSnapshotsRequest{Volume: m.GetName()})
	ready := slices.DeleteFunc(r.GetSnapshots(), func(s *metav1.Snapshot) bool { return s.GetState() != metav1.SnapshotState_SNAPSHOT_STATE_READY })
	slices.Reverse(ready)
	return data{
		"Volume": m, "Accesses": paged(v, accesses), "Figures": f.GetTotal(), "Snapshots": ready, "Charts": v.charts("volume", m.GetId()), "Unmaps": unmaps(m),
	}, err
}

// unmaps returns the commands that take a volume out of the targets other than that of its binding.
func unmaps(m *metav1.Volume) (out []string) {
	for _, lun := range m.GetMappedTo() {
		if at := strings.LastIndex(lun, "/"); lun[:at] != binding.Target(m) {
			out = append(out, "ashlar target unmap "+lun[:at]+" --lun "+lun[at+1:])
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

func trash(ctx context.Context, v *visit) (data, error) {
	r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Deleted: true})
	return data{"Volumes": paged(v, r.GetVolumes()), "Keep": keep(r)}, err
}

// keep returns the time for which the trash keeps a volume, empty if it keeps none.
func keep(r *metav1.ListVolumesReply) string {
	if r.GetTrashKeepMs() == 0 {
		return ""
	}
	return top.Span(time.Duration(r.GetTrashKeepMs()) * time.Millisecond)
}

func undelete(ctx context.Context, v *visit) (string, error) {
	m, err := v.admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: v.Field("id")})
	return address("/volume", "name", m.GetName(), "done", "undeleted"), err
}

package console

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// volume returns the volume in the field "name". The forms of the page then apply only to that volume.
func (v *visit) volume(ctx context.Context) (m *metav1.Volume, err error) {
	v.shownVolume, err = v.admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: v.Field("name")})
	return v.shownVolume, err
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
	// Host is the host name of the binding, if it has one besides the initiator's name.
	Host string
	// Hosts are the hosts that are logged in through this entry.
	Hosts []*host
	// Stranded counts the hosts of this entry that have lost their last path.
	Stranded int
	// Refusal is a recent login that has failed although the entry names the host, or nil.
	Refusal *metav1.RefusedLogin
}

// accesses returns the entries of all targets that map a volume, and those targets except that of its bindings.
func (v *visit) accesses(ctx context.Context, m *metav1.Volume) (out []access, groups []group, err error) {
	for _, mapping := range m.GetMappedTo() {
		iqn, _, _ := strings.CutLast(mapping, "/")
		t, err := v.admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: iqn})
		if v.Limited() && status.Code(err) == codes.NotFound { // it also maps volumes outside the prefix
			continue
		}
		if err != nil {
			return nil, nil, err
		}
		entries, g, err := v.accessList(ctx, t)
		if err != nil {
			return nil, nil, err
		}
		if iqn != adminapi.BindingTarget(m) {
			groups = append(groups, g)
		}
		for _, a := range entries {
			a.Bound = iqn == adminapi.BindingTarget(m)
			if host := adminapi.HostOf(m, a.GetName()); a.Bound && host != a.GetName() {
				a.Host = host
			}
			out = append(out, a)
		}
	}
	return out, groups, nil
}

// accessList returns the entries of a target, sorted by the names of their hosts, and their summary.
func (v *visit) accessList(ctx context.Context, t *metav1.Target) (out []access, g group, err error) {
	r, err := v.admin.ListSessions(ctx, &metav1.ListSessionsRequest{Target: t.GetIqn()})
	hosts := hostsOf(r)
	refusals := map[string]*metav1.RefusedLogin{}
	for _, l := range r.GetRefusedLogins() {
		if l.GetHasAccess() {
			refusals[l.GetInitiator()] = l
		}
	}
	by := map[string][]*host{}
	stranded := map[string]int{}
	for _, h := range hosts {
		entry := "*"
		if slices.ContainsFunc(t.GetInitiators(), func(i *metav1.Initiator) bool { return i.GetName() == h.Name }) {
			entry = h.Name
		}
		if len(h.Gateways) > 0 {
			by[entry] = append(by[entry], h)
		} else if len(h.Stranded) > 0 {
			stranded[entry]++
		}
	}
	for _, i := range t.GetInitiators() {
		out = append(out, access{Initiator: i, Target: t.GetIqn(), Hosts: by[i.GetName()], Stranded: stranded[i.GetName()], Refusal: refusals[i.GetName()]})
	}
	slices.SortStableFunc(out, func(a, b access) int {
		return strings.Compare(adminapi.HostName(a.Initiator), adminapi.HostName(b.Initiator))
	})
	return out, groupOf(t, hosts), err
}

// volume shows the page of a volume, or the form of one of its actions.
func volume(ctx context.Context, v *visit) (data, error) {
	m, err := v.volume(ctx)
	if err != nil {
		return nil, err
	}
	accesses, groups, err := v.accesses(ctx, m)
	if err != nil {
		return nil, err
	}
	schedules, err := v.admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{Volume: m.GetName()})
	if err != nil {
		return nil, err
	}
	var repositories []*metav1.Repository
	if !v.Limited() {
		if repositories, err = v.repositories(ctx); err != nil {
			return nil, err
		}
	}
	r, err := v.admin.ListSnapshots(ctx, &metav1.ListSnapshotsRequest{Volume: m.GetName()})
	if err != nil {
		return nil, err
	}
	ready := slices.DeleteFunc(r.GetSnapshots(), func(s *metav1.Snapshot) bool { return s.GetState() != metav1.SnapshotState_SNAPSHOT_STATE_READY })
	slices.Reverse(ready)
	schedule := scheduleOf(schedules, m.GetName())
	actions := v.volumeActions(m)

	if form := v.openForm(actions); form != "" {
		v.Page = "volume-form"
		return data{
			"Volume": m, "Form": form, "Snapshots": ready, "Targets": otherTargets(m, groups), "LimitForm": limitForm(m.GetLimit()),
			"LimitVersion": limitVersion(m.GetLimit()), "ScheduleVersion": scheduleVersion(schedule),
			"Schedule": schedule, "ScheduleForm": v.scheduleForm(schedule), "Repositories": writable(repositories, schedule.GetBackupRepository()),
			"Group": slices.DeleteFunc(slices.Clone(schedule.GetVolumes()), func(name string) bool { return name == m.GetName() }),
		}, nil
	}
	f, err := v.admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{Volume: m.GetName()})
	bound := slices.DeleteFunc(slices.Clone(accesses), func(a access) bool { return !a.Bound })
	return data{
		"Volume": m, "Actions": actions, "Figures": f.GetTotal(), "Charts": v.charts("volume", m.GetId()),
		"Accesses": paged(v, bound), "Groups": groups, "Registrants": registrants(m.GetReservation(), accesses),
		"Snapshots": pagedBy(v, "snapshots-from", ready), "Schedule": schedule, "HasRepositories": len(repositories) > 0,
	}, err
}

// otherTargets returns the targets that map a volume, except that of its binding. groups supply their short names.
func otherTargets(m *metav1.Volume, groups []group) (out []*metav1.Target) {
	for _, mapping := range m.GetMappedTo() {
		iqn, _, _ := strings.CutLast(mapping, "/")
		if at := slices.IndexFunc(groups, func(g group) bool { return g.GetIqn() == iqn }); at >= 0 {
			out = append(out, groups[at].Target)
		} else if iqn != adminapi.BindingTarget(m) { // hidden from a limited user
			out = append(out, &metav1.Target{Iqn: iqn})
		}
	}
	return out
}

func rename(ctx context.Context, v *visit) (string, error) {
	m, err := v.admin.RenameVolume(ctx, &metav1.RenameVolumeRequest{Name: v.Field("name"), NewName: v.Field("new-name")})
	return address("/volume", "name", m.GetName(), "done", "renamed"), err
}

// resize grows a volume. A confirmation counts only for the size that was refused.
func resize(ctx context.Context, v *visit) (string, error) {
	n, err := v.size()
	if err != nil {
		return "", err
	}
	confirmed := v.Field("confirmed") == v.Field("size")
	_, err = v.admin.ResizeVolume(ctx, &metav1.ResizeVolumeRequest{Name: v.Field("name"), Size: n, Confirmed: &confirmed})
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

package console

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// destructiveActions are the actions that destroy data, or take a volume or its reservation away from a host, keyed by the form field
// "loss". The user confirms each by typing the volume name.
var destructiveActions = actions{
	"delete": deleteVolume, "purge": purge, "rollback": rollback, "delete-snapshot": deleteSnapshot, "unbind": unbind, "unmap": unmap,
	"clear-reservation": clearReservation, "restore": restoreInPlace, "refresh": rollbackToOther, "zero-lost": zeroUnreadable, "give-up": giveUpFill,
}

// affectedVolume returns the volume that a destructive action applies to. A deleted volume is identified by its id,
// because its name may not be unique.
func (v *visit) affectedVolume(ctx context.Context) (*metav1.Volume, error) {
	if destructiveActions[v.Field("loss")] == nil {
		return nil, status.Error(codes.NotFound, "page not found")
	}
	if v.Field("loss") != "purge" {
		return v.volume(ctx)
	}
	r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Deleted: true})
	if err != nil {
		return nil, err
	}
	if at := slices.IndexFunc(r.GetVolumes(), func(m *metav1.Volume) bool { return text(m.GetId()) == v.Field("id") }); at >= 0 {
		return r.GetVolumes()[at], nil
	}
	return nil, errNotInTrash
}

// replacesContent reports whether the action gives the volume other content.
func (v *visit) replacesContent() bool {
	return slices.Contains([]string{"rollback", "restore", "refresh"}, v.Field("loss"))
}

// MayConfirm reports whether the visitor may carry out the action.
func (v *visit) MayConfirm() bool {
	switch v.Field("loss") {
	case "unmap":
		return v.May("UnmapLUN")
	case "restore":
		return v.May("RestoreLive")
	case "zero-lost", "give-up":
		return v.May("ChangeFill")
	}
	return v.Changes()
}

// lossSubject is what a destructive action applies to.
type lossSubject struct {
	volume *metav1.Volume
	// snapshot is nil unless the action names one.
	snapshot *metav1.Snapshot
	// entries and groups are empty unless the action concerns hosts.
	entries []access
	groups  []group
}

func (v *visit) lossSubject(ctx context.Context) (a lossSubject, err error) {
	if a.volume, err = v.affectedVolume(ctx); err != nil {
		return a, err
	}
	if name := v.Field("snapshot"); name != "" {
		a.snapshot, err = v.admin.ShowSnapshot(ctx, &metav1.ShowSnapshotRequest{Volume: cmp.Or(v.Field("of"), v.Field("name")), Name: name})
		if err != nil {
			return a, err
		}
	}
	if v.replacesContent() || slices.Contains([]string{"unbind", "unmap", "clear-reservation"}, v.Field("loss")) {
		a.entries, a.groups, err = v.accesses(ctx, a.volume)
	}
	return a, err
}

// confirmationVersion returns what the confirmation says about the action's effect.
func (v *visit) confirmationVersion(a lossSubject) version {
	out := newVersion("subject", a.volume.GetId(), "bytes", a.volume.GetSize(), "of-volume", a.snapshot.GetVolumeId(), "cut", a.snapshot.GetCut())
	if v.Field("loss") == "delete" {
		out["snapshots"] = []string{text(a.volume.GetSnapshots())}
	}
	out.addHosts(v.cutOff(a.entries))
	return out
}

func confirmation(ctx context.Context, v *visit) (data, error) {
	a, err := v.lossSubject(ctx)
	if err != nil {
		return nil, err
	}
	m, entries, groups := a.volume, a.entries, a.groups
	target := v.Field("iqn")
	if at := slices.IndexFunc(groups, func(g group) bool { return g.GetIqn() == target }); at >= 0 {
		target = adminapi.TargetName(groups[at].Target)
	}
	r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Deleted: true})
	registered := registrants(m.GetReservation(), entries)
	return data{
		"Volume": m, "Keep": trashRetention(r), "Hosts": v.cutOff(entries), "Target": target, "Registrants": registered,
		"InUse":      slices.ContainsFunc(registered, func(h *registrant) bool { return h.LoggedIn }),
		"Unfinished": m.GetState() == metav1.VolumeState_VOLUME_STATE_PREPARING,
		"Snapshot":   a.snapshot, "Version": v.confirmationVersion(a),
	}, err
}

// cutOff returns the logged-in hosts from which the action takes a volume with these entries, or its content.
func (v *visit) cutOff(entries []access) (out []*host) {
	loss := v.Field("loss")
	for _, a := range entries {
		unbound := loss == "unbind" && a.Bound && (a.GetName() == v.Field("host") || a.Host == v.Field("host"))
		if !unbound && !v.replacesContent() && (loss != "unmap" || a.Target != v.Field("iqn")) {
			continue
		}
		for _, h := range a.Hosts {
			if !slices.ContainsFunc(out, func(other *host) bool { return other.Name == h.Name }) {
				out = append(out, h)
			}
		}
	}
	return out
}

func confirm(ctx context.Context, v *visit) (string, error) {
	a, err := v.lossSubject(ctx)
	if err != nil {
		return "", err
	}
	m := a.volume
	if err := v.checkVersion("volume "+m.GetName(), v.confirmationVersion(a)); err != nil {
		return "", err
	}
	if v.r.PostForm.Get("typed") != m.GetName() {
		return "", fmt.Errorf("nothing was changed: to confirm, type the volume name, %s", m.GetName())
	}
	return destructiveActions[v.Field("loss")](ctx, v)
}

func deleteVolume(ctx context.Context, v *visit) (string, error) {
	r, err := v.admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: v.Field("name"), WithSnapshots: true})
	if r.GetUntilUnixMs() != 0 {
		return "/trash?done=delete", err
	}
	return "/volumes?done=purge", err
}

func purge(ctx context.Context, v *visit) (string, error) {
	reference, err := v.trashReference(ctx)
	if err != nil {
		return "", err
	}
	_, err = v.admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Deleted: reference, Now: true})
	return "/trash?done=purge", err
}

func rollback(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.RollbackVolume(ctx, &metav1.RollbackVolumeRequest{
		Name: v.Field("name"), Snapshot: v.Field("snapshot"), Attached: v.r.PostForm.Get("attached") != "",
	})
	return v.back("rollback"), err
}

func deleteSnapshot(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.DeleteSnapshot(ctx, &metav1.DeleteSnapshotRequest{Volumes: []string{v.Field("name")}, Name: v.Field("snapshot")})
	return v.back("delete-snapshot"), err
}

func unbind(ctx context.Context, v *visit) (string, error) {
	m, err := v.volume(ctx)
	if err != nil {
		return "", err
	}
	r, err := adminapi.Unbind(ctx, v.admin, m, v.Field("host"), *v.confirmed())
	if len(r.GetPendingCopysets()) > 0 {
		return v.back("unbind-pending"), err
	}
	return v.back("unbind"), err
}

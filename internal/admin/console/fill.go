package console

import (
	"context"
	"errors"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// fillBadge returns the state of a fill.
func fillBadge(f *metav1.Fill) badge {
	switch f.GetState() {
	case metav1.FillState_FILL_STATE_STALLED, metav1.FillState_FILL_STATE_STOPPED:
		return badge{"fill " + adminapi.FillState(f), "critical"}
	case metav1.FillState_FILL_STATE_UNREADABLE:
		return badge{"unreadable blocks", "critical"}
	case metav1.FillState_FILL_STATE_PAUSED:
		return badge{"fill paused", "warning"}
	default:
		return badge{"being filled", "idle"}
	}
}

// fillPage shows the fill of a volume, and its repairs.
func fillPage(ctx context.Context, v *visit) (data, error) {
	m, err := v.volume(ctx)
	return data{"Volume": m}, err
}

func fillButton(_ *visit, a *metav1.Action) button {
	name := operand(a)
	if name == "" {
		return button{}
	}
	return button{Label: "Show the fill of " + name, To: address("/fill", "name", name)}
}

// changeFill sends a change for the volume in the field "name".
func (v *visit) changeFill(ctx context.Context, q *metav1.ChangeFillRequest) (string, error) {
	q.Name = v.Field("name")
	_, err := v.admin.ChangeFill(ctx, q)
	return v.back("fill-changed"), err
}

func changeFillAccess(ctx context.Context, v *visit) (string, error) {
	login, err := v.sanLogin()
	if err != nil {
		return "", err
	}
	if login == nil && v.Field("portal") == "" {
		return "", errors.New("enter a new address, or new CHAP credentials")
	}
	return v.changeFill(ctx, &metav1.ChangeFillRequest{Login: login, Portal: v.Field("portal")})
}

func resumeFill(ctx context.Context, v *visit) (string, error) {
	return v.changeFill(ctx, &metav1.ChangeFillRequest{Resume: true})
}

func zeroUnreadable(ctx context.Context, v *visit) (string, error) {
	return v.changeFill(ctx, &metav1.ChangeFillRequest{ZeroLost: true})
}

func giveUpFill(ctx context.Context, v *visit) (string, error) {
	return v.changeFill(ctx, &metav1.ChangeFillRequest{GiveUp: true, Confirmed: true})
}

// started returns the page to show after a call that has started fills, or "" to stay on a page that shows its warnings.
func (v *visit) started(r *metav1.ChangedVolumes, done string) string {
	v.Warnings = append(v.Warnings, r.GetWarnings()...)
	v.warnOfSettings(r.GetSettings())
	next := address("/volumes", "done", done)
	if len(r.GetVolumes()) == 1 {
		next = address("/volume", "name", r.GetVolumes()[0].GetName(), "done", done)
	}
	if len(v.Warnings) == 0 {
		return next
	}
	v.Page = "fill-started"
	v.Started = next
	return ""
}

// restoreInPlace replaces the content of the volume in the field "name" with a backup.
func restoreInPlace(ctx context.Context, v *visit) (string, error) {
	r, err := v.admin.RestoreLive(ctx, &metav1.RestoreLiveRequest{
		Restore: &metav1.RestoreBackupRequest{Backup: v.backupSelector(), Names: []string{v.Field("name")}},
		InPlace: true, Attached: v.r.PostForm.Get("attached") != "",
	})
	return v.started(r, "restored-in-place"), err
}

// rollbackToOther replaces the content of the volume in the field "name" with a snapshot of the one in the field "of".
func rollbackToOther(ctx context.Context, v *visit) (string, error) {
	r, err := v.admin.RollbackVolumes(ctx, &metav1.RollbackVolumesRequest{
		Volumes:  []*metav1.VolumeRollback{{Name: v.Field("name"), Snapshot: v.Field("snapshot"), SnapshotVolume: v.Field("of")}},
		Attached: v.r.PostForm.Get("attached") != "",
	})
	return v.started(r, "rollback"), err
}

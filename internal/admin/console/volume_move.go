package console

import (
	"cmp"
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// movePage shows the plan of a move to the pool in the field "pool", by default the volume's own. For a volume that is
// moving, it offers to cancel that instead.
func movePage(ctx context.Context, v *visit) (data, error) {
	m, err := v.volume(ctx)
	if err != nil {
		return nil, err
	}
	out := data{"Volume": m}
	if adminapi.Moving(m.GetMove()) || !v.Changes() || v.Limited() {
		return out, nil
	}
	pools, err := v.admin.ListPools(ctx, &metav1.ListPoolsRequest{})
	if err != nil {
		return nil, err
	}
	pool := cmp.Or(v.Field("pool"), m.GetPool())
	out["Pools"] = pools.GetPools()
	out["Pool"] = pool
	r, err := v.admin.MoveVolume(ctx, &metav1.MoveVolumeRequest{Name: m.GetName(), Pool: pool, DryRun: true})
	if err != nil {
		out["Refusal"] = sentence(err)
		return out, nil
	}
	out["Plan"] = adminapi.MovePlan(r.GetMove())
	out["ScheduleNote"] = r.GetScheduleNote()
	return out, nil
}

func startMove(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.MoveVolume(ctx, &metav1.MoveVolumeRequest{Name: v.Field("name"), Pool: v.Field("pool"), Confirmed: v.confirmed()})
	return v.back("move"), err
}

func cancelMove(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.MoveVolume(ctx, &metav1.MoveVolumeRequest{Name: v.Field("name"), Cancel: true})
	return v.back("move-canceled"), err
}

func moveFailed(m *metav1.VolumeMove) bool { return m.GetState() == metav1.MoveState_MOVE_STATE_FAILED }

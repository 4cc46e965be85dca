package console

import (
	"context"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// salvagePage shows the plan for the chunkservers in the field "lost", the salvage in progress, and the volumes that
// wait for their acceptance.
func salvagePage(ctx context.Context, v *visit) (data, error) {
	s, err := v.status(ctx)
	if err != nil {
		return nil, err
	}
	tasks, err := v.tasks(ctx)
	if err != nil {
		return nil, err
	}
	volumes, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	if err != nil {
		return nil, err
	}
	out := data{
		"Down": slices.DeleteFunc(slices.Clone(s.GetChunkservers()), func(c *metav1.Chunkserver) bool {
			return c.GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN
		}),
		"Tasks":    slices.DeleteFunc(tasks, func(p adminapi.Progress) bool { return p.GetKind() != "salvage" }),
		"Withheld": paged(v, slices.DeleteFunc(volumes.GetVolumes(), func(m *metav1.Volume) bool { return !m.GetWithheld() })),
	}
	if !v.r.Form.Has("lost") {
		return out, nil
	}
	plan, err := v.salvagePlan(ctx)
	if err != nil {
		v.Error = sentence(err)
		return out, nil // the form stays, so that the ids can be corrected
	}
	out["Plan"] = plan
	out["Rows"] = adminapi.SalvageRows(plan)
	out["Confirmation"] = adminapi.SalvageConfirmation(plan)
	out["Empty"] = adminapi.JoinIDs(adminapi.WithoutSurvivor(plan))
	return out, nil
}

func (v *visit) salvagePlan(ctx context.Context) (*metav1.SalvagePlan, error) {
	lost, err := adminapi.ParseIDs(v.Field("lost"))
	if err != nil {
		return nil, err
	}
	return v.admin.PlanSalvage(ctx, &metav1.PlanSalvageRequest{Lost: lost})
}

func applySalvage(ctx context.Context, v *visit) (string, error) {
	plan, err := v.salvagePlan(ctx)
	if err != nil {
		return "", err
	}
	if want := adminapi.SalvageConfirmation(plan); v.r.PostForm.Get("typed") != want {
		return "", fmt.Errorf("nothing was changed: to confirm, type “%s”", want)
	}
	empty, err := adminapi.ParseIDs(v.Field("empty")) // as shown with the plan
	if err == nil {
		_, err = v.admin.Salvage(ctx, &metav1.SalvageRequest{Lost: plan.GetLost(), WithoutSurvivor: empty})
	}
	return "/salvage?done=salvage", err
}

func acceptSalvaged(ctx context.Context, v *visit) (string, error) {
	m, err := v.volume(ctx)
	if m.GetWithheld() { // otherwise a form that is sent twice could clear another blocker
		_, err = v.admin.AcceptVolume(ctx, &metav1.AcceptVolumeRequest{Name: m.GetName()})
	}
	return "/salvage?done=accepted", err
}

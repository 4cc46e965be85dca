package metarpc

import (
	"context"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/health"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

func chunkserverIDs(numbers []uint64) (out []layout.ChunkserverID) {
	for _, n := range numbers {
		out = append(out, layout.ChunkserverID(n))
	}
	return out
}

func (a *adminServer) PlanSalvage(ctx context.Context, r *metav1.PlanSalvageRequest) (*metav1.SalvagePlan, error) {
	t := termOf(ctx)
	plan, err := health.SalvagePlan(a.s.view(ctx), chunkserverIDs(r.GetLost()))
	if err != nil {
		return nil, err
	}
	t.VolumeBackups.DescribeSalvage(plan)
	return plan, nil
}

func (a *adminServer) Salvage(ctx context.Context, r *metav1.SalvageRequest) (*metav1.SalvagePlan, error) {
	plan, err := a.PlanSalvage(ctx, &metav1.PlanSalvageRequest{Lost: r.GetLost()})
	if err != nil {
		return nil, err
	}
	if err := a.s.beginSalvage(ctx, plan, r.GetWithoutSurvivor()); err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	return plan, nil
}

// beginSalvage applies a plan. agreed are the copysets whose loss the caller has accepted.
func (s *Server) beginSalvage(ctx context.Context, plan *metav1.SalvagePlan, agreed []uint64) error {
	switch {
	case len(plan.GetObstacles()) > 0:
		return apierr.New(apierr.Precondition, "the salvage cannot start. %s", strings.Join(plan.GetObstacles(), " "))
	case !plan.GetNeeded():
		return apierr.New(apierr.Precondition, "nothing was changed. %s", strings.Join(plan.GetEffects(), " "))
	}
	var copysets, empty []layout.CopysetID
	for _, c := range plan.GetCopysets() {
		copysets = append(copysets, layout.CopysetID(c.GetId()))
		if !c.GetWithoutSurvivor() {
			continue
		}
		if !slices.Contains(agreed, c.GetId()) {
			return apierr.New(apierr.Precondition, "copyset %d has no surviving replica, and the request does not agree to lose its data: "+
				"check the plan again", c.GetId())
		}
		empty = append(empty, layout.CopysetID(c.GetId()))
	}
	return termOf(ctx).Topology.Salvages.Begin(ctx, chunkserverIDs(plan.GetLost()), copysets, empty)
}

// explainRemoval replaces the advice to drain a chunkserver if copysets without a quorum would block the drain.
func (s *Server) explainRemoval(ctx context.Context, id layout.ChunkserverID, err error) error {
	if apierr.Is(err, apierr.Precondition) {
		if remedy := health.QuorumRemedy(s.view(ctx), id).Plain(); remedy != "" {
			return apierr.New(apierr.Precondition, "chunkserver %d has peers of copysets without a quorum, which cannot be moved. %s", id, remedy)
		}
	}
	return err
}

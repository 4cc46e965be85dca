package worker

import (
	"context"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
)

// reporter returns the cluster below which the step reports damaged objects, or "" if it must not write.
func (s *step) reporter() string {
	if s.GetReadOnly() || s.GetSpec().GetAsOf() != nil {
		return ""
	}
	return s.GetCluster()
}

func (s *step) restoreSlice(ctx context.Context, spec repository.RestoreSpec, skipDamage bool) (*metav1.WorkResult, error) {
	spec.Cluster = s.reporter()
	var lost repository.Loss
	if skipDamage {
		spec.Lost = &lost
	}
	err := s.repo.RestoreSlice(ctx, spec, s.GetSlice(), s.progress)
	if err != nil || lost.Cause == nil {
		return &metav1.WorkResult{}, err
	}
	m := &metav1.BackupDamage{Cause: messageText(lost.Cause.Error()), Slices: []uint32{s.GetSlice()}, LostBytes: uint64(lost.Bytes)}
	for _, r := range lost.Ranges {
		m.LostRanges = append(m.LostRanges, &metav1.LostRange{Offset: uint64(r.Offset), Length: uint64(r.Length)})
	}
	return &metav1.WorkResult{Damage: m}, nil
}

func (s *step) scrub(ctx context.Context, w *metav1.ScrubWork) (*metav1.WorkResult, error) {
	spec := repository.ScrubSpec{
		Cluster: s.GetCluster(), Family: w.GetFamily(), ReadOnly: s.GetReadOnly(), Slices: w.GetSlices(), FirstSlice: w.GetFirstSlice(), Share: w.GetShare(),
	}
	switch s.GetStep() {
	case metav1.WorkStep_WORK_STEP_PLAN:
		plan, err := s.repo.PlanScrub(ctx, spec)
		if err != nil {
			return nil, err
		}
		plan.State, err = proto.Marshal(&metav1.ScrubPlan{NextSlice: plan.NextSlice, Share: plan.Share})
		return planResult(plan.Plan, err)
	case metav1.WorkStep_WORK_STEP_SLICE:
		found, err := s.repo.ScrubSlice(ctx, spec, s.GetSlice(), s.progress)
		return &metav1.WorkResult{Damage: damageMessage(found)}, err
	default:
		return nil, errUnknownWork
	}
}

// damageMessage returns nil if there is no damage.
func damageMessage(d repository.Damage) *metav1.BackupDamage {
	if d.Cause == nil && len(d.Slices) == 0 {
		return nil
	}
	m := &metav1.BackupDamage{Slices: d.Slices}
	if d.Cause != nil {
		m.Cause = messageText(d.Cause.Error())
	}
	for _, span := range d.Backups {
		m.Backups = append(m.Backups, &metav1.BackupSpan{First: span.First, Last: span.Last})
	}
	return m
}

package jobs

import (
	"context"
	"errors"
	"slices"
	"sync"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

// needsRenewal reports whether a question has to follow a renewal. A write check leaves nothing behind, and needs none.
func needsRenewal(spec *metav1.WorkSpec) bool {
	open := spec.GetOpen()
	return spec.GetPutDocument() != nil || spec.GetPrune() != nil || open.GetSealedKey() != nil || open.GetUpgrade()
}

// awaitsRenewalLocked reports whether the next steps of a job have to wait for a renewal (invariant 1 in ownership.go).
func (e *Engine) awaitsRenewalLocked(s *state, k *Kind) bool {
	r := e.Repositories.all[s.job.Repository]
	if !k.Writes || !e.Repositories.hasOwners() || r == nil || r.access == nil {
		return false
	}
	owner := e.Repositories.ownerLocked(r.ID)
	return owner.renewed == 0 || owner.needsClaim() || s.atLastSteps(k) && !s.renewed
}

// atLastSteps reports whether only the steps are left that finish a backup, or delete one.
func (s *state) atLastSteps(k *Kind) bool { return k.Steps == Single || s.sliced() }

// renewalLocked returns the action that renews the ownership for a job. A failure counts like that of a step.
func (e *Engine) renewalLocked(s *state, k *Kind) func(context.Context) error {
	r := e.Repositories.all[s.job.Repository]
	last := s.atLastSteps(k)
	return func(ctx context.Context) error {
		err := e.Repositories.renew(ctx, r)
		unanswered := err != nil && FailureOf(err) == metav1.FailureKind_FAILURE_KIND_UNSPECIFIED && !e.Repositories.NeedsClaim(&r.Repository)
		if unanswered {
			return Wait("%v", err) // such as for a worker
		}

		e.mu.Lock()
		defer e.mu.Unlock()
		if f, failed := errors.AsType[*Failure](err); failed {
			e.renewalFailedLocked(s, k, f)
			return nil
		}
		s.renewed = err == nil && last
		return err
	}
}

func (e *Engine) renewalFailedLocked(s *state, k *Kind, f *Failure) {
	v := verdict{text: names.Clean(f.Error(), errorMax), failure: f.Kind}
	refused := f.Kind != metav1.FailureKind_FAILURE_KIND_TEMPORARY
	if refused && s.finished.Done == 0 { // nothing is lost, and the caller sees the cause sooner
		s.fail(v)
		return
	}
	s.retry = s.retry.next(e.o.Now())
	s.failed(v, e.o.Now(), s.patience(k))
}

// offerHardware starts a renewal in each repository when the term begins, and when another metaserver runs. The records so follow
// the replacement of machines, and a repository that needs a claim is checked again.
func (e *Engine) offerHardware(ctx context.Context, wg *sync.WaitGroup) {
	rs := e.Repositories
	if !rs.hasOwners() {
		return
	}
	running := e.o.Hardware()
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.mu.ready || !e.Workers.anyUpLocked() {
		return
	}
	for _, r := range rs.all {
		owner := rs.ownerLocked(r.ID)
		news := slices.DeleteFunc(slices.Clone(running), func(id string) bool { return slices.Contains(owner.offered, id) })
		if len(news) == 0 || r.ReadOnly || r.access == nil {
			continue
		}
		owner.offered = append(owner.offered, news...)
		wg.Go(func() { _ = rs.renew(ctx, r) }) // the next write tries again
	}
}

// openToWrite opens a repository that is being added or updated. What work changes in it waits for a renewal, for which the
// repository has to exist. Without the ownership it is only opened, so that its settings can be changed.
func (rs *Repositories) openToWrite(ctx context.Context, r *repository, work *metav1.OpenWork, claim bool) (*metav1.WorkResult, error) {
	if r.ReadOnly || !rs.hasOwners() {
		work.SealedKey = rs.sealedKey(r)
		return rs.open(ctx, r, work)
	}
	opened, err := rs.open(ctx, r, &metav1.OpenWork{Create: work.GetCreate(), Format: work.GetFormat(), RefuseSystemDisk: work.GetRefuseSystemDisk()})
	if err != nil {
		return nil, err
	}

	known := *r
	known.ID = opened.GetRepositoryId()
	if claim {
		err = rs.claim(ctx, &known)
	} else {
		err = rs.renew(ctx, &known)
	}
	if err != nil && !claim && !work.GetUpgrade() && rs.NeedsClaim(&known.Repository) {
		opened.Warnings = append(opened.Warnings, err.Error())
		return opened, nil
	}
	if err != nil {
		return nil, err
	}

	changed, err := rs.open(ctx, &known, &metav1.OpenWork{Format: work.GetFormat(), Upgrade: work.GetUpgrade(), SealedKey: rs.sealedKey(r)})
	opened.RepositoryFormat = changed.GetRepositoryFormat()
	return opened, err
}

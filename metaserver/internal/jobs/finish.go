package jobs

import (
	"cmp"
	"context"
	"fmt"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

// FinishClaim takes the outcome of a claim. It has no effect if the claim is lost.
func (e *Engine) FinishClaim(ctx context.Context, r *metav1.FinishClaimRequest) error {
	c, record := e.beginFinish(r)
	if c == nil {
		return nil
	}
	defer func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		c.finishing--
	}()
	return e.update(ctx, func(x *metastore.Tx) error {
		e.mu.Lock()
		defer e.mu.Unlock()
		if e.mu.claims[c.ID] != c { // the job has an outcome, or another attempt of this call was first
			return nil
		}
		x.Put(stepTable, recordKey(&c.Claim, record), record)
		e.apply(x, func() {
			s := c.state
			e.dropLocked(c)
			if err := s.add(&c.Claim, record); err != nil {
				s.fail(verdict{text: err.Error(), part: c.Part})
			}
			s.progressed()
			delete(s.avoid, c.Worker)
			delete(s.declined, c.Worker)
			if c.Step == metav1.WorkStep_WORK_STEP_SINGLE {
				e.mu.holders = nil
			}
		})
		return nil
	})
}

// beginFinish handles an outcome that is not stored, and returns nil. Otherwise it returns the claim and the record.
func (e *Engine) beginFinish(r *metav1.FinishClaimRequest) (*claim, *step) {
	e.mu.Lock()
	defer e.mu.Unlock()
	c := e.mu.claims[r.GetClaim()]
	if c == nil || !c.of(r.GetWorker()) {
		return nil, nil
	}
	f := r.GetFailure()
	if f != nil || r.GetResult() == nil {
		f = &metav1.WorkFailure{Kind: f.GetKind(), Full: f.GetFull(), Text: cmp.Or(names.Clean(f.GetText(), errorMax), "worker "+c.Worker+" gave no reason")}
	}
	if w, _ := e.stalledWorkerLocked(c); w != nil && f.GetKind() == metav1.FailureKind_FAILURE_KIND_TEMPORARY {
		f.Text = w.describe() + ": " + f.GetText()
	}
	if c.question != nil {
		e.finishQuestionLocked(c, r.GetResult(), f)
		return nil, nil
	}
	k := e.kinds[c.Job.Kind]
	if f == nil {
		record, err := stepOf(&c.Claim, &c.state.parts[c.Part], r.GetResult())
		if err == nil {
			e.Repositories.reachedLocked(c.Job.Repository, k.Writes && c.Step == metav1.WorkStep_WORK_STEP_FINISH)
			c.finishing++
			return c, record
		}
		f = &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_PERMANENT, Text: err.Error()}
	}
	e.o.Log.Warn("a step of a job failed", zap.Uint64("job", c.Job.ID), zap.String("worker", c.Worker), zap.String("error", f.GetText()))
	if k.Steps == Single && concernsPart(f.GetKind()) { // the other parts continue
		c.finishing++
		return c, &step{Failure: f.GetKind(), Error: f.GetText()}
	}
	if k.Steps == Sliced && f.GetKind() == metav1.FailureKind_FAILURE_KIND_DAMAGED { // the other slices continue
		c.finishing++
		return c, stoppedStep(&c.Claim, f)
	}
	e.stepFailedLocked(c, k, f)
	return nil, nil
}

// concernsPart reports whether a failure is final, and says nothing about the repository as a whole.
func concernsPart(k metav1.FailureKind) bool {
	return k == metav1.FailureKind_FAILURE_KIND_DAMAGED || k == metav1.FailureKind_FAILURE_KIND_GONE || k == metav1.FailureKind_FAILURE_KIND_PERMANENT
}

// stepFailedLocked fails the job, or lets the step be retried. The same worker has to wait first, others do not.
func (e *Engine) stepFailedLocked(c *claim, k *Kind, f *metav1.WorkFailure) {
	if !e.releaseLocked(c) {
		return
	}
	s := c.state
	now := e.o.Now()
	v := verdict{text: f.GetText(), failure: f.GetKind(), part: c.Part}
	s.renewed = false // the retry may come much later
	avoid := s.avoid[c.Worker].next(now)
	final := concernsPart(f.GetKind())
	switch f.GetKind() {
	case metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY:
		v.text = "worker " + c.Worker + ": " + v.text
		if s.declined == nil {
			s.declined = map[string]bool{}
		}
		s.declined[c.Worker] = true
		avoid = backoff{pause: pauseMax / 2}.next(now)
		s.avoid[c.Worker] = avoid
		if !e.Workers.allUpLocked(s.declined) {
			return
		}
		fallthrough
	case metav1.FailureKind_FAILURE_KIND_DENIED, metav1.FailureKind_FAILURE_KIND_WRONG_KEY:
		e.Repositories.failedLocked(c.Job.Repository, k.Writes, v.text)
		final = s.finished.Done == 0 // nothing is lost, and the caller sees the cause sooner
	default:
	}
	s.avoid[c.Worker] = avoid
	if final {
		s.fail(v)
		return
	}
	patience := s.patience(k)
	if id := e.waitingPruneLocked(s); f.GetFull() && id != 0 {
		patience = k.Patience
		v.text += fmt.Sprintf(". Job %d, which frees space, has to wait for this one", id)
	}
	s.failed(v, now, patience)
}

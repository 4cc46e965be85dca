package jobs

import (
	"cmp"
	"context"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const (
	// claimLife is how long a claim lasts without renewal.
	claimLife = 15 * time.Second
	// claimWait is how long ClaimWork waits for work. It is well below the timeout of an attempt.
	claimWait = 2 * time.Second
	// claimsMax limits the claims of one worker process.
	claimsMax = 64
)

// claim is a step or a question that a worker has. The Engine's lock guards it.
type claim struct {
	Claim
	// One of state and question is set.
	state    *state
	question *question
	// run identifies the worker's process.
	run uint64
	// renewed is the time of the last report, and moved that of the last progress.
	renewed, moved time.Time
	progress       progress
	trouble        string
	// reassigned is that of the job or question when the claim was made.
	reassigned int
	// finishing counts the calls that are storing the result. The claim cannot be lost meanwhile.
	finishing int
}

func (c *claim) of(w *metav1.WorkerIdentity) bool {
	return c.Worker == w.GetName() && c.run == w.GetRun()
}

// dropLocked removes a claim.
func (e *Engine) dropLocked(c *claim) {
	delete(e.mu.claims, c.ID)
	if c.question != nil {
		c.question.claim = nil
		return
	}
	delete(c.state.claims, c.ID)
	if c.Step != metav1.WorkStep_WORK_STEP_SLICE {
		c.state.parts[c.Part].claimed = false
	}
}

// releaseLocked removes an unfinished claim, so that its work is assigned again. It reports whether it did.
func (e *Engine) releaseLocked(c *claim) bool {
	if e.mu.claims[c.ID] != c || c.finishing > 0 {
		return false
	}
	e.dropLocked(c)
	if c.Step == metav1.WorkStep_WORK_STEP_SLICE {
		p := &c.state.parts[c.Part]
		p.queue = append(p.queue, c.Slice)
	}
	e.wakeLocked()
	return true
}

// loseLocked is releaseLocked for a claim whose worker has died or hangs. That counts as a failure, because the work
// may be the cause.
func (e *Engine) loseLocked(c *claim, reason string) {
	if !e.releaseLocked(c) {
		return
	}
	f := &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_TEMPORARY, Text: "worker " + c.Worker + " " + reason}
	if q := c.question; q == nil {
		c.state.failed(verdict{text: f.GetText(), failure: f.GetKind(), part: c.Part}, e.o.Now(), c.state.patience(e.kinds[c.Job.Kind]))
	} else {
		q.failures++
		if q.failures >= questionFailuresMax {
			e.answerLocked(q, nil, newFailure(f))
		}
	}
}

// ClaimWork gives a worker one step or question. It returns nil if there is none within claimWait.
func (e *Engine) ClaimWork(ctx context.Context, r *metav1.ClaimWorkRequest, machine string) (*metav1.Assignment, error) {
	if err := e.beginClaim(r, machine); err != nil {
		return nil, err
	}
	timeout := time.NewTimer(claimWait)
	defer timeout.Stop()
	poll := time.NewTicker(waitPause) // the end of a backoff wakes nobody
	defer poll.Stop()
	for ctx.Err() == nil {
		c, a, work := e.assign(r)
		if c != nil && (c.question != nil || e.specify(ctx, c, a)) {
			return a, nil
		}
		select {
		case <-ctx.Done():
		case <-timeout.C:
			return nil, nil //nolint:nilnil // no work
		case <-work:
		case <-poll.C:
		}
	}
	return nil, ctx.Err()
}

// beginClaim notes that a worker is up, and releases the claims that it has never received.
func (e *Engine) beginClaim(r *metav1.ClaimWorkRequest, machine string) error {
	onWitness := e.Workers.isWitness(machine)
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, err := e.Workers.heardLocked(r.GetWorker(), machine, onWitness); err != nil {
		return err
	}
	for _, c := range e.mu.claims {
		if c.of(r.GetWorker()) && !slices.Contains(r.GetHeld(), c.ID) {
			e.releaseLocked(c)
		}
	}
	return nil
}

// assign creates a claim, if there is work. The Assignment of a job lacks its Spec. work is closed when there may be more.
func (e *Engine) assign(r *metav1.ClaimWorkRequest) (c *claim, a *metav1.Assignment, work <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	w := e.Workers.all[r.GetWorker().GetName()]
	if w == nil || w.stoppedRun(r.GetWorker().GetRun()) || len(r.GetHeld()) >= claimsMax {
		return nil, nil, e.mu.work
	}
	var in *repository
	if q := e.nextQuestionLocked(w, r); q != nil {
		c = &claim{Claim: Claim{Step: metav1.WorkStep_WORK_STEP_SINGLE}, question: q, reassigned: q.reassigned}
		in = q.in
	} else {
		c = e.nextStepLocked(w, r)
		if c != nil {
			in = e.Repositories.all[c.Job.Repository]
		} else {
			return nil, nil, e.mu.work
		}
	}
	e.mu.lastClaim++
	c.ID = e.mu.lastClaim
	c.run = r.GetWorker().GetRun()
	c.Worker = w.Name
	c.renewed = e.o.Now()
	c.moved = e.o.Now()
	e.mu.claims[c.ID] = c
	a = &metav1.Assignment{
		Claim: c.ID, Cluster: e.o.Cluster, Repository: in.Name, RepositoryId: in.ID, Access: in.access, Step: c.Step,
		ReadOnly: in.ReadOnly || e.Repositories.ownerLocked(in.ID).needsClaim(),
	}
	if c.question != nil {
		c.question.claim = c
		a.Spec = c.question.spec
		return c, a, e.mu.work
	}
	s := c.state
	p := &c.state.parts[c.Part]
	s.claims[c.ID] = c
	s.lastClaim = c.ID
	s.specs++
	if c.Step == metav1.WorkStep_WORK_STEP_SLICE {
		c.Slice, p.queue = p.queue[0], p.queue[1:]
		e.mu.slices++
	} else {
		p.claimed = true
	}
	a.Job = c.Job.ID
	a.Plan = p.plan
	a.Slice = c.Slice
	if c.Step == metav1.WorkStep_WORK_STEP_FINISH {
		a.Slices = p.sliceResults()
	}
	return c, a, e.mu.work
}

// specify completes the Assignment of a job, and reports whether the worker may have it.
func (e *Engine) specify(ctx context.Context, c *claim, a *metav1.Assignment) bool {
	k := e.kinds[c.Job.Kind]
	spec, err := k.Spec(metastore.Bookkeeping(ctx), c.Claim)
	e.mu.Lock()
	defer e.mu.Unlock()
	c.state.specs--
	switch {
	case e.mu.claims[c.ID] != c: // the job has ended meanwhile, and End waits for this call
		e.wakeLocked()
		return false
	case err != nil:
		if ctx.Err() == nil {
			e.hookFailedLocked(c.state, k, c.Part, err)
		}
		e.releaseLocked(c)
		return false
	}
	a.Spec = spec
	c.state.waiting = ""
	c.state.retry = backoff{}
	return true
}

// nextStepLocked chooses the step of a job for a worker, or returns nil.
//
// The job with the fewest claims is served first, and of those the one that has waited longest. Every second slice goes
// to the job with the least work left instead, so that a small job is quick even among many large ones.
func (e *Engine) nextStepLocked(w *worker, r *metav1.ClaimWorkRequest) *claim {
	var best *claim
	for _, s := range e.mu.jobs {
		if !e.runnableLocked(s, w) {
			continue
		}
		if c := e.stepOfLocked(s, r); c != nil && (best == nil || e.compareLocked(c, best) < 0) {
			best = c
		}
	}
	return best
}

func (e *Engine) compareLocked(a, b *claim) int {
	x := a.state
	y := b.state
	sliceA := a.Step == metav1.WorkStep_WORK_STEP_SLICE
	sliceB := b.Step == metav1.WorkStep_WORK_STEP_SLICE
	if sliceA && sliceB && e.mu.slices%2 == 0 {
		return cmp.Compare(x.total-x.finished.Done, y.total-y.finished.Done)
	}
	return cmp.Or(cmp.Compare(len(x.claims), len(y.claims)), cmp.Compare(x.lastClaim, y.lastClaim))
}

// runnableLocked reports whether a worker may get a step of a job now.
func (e *Engine) runnableLocked(s *state, w *worker) bool {
	k := e.kinds[s.job.Kind]
	in := e.Repositories.all[s.job.Repository]
	now := e.o.Now()
	switch {
	case !e.mu.ready || k == nil || in == nil || in.access == nil || !s.job.Prepared || s.job.Outcome != "" || s.verdict.outcome != "":
		return false
	case now.Before(s.retry.until) || now.Before(s.avoid[w.Name].until) || e.awaitsRenewalLocked(s, k):
		return false
	case e.Workers.replaceableLocked(w, in, s.declined) || e.Workers.sparedLocked(w, in, s.failedAt):
		return false
	}
	return k.Steps == Single || e.blockerLocked(s) == 0
}

// failedAt reports whether the last step of the job that a worker has ended was a failure.
func (s *state) failedAt(worker string) bool {
	_, ok := s.avoid[worker]
	return ok
}

// stepOfLocked returns a step of a job for which the worker has room, or nil. Single steps are long, and count as slices.
func (e *Engine) stepOfLocked(s *state, r *metav1.ClaimWorkRequest) *claim {
	steps := e.kinds[s.job.Kind].Steps
	finish := steps == SlicedAndFinished && s.sliced()
	var slice *claim
	for i := range s.parts {
		p := &s.parts[i]
		at := func(step metav1.WorkStep) *claim {
			return &claim{Claim: Claim{Job: s.job, Part: i, Step: step, Retry: s.failures > 0}, state: s, reassigned: s.reassigned}
		}
		switch {
		case p.claimed || p.ended():
		case steps == Single:
			if e.partBlockerLocked(s, i) == 0 && e.hasPlaceLocked(s, r) {
				return at(metav1.WorkStep_WORK_STEP_SINGLE)
			}
		case !p.planned && r.GetOthers():
			return at(metav1.WorkStep_WORK_STEP_PLAN)
		case finish && r.GetOthers():
			return at(metav1.WorkStep_WORK_STEP_FINISH)
		case len(p.queue) > 0 && slice == nil && e.hasPlaceLocked(s, r):
			slice = at(metav1.WorkStep_WORK_STEP_SLICE)
		}
	}
	return slice
}

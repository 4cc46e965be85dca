package jobs

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

const (
	// hooksMax limits the concurrent calls of Kind.Prepare, and separately those of Kind.End.
	hooksMax = 32
	// storeEvery is the interval at which progress and workers are stored.
	storeEvery = time.Second
)

// Run expires claims and calls Prepare and End until ctx is done.
func (e *Engine) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { e.runStore(ctx) })
	step := func(ctx context.Context) error {
		e.advance(ctx, &wg, e.o.Ready == nil || e.o.Ready())
		e.offerHardware(ctx, &wg)
		return nil
	}
	return metastore.Loop{Every: waitPause, Wake: e.kick, StepFirst: true, Step: step}.Run(ctx)
}

// advance expires claims and questions, and starts the next action of each job that needs one.
func (e *Engine) advance(ctx context.Context, wg *sync.WaitGroup, ready bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.expireClaimsLocked()
	e.expireQuestionsLocked()
	if ready && !e.mu.ready {
		e.mu.ready = true
		e.wakeLocked()
	}
	for _, s := range e.mu.jobs {
		if !e.mu.ready || s.stopHook != nil || e.o.Now().Before(s.retry.until) {
			continue
		}
		action, count := e.actionLocked(s)
		if action == nil || *count >= hooksMax {
			continue
		}
		in, cancel := context.WithCancel(metastore.Bookkeeping(ctx))
		s.stopHook = cancel
		*count++
		wg.Go(func() {
			defer cancel()
			err := action(in)
			e.mu.Lock()
			defer e.mu.Unlock()
			*count--
			s.stopHook = nil
			if err != nil && in.Err() == nil {
				e.hookFailedLocked(s, e.kinds[s.job.Kind], 0, err)
			}
			e.wakeLocked()
		})
	}
}

// actionLocked returns what has to be done for a job apart from its claims, if anything, and the counter of such actions.
func (e *Engine) actionLocked(s *state) (action func(context.Context) error, count *int) {
	j := s.job
	k := e.kinds[s.job.Kind]
	if k == nil {
		return nil, nil
	}
	if j.Outcome != "" {
		if s.specs > 0 {
			return nil, nil
		}
		results := make([]*metav1.WorkResult, len(s.parts))
		for i := range s.parts {
			results[i] = s.parts[i].result
		}
		return func(ctx context.Context) error { return e.end(ctx, k, j, results) }, &e.mu.ending
	}
	if v := s.outcome(k); v.outcome != "" {
		if data := k.restartData(j, v); data != nil {
			return func(ctx context.Context) error { return e.restart(ctx, j.ID, data) }, &e.mu.ending
		}
		return func(ctx context.Context) error {
			return e.update(ctx, func(x *metastore.Tx) error { e.conclude(x, j.ID, v); return nil })
		}, &e.mu.ending
	}
	if !j.Prepared && (k.Steps == Single || e.blockerLocked(s) == 0) {
		return func(ctx context.Context) error { return e.prepare(ctx, k, j) }, &e.mu.preparing
	}
	if j.Prepared && e.awaitsRenewalLocked(s, k) && e.Workers.anyUpLocked() {
		return e.renewalLocked(s, k), &e.mu.renewing
	}
	return nil, nil
}

func (e *Engine) prepare(ctx context.Context, k *Kind, j *Job) error {
	if k.Prepare != nil {
		if err := k.Prepare(ctx, j); err != nil {
			return err
		}
	}
	return e.update(ctx, func(x *metastore.Tx) error {
		if next := e.current(x, j.ID); next != nil && next.Outcome == "" {
			next.Prepared = true
			e.put(x, next)
		}
		return nil
	})
}

func (e *Engine) end(ctx context.Context, k *Kind, j *Job, results []*metav1.WorkResult) error {
	if k.End != nil {
		if err := k.End(ctx, j, results); err != nil {
			return err
		}
	}
	return e.update(ctx, func(x *metastore.Tx) error { e.Close(x, j.ID); return nil })
}

// hookFailedLocked handles an error from a function of a Kind, or from storing its result.
func (e *Engine) hookFailedLocked(s *state, k *Kind, part int, err error) {
	now := e.o.Now()
	v := verdict{text: names.Clean(err.Error(), errorMax), part: part}
	ending := s.job.Outcome != "" || s.verdict.outcome != ""
	switch {
	case errors.As(err, new(*waitError)):
		s.waiting, s.retry = v.text, backoff{until: now.Add(waitPause)}
	case errors.As(err, new(*apierr.Error)) && !ending:
		s.fail(v)
	default:
		e.o.Log.Warn("a job cannot proceed", zap.Uint64("job", s.job.ID), zap.Error(err))
		s.retry = s.retry.next(now)
		if ending {
			s.lastError = v.text
			s.waiting = ""
		} else {
			s.failed(v, now, s.patience(k))
		}
	}
}

// expireClaimsLocked releases the claims that were not renewed or are stalled, and gives up jobs whose workers retry in vain.
func (e *Engine) expireClaimsLocked() {
	now := e.o.Now()
	for _, c := range e.mu.claims {
		switch {
		case now.Sub(c.renewed) > claimLife:
			e.loseLocked(c, "has stopped reporting")
		case c.state != nil && c.trouble != "" && now.Sub(c.moved) > c.state.patience(e.kinds[c.Job.Kind]):
			c.state.giveUp(verdict{text: c.trouble, failure: metav1.FailureKind_FAILURE_KIND_TEMPORARY, part: c.Part}, e.kinds[c.Job.Kind].Patience)
		default:
			e.reassignStalledLocked(c)
		}
	}
}

// runStore stores what changes without a transaction of its own, until ctx is done or the store becomes unusable.
func (e *Engine) runStore(ctx context.Context) {
	step := func(ctx context.Context) error {
		removed := e.Workers.removed()
		return e.update(ctx, func(x *metastore.Tx) error {
			e.mu.Lock()
			defer e.mu.Unlock()
			e.Workers.storeLocked(x, removed, metastore.BatchMax/4)
			e.storeProgressLocked(x, metastore.BatchMax/2)
			e.trimLocked(x, metastore.BatchMax)
			return nil
		})
	}
	_ = metastore.Loop{
		Every: storeEvery, Step: step,
		Log: e.o.Log, Failure: "cannot store the progress of jobs, retrying",
	}.Run(ctx) // an unusable store ends the term by itself
}

// storeProgressLocked adds the progress of running claims to x, until x has limit changes. Only stored progress is shown,
// so it does not decrease when a claim is lost or the term ends.
func (e *Engine) storeProgressLocked(x *metastore.Tx, limit int) {
	for _, s := range e.mu.jobs {
		if p := s.live(); p != s.stored.atLeast(s.finished) && x.Len() < limit {
			x.Put(stepTable, key(s.job.ID)+"/"+progressKey, p)
			e.apply(x, func() { s.stored = p })
		}
	}
}

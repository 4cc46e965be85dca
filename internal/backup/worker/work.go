package worker

import (
	"context"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

const (
	// retryPause is the time between a call that the metaserver has refused and the next one.
	retryPause = time.Second
	// pollMin is the shortest time between two requests that get no work.
	pollMin = 100 * time.Millisecond
	// refusalsMax is how often the metaserver may refuse an outcome before the worker lets the claim expire.
	refusalsMax = 30
)

// claimLoop claims and starts steps until ctx is done. Their outcomes are delivered until delivery is done.
func (w *Worker) claimLoop(ctx, delivery context.Context) {
	for ctx.Err() == nil {
		free, removed := w.claims.room()
		if free == (room{}) {
			select {
			case <-removed:
			case <-ctx.Done():
			}
			continue
		}
		began := time.Now()
		a, err := w.requestWork(ctx, free)
		now, _ := w.claims.room()
		switch {
		case a != nil:
			c := w.claims.add(delivery, a)
			go func() { // Run waits for the claim's removal, but not forever: a call to a hung NFS server cannot be canceled
				defer w.claims.remove(c)
				w.carryOut(ctx, c, a)
			}()
		case now != free:
		case err != nil: // reportLoop logs the cause
			_ = wait.Sleep(ctx, retryPause)
		default:
			_ = wait.Sleep(ctx, pollMin-time.Since(began))
		}
	}
}

// requestWork waits for a step that fits into free. It returns early when there is more room than that. If that loses an
// assignment, the next request shows it to the metaserver.
func (w *Worker) requestWork(ctx context.Context, free room) (*metav1.Assignment, error) {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	watcher.Go(func() {
		defer cancel()
		for now, removed := w.claims.room(); now == free; now, removed = w.claims.room() {
			select {
			case <-removed:
			case <-ctx.Done():
				return
			}
		}
	})
	q := &metav1.ClaimWorkRequest{Worker: w.identity(), Slices: free.long, Spare: free.spare, Others: free.short}
	for _, c := range w.claims.held() {
		q.Held = append(q.Held, c.id)
	}
	reply, err := w.node.ClaimWork(ctx, q)
	return reply.GetAssignment(), err
}

// carryOut runs a step until it returns, its claim is lost or ctx is done, and delivers its outcome.
func (w *Worker) carryOut(ctx context.Context, c *claim, a *metav1.Assignment) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.lost, cancel)()
	log := w.o.Log.With(zap.Uint64("job", a.GetJob()), zap.Uint64("claim", c.id), zap.String("work", workName(a)),
		zap.Stringer("step", a.GetStep()), zap.Uint32("slice", a.GetSlice()), zap.String("repository", a.GetRepository()))
	began := time.Now()
	result, err := w.runStep(ctx, c, a)
	q := &metav1.FinishClaimRequest{Worker: w.identity(), Claim: c.id}
	switch {
	case c.lost.Err() != nil, err != nil && ctx.Err() != nil: // the error says nothing about the work
		log.Info("a step was abandoned: its claim is lost, or the worker is stopping")
		w.metrics.steps.WithLabelValues(outcomeAbandoned).Inc()
		return
	case err != nil:
		q.Failure = failureOf(a.GetAccess(), err)
		severity := zap.WarnLevel
		if a.GetJob() == 0 { // the answer to a question, such as whether a location has a repository
			severity = zap.InfoLevel
		}
		log.Log(severity, "a step failed", zap.Stringer("kind", q.GetFailure().GetKind()), zap.String("error", q.GetFailure().GetText()))
		w.metrics.steps.WithLabelValues(outcomeFailed).Inc()
	default:
		q.Result = result
		result.Transferred = c.progress.transferred.Load()
		if n := c.progress.work.Spared.Load(); n > 0 {
			result.Warnings = append(result.Warnings, fmt.Sprintf("%d indexes were damaged, but their second copies are intact: check the storage", n))
		}
		if a.GetJob() != 0 && len(result.GetWarnings()) > 0 {
			log.Warn("a step has warnings", zap.Strings("warnings", result.GetWarnings()))
		}
		log.Debug("a step is done", zap.Duration("took", time.Since(began)), zap.Uint64("transferred", result.GetTransferred()))
		w.metrics.steps.WithLabelValues(outcomeDone).Inc()
	}
	if err := w.deliver(c.lost, q); err != nil {
		log.Warn("the metaserver refuses the outcome of a step, which will be done again", zap.Error(err))
	}
}

// runStep runs a step when it is its turn.
func (w *Worker) runStep(ctx context.Context, c *claim, a *metav1.Assignment) (*metav1.WorkResult, error) {
	if c.long {
		select {
		case w.claims.turns <- struct{}{}:
			defer func() { <-w.claims.turns }()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	ctx = bucket.WithCallObserver(ctx, func() func() { return w.calls.begin(a.GetAccess().GetUrl()) })
	return w.step(ctx, a, &c.progress)
}

// deliver sends an outcome until it is acknowledged or ctx is done. The call itself waits for an active metaserver.
func (w *Worker) deliver(ctx context.Context, q *metav1.FinishClaimRequest) (err error) {
	for range refusalsMax {
		_, err = w.node.FinishClaim(ctx, q)
		if code := status.Code(err); q.GetResult() != nil && (code == codes.ResourceExhausted || code == codes.InvalidArgument) {
			text := fmt.Sprintf("the metaserver does not accept the result: %s", status.Convert(err).Message())
			q = &metav1.FinishClaimRequest{
				Worker: q.GetWorker(), Claim: q.GetClaim(), Failure: &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_PERMANENT, Text: text},
			}
		} else if err == nil || wait.Sleep(ctx, retryPause) != nil {
			return nil //nolint:nilerr // an outcome that was interrupted has not been refused
		}
	}
	return err
}

// workName returns the name of the field that is set in the assignment's WorkSpec.
func workName(a *metav1.Assignment) string {
	spec := a.GetSpec().ProtoReflect()
	if field := spec.WhichOneof(spec.Descriptor().Oneofs().Get(0)); field != nil {
		return string(field.Name())
	}
	return "unknown"
}

package worker

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"

	"github.com/ashlar-storage/ashlar/storage/level"
)

// fakeNode is a metaserver behind a metaclient: while it is down, calls wait.
type fakeNode struct {
	metav1.NodeClient

	sync.Mutex
	down bool
	// refusal fails reports and requests for work. finishErrors fail the next calls of FinishClaim.
	refusal      error
	finishErrors []error
	queue        []*metav1.Assignment
	claims       map[uint64]bool
	requests     int
	last         *metav1.ReportWorkerRequest
	finished     map[uint64]*metav1.FinishClaimRequest
}

func (n *fakeNode) with(f func()) {
	n.Lock()
	defer n.Unlock()
	f()
}

// await calls f with the lock held until the metaserver is up and f returns true.
func (n *fakeNode) await(ctx context.Context, f func() bool) error {
	for ctx.Err() == nil {
		done := false
		n.with(func() { done = !n.down && f() })
		if done {
			return nil
		}
		_ = wait.Sleep(ctx, 10*time.Millisecond)
	}
	return status.FromContextError(ctx.Err()).Err()
}

func (n *fakeNode) ReportWorker(ctx context.Context, q *metav1.ReportWorkerRequest, _ ...grpc.CallOption) (*metav1.ReportWorkerReply, error) {
	reply := &metav1.ReportWorkerReply{}
	refusal := error(nil)
	if err := n.await(ctx, func() bool {
		n.last = q
		refusal = n.refusal
		for _, c := range q.GetClaims() {
			if !n.claims[c.GetClaim()] {
				reply.Lost = append(reply.Lost, c.GetClaim())
			}
		}
		return true
	}); err != nil {
		return nil, err
	}
	return reply, refusal
}

// firstSmall is the first claim that may have a spare place.
const firstSmall = 900

func (n *fakeNode) ClaimWork(ctx context.Context, q *metav1.ClaimWorkRequest, _ ...grpc.CallOption) (*metav1.ClaimWorkReply, error) {
	reply := &metav1.ClaimWorkReply{}
	refusal := error(nil)
	began := time.Now()
	n.with(func() { n.requests++ })
	if err := n.await(ctx, func() bool {
		maps.DeleteFunc(n.claims, func(id uint64, _ bool) bool { return !slices.Contains(q.GetHeld(), id) })
		i := slices.IndexFunc(n.queue, func(a *metav1.Assignment) bool {
			if !isLong(a) {
				return q.GetOthers()
			}
			return q.GetSlices() || q.GetSpare() && a.GetClaim() >= firstSmall
		})
		refusal = n.refusal
		if i >= 0 {
			reply.Assignment = n.queue[i]
			n.claims[n.queue[i].GetClaim()] = true
			n.queue = slices.Delete(n.queue, i, i+1)
		}
		return i >= 0 || refusal != nil || time.Since(began) >= 2*time.Second
	}); err != nil {
		return nil, err
	}
	return reply, refusal
}

func (n *fakeNode) FinishClaim(ctx context.Context, q *metav1.FinishClaimRequest, _ ...grpc.CallOption) (*metav1.FinishClaimReply, error) {
	var refusal error
	if err := n.await(ctx, func() bool {
		if len(n.finishErrors) > 0 {
			refusal, n.finishErrors = n.finishErrors[0], n.finishErrors[1:]
		} else if n.claims[q.GetClaim()] {
			n.finished[q.GetClaim()] = q
			delete(n.claims, q.GetClaim())
		}
		return true
	}); err != nil {
		return nil, err
	}
	return &metav1.FinishClaimReply{}, refusal
}

// rig is a worker whose steps run until the test ends them.
type rig struct {
	*fakeNode
	t      *testing.T
	worker *Worker
	stop   func()
	// running has a channel for the outcome of each step. The fakeNode's lock guards it.
	running map[uint64]chan error
}

// withRig runs f in a bubble of package synctest.
func withRig(t *testing.T, f func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		node := &fakeNode{claims: map[uint64]bool{}, finished: map[uint64]*metav1.FinishClaimRequest{}}
		r := &rig{fakeNode: node, t: t, running: map[uint64]chan error{}}
		r.worker = newWorker(Config{Name: "w"}, Options{Log: zap.NewNop(), Registry: prometheus.NewRegistry()}, node)
		r.worker.step = r.step
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() {
			if err := r.worker.Run(ctx); err != nil {
				t.Error(err)
			}
		})
		r.stop = func() { cancel(); wg.Wait() }
		defer r.stop()
		f(r)
	})
}

func (r *rig) step(ctx context.Context, a *metav1.Assignment, p *progress) (*metav1.WorkResult, error) {
	outcome := make(chan error)
	r.with(func() { r.running[a.GetClaim()] = outcome })
	defer r.with(func() { delete(r.running, a.GetClaim()) })
	p.work.Done.Add(100)
	p.transferred.Add(40)
	select {
	case err := <-outcome:
		return &metav1.WorkResult{Slice: []byte("result")}, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// moment is enough for the worker and the fakeNode to react, and far less than any of the worker's intervals.
const moment = 50 * time.Millisecond

var (
	sliceStep = &metav1.Assignment{Step: metav1.WorkStep_WORK_STEP_SLICE}
	shortStep = &metav1.Assignment{Step: metav1.WorkStep_WORK_STEP_PLAN}
	pruneStep = &metav1.Assignment{Spec: &metav1.WorkSpec{Work: &metav1.WorkSpec_Prune{Prune: &metav1.PruneWork{}}}}
)

func (r *rig) offer(like *metav1.Assignment, claims ...uint64) {
	for _, id := range claims {
		r.with(func() {
			r.queue = append(r.queue, &metav1.Assignment{Claim: id, Step: like.GetStep(), Spec: like.GetSpec()})
		})
	}
	time.Sleep(moment)
}

func (r *rig) end(claim uint64, err error) {
	var outcome chan error
	r.with(func() { outcome = r.running[claim] })
	outcome <- err
	time.Sleep(moment)
}

func (r *rig) wantRunning(want ...uint64) {
	r.t.Helper()
	var got []uint64
	r.with(func() { got = slices.Sorted(maps.Keys(r.running)) })
	if !slices.Equal(got, want) {
		r.t.Fatalf("the steps %v are running, want %v", got, want)
	}
}

func (r *rig) outcome(claim uint64) (q *metav1.FinishClaimRequest) {
	r.with(func() { q = r.finished[claim] })
	return q
}

func (r *rig) lastReport() (q *metav1.ReportWorkerRequest) {
	r.with(func() { q = r.last })
	return q
}

func TestProgressAndOutcomesAreReported(t *testing.T) {
	withRig(t, func(r *rig) {
		r.offer(sliceStep, 1)
		time.Sleep(reportEvery)
		if c := r.lastReport().GetClaims(); len(c) != 1 || c[0].GetClaim() != 1 || c[0].GetDone() != 100 || c[0].GetTransferred() != 40 {
			r.t.Errorf("reported %v", c)
		}
		r.offer(sliceStep, 2)
		r.end(1, nil)
		r.end(2, errors.New("timeout"))
		if got := r.outcome(1).GetResult(); string(got.GetSlice()) != "result" || got.GetTransferred() != 40 {
			r.t.Errorf("result %v", got)
		}
		if got := r.outcome(2); got.GetResult() != nil || got.GetFailure().GetKind() != metav1.FailureKind_FAILURE_KIND_TEMPORARY {
			r.t.Errorf("outcome %v", got)
		}
	})
}

func TestShortStepsDoNotWaitForLongOnes(t *testing.T) {
	withRig(t, func(r *rig) {
		r.offer(sliceStep, 1, 2, 3)
		r.offer(pruneStep, 4)
		r.wantRunning(1, 2)
		r.offer(shortStep, 11, 12, 13, 14, 15)
		r.wantRunning(1, 2, 11, 12, 13, 14)
		r.end(11, nil)
		r.end(12, nil)
		r.end(1, nil)
		r.wantRunning(2, 3, 13, 14, 15)
		r.end(3, nil) // a request without room for a slice is in flight
		r.wantRunning(2, 4, 13, 14, 15)
	})
}

func TestTwoSparePlaces(t *testing.T) {
	withRig(t, func(r *rig) {
		r.offer(sliceStep, 1, 2, 3, firstSmall, firstSmall+1, firstSmall+2)
		r.wantRunning(1, 2, firstSmall, firstSmall+1)
		r.end(firstSmall, nil)
		r.wantRunning(1, 2, firstSmall+1, firstSmall+2)
	})
}

func TestLostClaimStopsItsStep(t *testing.T) {
	withRig(t, func(r *rig) {
		r.offer(sliceStep, 1, 2, 3)
		r.with(func() { delete(r.claims, 1) })
		time.Sleep(reportEvery + moment)
		r.wantRunning(2, 3)
	})
}

func TestWorkSurvivesAFailover(t *testing.T) {
	withRig(t, func(r *rig) {
		r.offer(sliceStep, 1, 2)
		r.with(func() { r.down = true })
		r.end(1, nil)
		time.Sleep(time.Minute)
		r.wantRunning(2)
		if r.worker.Ready() == nil {
			r.t.Error("ready without a metaserver")
		}
		r.with(func() {
			r.down = false
			r.finishErrors = []error{status.Error(codes.Internal, "etcd")}
		})
		time.Sleep(3 * time.Second)
		r.wantRunning(2)
		if r.outcome(1).GetResult() == nil || r.worker.Ready() != nil {
			r.t.Errorf("outcome %v, ready: %v", r.outcome(1), r.worker.Ready())
		}
	})
}

func TestRefusedResults(t *testing.T) {
	withRig(t, func(r *rig) {
		r.offer(shortStep, 1, 2)
		r.with(func() { r.finishErrors = []error{status.Error(codes.ResourceExhausted, "too large")} })
		r.end(1, nil)
		if f := r.outcome(1).GetFailure(); f.GetKind() != metav1.FailureKind_FAILURE_KIND_PERMANENT || !strings.Contains(f.GetText(), "too large") {
			r.t.Errorf("failure %v", f)
		}
		r.with(func() { r.finishErrors = slices.Repeat([]error{status.Error(codes.Internal, "no")}, 10*refusalsMax) })
		r.end(2, nil)
		time.Sleep(2 * refusalsMax * retryPause)
		if c := r.lastReport().GetClaims(); len(c) > 0 {
			r.t.Errorf("still renews %v", c)
		}
	})
}

func TestStopDeliversResultsAndGivesUpClaims(t *testing.T) {
	withRig(t, func(r *rig) {
		r.offer(sliceStep, 1, 2)
		r.with(func() { r.down = true })
		r.end(1, nil)
		time.AfterFunc(time.Second, func() { r.with(func() { r.down = false }) })
		r.stop()
		r.wantRunning()
		if r.outcome(1).GetResult() == nil || r.outcome(2) != nil || !r.lastReport().GetStopping() {
			r.t.Errorf("outcomes %v and %v, last report %v", r.outcome(1), r.outcome(2), r.lastReport())
		}
	})
}

func TestStopWithoutAMetaserverIsBounded(t *testing.T) {
	withRig(t, func(r *rig) {
		r.offer(sliceStep, 1)
		r.with(func() { r.down = true })
		r.end(1, nil)
		began := time.Now()
		r.stop()
		if time.Since(began) > stopMax+reportEvery {
			r.t.Errorf("the stop took %v", time.Since(began))
		}
	})
}

func TestRefusedWorker(t *testing.T) {
	for _, refusal := range []error{status.Error(codes.Unauthenticated, "no"), level.ErrTooOld} {
		withRig(t, func(r *rig) {
			r.with(func() { r.refusal = refusal })
			time.Sleep(time.Minute)
			r.with(func() {
				err := r.worker.Ready()
				if err == nil || errors.Is(err, level.ErrTooOld) != errors.Is(refusal, level.ErrTooOld) || r.requests > 62 {
					r.t.Errorf("%v: ready: %v, %d requests in a minute", refusal, err, r.requests)
				}
			})
		})
	}
}

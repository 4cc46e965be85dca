package jobs

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// Limits of questions.
const (
	questionsMax = 256
	// questionFailuresMax limits the temporary failures of a question, each on another worker.
	questionFailuresMax = 2
	// workerWait is how long a question waits for a worker to come up.
	workerWait = 3 * time.Second
	// callWait is when the question of a call fails if it is in trouble, or only opens a repository. The caller then
	// gets the cause before its own timeout of 15 s.
	callWait = 12 * time.Second
	// questionLife bounds any question.
	questionLife = 10 * time.Minute
	// retryWait is how long a question and its answer are kept for the next attempt of their call.
	retryWait = 10 * time.Second
)

// question is work that is not stored. The Engine's lock guards it.
type question struct {
	// call is the name of the call that asks, or empty.
	call  string
	in    *repository
	spec  *metav1.WorkSpec
	asked time.Time
	// only is the worker that has to answer, or empty for any. Such an answer says nothing about the repository.
	only string
	// waiters counts the callers of Ask. wanted is when its call last asked anything.
	waiters int
	wanted  time.Time

	claim *claim
	// tried has the workers that have failed, and last is the last failure. failures counts the temporary ones.
	tried    map[string]bool
	last     *metav1.WorkFailure
	failures int
	// reassigned counts how often it was taken from a stalled worker.
	reassigned int

	// done is closed when result or err is set.
	done     chan struct{}
	answered bool
	result   *metav1.WorkResult
	err      error
}

// Failure is the error of Ask if a worker has reported one. It wraps an *apierr.Error.
type Failure struct {
	Kind metav1.FailureKind
	full bool
	err  error
}

func (f *Failure) Error() string { return f.err.Error() }

func (f *Failure) Unwrap() error { return f.err }

// FailureOf returns the kind of the Failure in err, or 0.
func FailureOf(err error) metav1.FailureKind {
	if f := (*Failure)(nil); errors.As(err, &f) {
		return f.Kind
	}
	return metav1.FailureKind_FAILURE_KIND_UNSPECIFIED
}

// isFull reports whether err says that a repository has no space left.
func isFull(err error) bool {
	f, ok := errors.AsType[*Failure](err)
	return ok && f.full
}

func newFailure(f *metav1.WorkFailure) error {
	return &Failure{Kind: f.GetKind(), full: f.GetFull(), err: apierr.New(apierr.Precondition, "%s", f.GetText())}
}

// callKey is the context key of a call's name.
type callKey struct{}

// WithCall returns a context for one attempt of a call. name is the same for all its attempts.
func WithCall(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, callKey{}, name)
}

// Ask lets a worker do work that is not stored, and waits for the result. If ctx is from WithCall, the work continues when
// ctx is done, and a later attempt of the call gets its result.
func (e *Engine) Ask(ctx context.Context, repository string, spec *metav1.WorkSpec) (*metav1.WorkResult, error) {
	in, err := e.Repositories.find(repository, writes(spec))
	if err != nil {
		return nil, err
	}
	if in.access == nil {
		return nil, in.sealError()
	}
	if needsRenewal(spec) {
		if err := e.Repositories.renew(ctx, in); err != nil {
			return nil, err
		}
	}
	return e.ask(ctx, in, spec)
}

// writes reports whether a question writes to its repository.
func writes(spec *metav1.WorkSpec) bool {
	return spec.GetPutDocument() != nil || spec.GetPrune() != nil || spec.GetOpen().GetWrite()
}

func (e *Engine) ask(ctx context.Context, in *repository, spec *metav1.WorkSpec) (*metav1.WorkResult, error) {
	defer awaited.On(ctx, awaited.Named("repository "+in.Name))()
	call, _ := ctx.Value(callKey{}).(string)
	q, err := e.join(call, in, spec)
	if err != nil {
		return nil, err
	}
	defer e.leave(q)
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-q.done:
		return proto.CloneOf(q.result), q.err
	}
}

// join returns the question of an earlier attempt of the call, or a new one.
func (e *Engine) join(call string, in *repository, spec *metav1.WorkSpec) (*question, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	open := 0
	for _, q := range e.mu.questions {
		if call != "" && q.call == call && q.in.Name == in.Name && proto.Equal(q.in.access, in.access) && proto.Equal(q.spec, spec) {
			q.waiters++
			return q, nil
		}
		if !q.answered {
			open++
		}
	}
	if open >= questionsMax {
		return nil, apierr.New(apierr.Exhausted, "%d requests are waiting for workers, which is the limit: try again later", open)
	}
	if len(e.mu.questions) >= 2*questionsMax { // forget the oldest answer
		i := slices.IndexFunc(e.mu.questions, func(q *question) bool { return q.answered })
		e.mu.questions = slices.Delete(e.mu.questions, i, i+1)
	}
	return e.addQuestionLocked(call, in, spec), nil
}

// addQuestionLocked adds a question with one waiter.
func (e *Engine) addQuestionLocked(call string, in *repository, spec *metav1.WorkSpec) *question {
	q := &question{call: call, in: in, spec: spec, asked: e.o.Now(), waiters: 1, tried: map[string]bool{}, done: make(chan struct{})}
	e.mu.questions = append(e.mu.questions, q)
	e.wakeLocked()
	return q
}

func (e *Engine) leave(q *question) {
	e.mu.Lock()
	defer e.mu.Unlock()
	q.waiters--
	if q.call == "" {
		e.forgetLocked(func(other *question) bool { return other == q })
	}
	for _, other := range e.mu.questions {
		if other.call == q.call {
			other.wanted = e.o.Now()
		}
	}
}

// EndCall forgets the questions of a call that has got its response.
func (e *Engine) EndCall(name string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.forgetLocked(func(q *question) bool { return q.call == name && q.waiters == 0 })
}

// forgetLocked removes questions, and their claims.
func (e *Engine) forgetLocked(unwanted func(*question) bool) {
	e.mu.questions = slices.DeleteFunc(e.mu.questions, func(q *question) bool {
		forget := unwanted(q)
		if forget && q.claim != nil {
			e.dropLocked(q.claim)
		}
		return forget
	})
}

// nextQuestionLocked chooses a question for a worker, or returns nil. A worker gets one background question at a time for
// a repository that is in trouble, so that it keeps room for the others.
func (e *Engine) nextQuestionLocked(w *worker, r *metav1.ClaimWorkRequest) *question {
	busy := map[string]bool{}
	for _, q := range e.mu.questions {
		if c := q.claim; c != nil && c.Worker == w.Name && (c.trouble != "" || e.Repositories.troubles[q.in.Name].text != "") {
			busy[q.in.Name] = true
		}
	}
	for _, q := range e.mu.questions {
		open := !q.answered && q.claim == nil
		heldBack := q.call == "" && busy[q.in.Name]
		if q.only != "" {
			if r.GetOthers() && open && q.only == w.Name && !heldBack && !w.stalled(q.in) {
				return q
			}
			continue
		}
		spared := e.Workers.sparedLocked(w, q.in, func(other string) bool { return q.tried[other] })
		if r.GetOthers() && open && !spared && !q.tried[w.Name] && !heldBack && !e.Workers.replaceableLocked(w, q.in, q.tried) {
			return q
		}
	}
	return nil
}

func (e *Engine) answerLocked(q *question, result *metav1.WorkResult, err error) {
	if q.claim != nil {
		e.dropLocked(q.claim)
	}
	q.answered = true
	q.result = result
	q.err = err
	close(q.done)
}

// finishQuestionLocked answers a question, or passes it on to another worker.
func (e *Engine) finishQuestionLocked(c *claim, result *metav1.WorkResult, f *metav1.WorkFailure) {
	q := c.question
	if f == nil {
		if e.Repositories.all[q.in.Name] == q.in && q.only == "" {
			e.Repositories.reachedLocked(q.in.Name, writes(q.spec))
		}
		e.answerLocked(q, result, nil)
		return
	}
	e.releaseLocked(c)
	q.tried[c.Worker] = true
	switch f.GetKind() {
	case metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY:
		f.Text = "worker " + c.Worker + ": " + f.GetText()
		q.last = cmp.Or(q.last, f) // the failure of a worker that has the repository says more
	case metav1.FailureKind_FAILURE_KIND_TEMPORARY:
		q.last = f
		q.failures++
	default:
		q.last, q.failures = f, questionFailuresMax
	}
	if q.only != "" || q.failures >= questionFailuresMax || e.Workers.allUpLocked(q.tried) {
		e.refuseLocked(q, q.last)
	}
}

// refuseLocked answers a question with a failure, which also becomes the error of the repository.
func (e *Engine) refuseLocked(q *question, f *metav1.WorkFailure) {
	renews := q.spec.GetOwner().GetCreate() != nil
	tolerated := renews && f.GetFull()
	if e.Repositories.all[q.in.Name] == q.in && q.only == "" && !concernsPart(f.GetKind()) && !tolerated {
		e.Repositories.failedLocked(q.in.Name, writes(q.spec) || renews, f.GetText())
	}
	e.answerLocked(q, nil, newFailure(f))
}

// expireQuestionsLocked fails the questions that cannot be answered in time, and forgets those that nobody waits for.
func (e *Engine) expireQuestionsLocked() {
	now := e.o.Now()
	calling := map[string]bool{}
	for _, q := range e.mu.questions {
		calling[q.call] = calling[q.call] || q.waiters > 0
	}
	e.forgetLocked(func(q *question) bool { return !calling[q.call] && now.Sub(q.wanted) > retryWait })
	for _, q := range e.mu.questions {
		age := now.Sub(q.asked)
		trouble := ""
		if q.claim != nil {
			trouble = q.claim.trouble
		}
		callOverdue := q.call != "" && age > callWait
		late := age > questionLife || (callOverdue && (trouble != "" || q.spec.GetOpen() != nil))
		switch {
		case q.answered:
		case q.claim == nil && q.last != nil && (late || e.Workers.allUpLocked(q.tried)):
			e.refuseLocked(q, q.last)
		case q.claim == nil && age > workerWait && !e.Workers.anyUpLocked():
			e.answerLocked(q, nil, apierr.New(apierr.Precondition, noWorker))
		case q.claim == nil && late:
			e.answerLocked(q, nil, apierr.New(apierr.Precondition, "all workers are busy: try again later"))
		case late:
			silent := "worker " + q.claim.Worker + " has no response from " + q.in.URL + ": check the repository's address and the network"
			e.refuseLocked(q, &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_TEMPORARY, Text: cmp.Or(trouble, silent)})
		}
	}
}

package jobs

import (
	"context"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// Work passes over a worker that does not find the directory of a repository, so nothing fails until it is the only one left.
// Each worker is therefore asked regularly whether it finds each directory. The result is only shown.

const (
	// A worker is asked again after foundAgain if it has found the repository, and otherwise after missingAgain. That pause
	// doubles up to foundAgain, because the worker logs each failure.
	foundAgain, missingAgain = 10 * time.Minute, 20 * time.Second
	// lookMax bounds the wait for one response.
	lookMax = time.Minute
)

// look is the last question whether a worker finds a repository.
type look struct {
	running, missing bool
	pause            time.Duration
	next             time.Time
}

// CheckDirectories starts the questions that are due, in goroutines of wg. A single worker is not asked, because its failures
// are those of the repository. Nor is a witness, which needs no mount.
func (ws *Workers) CheckDirectories(ctx context.Context, wg *sync.WaitGroup) {
	e := ws.e
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(ws.all) < 2 {
		return
	}
	for _, w := range ws.all {
		looks := map[string]*look{}
		for _, in := range e.Repositories.all {
			if !isDirectory(in.URL) || in.access == nil || w.onWitness {
				continue
			}
			l := w.looks[in.URL]
			if l == nil {
				l = &look{}
			}
			looks[in.URL] = l
			if len(w.runs) > 0 && ws.upLocked(w) && !w.stalled(in) && !l.running && !e.o.Now().Before(l.next) && len(e.mu.questions) < questionsMax/2 {
				l.running = true
				q := e.addQuestionLocked("", in, &metav1.WorkSpec{Work: &metav1.WorkSpec_Open{Open: &metav1.OpenWork{}}})
				q.only = w.Name
				wg.Go(func() { e.awaitLook(ctx, q, l) })
			}
		}
		w.looks = looks
	}
}

// awaitLook takes the result of a question. Any failure other than a missing repository leaves the last result.
func (e *Engine) awaitLook(ctx context.Context, q *question, l *look) {
	ctx, cancel := context.WithTimeout(ctx, lookMax)
	defer cancel()
	select {
	case <-ctx.Done():
	case <-q.done:
	}
	e.leave(q)
	e.mu.Lock()
	defer e.mu.Unlock()
	l.running = false
	l.pause = min(max(2*l.pause, missingAgain), foundAgain)
	l.next = e.o.Now().Add(l.pause)
	switch {
	case q.answered && q.err == nil:
		l.missing = false
		l.pause = 0
		l.next = e.o.Now().Add(foundAgain)
	case FailureOf(q.err) == metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY:
		l.missing = true
	}
}

// missingLocked returns the sorted names of the repositories that a worker does not find.
func (ws *Workers) missingLocked(w *worker) (repositories []string) {
	if len(w.looks) == 0 || len(ws.all) < 2 || !ws.upLocked(w) {
		return nil
	}
	for _, in := range sorted(ws.e.Repositories.all) {
		if l := w.looks[in.URL]; l != nil && l.missing {
			repositories = append(repositories, in.Name)
		}
	}
	return repositories
}

package jobs

import (
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
)

// A worker is stalled for a repository while one of its calls of that directory is overdue. Invariants:
//
//  1. A stalled worker gets no work for the repository if another worker could do it, and loses the work that it has.
//     That is safe because any step may run twice.
//  2. Without such a worker nothing changes, so work on a share that hangs everywhere fails by its own timeouts.
//  3. Each time that work is taken away, the next worker may wait twice as long. So it ends on a share that is only slow.

// overdueAfter is the age at which a call of a directory is overdue.
const overdueAfter = 30 * time.Second

// noteWaits takes the ages of a worker's calls from its report.
func (w *worker) noteWaits(r *metav1.ReportWorkerRequest) {
	w.overdue = map[string]time.Duration{}
	for url, ms := range r.GetWaitingMs() {
		if age := time.Duration(ms) * time.Millisecond; age >= overdueAfter {
			w.overdue[url] = age
		}
	}
}

func (w *worker) stalled(in *repository) bool { return w.overdue[in.URL] > 0 }

// describe names a worker and its machine, for a message.
func (w *worker) describe() string {
	if w.Machine == "" {
		return "worker " + w.Name
	}
	return "worker " + w.Name + " on machine " + w.Machine
}

// stallText says for how long a stalled worker has been waiting.
func (w *worker) stallText(in *repository) string {
	return w.describe() + " has had no response from " + in.URL + " for " + events.Lasted(w.overdue[in.URL])
}

// replaceableLocked reports whether a worker is stalled for a repository while another one is up, is not stalled, and is
// not in unable.
func (ws *Workers) replaceableLocked(w *worker, in *repository, unable map[string]bool) bool {
	if !w.stalled(in) {
		return false
	}
	for _, other := range ws.all {
		if ws.upLocked(other) && !other.stalled(in) && !unable[other.Name] {
			return true
		}
	}
	return false
}

// stalledLocked returns the sorted names of the repositories for which a worker is stalled.
func (ws *Workers) stalledLocked(w *worker) (repositories []string) {
	if len(w.overdue) == 0 || !ws.upLocked(w) {
		return nil
	}
	for _, in := range sorted(ws.e.Repositories.all) {
		if w.stalled(in) {
			repositories = append(repositories, in.Name)
		}
	}
	return repositories
}

// stalledWorkerLocked returns the worker and the repository of a claim, or nil unless that worker is stalled for it.
func (e *Engine) stalledWorkerLocked(c *claim) (*worker, *repository) {
	var in *repository
	if c.question != nil {
		in = c.question.in
	} else {
		in = e.Repositories.all[c.Job.Repository]
	}
	w := e.Workers.all[c.Worker]
	if w == nil || in == nil || !w.stalled(in) {
		return nil, nil
	}
	return w, in
}

// reassignStalledLocked releases a claim whose worker is stalled, if another worker could take it. For a job that counts as
// a failure, so that one which passes through many stalled workers still ends in time.
func (e *Engine) reassignStalledLocked(c *claim) {
	w, in := e.stalledWorkerLocked(c)
	if w == nil || w.overdue[in.URL] < overdueAfter<<c.reassigned {
		return
	}
	if q := c.question; q != nil {
		if e.Workers.replaceableLocked(w, in, q.tried) && e.releaseLocked(c) {
			q.reassigned++
		}
		return
	}
	if s := c.state; e.Workers.replaceableLocked(w, in, s.declined) && e.releaseLocked(c) {
		s.reassigned = max(s.reassigned, c.reassigned+1)
		v := verdict{text: w.stallText(in), failure: metav1.FailureKind_FAILURE_KIND_TEMPORARY, part: c.Part}
		s.failed(v, e.o.Now(), s.patience(e.kinds[c.Job.Kind]))
	}
}

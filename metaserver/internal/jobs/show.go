package jobs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const (
	// endedMax limits the history of closed jobs.
	endedMax = 1000
	// volumesShown limits the names of volumes in the message of a job.
	volumesShown = 64
)

// summary is the record of a closed job.
type summary struct {
	ID             uint64             `json:"id"`
	Kind           string             `json:"kind"`
	Repository     string             `json:"repository"`
	Volumes        []string           `json:"volumes,omitempty"`
	Backup         string             `json:"backup,omitempty"`
	Call           string             `json:"call,omitempty"`
	Outcome        Outcome            `json:"outcome"`
	Error          string             `json:"error,omitempty"`
	Failure        metav1.FailureKind `json:"failure,omitempty"`
	Progress       progress           `json:"progress"`
	Total          uint64             `json:"total"`
	StartedUnixMs  int64              `json:"started_unix_ms"`
	EndedUnixMs    int64              `json:"ended_unix_ms"`
	DeletedObjects uint64             `json:"deleted_objects,omitempty"`
	DeletedBytes   uint64             `json:"deleted_bytes,omitempty"`

	Lost []*metav1.VolumeLoss `json:"lost,omitempty"`
}

func summarize(j *Job, s *state, now time.Time) *summary {
	out := &summary{
		ID: j.ID, Kind: j.Kind, Repository: j.Repository, Backup: j.Backup, Call: j.Call, Outcome: j.Outcome, Error: j.Error, Failure: j.Failure,
		Progress: s.stored.atLeast(s.finished), StartedUnixMs: j.StartedUnixMs, EndedUnixMs: now.UnixMilli(),
	}
	out.Lost = losses(j, s)
	if s.planned() {
		out.Total = s.total
	}
	for _, p := range j.Parts {
		if p.Volume != "" && len(out.Volumes) < volumesShown {
			out.Volumes = append(out.Volumes, p.Volume)
		}
	}
	for i := range s.parts {
		out.DeletedObjects += s.parts[i].result.GetDeletedObjects()
		out.DeletedBytes += s.parts[i].result.GetDeletedBytes()
	}
	return out
}

func (s *summary) message() *metav1.Job {
	return &metav1.Job{
		Id: s.ID, Kind: s.Kind, State: string(s.Outcome), Repository: s.Repository, Volumes: slices.Clone(s.Volumes), Backup: s.Backup,
		Done: s.Progress.Done, Total: s.Total, Transferred: s.Progress.Transferred, StartedUnixMs: s.StartedUnixMs, EndedUnixMs: s.EndedUnixMs,
		Error: s.Error, Failure: s.Failure, DeletedObjects: s.DeletedObjects, DeletedBytes: s.DeletedBytes,
		Lost: s.Lost,
	}
}

func (e *Engine) loadEnded(ctx context.Context) error {
	err := metastore.LoadAll(ctx, e.o.Store, endedTable, func(_ string, s *summary) error {
		e.mu.ended = append(e.mu.ended, s)
		return nil
	})
	slices.SortStableFunc(e.mu.ended, func(a, b *summary) int { return cmp.Compare(a.EndedUnixMs, b.EndedUnixMs) })
	return err
}

// trimLocked removes the oldest closed jobs beyond endedMax, until x has limit changes. Successful automatic jobs are
// frequent, so they displace the others from at most half of the history.
func (e *Engine) trimLocked(x *metastore.Tx, limit int) {
	var routine, others []*summary
	for _, s := range e.mu.ended {
		if s.Call == "" && s.Outcome == Done {
			routine = append(routine, s)
		} else {
			others = append(others, s)
		}
	}
	for len(routine)+len(others) > endedMax && x.Len() < limit {
		from := &others
		if len(routine) > len(others) {
			from = &routine
		}
		oldest := (*from)[0]
		*from = (*from)[1:]
		x.Delete(endedTable, key(oldest.ID))
		e.apply(x, func() { e.mu.ended = slices.DeleteFunc(e.mu.ended, func(s *summary) bool { return s == oldest }) })
	}
}

// messageLocked returns the message of a job that is not closed.
func (e *Engine) messageLocked(s *state) *metav1.Job {
	m := summarize(s.job, s, e.o.Now()).message()
	m.State = apistate.JobRunning
	m.EndedUnixMs = 0
	m.Error = cmp.Or(s.waiting, s.lastError) // not the job's final error, which clients would show as being retried
	for _, c := range s.claims {
		m.Workers = append(m.Workers, c.Worker)
		m.Error = cmp.Or(c.trouble, m.GetError())
		if w, in := e.stalledWorkerLocked(c); w != nil {
			m.Error = w.stallText(in)
		}
	}
	slices.Sort(m.GetWorkers())
	m.Workers = slices.Compact(m.GetWorkers())
	if len(s.claims) > 0 || s.job.Outcome != "" {
		return m
	}
	if reason := e.obstacleLocked(s); reason != "" {
		m.State = apistate.JobWaiting
		m.Error = reason
	} else if s.waiting != "" || s.lastClaim == 0 && m.GetDone() == 0 {
		m.State = apistate.JobWaiting
	}
	return m
}

// obstacleLocked returns why no worker can have a job, or "".
func (e *Engine) obstacleLocked(s *state) string {
	if id := e.blockerLocked(s); id != 0 {
		return fmt.Sprintf("waiting for job %d, a %s of the same volume", id, e.stateLocked(id).job.Kind)
	}
	switch in := e.Repositories.all[s.job.Repository]; {
	case e.kinds[s.job.Kind] == nil:
		return "this release does not know this kind of job: upgrade the metaservers"
	case in != nil && in.access == nil:
		return in.sealError().Error()
	case !e.Workers.anyUpLocked():
		return noWorker
	case !e.mu.ready:
		return "waiting for a majority of the chunkservers to report"
	}
	return ""
}

// Show returns a job with its progress, also a closed one.
func (e *Engine) Show(id uint64) (*metav1.Job, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if s := e.stateLocked(id); s != nil {
		return e.messageLocked(s), nil
	}
	if i := slices.IndexFunc(e.mu.ended, func(s *summary) bool { return s.ID == id }); i >= 0 {
		return e.mu.ended[i].message(), nil
	}
	return nil, notFound(id)
}

// List returns the jobs with their progress, sorted by id. ended includes the closed ones.
func (e *Engine) List(ended bool) []*metav1.Job {
	e.mu.Lock()
	defer e.mu.Unlock()
	var out []*metav1.Job
	for _, s := range e.mu.jobs {
		out = append(out, e.messageLocked(s))
	}
	for _, s := range e.mu.ended {
		if ended && e.stateLocked(s.ID) == nil {
			out = append(out, s.message())
		}
	}
	slices.SortFunc(out, func(a, b *metav1.Job) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return out
}

// ByCall returns the newest job that a call has started, also a closed one, or nil.
func (e *Engine) ByCall(call string) *metav1.Job {
	e.mu.Lock()
	defer e.mu.Unlock()
	var out *metav1.Job
	for _, s := range e.mu.jobs {
		if call != "" && s.job.Call == call {
			out = e.messageLocked(s)
		}
	}
	for _, s := range e.mu.ended {
		if call != "" && s.Call == call && s.ID > out.GetId() {
			out = s.message()
		}
	}
	return out
}

// Tasks returns the jobs that are not closed, for ListTasks. A nil Engine has none.
func (e *Engine) Tasks() []*metav1.Task {
	if e == nil {
		return nil
	}
	var out []*metav1.Task
	for _, j := range e.List(false) {
		subject := "repository " + j.GetRepository()
		switch v := j.GetVolumes(); {
		case len(v) == 1:
			subject = "volume " + v[0]
		case len(v) > 3:
			subject = "volumes " + strings.Join(v[:3], ", ") + " and others"
		case len(v) > 1:
			subject = "volumes " + strings.Join(v, ", ")
		}
		out = append(out, &metav1.Task{
			Kind: j.GetKind(), Subject: fmt.Sprintf("%s (job %d)", subject, j.GetId()), Done: j.GetDone(), Total: j.GetTotal(),
			StartedUnixMs: j.GetStartedUnixMs(), Error: j.GetError(),
		})
	}
	return out
}

package jobs

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/level"
)

const (
	// downAfter is how long a worker counts as up without a report.
	downAfter = 8 * time.Second
	// forgetAfter is how long a worker that is down stays in the list, within one term.
	forgetAfter = 24 * time.Hour
	workersMax  = 1024
	// textMax limits the name, address and version of a worker, in bytes.
	textMax = 255
	// runsMax is the number of processes of a worker that are remembered.
	runsMax = 4
)

// noWorker is the reason why nothing proceeds without workers.
const noWorker = "no worker is up: start one with ashlar worker, or restart ashlar machine run on a machine with the role metaserver or worker"

// workerRecord is the stored part of a worker.
type workerRecord struct {
	Name    string      `json:"name"`
	Machine string      `json:"machine,omitempty"`
	Address string      `json:"address,omitempty"`
	Version string      `json:"version,omitempty"`
	Level   level.Level `json:"level"`
	// Format is the newest repository format that the worker supports. Only the previous release reads it, and creates
	// repositories in format 1 without it.
	Format uint32 `json:"format,omitempty"`
	// Down is the last known state, so that a new term does not wait for a worker that was down before.
	Down bool `json:"down,omitempty"`
}

// worker is a worker in memory.
type worker struct {
	workerRecord
	stored workerRecord
	// heard is the time of the last report, or the start of the term.
	heard time.Time
	// runs has the last processes, and stopped the last one that has said that it stops.
	runs      []uint64
	stopped   *uint64
	transfers uint32
	// onWitness is as of its last call in this term.
	onWitness bool
	// overdue has the age of the oldest call of each directory in which one is overdue, by URL.
	overdue map[string]time.Duration
	// looks says whether it finds each directory, by URL.
	looks map[string]*look
}

func (w *worker) stoppedRun(run uint64) bool { return w.stopped != nil && *w.stopped == run }

// Workers tracks the workers.
type Workers struct {
	e *Engine
	// all is guarded by the Engine's lock.
	all map[string]*worker
}

func (ws *Workers) load(ctx context.Context) error {
	return metastore.LoadAll(ctx, ws.e.o.Store, workerTable, func(_ string, r *workerRecord) error {
		ws.all[r.Name] = &worker{workerRecord: *r, stored: *r, heard: ws.e.began}
		return nil
	})
}

func (ws *Workers) upLocked(w *worker) bool { return !w.Down && ws.e.o.Now().Sub(w.heard) <= downAfter }

func (ws *Workers) anyUpLocked() bool { return !ws.allUpLocked(nil) }

// allUpLocked reports whether a set has all workers that are up.
func (ws *Workers) allUpLocked(set map[string]bool) bool {
	for _, w := range ws.all {
		if ws.upLocked(w) && !set[w.Name] {
			return false
		}
	}
	return true
}

// isWitness must be called without the lock.
func (ws *Workers) isWitness(machine string) bool {
	return machine != "" && ws.e.o.Witness != nil && ws.e.o.Witness(machine)
}

// sparedLocked reports whether a worker is on a witness, while one on another machine is up, is not stalled for a repository, and
// has not failed at the work.
func (ws *Workers) sparedLocked(w *worker, in *repository, failed func(worker string) bool) bool {
	if !w.onWitness {
		return false
	}
	for _, other := range ws.all {
		if !other.onWitness && ws.upLocked(other) && !other.stalled(in) && !failed(other.Name) {
			return true
		}
	}
	return false
}

// heardLocked notes a call of a worker. A new process ends the claims of the earlier ones.
func (ws *Workers) heardLocked(id *metav1.WorkerIdentity, machine string, onWitness bool) (*worker, error) {
	e := ws.e
	name := id.GetName()
	w := ws.all[id.GetName()]
	switch {
	case name == "" || name != names.Clean(name, textMax):
		return nil, apierr.New(apierr.Invalid, "the name of a worker must have 1 to %d printable characters", textMax)
	case level.Level(id.GetLevel()) < e.level:
		return nil, apierr.New(apierr.Precondition, "worker %s runs a release that is too old (feature level %d). The cluster is at level %d. "+
			"Install the release that the metaservers run, and restart it", name, id.GetLevel(), e.level)
	case w == nil && len(ws.all) >= workersMax:
		return nil, apierr.New(apierr.Exhausted, "the cluster has %d workers, which is the limit", workersMax)
	case w == nil:
		w = &worker{}
		ws.all[name] = w
	case w.stoppedRun(id.GetRun()): // a call that its last report has overtaken
		return w, nil
	case w.Machine != "" && machine != w.Machine && ws.upLocked(w):
		return nil, apierr.New(apierr.Exists, "a worker named %s is running on machine %s: give this one another name", name, w.Machine)
	}
	if !slices.Contains(w.runs, id.GetRun()) {
		w.runs = append(w.runs[max(len(w.runs)+1-runsMax, 0):], id.GetRun())
		w.overdue = nil
		w.looks = nil
		e.o.Log.Info("worker is up", zap.String("worker", name))
		for _, c := range e.mu.claims {
			if c.Worker == name {
				e.loseLocked(c, "has restarted")
			}
		}
	}
	w.heard = e.o.Now()
	w.onWitness = onWitness
	w.workerRecord = workerRecord{
		Name: name, Machine: machine, Address: names.Clean(id.GetAddress(), textMax), Version: names.Clean(id.GetVersion(), textMax), Level: level.Level(id.GetLevel()),
		Format: id.GetRepositoryFormat(),
	}
	return w, nil
}

// Report notes that a worker is up, and renews its claims. machine is the name in its certificate, or empty. Report
// returns the listed claims that the worker no longer has.
func (ws *Workers) Report(r *metav1.ReportWorkerRequest, machine string) (lost []uint64, err error) {
	e := ws.e
	onWitness := ws.isWitness(machine)
	e.mu.Lock()
	defer e.mu.Unlock()
	w, err := ws.heardLocked(r.GetWorker(), machine, onWitness)
	if err != nil {
		return nil, err
	}
	w.transfers = r.GetTransfers()
	w.noteWaits(r)
	if r.GetStopping() && !w.stoppedRun(r.GetWorker().GetRun()) {
		run := r.GetWorker().GetRun()
		w.stopped = &run
		w.Down = true
		for _, c := range e.mu.claims {
			if c.of(r.GetWorker()) {
				e.releaseLocked(c)
			}
		}
	}
	for _, p := range r.GetClaims() {
		if c := e.mu.claims[p.GetClaim()]; c != nil && c.of(r.GetWorker()) {
			c.renew(p, e.o.Now())
		} else {
			lost = append(lost, p.GetClaim())
		}
	}
	return lost, nil
}

// renew takes the report of a claim.
func (c *claim) renew(r *metav1.ClaimProgress, now time.Time) {
	p := progress{Transferred: r.GetTransferred()}
	if c.Step == metav1.WorkStep_WORK_STEP_SLICE {
		p.Done = min(r.GetDone(), c.state.parts[c.Part].left[c.Slice])
	}
	c.renewed = now
	c.trouble = names.Clean(r.GetTrouble(), errorMax)
	p = p.atLeast(c.progress)
	if p.Done > c.progress.Done || c.trouble == "" {
		c.moved = now
	}
	c.progress = p
}

// removed returns the machines of workers that have left the cluster.
func (ws *Workers) removed() map[string]bool {
	out := map[string]bool{}
	for _, w := range ws.List() {
		if m := w.GetMachine(); !w.GetUp() && m != "" && ws.e.o.Removed != nil && ws.e.o.Removed(m) {
			out[m] = true
		}
	}
	return out
}

// storeLocked adds the changes of workers to x, until x has limit changes.
func (ws *Workers) storeLocked(x *metastore.Tx, removed map[string]bool, limit int) {
	for name, w := range ws.all {
		w.Down = !ws.upLocked(w)
		switch record := w.workerRecord; {
		case x.Len() >= limit:
		case w.Down && (removed[w.Machine] || ws.e.o.Now().Sub(w.heard) > forgetAfter):
			x.Delete(workerTable, name)
			ws.e.apply(x, func() {
				w.stored = (workerRecord{})
				if w.Down {
					delete(ws.all, name)
				}
			})
		case record != w.stored:
			x.Put(workerTable, name, record)
			ws.e.apply(x, func() { w.stored = record })
		}
	}
}

// List returns all workers, sorted by name.
func (ws *Workers) List() []*metav1.Worker {
	ws.e.mu.Lock()
	defer ws.e.mu.Unlock()
	jobs := map[string][]uint64{}
	for _, c := range ws.e.mu.claims {
		if c.Job != nil {
			jobs[c.Worker] = append(jobs[c.Worker], c.Job.ID)
		}
	}
	var out []*metav1.Worker
	for _, w := range sorted(ws.all) {
		slices.Sort(jobs[w.Name])
		out = append(out, &metav1.Worker{
			Name: w.Name, Machine: w.Machine, Address: w.Address, Version: w.Version, Up: ws.upLocked(w), Jobs: slices.Compact(jobs[w.Name]),
			Stalled: ws.stalledLocked(w), Missing: ws.missingLocked(w),
		})
	}
	return out
}

// Addresses returns the addresses of the workers that are up, the least busy first, and those on witnesses last.
func (ws *Workers) Addresses() []string {
	ws.e.mu.Lock()
	defer ws.e.mu.Unlock()
	claims := map[string]uint32{}
	for _, c := range ws.e.mu.claims {
		claims[c.Worker]++
	}
	up := slices.DeleteFunc(sorted(ws.all), func(w *worker) bool { return !ws.upLocked(w) || w.Address == "" })
	load := func(w *worker) uint32 {
		if w.onWitness {
			return math.MaxUint32
		}
		return w.transfers + claims[w.Name]
	}
	slices.SortStableFunc(up, func(a, b *worker) int { return cmp.Compare(load(a), load(b)) })
	out := make([]string, len(up))
	for i, w := range up {
		out[i] = w.Address
	}
	return out
}

// Listener is a worker that has reported an address.
type Listener struct {
	Name, Address string
	Up, OnWitness bool
}

// Listeners returns the workers with an address, sorted by name.
func (ws *Workers) Listeners() (out []Listener) {
	ws.e.mu.Lock()
	defer ws.e.mu.Unlock()
	for _, w := range sorted(ws.all) {
		if w.Address != "" {
			out = append(out, Listener{Name: w.Name, Address: w.Address, Up: ws.upLocked(w), OnWitness: w.onWitness})
		}
	}
	return out
}

// Admit notes a call of a worker, and returns an error if the worker may not work for the cluster. machine is as for Report.
func (ws *Workers) Admit(id *metav1.WorkerIdentity, machine string) error {
	onWitness := ws.isWitness(machine)
	ws.e.mu.Lock()
	defer ws.e.mu.Unlock()
	_, err := ws.heardLocked(id, machine, onWitness)
	return err
}

//go:build e2e

package faults

import (
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestFaultBackupRequests backs up, verifies, restores and prunes while the proxy breaks a fifth of all requests. The
// writes and deletions that have timed out take effect after later backups and prunes.
func TestFaultBackupRequests(t *testing.T) {
	seed := uint64(e2e.Number(t, "E2E_SEED", 1))
	r := newBackupRig(t, seed, cluster.Options{Workers: 2})
	group := []*backupVolume{r.createSparse(), r.createSmall()}
	s := r.login(group[0])
	r.write(s, group[0], 64*e2e.MiB, randomData(r.rnd, e2e.Sized[int64](1, 40)*e2e.MiB, 256)) // several packs
	s.Close()
	r.proxy.SetTimeout(50 * time.Millisecond)
	r.traps.setFaults(buckettest.Random(seed, e2e.Sized(0.1, 0.2)))
	late := 0
	for round := range e2e.Sized(2, 6) {
		r.change(group...)
		b := r.backUp(group...)
		if round%2 == 1 {
			r.succeed(r.startDelete(r.backups[r.rnd.IntN(len(r.backups)-1)]))
			late += r.proxy.LandLate()
			r.run("backup verify %s --data --wait", b.id)
			r.checkBackups(b)
		}
	}
	r.traps.setFaults(nil)
	late += r.proxy.LandLate()
	injected := r.proxy.Actions()
	t.Logf("injected: %v; %d requests took effect late", injected, late)
	if len(injected) < e2e.Sized(3, 6) {
		t.Error("too few kinds of faults were injected")
	}
	r.checkAll()
	r.checkDeletable()
}

// TestFaultBackupRefused lets the bucket fill at each kind of write of a backup, refuse deletions, and hang.
func TestFaultBackupRefused(t *testing.T) {
	r := newBackupRig(t, uint64(e2e.Number(t, "E2E_SEED", 1)), cluster.Options{Workers: 2})
	group := []*backupVolume{r.createSparse(), r.createSmall()}
	r.change(group...)
	first := r.backUp(group...)
	for _, kind := range []string{"create state/pin", "put data", "put index", "create backup"} {
		r.change(group...)
		// The second volume stays writable, so that the group can be left with some of its manifests.
		trap := r.traps.set(kind, 0, group[1])
		r.traps.setFaults(func(q buckettest.Request) buckettest.Action {
			if requestKind(q) == kind && strings.Contains(q.Name, group[0].family) {
				return buckettest.Full
			}
			return buckettest.Pass
		})
		started := r.startBackup(&metav1.CreateBackupRequest{}, group...)
		var j *metav1.Job
		e2e.Eventually(t, "the backup reports the full repository", func() bool {
			j = backupCall(r, r.api.ShowJob, &metav1.ShowJobRequest{Id: started.job.GetId()})
			return strings.Contains(j.GetError(), "no space left")
		})
		r.logf("full at %q: %v", kind, j)
		want := "failed"
		if kind == "create backup" { // it has finished slices, so it waits for space
			want = "canceled"
			backupCall(r, r.api.CancelJob, &metav1.CancelJobRequest{Id: j.GetId()})
		}
		if j := started.end(); j.GetState() != want {
			t.Fatalf("the backup is not %s: %v", want, j)
		}
		r.checkPrune()
		r.release(trap)
		r.checkListed(true)
	}
	r.traps.setFaults(buckettest.Always(buckettest.Full))
	r.fails("backup create "+group[0].name+" --wait", "no space left")
	r.checkBackups(first)

	r.traps.setFaults(buckettest.Always(buckettest.DenyDelete))
	r.backUp(group...)
	r.startDelete(first).end()
	r.change(group...)
	r.checkBackups(r.backUp(group...))
	r.checkListed(true)

	// The worker has to give up this request by itself.
	r.traps.setFaults(nil)
	r.change(group...)
	trap := r.traps.set("put data", 0, group...)
	r.backUp(group...)
	r.release(trap)
	r.checkAll()
	r.checkDeletable()
}

// interruptedJob is a kind of job that TestFaultBackupInterrupted interrupts.
type interruptedJob struct {
	name string
	// prepare returns the function that starts the job for a group of volumes that has a backup.
	prepare func(r *backupRig, group []*backupVolume) func() startedJob
	// requests are the kinds of requests that the job must have. All others that it has are interrupted too.
	requests []string
}

var interruptedJobs = []interruptedJob{
	{"backup", func(r *backupRig, group []*backupVolume) func() startedJob {
		r.change(group...)
		return func() startedJob { return r.startBackup(&metav1.CreateBackupRequest{}, group...) }
	}, []string{"put data", "create backup", "put index", "create state/pin"}},
	{"restore", func(r *backupRig, group []*backupVolume) func() startedJob {
		return func() startedJob { return r.startRestore(r.backupsOf(group[0])[0], false) }
	}, []string{"get data", "get index", "get backup"}},
	{"prune", func(r *backupRig, group []*backupVolume) func() startedJob {
		r.change(group...)
		r.backUp(group...)
		return func() startedJob { return r.startDelete(r.backupsOf(group[0])[0]) }
	}, []string{"delete index", "delete data", "delete backup", "create state/deleted", "put state/pruned"}},
}

// interruption is a fault that strikes while jobs wait for their requests.
type interruption struct {
	name string
	// strike returns the function that ends the fault.
	strike func(r *backupRig, jobs []heldJob) (end func())
	// late means that the requests take effect only after later backups and prunes, and otherwise at once.
	late bool
}

var interruptions = []interruption{
	{"workers-killed", killWorkers, true},
	{"workers-stopped", func(r *backupRig, _ []heldJob) func() { return stopWorkers(r) }, true},
	{"canceled", cancelStopped, true},
	{"metaserver-killed", func(r *backupRig, _ []heldJob) func() { return killRole(r, metaserver(active(r.t, r.cl, time.Minute))) }, false},
	{"metaserver-stopped", stopMetaserver, true},
	{"chunkserver-killed", func(r *backupRig, _ []heldJob) func() { return killRole(r, r.cl.Roles("chunkserver")[r.rnd.IntN(3)]) }, false},
}

func killRole(r *backupRig, role string) (restart func()) {
	r.logf("kill %s", role)
	e2e.Must(r.t, r.cl.Kill(role))
	return func() { e2e.Must(r.t, r.cl.StartRole(r.t.Context(), role)) }
}

func killWorkers(r *backupRig, _ []heldJob) func() {
	var restarts []func()
	for _, worker := range r.cl.Roles("worker") {
		restarts = append(restarts, killRole(r, worker))
	}
	for _, restart := range restarts {
		restart()
	}
	return func() {}
}

// stopWorkers stops all workers, and starts a new one. At the end, they continue with claims that they have lost.
func stopWorkers(r *backupRig) func() {
	workers := r.cl.Roles("worker")
	for _, worker := range workers {
		e2e.Must(r.t, r.cl.Signal(worker, syscall.SIGSTOP))
	}
	_, err := r.cl.AddWorker(r.t.Context())
	e2e.Must(r.t, err)
	return func() {
		for _, worker := range workers {
			e2e.Must(r.t, r.cl.Signal(worker, syscall.SIGCONT))
		}
		e2e.Eventually(r.t, "the workers have learned that their claims are lost", func() bool {
			all := backupCall(r, r.api.ListWorkers, &metav1.ListWorkersRequest{}).GetWorkers()
			return !slices.ContainsFunc(all, func(w *metav1.Worker) bool { return !w.GetUp() }) && r.traps.quietFor(2*time.Second)
		})
	}
}

func cancelStopped(r *backupRig, jobs []heldJob) func() {
	end := stopWorkers(r)
	for _, h := range jobs {
		backupCall(r, r.api.CancelJob, &metav1.CancelJobRequest{Id: h.job.GetId()})
	}
	return end
}

func stopMetaserver(r *backupRig, _ []heldJob) func() {
	was := active(r.t, r.cl, time.Minute)
	e2e.Must(r.t, r.cl.Signal(metaserver(was), syscall.SIGSTOP))
	now := awaitOther(r.t, r.cl, was)
	r.cl.Meta[was], r.cl.Meta[now] = r.cl.Meta[now], r.cl.Meta[was] // spares the commands a timeout
	return func() {
		r.cl.Meta[was], r.cl.Meta[now] = r.cl.Meta[now], r.cl.Meta[was]
		e2e.Must(r.t, r.cl.Signal(metaserver(was), syscall.SIGCONT))
	}
}

// heldJob is a job that waits for a request.
type heldJob struct {
	startedJob
	group []*backupVolume
	trap  *requestTrap
}

// TestFaultBackupInterrupted finds the kinds of requests that a backup, a restore and a prune send. It holds one job at
// each kind, and then kills or stops daemons. E2E_SEED selects among the requests of a kind.
func TestFaultBackupInterrupted(t *testing.T) {
	for _, fault := range interruptions {
		t.Run(fault.name, func(t *testing.T) {
			r := newBackupRig(t, uint64(e2e.Number(t, "E2E_SEED", 1)), cluster.Options{Metaservers: 2, Workers: 2})
			for _, job := range interruptedJobs {
				r.interrupt(r.holdAtEachRequest(job), fault)
				r.checkAll()
				r.checkDeletable()
			}
		})
	}
}

// newGroup returns a volume of three slices, a small volume, or both. They have a backup.
func (r *backupRig) newGroup(n int) (group []*backupVolume) {
	if n%3 != 2 {
		group = append(group, r.createSparse())
	}
	if n%3 != 1 {
		group = append(group, r.createSmall())
	}
	r.change(group...)
	r.backUp(group...)
	return group
}

// holdAtEachRequest starts a job for each kind of request, on volumes of its own.
func (r *backupRig) holdAtEachRequest(job interruptedJob) (held []heldJob) {
	start := job.prepare(r, r.newGroup(1))
	counts := r.traps.count(func() { r.succeed(start()) })
	r.logf("a %s sends %v", job.name, counts)
	kinds := slices.Concat(job.requests, slices.Collect(maps.Keys(counts)))
	slices.Sort(kinds)
	kinds = slices.DeleteFunc(slices.Compact(kinds), func(kind string) bool { return strings.HasSuffix(kind, "documents") })
	for len(r.cl.Roles("worker")) <= len(kinds)/2 { // each runs two slices or prunes at a time
		_, err := r.cl.AddWorker(r.t.Context())
		e2e.Must(r.t, err)
	}
	var groups [][]*backupVolume
	var starts []func() startedJob
	for i := range kinds {
		groups = append(groups, r.newGroup(i+r.rnd.IntN(3)))
		starts = append(starts, job.prepare(r, groups[i]))
	}
	for i, kind := range kinds {
		// How many requests a job sends depends on its volumes, and on what the worker has cached.
		for attempt, skip := 0, r.rnd.IntN(max(counts[kind], 1)); ; attempt, skip = attempt+1, 0 {
			trap := r.traps.set(kind, skip, groups[i]...)
			started := starts[i]()
			if r.awaitTrap(trap, started.job) {
				r.logf("job %d waits at request %d of the kind %q", started.job.GetId(), skip+1, kind)
				held = append(held, heldJob{started, groups[i], trap})
				break
			}
			r.release(trap)
			r.succeed(started)
			if attempt == 3 {
				r.logf("no %s has sent %q again", job.name, kind)
				if slices.Contains(job.requests, kind) {
					r.t.FailNow()
				}
				break
			}
			starts[i] = job.prepare(r, groups[i])
		}
	}
	return held
}

// interrupt lets a fault strike. The jobs must succeed unless they are canceled. Before the fault ends, hosts write to
// the restored volumes, and each group gets a later backup and a prune.
func (r *backupRig) interrupt(held []heldJob, fault interruption) {
	for _, h := range held {
		// A request that names no volume may be for the cluster's metadata, and then the job has not waited.
		if h.job.GetKind() == "restore" && h.trap.kind != "get ashlar.json" && h.trap.kind != "list" {
			r.checkUnusable(h.job)
		}
	}
	release := func() {
		for _, h := range held {
			r.release(h.trap)
		}
	}
	end := fault.strike(r, held)
	if !fault.late {
		release()
	}
	var restored []*backupVolume
	for _, h := range held {
		j := h.end()
		switch state := j.GetState(); {
		case state != "done" && (state != "canceled" || fault.name != "canceled"):
			r.t.Fatalf("after the fault at the request %q: %v", h.trap.kind, j)
		case j.GetKind() == "restore" && state == "canceled":
			r.checkUnusable(j)
		case j.GetKind() == "restore":
			restored = append(restored, r.volumesOf(j)...)
		}
	}
	for _, v := range restored {
		r.checkVolume(v)
		r.change(v)
	}
	for _, h := range held {
		r.change(h.group...)
		r.backUp(h.group...)
		for all := r.backupsOf(h.group[0]); len(all) > 1; all = all[1:] {
			if all[0].id != h.job.GetBackup() || h.job.GetKind() != "backup" {
				r.succeed(r.startDelete(all[0]))
			}
		}
	}
	if fault.late {
		release()
	}
	end()
	for _, v := range restored {
		r.checkVolume(v)
	}
}

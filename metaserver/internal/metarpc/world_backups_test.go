package metarpc

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs/jobstest"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// backupSite is the part of a world that makes backups. Its goroutines run only within a line of a scenario, while the
// clock stands still.
type backupSite struct {
	snapshots.CloneCopysets // nil: only Step is used
	repositories            jobstest.Repositories
	workerDown              bool
	// failure is the outcome of each step of a job. If the repository denies access, it is that of questions too.
	failure  *metav1.WorkFailure
	standbys []*metav1.Standby
}

// backupIDs matches the random part of backup ids.
var backupIDs = regexp.MustCompile(`(\d{8}-\d{6})-[0-9a-f]{6}`)

func (*backupSite) Step(context.Context, layout.CopysetID, cut.Step, uint64, []layout.VolumeID) error {
	return nil
}

func (s *backupSite) do(ctx context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
	if s.failure != nil && a.GetSpec().GetPrune() == nil && (a.GetJob() != 0 || s.failure.GetKind() == metav1.FailureKind_FAILURE_KIND_DENIED) {
		return nil, &metav1.WorkFailure{Kind: s.failure.GetKind(), Text: s.failure.GetText()}
	}
	result, failure := s.repositories.Do(ctx, a)
	if a.GetSpec().GetBackup() != nil && len(result.GetBackups()) > 0 {
		result.Backups[0].FinishedUnixMs = result.GetBackups()[0].GetTakenUnixMs()
	}
	return result, failure
}

// catalogOptions completes the options of the world's catalog.
func (w *world) catalogOptions(o catalog.Options) catalog.Options {
	if w.site != nil {
		o.Copysets = w.site
		o.Now = func() time.Time { return w.now }
	}
	return o
}

// openBackups adds jobs and backups to a term.
func (w *world) openBackups(t *Term, store *metastore.Store) {
	if w.site == nil {
		return
	}
	now := func() time.Time { return w.now }
	sealer, err := seal.New(make([]byte, trust.SealKeySize))
	w.must(err)
	t.Level = store.Level()
	t.Jobs, err = jobs.Open(w.t.Context(), jobs.Options{Store: store, Writer: t.Catalog.Writer(), Sealer: sealer, Cluster: "aaaa", Term: t.History.Number(), Now: now})
	w.must(err)
	t.VolumeBackups, err = backups.Open(w.t.Context(), backups.Options{
		Store: store, Catalog: t.Catalog, Jobs: t.Jobs, Log: zap.NewNop(), Now: now, Record: func(events.Event) {},
		Standbys: func() []*metav1.Standby { return w.site.standbys },
	})
	w.must(err)
}

// reportWorker is the report that a worker sends every second.
func (w *world) reportWorker() {
	if w.site != nil && !w.site.workerDown {
		_, err := termOf(w.ctx).Jobs.Workers.Report(&metav1.ReportWorkerRequest{Worker: &metav1.WorkerIdentity{Name: "w", Level: uint32(level.Newest)}}, "")
		w.must(err)
	}
}

// work runs the goroutines during a command, and then until that many jobs other than prunes have ended and none is left.
func (w *world) work(count int, command func() error) {
	t := termOf(w.ctx)
	ended := func() int {
		return len(slices.DeleteFunc(t.Jobs.List(true), func(j *metav1.Job) bool { return j.GetEndedUnixMs() == 0 || j.GetKind() == "prune" }))
	}
	count += ended()
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for _, run := range []func(context.Context) error{t.Catalog.Snapshots.Run, t.Jobs.Run, t.VolumeBackups.Run} {
		wg.Go(func() { _ = run(ctx) }) // each returns the error of ctx
	}
	defer jobstest.Start(ctx, jobstest.Direct{Engine: t.Jobs}, "w", w.site.do)()
	w.must(command())
	for ended() < count || len(t.Jobs.Jobs()) > 0 {
		w.must(ctx.Err())
		time.Sleep(time.Millisecond)
	}
}

// changeBackups applies a line of a scenario if it is one of these, and reports whether it is:
//
//	repository              a new term with a worker and the repository offsite
//	schedule                hourly backups of db; the first one is made
//	work N                  N scheduled backups end
//	backup, verify          a job for db or its latest backup ends
//	delete-damaged          the damaged backup is deleted
//	fail KIND TEXT, succeed the outcome of the worker's steps
//	worker up, worker down
//	standby NEWEST [ERROR]  the state of a standby that has applied backup 1; without words it is removed
//	skip DURATION           the clock jumps
func (w *world) changeBackups(verb, rest string) bool {
	t := termOf(w.ctx)
	first := strings.SplitN(rest+" ", " ", 2)
	latest := (&metav1.BackupSelector{Id: "latest", Volume: "db"})
	switch verb {
	case "repository":
		w.site = &backupSite{}
		w.elect("m1", "m2")
		w.work(0, func() error {
			access := &metav1.RepositoryAccess{Url: "/offsite", Key: make([]byte, 32)}
			return errorOnly(termOf(w.ctx).Jobs.Repositories.Add(w.ctx, &metav1.AddRepositoryRequest{Name: "offsite", Access: access}, ""))
		})
	case "schedule":
		w.work(1, func() error {
			return errorOnly(w.s.admin.SetSchedule(w.ctx, &metav1.SetScheduleRequest{Volumes: []string{"db"}, EverySeconds: 3600, Keep: "5", BackupRepository: "offsite"}))
		})
	case "work":
		n, err := strconv.Atoi(rest)
		w.work(n, func() error { return err })
	case "backup":
		w.work(1, func() error {
			return errorOnly(w.s.admin.CreateBackup(w.ctx, &metav1.CreateBackupRequest{Volumes: []string{"db"}}))
		})
	case "verify":
		w.work(1, func() error {
			return errorOnly(w.s.admin.VerifyBackup(w.ctx, &metav1.VerifyBackupRequest{Backup: latest}))
		})
	case "delete-damaged":
		damaged := &metav1.BackupSelector{Id: t.VolumeBackups.Health().Damaged[0].Backups[0]}
		w.work(0, func() error {
			return errorOnly(w.s.admin.DeleteBackup(w.ctx, &metav1.DeleteBackupRequest{Backup: damaged}))
		})
	case "fail":
		w.site.failure = &metav1.WorkFailure{Kind: metav1.FailureKind(metav1.FailureKind_value["FAILURE_KIND_"+first[0]]), Text: first[1]}
	case "succeed":
		w.site.failure = nil
	case "worker":
		w.site.workerDown = rest == "down"
	case "standby":
		w.site.standbys = nil
		if rest != "" {
			w.site.standbys = []*metav1.Standby{{
				Volumes: []string{"web", "web-log"}, Repository: "offsite", Applied: "1", AppliedUnixMs: w.now.UnixMilli(), Newest: first[0], Error: first[1],
			}}
		}
	case "skip":
		d, err := time.ParseDuration(rest)
		w.must(err)
		w.now = w.now.Add(d)
	default:
		return false
	}
	return true
}

func errorOnly[T any](_ T, err error) error { return err }

package backups

import (
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// hourly returns the request for an hourly schedule that keeps one snapshot.
func hourly(keepBackups string, volumes ...string) *snapshots.ScheduleRequest {
	return &snapshots.ScheduleRequest{Volumes: volumes, Every: time.Hour, Keep: "1", Repository: repo, KeepBackups: keepBackups}
}

func (r *rig) schedule(p *snapshots.ScheduleRequest, force bool) (expiring []string, err error) {
	_, expiring, err = r.SetSchedule(r.ctx, p, force)
	return expiring, err
}

// served waits until all schedules have taken the snapshots that are due.
func (r *rig) served() {
	r.t.Helper()
	r.await("scheduled snapshots", func() bool {
		return !slices.ContainsFunc(r.cat.Snapshots.Schedules.List(), func(c snapshots.ScheduleInfo) bool { return !c.Due.After(r.now().Add(time.Second)) })
	})
}

// observe returns the health after its conditions have been observed for d.
func (r *rig) observe(d time.Duration) Health {
	r.Health()
	r.pass(d)
	return r.Health()
}

func (h *Health) count() int {
	return len(h.Unreachable) + len(h.Stalled) + len(h.Failing) + len(h.Overdue) + len(h.Damaged) + len(h.NoWorker)
}

func TestNothingPilesUp(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		reached, release := r.blocking(isSlice)
		must(r.schedule(hourly("10", "db", "log"), false))(t)
		reached()
		for range 2 {
			r.pass(time.Hour)
			r.served()
		}
		r.must(r.work(r.ctx))
		running := r.e.List(false)
		taken := r.snapshots("db")
		if len(running) != 1 || len(taken) != 2 {
			t.Fatal(running, taken)
		}
		release()
		r.settle()
		first := r.workOf(running[0], "db")
		second := r.workOf(&metav1.Job{Id: running[0].GetId() + 1}, "db")
		r.wantParent(second, first, first)
		if second.GetSnapshot().GetVersion() != taken[1].Cut || !second.GetBackup().GetScheduled() || r.actions() != "" {
			t.Error(second, r.actions())
		}
		must(r.Delete(r.ctx, &metav1.BackupSelector{Id: idOf(second)}, ""))(t)
		r.settle()
		r.wantList("", false, idOf(first)) // and it is not made again
		r.refused(r.e.Repositories.Remove(r.ctx, repo), apierr.Precondition, "ashlar volume snapshot schedule db,log --no-backup")
	})
}

func TestSettingsAreInherited(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		policy := func() *snapshots.BackupPolicy { return r.cat.Snapshots.Schedules.List()[0].Backup }
		p := &snapshots.ScheduleRequest{Volumes: []string{"db"}, Every: time.Hour, Keep: "24h", KeepBackups: "3"}
		r.refused(errorOf(r.schedule(p, false)), apierr.Invalid, "--backup")
		p.Repository = "none"
		r.refused(errorOf(r.schedule(p, true)), apierr.NotFound, "no repository")
		must(r.schedule(hourly("30d", "db"), false))(t)
		// A client of the previous release changes the interval, and adds a volume.
		p = &snapshots.ScheduleRequest{Volumes: []string{"db", "log"}, Every: 2 * time.Hour, Keep: "5"}
		must(r.schedule(p, false))(t)
		r.failover()
		if policy().Repository != repo || policy().Keep.String() != "30d" {
			t.Fatal(policy())
		}
		own := hourly("7d", "log")
		own.Delete = true
		must(r.schedule(own, true))(t)
		r.refused(errorOf(r.schedule(p, false)), apierr.Precondition, "different backup settings")
		p.NoBackups = true
		must(r.schedule(p, false))(t)
		if policy() != nil || !strings.Contains(r.actions(), "unscheduled") {
			t.Error(policy(), r.actions())
		}
	})
}

// plantDaily plants a backup for each of the last days, and scans. Their ids are returned oldest first.
func (r *rig) plantDaily(days int, volumes ...string) (ids []string) {
	for i := range days {
		ids = append(ids, r.plant(ownCluster, r.now().AddDate(0, 0, i-days), volumes...))
	}
	r.ids("", true)
	// The fake worker takes the time of a manifest from the real clock.
	for _, id := range ids {
		r.must(r.update(r.ctx, func(x *metastore.Tx) error {
			next := r.list(repo).backups[id].clone()
			for i := range next.Members {
				next.Members[i].FinishedUnixMs = next.Members[i].TakenUnixMs
			}
			r.put(x, next)
			return nil
		}))
	}
	return ids
}

func TestRetention(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		old := r.plantDaily(5, "db", "log")
		manual := idOf(r.backup("db"))
		r.scrubsFind(old[4], old[4])
		r.must(r.update(r.ctx, func(x *metastore.Tx) error {
			damaged := r.list(repo).backups[old[4]].clone()
			damaged.mark(Family(r.named("db")), "injected")
			r.put(x, damaged)
			return nil
		}))
		r.refused(errorOf(r.schedule(hourly("2", "db", "log"), false)), apierr.Precondition, "--delete-backups")
		if expiring := must(r.schedule(hourly("2", "db"), false))(t); len(expiring) > 0 {
			t.Error("log has no schedule, but its backups expire:", expiring)
		}
		r.served()
		r.settle()
		r.must(r.retain(r.ctx))
		all := r.ids("db", false)
		if !slices.Equal(all[:6], append(slices.Clone(old), manual)) || len(all) != 7 {
			t.Fatal(all)
		}

		r.refused(errorOf(r.schedule(hourly("1", "log"), false)), apierr.Precondition, old[0])
		must(r.schedule(hourly("1", "log"), true))(t)
		r.must(r.retain(r.ctx))
		r.wantList("db", true, all[3:]...) // the damaged backup does not displace the one before it
		r.settle()
		if len(r.assigned(isPrune)) > 0 {
			t.Error("the prune does not wait for more deletions")
		}
		must(r.schedule(&snapshots.ScheduleRequest{Volumes: []string{"db", "log"}}, false))(t)
		r.refused(r.e.Repositories.Remove(r.ctx, repo), apierr.Precondition, "ashlar repository prune offsite --wait")
		r.settle()
		r.pass(pruneDelay)
		r.settle()
		if len(r.assigned(isPrune)) != 2 || slices.Contains(r.manifests(), old[0]) {
			t.Error(r.assigned(isPrune), r.manifests())
		}
		r.must(r.e.Repositories.Remove(r.ctx, repo))
	})
}

func TestRetentionWaitsForStandbysAndRestores(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		old := r.plantDaily(1, "db")
		must(r.schedule(hourly("1", "db"), true))(t)
		r.served()
		r.settle()
		r.pass(successorAge - time.Minute)
		r.must(r.retain(r.ctx))
		both := r.ids("", false)
		restore := r.saveMetadata()
		if len(both) != 2 || both[0] != old[0] {
			t.Fatal(both)
		}
		r.failing(metav1.FailureKind_FAILURE_KIND_DENIED, isPrune)
		r.pass(time.Minute)
		r.must(r.retain(r.ctx))
		r.wantList("", true, both[1])

		restore()
		r.wantList("", true, both...)
		r.must(r.retain(r.ctx))
		r.wantList("", true, both...)
	})
}

func TestRetentionSparesSourceOfFill(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		old := r.plantDaily(1, "db")
		repository := must(r.e.Repositories.Find(repo))(t)
		filled := must(r.o.Catalog.Volumes.Create(r.ctx, catalog.VolumeSpec{Name: "filled", Geometry: placement.Geometry{Size: 1 << 20}}))(t)
		setFill := func(f *snapshots.Fill) {
			r.must(r.update(r.ctx, func(x *metastore.Tx) error {
				r.o.Catalog.Fills.Put(x, filled.ID, snapshots.CloneState{Origin: snapshots.Origin{Fill: f}})
				return nil
			}))
		}
		setFill(&snapshots.Fill{Backup: &snapshots.BackupSource{RepositoryID: repository.ID, ID: old[0]}})
		must(r.schedule(hourly("1", "db"), true))(t)
		r.served()
		r.settle()
		r.pass(successorAge)
		r.must(r.retain(r.ctx))
		both := r.ids("", false)
		if len(both) != 2 || both[0] != old[0] {
			t.Fatal(both)
		}

		setFill(nil)
		r.must(r.retain(r.ctx))
		r.wantList("", true, both[1])
	})
}

func TestFailingSchedule(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.failing(metav1.FailureKind_FAILURE_KIND_PERMANENT, isBackup)
		must(r.schedule(hourly("5", "db"), false))(t)
		r.served()
		r.settle()
		if len(r.assigned(isBackup)) != 1 {
			t.Fatal("no pause after a failure:", r.assigned(isBackup))
		}
		r.pass(retryMin)
		r.settle()
		if h := r.observe(alarmAfter); h.count() != 1 || len(h.Failing) != 1 || h.Failing[0].Cause != "injected" {
			t.Fatal(h)
		}
		r.settle()
		m := &metav1.Volume{Id: uint64(r.named("db").ID)}
		r.Describe(m)
		if len(m.GetBackups()) != 1 || m.GetBackups()[0].GetError() != "injected" || r.actions() != "failed" {
			t.Fatal(m, r.actions())
		}
		r.setHook(nil)
		must(r.e.Repositories.Update(r.ctx, &metav1.UpdateRepositoryRequest{Name: repo}))(t) // ends the pause
		r.settle()
		totals := r.Metrics()
		if h := r.Health(); h.count() > 0 || r.actions() != "failed finished" || totals.Last[0].TakenUnixMs == 0 ||
			!slices.Contains(totals.Ended, JobTotal{Kind: kindBackup, Outcome: string(jobs.Failed), Jobs: 3}) {
			t.Error(h, r.actions(), totals)
		}
	})
}

// TestFailureRightAfterChangePauses: the stored time of a failure has only milliseconds.
func TestFailureRightAfterChangePauses(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.pass(500 * time.Microsecond)
		must(r.e.Repositories.Update(r.ctx, &metav1.UpdateRepositoryRequest{Name: repo}))(t)
		if !r.pausing(family{Repository: repo, Failure: failure{Count: 1, UnixMs: r.now().UnixMilli()}}, 1) {
			t.Error("a change before the failure has ended the pause")
		}
	})
}

func TestUnreachableRepositoryIsOneProblem(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.schedule(hourly("5", "db"), false))(t)
		r.failing(metav1.FailureKind_FAILURE_KIND_DENIED, func(*metav1.Assignment) bool { return true })
		r.served()
		for _, d := range []time.Duration{unreachableAfter, alarmAfter, 2 * time.Hour} {
			r.settle()
			if h := r.observe(d); h.count() != 1 || len(h.Unreachable) != 1 {
				t.Fatal(d, h)
			}
		}
		r.served()
		r.settle()
		r.setHook(nil)
		r.pass(newRetryMax * 2)
		r.await("a probe", func() bool { h := r.Health(); return len(h.Unreachable) == 0 })
	})
}

func TestStandbyVolumesPause(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.snap("old", "log")
		setInbound := func(state snapshots.Inbound) {
			next := *r.named("log")
			next.Clone = snapshots.CloneState{Inbound: state}
			r.must(r.update(r.ctx, func(x *metastore.Tx) error {
				r.cat.Inbound.Put(x, &next)
				r.RecordOrigin(x, next.ID, Match{Repository: repoID})
				return nil
			}))
		}
		setInbound(snapshots.Inbound{Kind: snapshots.InboundStandby})
		r.refused(errorOf(r.Create(r.ctx, CreateRequest{Volumes: []string{"log"}, Snapshot: "old"})), apierr.Precondition, "standby")
		must(r.schedule(hourly("5", "log"), false))(t)
		must(r.schedule(hourly("5", "db"), false))(t)
		r.await("the backup of the other schedule", func() bool { return len(r.ids("", false)) == 1 })
		r.pass(48 * time.Hour)
		r.await("its next backup", func() bool { return len(r.ids("", false)) == 2 })
		if h, c := r.observe(alarmAfter), r.cat.Snapshots.Schedules.List()[1]; h.count() > 0 || c.Failure != "" || c.LastUnixMs != 0 {
			t.Fatal(h, c)
		}
		setInbound(snapshots.Inbound{})
		if h := r.observe(alarmAfter); h.count() > 0 {
			t.Fatal("right after the promotion:", h)
		}
		r.await("the first backup after the promotion", func() bool { return len(r.ids("log", false)) == 1 })
	})
}

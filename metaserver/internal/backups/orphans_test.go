package backups

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// deleteVolume deletes a volume permanently, and returns its family.
func (r *rig) deleteVolume(name string) string {
	family := Family(r.named(name))
	must(r.cat.Trash.Delete(r.ctx, catalog.DeleteRequest{Name: name, Now: true, WithSnapshots: true}))(r.t)
	return family
}

// wantOrphans checks a list, which want has as NAME:BACKUPS.
func (r *rig) wantOrphans(q *metav1.ListOrphanedBackupsRequest, want string) {
	r.t.Helper()
	var got []string
	for _, o := range must(r.ListOrphans(q))(r.t).GetOrphans() {
		got = append(got, fmt.Sprint(o.GetVolume(), ":", o.GetBackups()))
	}
	if strings.Join(got, " ") != want || q == nil && len(r.Orphans()) != len(got) {
		r.t.Fatalf("orphans %v, and %d for the status, want %q", got, len(r.Orphans()), want)
	}
}

// wantKept checks that the backups of a family are neither listed nor deleted as orphans.
func (r *rig) wantKept(family string) {
	r.t.Helper()
	r.wantOrphans(nil, "")
	r.refused(errorOf(r.DeleteOrphans(r.ctx, repo, []string{family}, "")), apierr.Precondition, "its backups stay")
}

func (r *rig) deleteOrphans(families ...string) {
	r.t.Helper()
	r.ended(must(r.DeleteOrphans(r.ctx, repo, families, ""))(r.t), jobs.Done)
}

func TestOrphansNeedAPermanentDeletion(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		foreign := r.plant(otherCluster, r.now().Add(-time.Hour), "db")
		r.backup("db")
		db := r.named("db")
		family := Family(db)
		r.wantKept(family)

		trash := func(name string) { must(r.cat.Trash.Delete(r.ctx, catalog.DeleteRequest{Name: name}))(t) }
		trash("db")
		r.wantKept(family)
		hidden := "k8s-" + apistate.DeletedSuffix(db.NAA[:])
		must(r.cat.Trash.Undelete(r.ctx, "db", "db", ""))(t)
		r.wantKept(family)
		r.backup("db")
		must(r.cat.Volumes.Rename(r.ctx, "db", hidden))(t)
		r.wantKept(family)
		trash(hidden)
		must(r.cat.Trash.Purge(r.ctx, hidden))(t)

		// Time deletes nothing, and a new volume with the name keeps its own backups.
		r.volume("db")
		successor := idOf(r.backup("db"))
		r.pass(400 * 24 * time.Hour)
		r.failover()
		r.must(r.retain(r.ctx))
		r.wantOrphans(&metav1.ListOrphanedBackupsRequest{Volumes: []string{"db"}}, "db:2")
		r.refused(errorOf(r.DeleteOrphans(r.ctx, repo, []string{family, Family(r.named("db"))}, "")), apierr.Precondition, "exists")
		r.wantOrphans(nil, "db:2")
		r.deleteOrphans(family)
		r.wantOrphans(nil, "")
		if left := slices.Sorted(slices.Values(r.manifests())); !slices.Equal(left, []string{foreign, successor}) {
			t.Errorf("the repository has %v, want %s and %s", left, foreign, successor)
		}
	})
}

func TestOrphanedGroups(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.backup("db")
		group := idOf(r.backup("db", "log"))
		db := r.deleteVolume("db")
		r.wantOrphans(nil, "db:1")
		r.deleteOrphans(db)
		r.wantList("", false, group)
		r.wantOrphans(nil, "")

		r.pass(48 * time.Hour)
		log := r.deleteVolume("log")
		r.wantOrphans(nil, "db:1 log:1")
		r.wantOrphans(&metav1.ListOrphanedBackupsRequest{Volumes: []string{"db"}}, "")
		r.wantOrphans(&metav1.ListOrphanedBackupsRequest{OlderThanSeconds: 24 * 3600}, "")
		r.refused(errorOf(r.DeleteOrphans(r.ctx, repo, []string{db}, "")), apierr.NotFound, "only these volumes")
		r.pass(24 * time.Hour)
		r.wantOrphans(&metav1.ListOrphanedBackupsRequest{OlderThanSeconds: 24 * 3600}, "db:1 log:1")
		r.deleteOrphans(db, log)
		r.wantList("", true)
	})
}

// The age counts from the deletion of the volume, not from its last backup. Without that time, no age selects the volume.
func TestAgeOfOrphans(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.backup("db")
		r.backup("log")
		r.pass(48 * time.Hour)
		r.deleteVolume("db")
		old := *r.SettingsOf(r.deleteVolume("log"))
		old.DeletedUnixMs, old.DeletedBefore, old.DeletedUptime = 0, "", 0 // as the previous release has stored it
		r.must(r.update(r.ctx, func(x *metastore.Tx) error { x.Put(settingsTable, old.Family, old); return nil }))
		r.failover()

		day := &metav1.ListOrphanedBackupsRequest{OlderThanSeconds: 24 * 3600}
		r.wantOrphans(nil, "db:1 log:1")
		r.wantOrphans(day, "")
		r.pass(24 * time.Hour)
		r.wantOrphans(day, "db:1")
		r.pass(-72 * time.Hour)
		r.wantOrphans(day, "")
	})
}

// Restored metadata that lacks a volume, or only knows an earlier deletion of it, proves nothing.
func TestRestoredMetadataOrphansNothing(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.backup("db")
		r.backup("log")
		naa := r.named("db").NAA
		db, log := r.deleteVolume("db"), r.deleteVolume("log")
		restore := r.saveMetadata()

		unknown := Family(r.volume("unknown"))
		r.backup("unknown")
		r.must(r.update(r.ctx, func(x *metastore.Tx) error {
			planned, err := r.cat.Inbound.Plan(snapshots.InboundRestore, []catalog.InboundSpec{{VolumeSpec: catalog.VolumeSpec{Name: "db", Geometry: placement.Geometry{Size: 1 << 30}}, NAA: naa}})
			if err != nil {
				return err
			}
			return r.cat.Inbound.Add(x, planned[0], snapshots.Inbound{})
		}))
		r.wantOrphans(nil, "log:1")
		r.backup("db")

		restore()
		r.wantKept(log)
		r.pass(restoreGrace)
		r.wantOrphans(nil, "log:1")
		r.deleteOrphans(log)
		r.wantKept(db)
		r.wantKept(unknown)
	})
}

func TestBackupOfACopyIsNoOrphan(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		id := idOf(r.backup("db"))
		family := r.deleteVolume("db")
		r.must(r.update(r.ctx, func(x *metastore.Tx) error {
			found := r.list(repo).backups[id].clone()
			found.FromCopy = true
			r.put(x, found)
			return nil
		}))
		r.wantKept(family)
	})
}

func TestOrphanInUseIsKept(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.backup("db")
		id := idOf(r.backup("db"))
		family := r.deleteVolume("db")
		reached, release := r.blocking(func(a *metav1.Assignment) bool { return a.GetSpec().GetVerify() != nil })
		j := must(r.Verify(r.ctx, &metav1.BackupSelector{Id: id}, false, ""))(t)
		reached()
		r.refused(errorOf(r.DeleteOrphans(r.ctx, repo, []string{family}, "")), apierr.Precondition, "in use")
		r.wantOrphans(nil, "db:2")
		release()
		r.ended(j, jobs.Done)
		r.deleteOrphans(family)
	})
}

// A deletion that needs several transactions keeps the newest backup until the end, and a retry completes it.
func TestInterruptedDeletionOfOrphans(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		const backups = 2*changesMax + 10
		r := newRig(t)
		newest := ""
		for n := range backups {
			newest = r.plant(ownCluster, r.now().Add(time.Duration(n-backups)*time.Hour), "db")
		}
		r.ids("", true)
		families := []string{r.deleteVolume("db")}
		attempt := func() context.Context { return metastore.WithRequest(r.ctx, "call") }

		first := &orphanDeletion{Backups: r.Backups, repository: repo, families: families, call: "call", names: map[string]string{}}
		r.must(r.update(attempt(), first.step))
		r.failover()
		if left := r.ids("", false); len(left) != backups-changesMax || left[len(left)-1] != newest {
			t.Fatalf("after the first transaction, these are left: %v", left)
		}
		j := r.ended(must(r.DeleteOrphans(attempt(), repo, families, "call"))(t), jobs.Done)
		if again := must(r.DeleteOrphans(attempt(), repo, families, "call"))(t); again.GetId() != j.GetId() {
			t.Errorf("a retry has started job %d after job %d", again.GetId(), j.GetId())
		}
		if left := r.manifests(); len(left) > 0 {
			t.Errorf("the repository still has %v", left)
		}
	})
}

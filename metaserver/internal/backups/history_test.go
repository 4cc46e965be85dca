package backups

import (
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
)

func (r *rig) latestIn(cluster string) (string, error) {
	found, err := r.Resolve(r.ctx, &metav1.BackupSelector{Id: latest, Volume: "db", Cluster: cluster})
	if err != nil {
		return "", err
	}
	return found[0].GetRef().GetId(), nil
}

// Another cluster has taken the volume over, and this one has the later backup of the abandoned data.
func TestLatestOfTwoHistories(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		theirs := r.plant(otherCluster, r.now().Add(-time.Hour), "db")
		own := idOf(r.backup("db"))
		r.refused(errorOf(r.latestIn("")), apierr.Precondition, "--cluster ID:\n  aaaa (this cluster): last backup db@"+own)
		r.refused(errorOf(r.Verify(r.ctx, &metav1.BackupSelector{Id: latest, Volume: "db"}, false, "")), apierr.Precondition, "bbbb: last backup db@"+theirs)
		for cluster, want := range map[string]string{ownCluster: own, "a": own, otherCluster: theirs} {
			if got := must(r.latestIn(cluster))(t); got != want {
				t.Errorf("the latest backup of cluster %s is %s, want %s", cluster, got, want)
			}
		}
	})
}

func TestHistoriesGoByIdentity(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		own := idOf(r.backup("db"))
		must(r.cat.Volumes.Rename(r.ctx, "db", "renamed"))(t)
		r.volume("db")
		r.plant("cccc", r.now(), "db")
		must(r.cat.Trash.Delete(r.ctx, catalog.DeleteRequest{Name: "db", Now: true}))(t)
		r.wantLatest("db", own) // the other cluster's volume only has the same name
		r.plant(otherCluster, r.now(), "renamed")
		r.refused(errorOf(r.latestIn("")), apierr.Precondition, "bbbb: last backup renamed@")
	})
}

func TestLatestWithUnreadableRepository(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		own := idOf(r.backup("db"))
		r.failing(metav1.FailureKind_FAILURE_KIND_DENIED, func(a *metav1.Assignment) bool { return a.GetSpec().GetScan() != nil })
		r.refused(errorOf(r.latestIn("")), apierr.Precondition, "add --cluster "+ownCluster)
		if got := must(r.latestIn(ownCluster))(t); got != own {
			t.Errorf("got %s, want %s", got, own)
		}
	})
}

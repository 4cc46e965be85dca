package backups

import (
	"testing"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// Release 0.3.0 has marked one backup, and stored nothing about the slices.
func TestMarksOfOldRelease(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		first, second := r.backup("db", "log"), r.backup("db", "log")
		db := Family(r.named("db"))
		r.scrubsFind(idOf(first), idOf(second))
		r.must(r.update(r.ctx, func(x *metastore.Tx) error {
			marked := r.list(repo).backups[idOf(first)].clone()
			marked.member(db).Damage = "found earlier"
			x.Put(backupTable, marked.key(), marked)
			x.Put(familyTable, repo+"/"+db, map[string]any{"repository": repo, "family": db, "damaged_below": "2027", "foreign_damage": true})
			return nil
		}))
		r.failover()
		r.await("the repair", func() bool { return len(r.ids("db", false)) == 3 })
		r.wantDamaged(idOf(first), idOf(second))
		repair := r.assigned(isFinishOf("db"))[2].GetSpec().GetBackup()
		r.wantParent(repair, second, second)
		if !proto.Equal(repair.GetSnapshot(), second.GetSnapshot()) || len(repair.GetBackup().GetGroup()) != 2 || r.assigned(isScrubPlan)[0].GetSpec().GetScrub().GetShare() != 1 {
			t.Error(repair, r.assigned(isScrubPlan))
		}

		// The objects are back, and one clean verification ends the marks of all.
		reached, release := r.blocking(isSlice)
		j := must(r.Verify(r.ctx, &metav1.BackupSelector{Id: idOf(second)}, true, ""))(t)
		reached()
		r.refused(errorOf(r.Delete(r.ctx, &metav1.BackupSelector{Id: idOf(second)}, "")), apierr.Precondition, "in use by verify job")
		release()
		r.ended(j, jobs.Done)
		r.wantDamaged()
	})
}

package jobs

import (
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/level"
)

func TestMoveMeetsBackups(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		listed := make(chan []Listed, 2)
		w.e.Repositories.Hook(RepositoryHooks{Listed: func(string) []Listed { return <-listed }})
		huge, small, later := Listed{"aa", "1", checkSlicesMax * sliceBytes}, Listed{"bb", "2", 1}, Listed{"bb", "3", 1}
		opened := &metav1.WorkResult{RepositoryId: "id-r"}
		move := &metav1.UpdateRepositoryRequest{Name: "r", Access: &metav1.RepositoryAccess{Endpoint: "https://new.test"}}

		// Each part of the list is checked at the new endpoint. A backup finishes meanwhile.
		listed <- []Listed{huge, small}
		listed <- []Listed{huge, small, later}
		changed := w.change(move)
		for _, want := range []string{"1", "2"} {
			a := w.claim("w")
			if refs := a.GetSpec().GetCheckCopy().GetBackups(); len(refs) != 1 || refs[0].GetId() != want || a.GetAccess().GetEndpoint() != "https://new.test" {
				t.Fatalf("the worker got %v", a)
			}
			w.finish("w", a, &metav1.WorkResult{})
		}
		w.finish("w", w.claim("w"), opened)
		w.refused(<-changed, apierr.Precondition, "these backups (1): 3.")

		// A backup starts meanwhile.
		close(listed)
		changed = w.change(move)
		a := w.claim("w")
		w.start("backup", "a")
		w.finish("w", a, opened)
		w.refused(<-changed, apierr.Precondition, "backup cancel")
		w.refused(<-w.change(move), apierr.Precondition, "backup cancel")
		if got := w.e.Repositories.Messages()[0].GetEndpoint(); got == "https://new.test" {
			t.Error("the repository has moved")
		}
	})
}

func TestNoSealedKeyBeforeUpgradeIsFinished(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		rs := w.e.Repositories
		for at, want := range map[level.Level]bool{level.Safeguards - 1: false, level.Safeguards: true} {
			w.e.level = at
			if stored, said := rs.sealedKey(rs.records()[0]) != nil, rs.Messages()[0].GetRecoveryKeyOpens(); stored != want || said != want {
				t.Errorf("at level %d: stored %v, reported %v", at, stored, said)
			}
		}
	})
}

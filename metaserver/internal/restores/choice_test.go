package restores

import (
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

func TestNewStandbyIgnoresBackupOfOldSnapshot(t *testing.T) {
	slow(t)
	variants(t, 2, func(t *testing.T, numbered int) {
		a, b := twoSites(t)
		a.backup("db", "log")
		id, want := a.backup("db", "log")
		a.bucket.setEdit(func(m *metav1.VolumeBackup) bool {
			if numbered == 1 {
				m.Sequence, m.MaybeOlder = 1, true
			} else {
				m.Sequence = 0
				m.TakenUnixMs -= time.Hour.Milliseconds()
			}
			return true
		})
		a.write("db", content{0: "an hour old"})
		a.backup("db", "log")
		b.must(b.create(CreateRequest{}))
		b.until("a backup", func() bool { return b.standby("db").GetApplied() != "" })
		b.until("the standby to catch up", func() bool { s := b.standby("db"); return s.GetNewest() == s.GetApplied() })
		b.promoted(id, want, "db", "log")
	})
}

func TestStandbyFollowsAfterClockWentBack(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		a.bucket.setEdit(func(m *metav1.VolumeBackup) bool { m.TakenUnixMs -= 24 * time.Hour.Milliseconds(); return true })
		a.backup("db")
		a.backup("log")
		b.until("the error", func() bool { return strings.Contains(b.standby("db").GetError(), "ashlar backup create db,log") })
		a.write("db", content{0: "the last write"})
		id, want := a.backup("db", "log")
		b.applied("db", id)
		b.promoted(id, want, "db", "log")
	})
}

func TestSeparateBackupsAreReported(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		a.backup("db")
		a.backup("log")
		b.until("the error", func() bool { return strings.Contains(b.standby("db").GetError(), "ashlar backup create db,log") })
		id, _ := a.backup("db", "log")
		b.applied("db", id)
		b.until("no error", func() bool { return b.standby("db").GetError() == "" })
	})
}

// One copyset or both lack the snapshot to which a promotion has to return. The volume must not become usable with other data.
func TestPromotionWithAbortedRollback(t *testing.T) {
	slow(t)
	variants(t, 2, func(t *testing.T, intact int) {
		a, b := following(t)
		stalled := b.stall(1)
		a.write("db", content{0: "new", 1: "new"})
		id, want := a.backup("db", "log")
		stalled()
		v := b.volume("db")
		for _, c := range v.Content().Map.Copysets()[intact:] {
			b.must(b.data.in(c, v.ID, func(s *stored) error { clear(s.Versions); return nil }))
		}
		b.refused(last(b.promote("db", "log")), "the promotion was interrupted")
		b.untouchable("db", "is a standby volume")
		b.hook.Store(nil)
		b.applied("db", id)
		b.promoted(id, want, "db", "log")
	})
}

// A drill has continued from a backup of the original, and has the newest backup.
func TestNewStandbyDoesNotChooseBetweenClusters(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		a, drill := following(t)
		id := drill.standby("db").GetApplied()
		want := a.images("db", "log")
		drill.promoted(id, want, "db", "log")
		drill.write("db", content{0: "test data"})
		b := newSite(t, a.bucket, "c")
		drill.backup("db") // only the original has backups of both volumes
		b.refused(b.create(CreateRequest{Volumes: []string{"db", "log"}}), "continued from backup "+id+" of cluster "+a.id)
		tested, _ := drill.backup("db", "log")
		b.refused(b.create(CreateRequest{}), "--cluster")
		b.refused(b.create(CreateRequest{Volumes: []string{"db", "log"}}), "--cluster")

		b.must(b.create(CreateRequest{Cluster: drill.id}))
		b.applied("db", tested)
		b.must(b.create(CreateRequest{Cluster: a.id}))
		b.applied("db", id)
		b.promoted(id, want, "db", "log")
	})
}

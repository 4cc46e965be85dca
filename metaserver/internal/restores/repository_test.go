package restores

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
)

// A standby follows a read-only repository, and is tested and promoted, without any attempt to write there.
func TestStandbyOnReadOnlyRepository(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		a, b := twoSites(t)
		b.must(b.active().o.Jobs.Repositories.Remove(t.Context(), "r"))
		b.addRepository(true, true)
		writes := b.uploads.Load()
		first, drill := a.backup("db", "log")
		b.must(b.create(CreateRequest{}))
		b.applied("db", first)
		b.must(last(b.active().Test(t.Context(), []string{"db", "log"}, "-t", "")))
		a.write("db", content{0: "new", 1: ""})
		id, want := a.backup("db", "log")
		b.applied("db", id)
		b.promoted(id, want, "db", "log")
		b.expect(drill, "db-t", "log-t")
		b.refused(last(b.active().o.Backups.Create(t.Context(), backups.CreateRequest{Volumes: []string{"db"}})), "read-only")
		if n := b.uploads.Load() - writes; n != 0 {
			t.Errorf("%d assignments would have written to the repository", n)
		}
	})
}

// prune deletes a backup, and waits until its manifests and its data are gone.
func (s *site) prune(id string) {
	s.must(last(s.active().o.Backups.Delete(s.t.Context(), &metav1.BackupSelector{Id: id}, "")))
	s.until("the prune", func() bool {
		r, err := s.active().scan(s.t.Context(), "r", &metav1.ScanWork{Id: id})
		return err == nil && len(r.GetBackups()) == 0
	})
	s.bucket.mu.Lock()
	defer s.bucket.mu.Unlock()
	for ref := range s.bucket.contents {
		if ref.ID == id {
			delete(s.bucket.contents, ref)
		}
	}
}

// A backup is pruned when a part of it has been applied. None of its data remains, whether the standby is promoted at once, applies
// the next backup, or does so after the backup that it has was pruned too.
func TestBackupPrunedWhileApplied(t *testing.T) {
	slow(t)
	variants(t, 3, func(t *testing.T, i int) {
		a, b := following(t)
		id := b.standby("db").GetApplied()
		want := a.images("db", "log")
		var chunks atomic.Int64
		gone := make(chan struct{})
		b.hook.Store(new(func(ctx context.Context, _ *metav1.RestoreWork) *metav1.WorkFailure {
			if chunks.Add(1) == 1 {
				return nil
			}
			select {
			case <-gone:
			case <-ctx.Done():
			}
			return &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_GONE, Text: "the backup was deleted"}
		}))
		a.write("db", content{0: "pruned", 1: "pruned"})
		pruned, _ := a.backup("db", "log")
		b.until("a half-written volume", func() bool { return chunks.Load() > 1 })
		a.prune(pruned)
		close(gone)
		b.until("the end of the job", func() bool { return b.standby("db").GetJob() == 0 })
		b.hook.Store(nil)
		b.polled()
		if s := b.standby("db"); s.GetApplied() != id || s.GetError() != "" || b.data.read(b.volume("db").ID, 0)[0] != "pruned" {
			t.Fatalf("%v, want backup %s, no error and a half-written volume", s, id)
		}
		if i == 2 {
			a.prune(id)
		}
		if i > 0 {
			a.write("db", content{0: "db", 1: "db", 2: "next"}) // chunk 0 is as in the first backup
			id, want = a.backup("db", "log")
			b.applied("db", id)
			b.until("one snapshot", func() bool { return slices.Equal(b.snapshotNames("db"), []string{"standby-" + id}) })
		}
		b.promoted(id, want, "db", "log")
	})
}

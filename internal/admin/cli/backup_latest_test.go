package cli

import (
	"context"
	"encoding/json"
	"os"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

// emptySnapshot has one block, and no data.
type emptySnapshot struct{ volumeio.Snapshot }

func (emptySnapshot) Size() int64 { return 4096 }

func (emptySnapshot) Changes(context.Context, volumeio.Snapshot, int64, int64, func(volumeio.Range) error) error {
	return nil
}

func TestExtractLatestHasNewestData(t *testing.T) {
	s := newSample(t)
	ctx := t.Context()
	b, err := bucket.Open(bucket.Config{URL: s.path("repository")})
	s.check(err)
	keyText, err := os.ReadFile(s.path("key"))
	s.check(err)
	key, err := repository.ParseKey(keyText)
	s.check(err)
	r, err := repository.Open(ctx, b, repository.Options{Key: key, Pool: repository.NewPool(repository.MemoryDefault)})
	s.check(err)
	const family = "6001405f00000000000000000000dbdb"
	for _, c := range []struct {
		id, latest string
		takenDay   int
		scheduled  bool
	}{
		{"20260210-000000-000000", "20260210-000000-000000", 28, true}, // the clock was ahead
		{"20260211-000000-000000", "20260211-000000-000000", 11, true},
		{"20260212-000000-000000", "20260211-000000-000000", 1, false},
		{"20260214-000000-000000", "20260214-000000-000000", 13, false},
		{"20260215-000000-000000", "20260214-000000-000000", 12, false},
	} {
		spec := repository.BackupSpec{Snapshot: emptySnapshot{}, Backup: repository.Backup{
			Ref: repository.Ref{Cluster: "aaaa0000aaaa0000", Family: family, ID: c.id}, Volume: "db", Size: 4096, LogicalBlock: 512, Scheduled: c.scheduled,
			Taken: time.Date(2026, 2, c.takenDay, 0, 0, 0, 0, time.UTC), Group: []repository.Member{{Volume: "db", Family: family}},
		}}
		plan, err := r.PlanBackup(ctx, spec)
		s.check(err)
		_, err = r.FinishBackup(ctx, spec, plan.State, nil)
		s.check(err)
		out, _ := s.run("", "extract", "db@latest", s.path(c.id), "-o", "json")
		var result extractOut
		s.check(json.Unmarshal([]byte(out), &result))
		if result.ID != c.latest {
			t.Errorf("after backup %s, the latest is %s, want %s", c.id, result.ID, c.latest)
		}
	}
}

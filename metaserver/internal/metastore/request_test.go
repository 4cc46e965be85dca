package metastore

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// attemptOnce makes the change of a call, and returns the call's id.
func attemptOnce(t *testing.T, s *Store, q Request) (string, error) {
	t.Helper()
	ctx, id, end := s.Attempt(t.Context(), q)
	defer end()
	var b Batch
	b.Put("things", id, 1)
	return id, s.Commit(ctx, &b)
}

// TestSharedName: calls with one name take effect once each, and have different ids, also while both are under way.
func TestSharedName(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		c := connect(t)
		name := strings.Repeat("5e", 16)
		s := elect(t, c, "/shared-name", "a")
		_, first, end := s.Attempt(t.Context(), Request{name, "one"})
		if second, err := attemptOnce(t, s, Request{name, "two"}); err != nil || second == first {
			t.Errorf("ids %s and %s: %v", first, second, err)
		}
		end()
		next := elect(t, c, "/shared-name", "b")
		if _, err := attemptOnce(t, next, Request{name, "two"}); !errors.Is(err, ErrAlreadyApplied) {
			t.Errorf("a retry: %v", err)
		}
		if _, err := attemptOnce(t, next, Request{name, "one"}); err != nil {
			t.Errorf("another call: %v", err)
		}
	})
}

// TestRetryAcrossReleases: earlier releases store and compare only names. A retry takes effect once after a failover
// in either direction.
func TestRetryAcrossReleases(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		type oldRecord struct {
			Name string `json:"name"`
			Txn  uint64 `json:"txn"`
		}
		c := connect(t)
		random := strings.Repeat("5e", 16)
		var b Batch
		b.Put(requestTable, requestPlace(0), oldRecord{"served-by-old", 1})
		if err := elect(t, c, "/releases", "old").Commit(t.Context(), &b); err != nil {
			t.Fatal(err)
		}
		s := elect(t, c, "/releases", "new")
		if id, err := attemptOnce(t, s, Request{"served-by-old", "digest"}); !errors.Is(err, ErrAlreadyApplied) || id != "served-by-old" {
			t.Errorf("a retry at the new release has the id %s: %v", id, err)
		}
		if id, err := attemptOnce(t, s, Request{random, "digest"}); err != nil || id != random {
			t.Errorf("a call of the command line has the id %s: %v", id, err)
		}
		known := map[string]bool{}
		if err := LoadAll(t.Context(), s, requestTable, func(_ string, r *oldRecord) error { known[r.Name] = true; return nil }); err != nil || !known[random] {
			t.Errorf("an earlier release finds %v: %v", known, err)
		}
		s.requests.loaded = time.Now().Add(-bareNameLife)
		if _, err := attemptOnce(t, s, Request{"served-by-old", "digest"}); err != nil {
			t.Errorf("long after the failover the name is still taken: %v", err)
		}
	})
}

// TestNoteIgnoresName: a read is in the audit log although a change has used its request name.
func TestNoteIgnoresName(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		s := elect(t, connect(t), "/noted", "a")
		for range 2 {
			if err := s.Audit.Note(WithEntry(WithRequest(t.Context(), "once"), &Entry{})); err != nil {
				t.Fatal(err)
			}
		}
		if got := entries(t, s, 0); len(got) != 2 {
			t.Errorf("entries: %v", got)
		}
	})
}

package metastore

import (
	"errors"
	"strings"
	"testing"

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

// TestIDOfRandomName: the previous release must find the same id in the records when it serves a retry.
func TestIDOfRandomName(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		random := strings.Repeat("5e", 16)
		if id, err := attemptOnce(t, elect(t, connect(t), "/random", "a"), Request{random, "digest"}); err != nil || id != random {
			t.Errorf("a call of the command line has the id %s: %v", id, err)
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

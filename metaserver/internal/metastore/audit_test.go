package metastore

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

func entries(t *testing.T, s *Store, below uint64) (out []uint64) {
	t.Helper()
	if err := s.Audit.Each(t.Context(), below, func(e *Entry) bool { out = append(out, e.Number); return true }); err != nil {
		t.Fatal(err)
	}
	return out
}

// TestAuditWithChange: a call's first change and its entry are one transaction, and the next term counts on.
func TestAuditWithChange(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		c := connect(t)
		s := elect(t, c, "/audited", "a")
		ctx := WithEntry(t.Context(), &Entry{})
		commit := func(key string, v any) error {
			var b Batch
			b.Put("things", key, v)
			return s.Commit(ctx, &b)
		}
		if err := commit("large", strings.Repeat("x", RequestMax)); err == nil || len(entries(t, s, 0)) > 0 {
			t.Fatalf("a change that etcd refuses: %v, entries %v", err, entries(t, s, 0))
		}
		if err := errors.Join(commit("first", 1), commit("second", 2)); err != nil {
			t.Fatal(err)
		}
		revision := func(key string) int64 {
			r, err := c.Get(t.Context(), s.key(key))
			if err != nil || len(r.Kvs) != 1 {
				t.Fatal(key, err)
			}
			return r.Kvs[0].ModRevision
		}
		if revision("things/first") != revision("audit/"+entryKey(1)) {
			t.Error("the change and its entry are two transactions")
		}
		next := elect(t, c, "/audited", "b")
		if err := next.Audit.Note(WithEntry(t.Context(), &Entry{})); err != nil || !slices.Equal(entries(t, next, 0), []uint64{2, 1}) {
			t.Errorf("%v, %v", entries(t, next, 0), err)
		}
	})
}

// TestAuditBounds: entries go by their age only, and pages leave none out.
func TestAuditBounds(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		const old, all = BatchMax + 10, pageRecords + 20
		s := elect(t, connect(t), "/bounded", "a")
		now := time.Now()
		note := func(uptime time.Duration) {
			s.Uptime.AtLeast(uptime)
			if err := s.Audit.Note(WithEntry(t.Context(), &Entry{TimeUnixMs: now.UnixMilli()})); err != nil {
				t.Fatal(err)
			}
		}
		for n := range all {
			note(time.Duration(n) * time.Minute)
		}
		if err := s.Audit.Expire(t.Context(), now.Add(10*auditLife)); err != nil || len(entries(t, s, 0)) != all {
			t.Errorf("after a jump of the clock: %v, %v", entries(t, s, 0), err)
		}
		s.Uptime.AtLeast(auditLife + old*time.Minute - time.Second)
		if got := entries(t, s, all); len(got) != all-1 || got[0] != all-1 || got[all-2] != 1 {
			t.Errorf("below the last one: %v", got)
		}
		if err := s.Audit.Expire(t.Context(), now); err != nil || len(entries(t, s, 0)) != all-old {
			t.Errorf("after 90 days: %v, %v", entries(t, s, 0), err)
		}
		s.Audit.last.Store(100_000 + old)
		note(0)
		if got := entries(t, s, 0); slices.Min(got) != old+1 || len(got) != all-old+1 {
			t.Errorf("after 100,000 entries the oldest of %d is %d", len(got), slices.Min(got))
		}
	})
}

// TestLimitAudit: a limited view has the newest entries that fit, and all other records.
func TestLimitAudit(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		s := elect(t, connect(t), "/limited", "a")
		for range 5 {
			if err := s.Audit.Note(WithEntry(t.Context(), &Entry{})); err != nil {
				t.Fatal(err)
			}
		}
		for bytes, first := range map[int64]uint64{0: 6, 2 * entryOverhead: 4, 3*entryOverhead - 1: 4, 5 * entryOverhead: 1} {
			v, err := s.View(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			var got, want []string
			for n := first; n <= 5; n++ {
				want = append(want, "audit/"+entryKey(n))
			}
			want = append(want, "election/a", "ids/audit")
			collect := func(table, key string, _ []byte) error {
				got = append(got, table+"/"+key)
				return nil
			}
			err = errors.Join(v.LimitAudit(t.Context(), bytes), v.Each(t.Context(), func(string) bool { return true }, collect))
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("%d bytes: %v, want %v: %v", bytes, got, want, err)
			}
		}
	})
}

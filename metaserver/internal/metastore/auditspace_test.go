package metastore

import (
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// TestAuditSpace: the next term counts the same space, and expiry frees it. Each entry is in the log of the daemon.
func TestAuditSpace(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		c := connect(t)
		now := time.Now()
		s := elect(t, c, "/space", "a")
		core, logged := observer.New(zap.InfoLevel)
		s.o.Log = zap.New(core)
		s.Audit.space.reset(10_000)
		note := func(s *Store) error {
			e := &Entry{TimeUnixMs: now.UnixMilli(), Caller: "user olga", Request: strings.Repeat("x", 800), Limited: true}
			return s.Audit.Note(WithEntry(t.Context(), e))
		}
		for n := range 6 {
			if err := note(s); (err == nil) != (n < 5) {
				t.Fatalf("entry %d: %v", n, err)
			}
		}
		if n := logged.FilterField(zap.String("caller", "user olga")).Len(); n != 5 {
			t.Errorf("the log of the daemon has %d of 5 entries", n)
		}
		next := elect(t, c, "/space", "b")
		next.Audit.space.reset(10_000)
		if err := next.Audit.Expire(t.Context(), now); err != nil || next.Audit.Usage() != s.Audit.Usage() || !apierr.Is(note(next), apierr.Exhausted) {
			t.Errorf("the next term counts %+v, want %+v: %v", next.Audit.Usage(), s.Audit.Usage(), err)
		}
		next.Uptime.AtLeast(auditLife + time.Hour)
		if err := next.Audit.Expire(t.Context(), now); err != nil || next.Audit.Usage().Total != 0 || note(next) != nil {
			t.Errorf("after 90 days: %+v, %v", next.Audit.Usage(), err)
		}
	})
}

// TestAuditThrottle: the limit of sign-ins is per user, and ends with its hour.
func TestAuditThrottle(t *testing.T) {
	var s auditSpace
	s.reset(DefaultAuditMax)
	now := time.Now()
	e := &Entry{Caller: "user victor", Throttled: true}
	for range throttledMax {
		if err := s.admit(e, now); err != nil {
			t.Fatal(err)
		}
		s.stored(e)
	}
	if s.admit(e, now) == nil || s.admit(&Entry{Caller: "user anna", Throttled: true}, now) != nil || s.admit(e, now.Add(throttleWindow)) != nil {
		t.Error("the limit does not hold, holds for another user, or does not end")
	}
}

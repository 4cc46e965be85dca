package portal

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
)

// TestTakeovers: only repeated takeovers of one session between different addresses are a conflict, and it expires.
func TestTakeovers(t *testing.T) {
	var table takeovers
	now := time.Now()
	note := func(target, of, by string) {
		table.note(&login.Result{InitiatorName: "iqn.h", TargetName: target}, of, by, now)
	}
	want := func(when string, conflicts ...Conflict) {
		t.Helper()
		if got := table.conflicts(now); !slices.Equal(got, conflicts) {
			t.Errorf("%s: %v", when, got)
		}
	}
	for range 10 {
		note("t0", "a", "a")
	}
	want("a host that logs in again")
	for _, addresses := range [][2]string{{"a", "b"}, {"b", "a"}} {
		for i := range 2 * takenOverMax {
			note(fmt.Sprint("t", i), addresses[0], addresses[1])
		}
	}
	want("a host with many targets that moves and comes back")
	if len(table.sessions) > takenOverMax {
		t.Errorf("%d sessions are remembered", len(table.sessions))
	}
	note("t0", "a", "b")
	note("t1", "a", "b")
	now = now.Add(takeoverFor)
	want("two hosts", Conflict{"iqn.h", [2]string{"a", "b"}})
	now = now.Add(time.Second)
	want("after the end")
	note("t0", "b", "a")
	want("a single takeover later")
}

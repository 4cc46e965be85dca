package inventory

import (
	"fmt"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// loggedIn reports a session of "host" at a gateway of this release.
func (v *bench) loggedIn(gateway uint64, responds bool) {
	v.Paths.Report(gateway, []*metav1.Session{{Initiator: "host", Target: "db", AccessState: apistate.AccessNonOptimized, Unresponsive: !responds}}, nil)
}

// during checks the sequence of the candidates of "host" for some seconds.
func (v *bench) during(seconds time.Duration, what, want string) {
	v.t.Helper()
	var seen []string
	for began := time.Now(); time.Since(began) < seconds*time.Second; time.Sleep(stepEvery) {
		v.Paths.updateCandidates()
		now := "none"
		for _, c := range v.Paths.Candidates() {
			if len(c.Gateways) > 0 {
				now = fmt.Sprint(c.Gateways)
			}
		}
		if len(seen) == 0 || seen[len(seen)-1] != now {
			seen = append(seen, now)
		}
	}
	v.is(what, seen, want)
}

func TestCandidates(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		v.loggedIn(1, true)
		v.during(2, "between two logins", "[none]")
		v.loggedIn(2, true)
		v.during(2, "after them", "[none [1 2]]")
		v.sessions(2)
		v.during(2, "during a new login", "[[1 2]]")
		v.loggedIn(2, true)
		v.during(20, "after it", "[[1 2]]")

		v.loggedIn(2, false)
		v.during(4, "with a path that does not respond", "[[1 2] [1]]")
		for range 3 {
			v.loggedIn(2, true)
			v.during(9, "while it comes", "[[1]]")
			v.loggedIn(2, false)
			v.during(5, "and goes", "[[1]]")
		}
		v.loggedIn(1, false)
		v.during(20, "without a working path", "[[1]]")
		v.failover()
		v.during(20, "in the next term, before any report", "[[1]]")
		v.loggedIn(1, true)
		v.loggedIn(2, true)
		v.during(14, "when both work", "[[1] [1 2]]")

		v.gateways[1] = false
		v.during(1, "with a gateway that is down", "[[2]]")
		v.gateways[1] = true
		v.during(20, "before its first report", "[[2]]")
		v.loggedIn(1, true)
		v.sessions(2)
		v.during(4, "when the only path is new", "[[2] [1]]")
		v.sessions(1)
		v.during(4, "after the last logout", "[[1] none]")
		v.is("the entries that remain", len(v.Paths.mu.candidates), "0")
	})
}

// A gateway that has sent a host away is no candidate when the host logs in there again, but it still is a path.
func TestAvoidedPath(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		v.loggedIn(1, true)
		v.loggedIn(2, true)
		v.during(4, "at first", "[none [1 2]]")
		v.Paths.Report(1, []*metav1.Session{{Initiator: "host", Target: "db", AccessState: apistate.AccessNonOptimized, Avoided: true}}, nil)
		v.during(20, "while it is avoided", "[[1 2] [2]]")
		v.is("the other path is the last", v.Paths.Lost(2)[0].Last, "false")
		v.loggedIn(1, true)
		v.during(14, "afterwards", "[[2] [1 2]]")
	})
}

// A metaserver that hears only the gateway on its own machine does not take a logout there for the end of all paths.
func TestCutOffMetaserverKeepsCandidates(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		v.gateways[3] = true
		for g := range uint64(3) {
			v.loggedIn(g+1, true)
		}
		v.during(4, "at first", "[none [1 2 3]]")
		v.gateways[2], v.gateways[3] = false, false
		v.sessions(1)
		v.failover()
		v.gateways[2], v.gateways[3] = true, true
		v.during(1, "in the next term", "[[2 3]]")
	})
}

package scenario

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// pathHost is a host that learns the states of its paths only after a unit attention, as Windows and ESXi do.
type pathHost struct {
	w    *watched
	name string
	// sessions and optimized are indexed by the number of the gateway. optimized is the gateway that the session has last
	// reported as optimized.
	sessions  map[int]*initiator.Session
	optimized map[int]int
}

// newPathHost returns a host that ranks the gateways in the given order.
func (w *watched) newPathHost(order ...uint64) *pathHost {
	for i := 0; ; i++ {
		name := fmt.Sprint(hostName, i)
		if slices.IsSortedFunc(order, func(a, b uint64) int { return cmp.Compare(iscsiname.Rank(name, b), iscsiname.Rank(name, a)) }) {
			w.Must("ashlar target allow %s --no-chap --initiator %s", dbTarget, name)
			return &pathHost{w, name, map[int]*initiator.Session{}, map[int]int{}}
		}
	}
}

func (h *pathHost) logIn(gateway int) {
	t := h.w.t
	t.Helper()
	s, err := initiator.Dial(t.Context(), initiator.Config{Portal: h.w.Gateways[gateway-1].Address, Target: dbTarget, Name: h.name, ReportAccess: true})
	must(t, err)
	t.Cleanup(s.Close)
	h.sessions[gateway] = s
	h.readStates(gateway)
}

func (h *pathHost) logOut(gateway int) {
	h.sessions[gateway].Logout(h.w.t.Context())
	delete(h.sessions, gateway)
}

func (h *pathHost) readStates(gateway int) {
	t := h.w.t
	t.Helper()
	must(t, h.sessions[gateway].Ready(t.Context()))
	data, err := command(t, h.sessions[gateway], 256, 0xa3, 0x0a, 0, 0, 0, 0, 0, 0, 1, 0)
	must(t, err)
	for group := range slices.Chunk(data[4:], 12) {
		if group[0] == 0 {
			h.optimized[gateway] = int(group[3])
		}
	}
}

// follows uses all paths for a while. Each must report exactly the given sequence of optimized gateways.
func (h *pathHost) follows(when string, want ...int) {
	t := h.w.t
	t.Helper()
	seen := map[int][]int{}
	for began := time.Now(); time.Since(began) < 25*time.Second; time.Sleep(200 * time.Millisecond) {
		for gateway, s := range h.sessions {
			seen[gateway] = append(seen[gateway], h.optimized[gateway])
			_, err := command(t, s, 0)
			if initiator.AccessChanged(err) {
				h.readStates(gateway)
			} else {
				must(t, err)
			}
		}
	}
	for gateway := range h.sessions {
		if got := slices.Compact(seen[gateway]); !slices.Equal(got, want) {
			t.Fatalf("%s: gateway %d has reported the gateways %v as optimized, want %v", when, gateway, got, want)
		}
	}
}

// TestOptimizedPath: a host's optimized path is one that it has, and changes only once for each cause.
func TestOptimizedPath(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		w.Must("add gateway machine-3")
		h := w.newPathHost(4, 3, 2, 1)
		for gateway := 1; gateway <= 3; gateway++ {
			h.logIn(gateway)
			time.Sleep(700 * time.Millisecond)
		}
		h.follows("after logins at all gateways", 3)

		w.Must("add gateway machine-1")
		h.follows("with a new gateway", 3)
		w.prints("ashlar session list", "^gateway-3 .* optimized +up$")
		w.Must("kill active")
		h.follows("after a failover", 3)
		w.Must("start meta-1 meta-2")

		h.logIn(4)
		h.follows("after a login at the new gateway", 3, 4)
		h.logOut(4)
		h.follows("after a logout", 4, 3)

		delete(h.sessions, 3)
		w.Must("kill gateway-3")
		h.follows("without its gateway", 3, 2)
		w.Must("kill active")
		h.follows("when a new metaserver assumes that all gateways are up", 2)
		w.Must("start gateway-3")
		h.follows("before it has logged in again", 2)
		h.logIn(3)
		h.follows("when it has", 2, 3)

		delete(h.sessions, 3)
		w.Must("cut-hosts gateway-3")
		h.follows("with a session that does not respond", 3, 2)

		w.Must("kill meta-1 meta-2")
		h.logOut(2)
		h.logIn(2)
		h.follows("without a metaserver", 2)
		w.Must("start meta-1")
		h.follows("when a metaserver is back", 2)

		h.logOut(1)
		h.follows("with one path", 2)
		if out := w.Must("ashlar session list --initiator %s -o json", h.name); strings.Count(out, `"access_state": "optimized"`) != 1 {
			t.Errorf("the sessions are %s", out)
		}
	})
}

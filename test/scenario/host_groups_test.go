package scenario

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/portgroups"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// listedGroups returns the target port groups that a path reports.
func (h *pathHost) listedGroups(gateway int) (groups []int) {
	t := h.w.t
	t.Helper()
	for range 5 { // clears the unit attentions
		_, _ = command(t, h.sessions[gateway], 0)
	}
	data, err := command(t, h.sessions[gateway], 1024, 0xa3, 0x0a, 0, 0, 0, 0, 0, 0, 4, 0)
	must(t, err)
	for group := range slices.Chunk(data[4:], 12) {
		groups = append(groups, int(group[3]))
	}
	return groups
}

// TestPortGroupsOfLargeCluster: each path of a host lists the groups of all its paths, also of those that are down, but not
// every gateway.
func TestPortGroupsOfLargeCluster(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		for len(w.Gateways) < portgroups.Fixed+4 {
			w.Must("add gateway machine-3")
		}
		w.Must("wait healthy")
		h := w.newPathHost()
		h.logIn(1)
		var paths []int // gateways that only the metaserver can add to the list
		fixed := h.listedGroups(1)
		for gateway := 2; len(paths) < 2; gateway++ {
			if !slices.Contains(fixed, gateway) {
				paths = append(paths, gateway)
				h.logIn(gateway)
			}
		}
		want := slices.Sorted(slices.Values(slices.Concat(fixed, paths)))
		check := func(when string, after time.Duration) {
			t.Helper()
			time.Sleep(after)
			for gateway := range h.sessions {
				if got := h.listedGroups(gateway); !slices.Equal(got, want) {
					t.Fatalf("%s: gateway %d lists %v, want %v", when, gateway, got, want)
				}
			}
		}
		check("after the logins", 3*time.Second)

		delete(h.sessions, paths[0])
		w.Must("kill gateway-%d", paths[0])
		check("without one of its gateways", 20*time.Second)
		w.Must("kill active")
		check("after a failover", 20*time.Second)
		w.Must("kill meta-1 meta-2")
		h.logOut(1)
		h.logIn(1)
		check("without a metaserver", 20*time.Second)
	})
}

// TestNewSecret: a host is named from the change of its secret until all its sessions have the new one.
func TestNewSecret(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		const first, second = "the-first-secret", "the-other-secret"
		w.Must("cat > $DIR/first\n%s", first)
		w.Must("cat > $DIR/second\n%s", second)
		allow := func(flags string) string {
			return w.Must("ashlar target allow %s --host hv1=%s --chap-user u %s 2>&1", dbTarget, hostName, flags)
		}
		var sessions [2]*initiator.Session
		logIn := func(path int, secret string) {
			if sessions[path] != nil {
				sessions[path].Logout(t.Context())
			}
			s, err := initiator.Dial(t.Context(), initiator.Config{
				Portal: w.Gateways[path].Address, Target: dbTarget, Name: hostName, ChapUser: "u", ChapSecret: secret,
			})
			must(t, err)
			t.Cleanup(s.Close)
			sessions[path] = s
			time.Sleep(5 * time.Second)
		}
		allow("--chap-secret-file $DIR/first")
		logIn(0, first)
		logIn(1, first)
		allow("--chap-secret-file $DIR/second --chap-old-secret-file $DIR/first")
		time.Sleep(5 * time.Second)
		w.alarms()

		says(t, allow("--chap-secret-file $DIR/second"), "If this CHAP secret is new to hv1, run its script now")
		script := "ashlar target script " + dbTarget + " --system SYSTEM --dir scripts"
		says(t, w.alarms("login-refused"), "Host hv1 has access to target "+dbTarget, "the CHAP secret has changed", script)
		shown := w.Must("ashlar target show %s 2>&1", dbTarget)
		says(t, shown, "Old secret:", "The CHAP secret of hv1 has changed", script)
		if strings.Contains(shown+w.Must("ashlar session list -o json")+w.Must("ashlar target show %s -o json", dbTarget), "-secret") {
			t.Error("the output has a secret")
		}

		logIn(0, second)
		w.Must("kill active")
		time.Sleep(20 * time.Second)
		w.Must("start meta-1 meta-2")
		w.alarms("login-refused")
		w.prints("ashlar session list", " gateway-2 .* old secret$")
		logIn(1, second)
		w.alarms()
	})
}

// TestIdentityIsKept: no operation on a volume changes what identifies it to hosts.
func TestIdentityIsKept(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		identity := func() (text string) {
			s := w.logIn(w.Gateways[0].Address)
			defer s.Logout(t.Context())
			for _, page := range [][2]byte{{0, 0}, {1, 0x80}, {1, 0x83}} {
				data, err := command(t, s, 512, 0x12, page[0], page[1], 2, 0)
				must(t, err)
				text += fmt.Sprintf("%q\n", data)
			}
			return text
		}
		const product = "ASHLAR  VOLUME          "
		want := identity()
		says(t, want, product)
		for _, steps := range [][]string{
			{"volume snapshot create db --name s", "volume rollback db --to s --attached", "volume flatten db --wait"},
			{"volume move db --wait"},
			{"target unmap --yes " + dbTarget + " --lun 0", "volume delete db --with-snapshots", "volume undelete db", "target map " + dbTarget + " db --lun 0"},
		} {
			for _, step := range steps {
				w.Must("wait 20s ashlar %s", step)
			}
			if got := identity(); got != want {
				t.Fatalf("after %q, the identity is\n%swant\n%s", steps, got, want)
			}
		}
	})
}

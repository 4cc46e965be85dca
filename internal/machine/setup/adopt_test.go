package setup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// wantBlocker fails unless got contains want, or both are empty.
func wantBlocker(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) || want == "" && got != "" {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestChunkserverWaitsForTheOtherReplicas(t *testing.T) {
	commits := map[uint64]uint64{}
	third := &metav1.Peer{Chunkserver: 3, Match: 40}
	c := &metav1.Copyset{Id: 7, Commit: 100, Peers: []*metav1.Peer{
		{Chunkserver: 1, Up: true, Match: 100}, {Chunkserver: 2, Up: true, Match: 100}, third, {Chunkserver: 4, Role: metav1.PeerRole_PEER_ROLE_LEARNER},
	}}
	blocker := func(disk uint64) string { return lagging([]*metav1.Copyset{c}, []uint64{disk}, commits) }
	wantBlocker(t, blocker(9), "")
	wantBlocker(t, blocker(1), "no quorum")
	c.Quorum = true
	wantBlocker(t, blocker(1), "chunkserver 3 is down")
	third.Up = true
	wantBlocker(t, blocker(1), "on chunkserver 3 is catching up")
	c.Commit, third.Match = 150, 100
	wantBlocker(t, blocker(1), "")
}

func TestStoppedDaemonStillCountsAsUp(t *testing.T) {
	status := func(chunkserver, gateway int64) *metav1.ClusterStatusReply {
		return &metav1.ClusterStatusReply{
			Chunkservers: []*metav1.Chunkserver{{Id: 1, LastHeartbeatUnixMs: chunkserver}, {Id: 2, State: metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN}},
			Gateways:     []*metav1.Gateway{{Id: 1, Name: "g", Up: true, LastHeartbeatUnixMs: gateway}, {Id: 2}},
		}
	}
	wantBlocker(t, outdated(status(1, 1), status(1, 2)), "chunkserver 1")
	wantBlocker(t, outdated(status(1, 1), status(2, 1)), "gateway g")
	wantBlocker(t, outdated(status(1, 1), status(0, 0)), "chunkserver 1") // after a metaserver failover
	wantBlocker(t, outdated(status(1, 1), status(2, 2)), "")
}

func TestGatewayWaitsForASecondPath(t *testing.T) {
	b := &metav1.Gateway{Name: "b", Up: true, LastHeartbeatUnixMs: 100_000}
	gateways := []*metav1.Gateway{{Name: "a", Up: true, Sessions: 1}, b}
	own := &metav1.Session{Gateway: "a", Initiator: "h", Target: "t"}
	discovery := &metav1.Session{Gateway: "a", Initiator: "x"}
	blocker := func(sessions ...*metav1.Session) string { return lastPath(sessions, gateways, "a") }
	const single = "the host h has no second path to t"
	wantBlocker(t, blocker(), "has not reported its sessions")
	wantBlocker(t, blocker(discovery), "")
	wantBlocker(t, blocker(own, own), single)
	wantBlocker(t, blocker(own, &metav1.Session{Gateway: "b", Initiator: "other", Target: "t"}), single)
	wantBlocker(t, blocker(own, &metav1.Session{Gateway: "b", Initiator: "h", Target: "other"}), single)
	wantBlocker(t, blocker(own, &metav1.Session{Gateway: "b", Initiator: "h", Target: "t", SinceUnixMs: 99_000}), single)
	second := &metav1.Session{Gateway: "b", Initiator: "h", Target: "t", SinceUnixMs: 50_000}
	wantBlocker(t, blocker(own, second), "")
	b.CutOff = true
	wantBlocker(t, blocker(own, second), single)
}

func TestRoleOfAConfigurationFile(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct{ prefix, name, text, want string }{
		{"", "a.yaml", "zone: z\n", "the chunkserver of"},
		{"", "a.yaml", "portals: [10.0.0.1:3260]\n", "the gateway of"},
		{"", "metaserver-1.yaml", "listen: 10.0.0.1:7400\n", "the metaserver of"},
		{"", "a.yaml", "listen: 10.0.0.1:7400\n", "cannot tell which kind"},
		{"etcd=", "a.yaml", "listen: 10.0.0.1:2379\n", "the etcd of"},
		{"", "gateway.yaml", "zone: z\n", `gateway.yaml:1: unknown key "zone"`},
	} {
		file := filepath.Join(dir, c.name)
		if err := os.WriteFile(file, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		d, err := daemonOfFile(c.prefix + file)
		got := fmt.Sprint(err)
		if err == nil {
			got = d.String()
		}
		wantBlocker(t, got, c.want)
	}
}

func TestDaemonsThatOneServiceCannotRun(t *testing.T) {
	byHand := func(r daemon.Role, uid int, identity string) *handStarted {
		d := &handStarted{role: r, cfg: r.Config(), owner: Owner{UID: uid}, file: "f"}
		d.cfg.Base().IdentityDir = identity
		return d
	}
	disk := byHand(daemon.Chunkserver, 7, "/i")
	for want, found := range map[string][]*handStarted{
		"<nil>":             {disk, disk, byHand(daemon.Gateway, 7, "")},
		"no daemon":         nil,
		"the only daemon":   {byHand(daemon.Etcd, 7, "")},
		"can run one":       {byHand(daemon.Gateway, 7, ""), byHand(daemon.Gateway, 7, "")},
		"has one user":      {disk, byHand(daemon.Gateway, 0, "")},
		"different values ": {disk, byHand(daemon.Gateway, 7, "/j")},
	} {
		wantBlocker(t, fmt.Sprint(checkTogether(found)), want)
	}
}

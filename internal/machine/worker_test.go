package machine

import (
	"net"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

func TestWorkerPorts(t *testing.T) {
	for text, want := range map[string][]string{
		"":                                  {"10.0.0.1:7470", "10.0.0.1:7475"},
		"roles: [worker]":                   {"10.0.0.1:7470", "10.0.0.1:7475"},
		"roles: [gateway, chunkserver]":     nil,
		"overrides: {worker: {listen: ''}}": {"10.0.0.1:7475"},

		"portals: [':7470', ':7471']\noverrides: {console: {listen: ':7475'}}": {"10.0.0.1:7472", "10.0.0.1:7476"},
		"portals: [':7470', ':7471', ':7472', ':7473', ':7474']":               {"10.0.0.1:7475", "10.0.0.1:7476"},
	} {
		var got []string
		for _, p := range mustParse(t, minimal+text).Ports() {
			if p.Daemon == roleWorker {
				got = append(got, p.Address)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: the worker has %v, want %v", text, got, want)
		}
	}
}

func TestAdoptWorker(t *testing.T) {
	byHand := daemon.Worker.Config().(*daemon.WorkerConfig)
	byHand.Name = "w"
	byHand.Bandwidth = 1 << 20
	c := mustParse(t, minimal)
	check(t, c.Adopt([]daemon.Config{byHand}))
	check(t, c.Validate())
	got := generated(t, c, roleWorker).(*daemon.WorkerConfig)
	if !slices.Equal(c.Roles, []string{"worker"}) || got.Name != "w" || got.Bandwidth != 1<<20 || got.Listen != byHand.Listen {
		t.Errorf("roles %v, worker %+v", c.Roles, got)
	}
}

// TestWorkerOnlyMachine: the worker starts although its port is taken, and a shutdown stops it with the gateways.
func TestWorkerOnlyMachine(t *testing.T) {
	r := newRig(t, "worker")
	l, err := net.Listen("tcp", r.cfg.HostPort(PortWorker))
	check(t, err)
	defer l.Close()
	cluster := r.serveCluster()
	r.save()
	r.start(hangGuard)
	r.awaitReady()
	r.takeEvents()
	r.expect(r.outcome(cluster, stopOrderOf("a", "", "gateway")), "")
	check(t, r.cmd.Wait())
	if got := r.takeEvents(); got != "stop worker, exit worker" {
		t.Errorf("events: %s", got)
	}
}

package scenario

import (
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// threeMachines has a metaserver, a disk and a gateway on each machine.
const threeMachines = "small metaservers=3 gateways=3 workers=0"

// inbox receives a cluster's notifications.
type inbox struct {
	mu sync.Mutex
	// states and texts are those of the messages about no-metaserver.
	states, texts []string
	heartbeats    int
}

func (in *inbox) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	var body struct {
		Kind, Text string
		Alarms     []struct{ Alarm, State string }
	}
	_ = json.NewDecoder(r.Body).Decode(&body) // a malformed message is missed
	in.mu.Lock()
	defer in.mu.Unlock()
	if body.Kind == "heartbeat" {
		in.heartbeats++
	}
	for _, a := range body.Alarms {
		if a.Alarm == "no-metaserver" {
			in.states = append(in.states, a.State)
			in.texts = append(in.texts, body.Text)
		}
	}
}

// received returns the states and the texts so far, and the number of heartbeats.
func (in *inbox) received() (states, texts string, heartbeats int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	return strings.Join(in.states, " "), strings.Join(in.texts, "\n"), in.heartbeats
}

// watchedRack starts a cluster with the volume payroll and two channels, which are in each metaserver's backup.
func watchedRack(t *testing.T, settings string) (*rack, *inbox) {
	t.Helper()
	r := newRack(t, settings)
	in := &inbox{}
	listener, err := network.Listen("10.0.0.99:80")
	must(t, err)
	server := &http.Server{Handler: in, ReadHeaderTimeout: time.Minute}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	r.run("cluster notify add hook --webhook http://10.0.0.99/secret")
	r.run("cluster notify add pulse --webhook http://10.0.0.99/pulse --heartbeat 1m")
	r.CreateVolume("payroll", 64*mib)
	r.script.Must("write payroll first")
	time.Sleep(30 * time.Second)
	return r, in
}

// expect waits until the notifications have the given states, and checks that no other follows.
func (in *inbox) expect(r *rack, want string) {
	r.t.Helper()
	r.await("the notifications "+want, func() bool {
		states, _, _ := in.received()
		return len(states) >= len(want)
	})
	time.Sleep(45 * time.Second)
	if states, texts, _ := in.received(); states != want {
		r.t.Fatalf("the notifications are %q, want %q:\n%s", states, want, texts)
	}
}

// outageStatus waits until the status fails with a text. It checks that this takes only seconds, and returns the error.
func (r *rack) outageStatus(flags, text string) string {
	r.t.Helper()
	var got string
	r.await("the status "+text, func() bool {
		result := r.try("status " + flags)
		got = result.Stderr
		return result.Err != nil && strings.Contains(got, text)
	})
	began := time.Now()
	r.refused("cluster status "+flags, text)
	if took := time.Since(began); took > 5*time.Second {
		r.t.Errorf("the status took %v", took)
	}
	return got
}

func saysNot(t *testing.T, out string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if strings.Contains(out, text) {
			t.Errorf("%q is in: %s", text, out)
		}
	}
}

// TestTwoOfThreeDown: the survivor's commands, its console and one notification show the same incident.
//
//nolint:bodyclose // ask has closed it
func TestTwoOfThreeDown(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const down, impact = "machine-2 and machine-3 do not respond", "I/O has stopped for all volumes"
		r, in := watchedRack(t, threeMachines)
		token := strings.TrimSpace(r.run("user create anna --role admin"))
		d := r.startConsole(consoleAddress)
		cookie := d.signIn("do=token&token=" + url.QueryEscape(token))
		r.script.Must("power-off machine-2 machine-3")
		r.script.Must("stop etcd")

		out := r.outageStatus("", impact)
		says(t, out, down, "payroll", "Start machine-2 and machine-3")
		saysNot(t, out, "I/O continues")
		_, _, heartbeats := in.received()
		r.refused("volume list", down, impact, "Run ashlar status")
		if check := r.try("status --check"); !strings.HasPrefix(check.Stdout, "CRITICAL: ") || !strings.Contains(check.Output, "exit status 2") {
			t.Errorf("the check prints: %s", check.Output)
		}
		if result := r.try("status -o json"); result.Stdout != "" || !strings.Contains(result.Output, "exit status 1") {
			t.Errorf("a script gets: %s", result.Output)
		}

		r.await("the incident in the console", func() bool { return strings.Contains(d.page("/sign-in"), impact) })
		d.ask("/sign-in", "", 503, down)
		d.ask("/sign-in", "do=password&user=anna&password=a+long+password", 503, impact)
		d.ask("/volumes", "", 504, impact, "Cookie", cookie)
		saysNot(t, d.page("/sign-in"), "payroll", "10.0.0.", `type="password"`)

		in.expect(r, "started")
		_, texts, later := in.received()
		says(t, texts, down, impact, "payroll")
		if later != heartbeats {
			t.Errorf("%d heartbeats were sent without a quorum", later-heartbeats)
		}
		r.script.Must("kill meta-1")
		r.script.Must("start meta-1")
		in.expect(r, "started")

		r.script.Must("start etcd")
		r.script.Must("power-on machine-2 machine-3")
		in.expect(r, "started ended")
		d.ask("/sign-in", "", 200, `type="password"`)
		r.script.Must("verify payroll first")
	})
}

// TestOutageAfterRemoval: the status proposes neither to stop a dead machine, nor to start a removed one whose disk is still listed.
func TestOutageAfterRemoval(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeMachines)
		r.CreateVolume("payroll", 64*mib)
		r.script.Must("power-off machine-2")
		s := r.AwaitStatus("a machine that is down", time.Minute, func(s clusterStatus) bool { return s.GetMachines()[1].GetState() == "down" })
		saysNot(t, s.GetOkToStop().String(), "machine-2")

		r.script.Must("wait ashlar machine remove machine-2 --yes --force")
		time.Sleep(30 * time.Second)
		r.script.Must("power-off machine-3")
		r.script.Must("stop etcd")
		out := r.outageStatus("", "I/O has stopped")
		says(t, out, "Start machine-3,")
		saysNot(t, out, "machine-2")
	})
}

// TestEtcdAloneIsDown: the status says that I/O continues exactly while it does. Of three metaservers one notifies, and
// none does for a short outage.
func TestEtcdAloneIsDown(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r, in := watchedRack(t, threeMachines+" chunkservers=4")
		r.script.Must("stop etcd")
		time.Sleep(20 * time.Second)
		r.script.Must("start etcd")
		in.expect(r, "")

		r.script.Must("stop etcd")
		says(t, r.outageStatus("", "I/O continues"), "metadata store is unavailable", "reaches all machines")
		r.script.Must("write payroll second")
		withoutMetaserver := "--identity-dir " + r.Machines[3].IdentityDir
		r.outageStatus(withoutMetaserver, "I/O continues")
		in.expect(r, "started")

		for i, a := range r.Chunkservers {
			for _, b := range r.Chunkservers[:i] {
				a.Cut(b.Daemon)
			}
		}
		saysNot(t, r.outageStatus("", "not all of them confirm"), "I/O continues")
		r.Heal()

		r.script.Must("power-off machine-1")
		in.expect(r, "started")
		r.script.Must("power-off machine-2 machine-3")
		says(t, r.outageStatus(withoutMetaserver, "no metadata service is available"), "machine-4 reaches no other machine", "machine-1, machine-2 and machine-3", "is unknown")
	})
}

// TestMetaserverCutOff: a machine that is cut off does not claim to know that the others have stopped.
func TestMetaserverCutOff(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r, in := watchedRack(t, threeMachines)
		simnet.Current().Cut(r.Metaservers[2].Node, r.Etcd.Node)
		time.Sleep(45 * time.Second) // its turn is the last
		in.expect(r, "")             // it still reaches the active metaserver

		r.script.Must("partition machine-3")
		in.expect(r, "started")
		_, texts, _ := in.received()
		says(t, texts, "machine-1 and machine-2 do not respond", "unless the other machines are still running and only cut off from machine-3")
		says(t, r.run("status"), "machine-3")
		r.Heal()
		in.expect(r, "started ended")
	})
}

// TestNoNotificationOfPlannedOutage: neither a shutdown nor a slow boot is notified, but a boot that fails is.
func TestNoNotificationOfPlannedOutage(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r, in := watchedRack(t, closed)
		_, err := r.Admin.ShutdownCluster(t.Context(), &metav1.ShutdownClusterRequest{Force: true})
		must(t, err)
		time.Sleep(4 * time.Second)
		r.script.Must("stop etcd")
		in.expect(r, "")

		r.script.Must("power-off machine-1 machine-2 machine-3")
		r.script.Must("power-on machine-1")
		time.Sleep(8 * time.Minute)
		in.expect(r, "")
		in.expect(r, "started")
	})
}

// TestSlowTermKnowsSurvivor: however long a term takes to start, it does not call a running chunkserver down.
func TestSlowTermKnowsSurvivor(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, closed)
		r.CreateVolume("db", mib)
		r.run("metadata backup $DIR/backup.gz")
		r.script.Must("power-off machine-2 machine-3")
		r.loseMetadata("backup.gz") // the next term first waits for the stopped copysets
		for end := time.Now().Add(waitMax); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
			s := r.status()
			problems := strings.Join(s.GetProblems(), "\n")
			saysNot(t, problems, "chunkserver 1 is down", "Disk 1 (", "--lost 1")
			if strings.Contains(problems, "chunkserver 2 is down") || t.Failed() {
				return
			}
		}
		t.Error("the other chunkservers are never reported as down")
	})
}

package scenario

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// watched is a cluster with two gateways, and a volume db that hostName may use through dbTarget.
type watched struct {
	*transcript.Script
	*testcluster.Cluster
	t *testing.T
}

const dbTarget = targetPrefix + "db"

func watch(t *testing.T, f func(*testing.T, *watched)) {
	scenario(t, func(t *testing.T) {
		s := transcript.New(t)
		s.Must("cluster chunkservers=3 workers=0")
		s.Must("ashlar volume create db --size 64MiB")
		s.Must("ashlar target create %s", dbTarget)
		s.Must("ashlar target map %s --lun 0 --volume db", dbTarget)
		s.Must("ashlar target allow %s --no-chap --initiator %s", dbTarget, hostName)
		s.Must("wait healthy")
		f(t, &watched{s, s.Cluster(), t})
	})
}

// logIn opens a session of hostName, and waits until it counts as a path.
func (w *watched) logIn(portal string) *initiator.Session {
	w.t.Helper()
	s, err := initiator.Dial(w.t.Context(), initiator.Config{Portal: portal, Target: dbTarget, Name: hostName})
	must(w.t, err)
	w.t.Cleanup(s.Close)
	time.Sleep(12 * time.Second)
	return s
}

// alarms waits until exactly the alarms with the given sorted ids are raised, and returns their texts and remedies.
func (w *watched) alarms(ids ...string) string {
	w.t.Helper()
	status := w.AwaitStatus(fmt.Sprint("the alarms ", ids), 2*time.Minute, func(s *metav1.ClusterStatusReply) bool {
		var raised []string
		for _, a := range s.GetAlarms() {
			raised = append(raised, a.GetId())
		}
		slices.Sort(raised)
		return slices.Equal(raised, ids)
	})
	return strings.Join(status.GetProblems(), "\n")
}

// prints waits until the output of a step, with stderr, has a match for a regular expression.
func (w *watched) prints(step, pattern string) {
	w.t.Helper()
	w.Must("wait 30s %s 2>&1 | grep '%s'", step, pattern)
}

// refusesStop checks that machine 2 has the host's last path.
func (w *watched) refusesStop() {
	w.t.Helper()
	r := w.Do("ashlar machine ok-to-stop machine-2")
	if r.Err == nil {
		w.t.Fatalf("the machine with the only working path may stop:\n%s", r.Output)
	}
	says(w.t, r.Output, "lose the last path")
}

// awaitStates waits for the ALUA states of the gateways, as a session sees them.
func (w *watched) awaitStates(s *initiator.Session, want ...byte) {
	w.t.Helper()
	w.Await("the ALUA states", time.Minute, func() error {
		data, err := command(w.t, s, 256, 0xa3, 0x0a, 0, 0, 0, 0, 0, 0, 1, 0)
		if err != nil {
			return err
		}
		if got := []byte{data[4], data[16]}; !slices.Equal(got, want) {
			return fmt.Errorf("they are %v", got)
		}
		return nil
	})
}

func TestPortalsWithoutLink(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		w.logIn(w.Gateways[0].Address)
		second := w.logIn(w.Gateways[1].Address)
		w.Must("ashlar machine ok-to-stop machine-2")

		w.Must("unplug gateway-1")
		// The heartbeat raises the alarm. What it says about the hosts comes from the session report, which may arrive later.
		w.prints("ashlar session list", `^gateway-1 .* no link$`)
		says(t, w.alarms("gateway-down"), "although it is running: network interface eth1 has no link. Its hosts use their other paths.",
			"Check the cable and the switch at eth1 on machine-1")
		w.refusesStop()
		w.awaitStates(second, 3, 0)
		w.prints("ashlar gateway list", `^gateway-1 .* no link `)
		w.Must("ashlar volume create other --size 64MiB")
		bound, err := w.Admin.BindVolume(t.Context(), &metav1.BindVolumeRequest{Volume: "other", Host: "h", Initiator: hostName})
		must(t, err)
		if p := bound.GetPortals(); len(p) != 2 || !p[0].GetUp() || p[1].GetUp() || p[1].GetGateway() != "gateway-1" {
			t.Errorf("the portals are %v", p)
		}

		w.Must("unplug gateway-2")
		w.alarms("gateway-down", "gateway-down", "host-without-path", "no-gateway")
		time.Sleep(2 * time.Minute) // the sessions time out
		w.Must("kill active")
		text := w.alarms("gateway-down", "gateway-down", "host-without-path", "metaserver-down", "no-gateway")
		says(t, text, "has lost its last path to volume db: the portals at gateways gateway-1, gateway-2 have no link. Check the cable")
		if strings.Contains(text, "Restart the gateway") {
			t.Errorf("a restart does not help:\n%s", text)
		}

		w.Must("heal")
		w.Must("start meta-1 meta-2")
		w.logIn(w.Gateways[0].Address)
		w.logIn(w.Gateways[1].Address)
		w.alarms()
	})
}

func TestOneOfTwoPortals(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		const portal = "10.8.0.1:3260"
		cable := simnet.Current().NewNode("10.8.0.1", 3260)
		g := w.Gateways[0]
		g.Stop()
		g.Config.Portals = append(g.Config.Portals, portal)
		g.Start()
		g.AwaitReady()
		w.logIn(portal)
		cable.SetUnplugged(true)
		says(t, w.alarms("host-without-path", "portal-down"), "Hosts cannot reach gateway gateway-1 at "+portal)
		w.prints("ashlar gateway list", "up, no link at "+portal)
		w.logIn(g.Address)
		w.alarms("portal-down")
		cable.SetUnplugged(false)
		w.alarms()
	})
}

func TestDeadPath(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		w.logIn(w.Gateways[0].Address)
		w.logIn(w.Gateways[1].Address)
		w.Must("cut-hosts gateway-1")
		time.Sleep(12 * time.Second)
		w.refusesStop()
		w.Must("ashlar machine ok-to-stop machine-1")
		w.prints("ashlar session list", `^gateway-1 .* not responding$`)
		w.Must("heal")
		w.Must("wait 30s ashlar machine ok-to-stop machine-2")
		w.alarms()

		w.Must("cut-hosts gateway-1")
		says(t, w.alarms("path-lost"), "Host "+hostName+" has stopped responding at gateway gateway-1")
		w.refusesStop()
		w.prints("ashlar cluster events", "stopped responding at gateway gateway-1")
		w.prints("ashlar session list", "has lost a path to "+dbTarget)

		w.Must("cut-hosts gateway-2")
		says(t, w.alarms("host-without-path"), "timed out. Check that the host is running")
		w.Must("heal")
		again := w.logIn(w.Gateways[1].Address)
		w.alarms("path-lost")
		again.Logout(t.Context())
		w.alarms()
	})
}

func TestRefusedLogins(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		const secret = "the-right-secret"
		w.Must("cat > $DIR/secret\n%s", secret)
		for _, name := range []string{hostName, "'*'"} {
			w.Must("ashlar target allow %s --initiator %s --chap-user u --chap-secret-file $DIR/secret --yes", dbTarget, name)
		}
		try := func(name, target, user, secret string) error {
			h, err := wire.Open(t.Context(), w.Gateways[0].Address, wire.Login{Initiator: name, Target: target, User: user, Secret: secret})
			if err == nil {
				h.Close()
			}
			return err
		}
		refused := func(name, target, user, secret string) {
			if err := try(name, target, user, secret); !errors.As(err, new(*wire.LoginError)) {
				t.Fatalf("the login of %s: %v", name, err)
			}
		}
		for i := range 100 {
			refused(fmt.Sprint(hostName, i), targetPrefix+"none", "", "")
		}
		refused(hostName+"\u202eevil", dbTarget, "\x1b[2J", "a-wrong-secret")
		w.prints("ashlar session list --refused", "evil .* authentication")
		status := w.AwaitHealthy(0)
		if text := fmt.Sprint(status.GetNotes()) + w.Must("ashlar session list --refused"); strings.ContainsAny(text, "\x1b\u202e") {
			t.Errorf("the output has control characters: %q", text)
		}
		if n := len(status.GetRefusedLogins()); n != 32 {
			t.Errorf("the status has %d refused logins", n)
		}
		says(t, fmt.Sprint(status.GetNotes()), "32 logins were refused recently")

		refused(hostName, dbTarget, "u", "a-wrong-secret")
		refused(hostName, dbTarget, "u", "a-wrong-secret")
		says(t, w.alarms("login-refused"), "Host "+hostName+" has access to target "+dbTarget, `wrong secret of CHAP user "u"`)
		w.prints("ashlar session list", "Gateway gateway-1 has refused 2 logins of "+hostName+" to "+dbTarget)
		must(t, try(hostName, dbTarget, "u", secret))
		time.Sleep(5 * time.Second)
		w.AwaitHealthy(0)
		time.Sleep(10 * time.Minute)
		says(t, w.Must("ashlar session list --refused -o json"), "[]")
	})
}

func TestSystemDisk(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		w.Must("system-disk machine-2 84")
		w.prints("ashlar machine show machine-2", "System disk: .*84GiB of 100GiB")
		w.alarms()
		w.Must("system-disk machine-2 85")
		says(t, w.alarms("system-disk-filling"), "On machine machine-2, the file system of /var/lib/ashlar is 85 % full")
		w.Must("system-disk machine-2 95")
		says(t, w.alarms("system-disk-full"), "Do not delete anything in /var/lib/ashlar.")
		w.Must("system-disk machine-2 0")
		w.alarms()
	})
}

// TestUnknownSizes: a metaserver that has never heard from a copyset's leader does not claim that its volumes are empty.
func TestUnknownSizes(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		w.prints("ashlar volume list", `^db +64MiB +0 `)
		w.Must("kill chunkserver-2 chunkserver-3")
		w.Must("wait alarm no-quorum")
		w.Must("kill active")
		w.prints("ashlar volume list", `^db +64MiB +unknown `)
		w.prints("ashlar volume show db", `^Allocated: +unknown`)
		w.prints("ashlar volume list -o json", `"allocated_unknown": true`)
		w.prints("ashlar copyset list", ` unknown `)
		w.prints("ashlar chunkserver list", `^2 .* zone-2 +unknown +unknown `)
		w.prints("ashlar chunkserver list", `^1 .* zone-1 +\d`)
		w.prints("ashlar machine list", `^machine-3 .* unknown `)
		w.Must("kill chunkserver-1")
		w.prints("ashlar pool list", `^default +unknown +unknown +64MiB +unknown `)
		w.Must("start chunkserver-1 chunkserver-2")
		w.prints("ashlar volume list", `^db +64MiB +0 `)
	})
}

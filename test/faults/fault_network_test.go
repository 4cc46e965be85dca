//go:build e2e

package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// truthMax is the time within which the status has to tell a fault of the network.
const truthMax = 10 * time.Second

// rooms are the machines of a routed cluster. Machine n has the address 10.77.n.2, behind the router 10.77.n.1.
var rooms = []string{"etcd", "m1", "m2", "c1", "c2", "c3", "g1", "g2"}

// routed is a cluster with a network namespace for each daemon. The test's own namespace is the router between them.
type routed struct {
	t       *testing.T
	dir     string
	spaces  map[string]string // pid of a process in each namespace
	daemons map[string]*exec.Cmd
}

func ip(machine string) string { return fmt.Sprintf("10.77.%d.2", slices.Index(rooms, machine)+1) }

// inOwnNetwork runs the test again in a network namespace of its own, and returns true there.
func inOwnNetwork(t *testing.T) bool {
	e2e.SkipForeign(t)
	if os.Getenv("E2E_ROUTER") != "" {
		return true
	}
	testenv.Need(t, testenv.Root)
	cmd := exec.Command(os.Args[0], "-test.run", "^"+t.Name()+"$", "-test.v", "-test.timeout", "8m")
	cmd.Env = append(os.Environ(), "E2E_ROUTER=yes")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	out, err := cmd.CombinedOutput()
	t.Log("\n| " + strings.ReplaceAll(string(out), "\n", "\n| "))
	e2e.Must(t, err)
	return false
}

func (r *routed) sh(format string, args ...any) {
	r.t.Helper()
	e2e.Tool(r.t, 10*time.Second, "sh", "-ec", fmt.Sprintf(format, args...))
}

func newRouted(t *testing.T) *routed {
	r := &routed{t: t, dir: e2e.ClusterDir(t), spaces: map[string]string{}, daemons: map[string]*exec.Cmd{}}
	e2e.Must(t, os.MkdirAll(r.dir, 0o700))
	r.sh("ip link set lo up; echo 1 >/proc/sys/net/ipv4/ip_forward; nft add table inet wall; nft add chain inet wall between '{ type filter hook forward priority 0; }'")
	for i, machine := range rooms {
		holder := exec.Command("sleep", "600")
		holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
		e2e.Must(t, holder.Start())
		t.Cleanup(func() { _ = holder.Process.Kill(); _ = holder.Wait() })
		r.spaces[machine] = fmt.Sprint(holder.Process.Pid)
		r.sh(`ip link add to-%[1]s type veth peer name eth0 netns %[2]s; ip addr add 10.77.%[3]d.1/24 dev to-%[1]s; ip link set to-%[1]s up
			nsenter -t %[2]s -n sh -ec 'ip link set lo up; ip addr add 10.77.%[3]d.2/24 dev eth0; ip link set eth0 up; ip route add default via 10.77.%[3]d.1'`,
			machine, r.spaces[machine], i+1)
	}
	t.Cleanup(func() {
		for _, machine := range rooms {
			r.kill(machine)
			if t.Failed() {
				log, _ := os.ReadFile(filepath.Join(r.dir, machine+".log"))
				t.Logf("--- %s\n%s", machine, log[max(0, len(log)-2000):])
			}
		}
	})
	for _, machine := range rooms {
		r.start(machine, "m1", "m2")
	}
	r.await(time.Minute, "the first start")
	return r
}

// start starts the daemon of a machine with a list of metaservers, and waits until it is ready.
func (r *routed) start(machine string, metaservers ...string) {
	r.t.Helper()
	var list []string
	for _, m := range metaservers {
		list = append(list, ip(m)+":7400")
	}
	kind := map[byte]string{'e': "etcd", 'm': "metaserver", 'c': "chunkserver", 'g': "gateway"}[machine[0]]
	text := strings.NewReplacer("IP", ip(machine), "NAME", machine, "DIR", filepath.Join(r.dir, machine), "LIST", strings.Join(list, ", ")).Replace(
		"admin-listen: IP:7440\nidentity-dir: \"\"\n" + map[string]string{
			"etcd":        "open: true\ndir: DIR\nlisten: IP:2379\n",
			"metaserver":  "open: true\nname: NAME\ndir: DIR\nlisten: IP:7400\netcd: [" + ip("etcd") + ":2379]\ncopysets-per-chunkserver: 6\ncopyset-settle: 0s\n",
			"chunkserver": "open: true\ndir: DIR\nlisten: IP:7500\nzone: NAME\nmetaservers: [LIST]\n",
			"gateway":     "name: NAME\nportals: [IP:3260]\nmetaservers: [LIST]\n",
		}[kind])
	base := filepath.Join(r.dir, machine)
	e2e.Must(r.t, os.WriteFile(base+".yaml", []byte(text), 0o600))
	log, err := os.OpenFile(base+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	e2e.Must(r.t, err)
	defer log.Close()
	cmd := exec.Command("nsenter", "-t", r.spaces[machine], "-n", e2e.Binary(r.t), kind, "--config", base+".yaml")
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	e2e.Must(r.t, cmd.Start())
	r.daemons[machine] = cmd
	for end := time.Now().Add(time.Minute); !strings.Contains(e2e.HTTPText(ip(machine)+":7440", "/readyz"), "ready\n"); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			r.t.Fatalf("%s is not ready", machine)
		}
	}
}

func (r *routed) kill(machine string) {
	if cmd := r.daemons[machine]; cmd != nil {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		delete(r.daemons, machine)
	}
}

// ashlar runs a command, and returns its stdout and its exit status.
func (r *routed) ashlar(line string) (string, int) {
	cmd := exec.CommandContext(r.t.Context(), e2e.Binary(r.t), strings.Fields(line)...)
	cmd.Env = append(os.Environ(), "ASHLAR_META="+ip("m2")+":7400,"+ip("m1")+":7400")
	out, err := cmd.Output()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		return string(out) + string(exit.Stderr), exit.ExitCode()
	}
	e2e.Must(r.t, err)
	return string(out), 0
}

// await waits until "cluster status --check" prints all texts, or says OK if there are none. It returns the output and the exit status.
// A slow disk is left out of account: all daemons share one.
func (r *routed) await(limit time.Duration, after string, texts ...string) (out string, exit int) {
	r.t.Helper()
	for began := time.Now(); ; time.Sleep(200 * time.Millisecond) {
		asked := e2e.Elapsed(began)
		out, exit = r.ashlar("cluster status --check --alarms --timeout 3s")
		well := exit == 0 || strings.HasPrefix(out, "WARNING: disk-slow\n")
		if len(texts) == 0 && well || len(texts) > 0 && !slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(out, s) }) {
			r.t.Logf("%v after %s: %s", asked.Round(100*time.Millisecond), after, out)
			return out, exit
		}
		if asked > limit {
			r.t.Fatalf("%v after %s, want %q: %s", limit, after, texts, out)
		}
	}
}

// drop has the router drop packets until open.
func (r *routed) drop(format string, args ...any) {
	r.sh("nft add rule inet wall between "+format+" drop", args...)
}

func (r *routed) open() {
	r.t.Helper()
	r.sh("nft flush chain inet wall between")
	r.await(40*time.Second, "the firewall was opened")
}

// leaders returns the number of copysets that chunkserver 3 leads.
func (r *routed) leaders() int {
	var all []struct{ Leaders int }
	out, _ := r.ashlar("chunkserver list -o json")
	e2e.Must(r.t, json.Unmarshal([]byte(out), &all))
	return all[2].Leaders
}

// TestFaultNetwork drops packets between real daemons under load. The status has to name each fault within 10 s.
func TestFaultNetwork(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	r := newRouted(t)
	for _, line := range []string{"volume create db --size 256M", "target create " + fleetTarget, "target map " + fleetTarget + " --lun 0 --volume db", "target allow " + fleetTarget + " --initiator *"} {
		if out, exit := r.ashlar(line); exit != 0 {
			t.Fatal(line, out)
		}
	}
	host := initiator.Config{Target: fleetTarget, Name: "iqn.2026-11.dev.ashlar.test:load"}
	whole := e2e.MixedLoad // of the whole volume, so that it uses each copyset
	whole.Blocks = 256 << 20 / load.BlockLen
	io := e2e.StartLoadOn(t, load.NewClient(host, ip("g1")+":3260"), whole)
	flows := func(phase string) {
		t.Helper()
		io.Check(phase, 0)
		io.Flow(200)
	}

	r.drop("ip daddr %s tcp dport 7500", ip("c3"))
	out, exit := r.await(truthMax, "the data port of chunkserver 3 was dropped", "Disk 3 is up, but disks 1, 2 and gateways g1, g2", ip("c3")+":7500: no answer",
		"6 copysets", "has a replica that is behind", "network and disk 3")
	if exit != 1 || strings.Contains(out, "down") {
		t.Errorf("exit status %d: %s", exit, out)
	}
	flows("data port")
	r.open()

	e2e.Eventually(t, "chunkserver 3 has its share of leaders", func() bool { return r.leaders() >= 2 })
	r.drop("ip saddr %s ip daddr %s", ip("g1"), ip("c3"))
	r.await(truthMax, "g1 lost chunkserver 3", "Disk 3 is up, but gateway g1 does not reach it")
	flows("one pair") // each operation has ended, also those for the copysets that chunkserver 3 leads
	io.Stop()
	io.Verify("while g1 does not reach chunkserver 3")
	if r.leaders() == 0 {
		t.Error("chunkserver 3 has lost its leaders, although the other chunkservers can relay")
	}
	io.Begin((*load.Load).Run)
	r.open()

	r.drop("ip saddr %s tcp dport 7500", ip("g2"))
	if _, exit := r.await(truthMax, "g2 lost all chunkservers", "Gateway g2 cannot reach disks 1, 2, 3", "ALUA directs hosts to the other gateways"); exit != 2 {
		t.Errorf("exit status %d", exit)
	}
	r.paths(e2e.Optimized, e2e.Unavailable)
	r.open()

	r.drop("ip saddr { %s, %s } tcp dport 7400", ip("c1"), ip("c2"))
	r.drop("ip saddr { %s, %s } ip daddr { %s, %s }", ip("m1"), ip("m2"), ip("c1"), ip("c2"))
	if out, _ := r.await(truthMax, "chunkservers 1 and 2 lost the metaservers", "Disks 1, 2 are running but silent"); strings.Contains(out, "quorum") || strings.Contains(out, "down") {
		t.Error(out)
	}
	flows("silent")
	r.open()

	r.kill("g2")
	r.start("g2", "m1")
	for _, c := range []string{"c1", "c2", "c3"} {
		r.kill(c)
		r.start(c, "m1")
	}
	list := "the list of metadata services [" + ip("m1") + ":7400], which lacks "
	r.await(truthMax, "m2 left the lists", "Disks 1, 2, 3 and gateway g2 have "+list+"m2")
	r.kill("m1")
	r.await(truthMax+takeOver, "the kill of m1", "WARNING") // the term of m1 has to end first
	out, _ = r.await(truthMax, "m2 became active", "Disks 1, 2, 3 and gateway g2 have "+list+"m2")
	if strings.Contains(out, "silent") || strings.Contains(out, "the active one") { // the running daemons have learned its address
		t.Error(out)
	}
	r.kill("c1")
	r.start("c1", "m1")
	out, _ = r.await(truthMax, "chunkserver 1 forgot m2", "Disk 1 has "+list+"the active one, m2")
	if strings.Contains(out, "quorum") || strings.Contains(out, "is down") {
		t.Error(out)
	}
	flows("lists")
	r.kill("m2")
	if out, exit := r.ashlar("cluster status --check --timeout 1s"); exit != 2 || !strings.HasPrefix(out, "CRITICAL: no metaserver answered") {
		t.Errorf("without metaservers: exit status %d: %s", exit, out)
	}
	io.Stop()
	io.Verify("at the end")
}

// paths waits until both gateways tell a host these states of g1 and g2.
func (r *routed) paths(want ...byte) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), truthMax)
	defer cancel()
	for _, g := range []string{"g1", "g2"} {
		for {
			s, err := initiator.Dial(ctx, initiator.Config{Portal: ip(g) + ":3260", Target: fleetTarget, Name: "iqn.2026-11.dev.ashlar.test:paths"})
			e2e.Must(r.t, err)
			e2e.Must(r.t, s.Ready(ctx))
			states := e2e.AccessStates(ctx, r.t, s)
			s.Close()
			if slices.EqualFunc(states, want, func(a, b byte) bool { return a&0x0F == b }) {
				break
			}
			r.t.Logf("%s tells % X", g, states)
			time.Sleep(200 * time.Millisecond)
		}
	}
}

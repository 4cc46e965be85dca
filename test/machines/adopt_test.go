//go:build e2e

package machines

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// previousRelease returns the program of the previous release. E2E_PREVIOUS_BINARY saves building it.
func previousRelease(t *testing.T) string {
	return releaseProgram(t, previousCommit, "E2E_PREVIOUS_BINARY")
}

// startByHand writes the file of a daemon, and starts it in the background with the given command.
func (m *machine) startByHand(program, role, config string) {
	m.t.Helper()
	m.run("mkdir -p /etc/ashlar")
	e2e.Must(m.t, os.WriteFile(m.path("/etc/ashlar/"+role+".yaml"), []byte(config), 0o644))
	m.run(fmt.Sprintf("cd /etc/ashlar && setsid -f %s %s --config %[2]s.yaml >>/var/log/%[2]s.log 2>&1 </dev/null", program, role))
}

// startAllByHand starts a chunkserver and a gateway, and a metaserver if etcd is not empty. None has the name or all the ports
// that setup would give it.
func (m *machine) startAllByHand(program, etcd string, metaservers ...*machine) {
	m.t.Helper()
	var list []string
	for _, o := range metaservers {
		list = append(list, o.address+":7400")
	}
	common := "metaservers: [" + strings.Join(list, ", ") + "]\n"
	if etcd != "" {
		m.startByHand(program, "metaserver", fmt.Sprintf("name: meta-%d\nlisten: ':7400'\nadvertise: %s:7400\netcd: [%s]\nreplicas: %d\n"+
			"copysets-per-chunkserver: 4\ncopyset-settle: 0s\nseal-key-file: /etc/seal.key\n", m.number, m.address, etcd, min(m.site.machines, 3)))
	}
	m.startByHand(program, "chunkserver", common+fmt.Sprintf("dir: /srv/d1/data\nlisten: %s:7777\nzone: rack-%d\nserver: s%[2]d\n", m.address, m.number))
	m.startByHand(program, "gateway", common+fmt.Sprintf("name: gateway-%d\nportals: [%s:3260]\n", m.number, m.address))
}

const (
	writeSealKey  = "echo 00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff >/etc/seal.key; sync /etc/seal.key /etc"
	adoptedTarget = "iqn.2026-11.com.example:t"
	adoptedHost   = "iqn.2026-11.com.example:host"
)

// retry runs a command line until it succeeds.
func (m *machine) retry(line string) (stdout string) {
	m.t.Helper()
	eventually(m.t, line, func() (err error) {
		stdout, _, err = m.try(line)
		return err
	})
	return stdout
}

// refuses runs a command line that must fail with the given text.
func (m *machine) refuses(line, want string) {
	m.t.Helper()
	if _, stderr, err := m.try(line); err == nil || !strings.Contains(stderr, want) {
		m.t.Fatalf("%s: want an error with %q, got %v: %s", line, want, err, stderr)
	}
}

func (m *machine) meta() string { return " --meta " + m.address + ":7400" }

// exportVolume creates the volume for attach.
func (m *machine) exportVolume(program string) {
	m.t.Helper()
	m.retry(program + " volume create v --size 1G" + m.meta())
	for _, verb := range []string{"create %s", "map %s --lun 0 --volume v", "allow %s --initiator " + adoptedHost} {
		m.run(program + " target " + fmt.Sprintf(verb, adoptedTarget) + m.meta())
	}
}

// startPreviousRelease starts three machines of the previous release by hand, with etcd on the first, and exports a volume.
func startPreviousRelease(t *testing.T, closed bool) (old string, m1, m2, m3 *machine) {
	old = previousRelease(t)
	s := newSite(t)
	m1 = s.add("m1")
	m2 = s.add("m2")
	m3 = s.add("m3")
	m1.startByHand(old, "etcd", "listen: "+m1.address+":2379\n")
	for _, m := range []*machine{m1, m2, m3} {
		m.run(writeSealKey)
		m.startAllByHand(old, m1.address+":2379", m1, m2, m3)
		if closed && m == m1 {
			m.retry(old + " cluster init --config /etc/ashlar/metaserver.yaml")
		} else if closed {
			m.run(old + " machine join " + m1.retry(old+" machine token --roles metaserver,chunkserver,gateway"+m1.meta()))
		}
	}
	if closed {
		m1.retry(old + " cluster set access closed --force" + m1.meta())
	}
	m1.exportVolume(old)
	return old, m1, m2, m3
}

// identities returns what the cluster knows its chunkservers and gateways by.
func (m *machine) identities() string {
	m.t.Helper()
	var status struct {
		Chunkservers []struct {
			ID                    int
			Address, Zone, Server string
		}
		Gateways []struct {
			ID      int
			Name    string
			Portals []string
		}
	}
	m.runJSON("ashlar cluster status"+m.meta(), &status)
	return fmt.Sprint(status)
}

// holdPaths keeps a session at each gateway, as a host with multipath does, and logs in again after 2 s as open-iscsi does. It fails
// the test if all are lost at the same time.
func holdPaths(t *testing.T, gateways ...*machine) (release func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	var paths atomic.Int32
	for _, m := range gateways {
		wg.Go(func() {
			for ctx.Err() == nil {
				s, err := initiator.Dial(ctx, initiator.Config{Portal: m.address + ":3260", Target: adoptedTarget, Name: adoptedHost, ISID: [6]byte{0x80, 1}})
				if err == nil {
					paths.Add(1)
					select {
					case <-ctx.Done():
					case <-s.Done():
					}
					s.Close()
					if paths.Add(-1) == 0 && ctx.Err() == nil {
						t.Errorf("the host lost its last path, through %s", m.name)
					}
				}
				select {
				case <-ctx.Done():
				case <-time.After(2 * time.Second):
				}
			}
		})
	}
	release = func() { cancel(); wg.Wait() }
	t.Cleanup(release)
	return release
}

// adopt adopts a machine, and checks that only the service's daemons remain.
func (m *machine) adopt(flags string) {
	m.t.Helper()
	began := time.Now()
	m.run("ashlar setup --adopt" + flags)
	m.t.Logf("%s was adopted in %.1f s", m.name, time.Since(began).Seconds())
	if left := m.run(`grep -la -e '--config.[a-z]*\.yaml' /proc/[0-9]*/cmdline || true`); left != "" {
		m.t.Fatalf("daemons that were started by hand remain: %s", left)
	}
}

// TestAdoptOneMachine adopts an open cluster whose daemons run as another user than root.
func TestAdoptOneMachine(t *testing.T) {
	m := newSite(t).add("m1")
	m.refuses("ashlar setup --adopt", "no daemon is running")
	m.run(writeSealKey + "; install $(command -v ashlar) /var/lib/program; mkdir /var/lib/ashlar /srv/etcd; chown 4711:4711 /var/lib/ashlar /srv/*")
	program := "setpriv --reuid 4711 --regid 4711 --clear-groups /var/lib/program"
	m.startByHand(program, "etcd", "dir: /srv/etcd\n")
	m.startAllByHand(program, "127.0.0.1:2379", m)
	m.exportVolume("ashlar")
	m.refuses("ashlar setup --disk /srv/d1", "ashlar setup --adopt")
	m.retry("ashlar gateway list" + m.meta() + " | grep gateway-1")
	before := m.identities()

	m.adopt("")
	if after := m.identities(); after != before {
		t.Errorf("the cluster had %s, and now has %s", before, after)
	}
	const sysNice = "0000000000800000"
	got := m.run(`for p in $(grep -la '^ashlar.\(machine\|etcd\|metaserver\|chunkserver\|gateway\)\|ashlar.machine.run' /proc/[0-9]*/cmdline); do ` +
		`awk '/^(Uid|CapPrm):/ {printf "%s ", $2}' ${p%cmdline}status 2>/dev/null || true; done`)
	if n := strings.Count(got, "4711 "+sysNice); n != 5 {
		t.Errorf("want the user 4711 with only CAP_SYS_NICE for the supervisor and four daemons, got: %s", got)
	}
	m.run("mkdir /srv/d1/second; ashlar disk add /srv/d1/second")
	m.run("test -z \"$(find /var/lib/ashlar /srv/etcd /srv/d1/data /srv/d1/second ! -user 4711)\"")
	var again struct{ Changed bool }
	m.runJSON("ashlar setup --adopt", &again)
	if again.Changed {
		t.Error("a second adoption changed something")
	}
}

// TestFaultAdoptClosedCluster adopts a closed cluster of the previous release under load, with an interruption. Its etcd then grows
// to three members.
func TestFaultAdoptClosedCluster(t *testing.T) {
	_, m1, m2, m3 := startPreviousRelease(t, true)
	h := attach(t, adoptedHost, adoptedTarget, m1.address+":3260", m2.address+":3260")
	h.verify("started by hand")
	onlyPath := m1
	if strings.Contains(m1.retry("ashlar session list"+m1.meta()+" | grep "+adoptedHost), "gateway-2") {
		onlyPath = m2
	}
	onlyPath.refuses("ashlar setup --adopt --timeout 15s", "the host "+adoptedHost+" has no second path")
	onlyPath.run("test ! -e /etc/ashlar/machine.yaml")

	release := holdPaths(t, m1, m2)
	before := m1.identities()
	for _, step := range []string{"Starting the service", "Restarting gateway", "Restarting metaserver"} {
		m1.run(`ashlar setup --adopt 2>/run/progress & until grep -q '` + step + `' /run/progress; do kill -0 $! || { cat /run/progress >&2; exit 1; }; ` +
			`sleep 0.02; done; kill -9 $!; wait $! || true`)
	}
	m1.refuses("ashlar setup --disk /srv/d1", "ashlar setup --adopt")
	for _, m := range []*machine{m1, m2, m3} {
		m.adopt("")
		h.verify("adopted " + m.name)
	}
	if after := m1.identities(); after != before {
		t.Errorf("the cluster had %s, and now has %s", before, after)
	}
	release()

	m1.retry("ashlar cluster upgrade finish")
	m2.refuses("ashlar setup --builtin-etcd", "run this command first on the machine")
	for _, m := range []*machine{m1, m2, m3} {
		m.run("ashlar setup --builtin-etcd")
	}
	m1.awaitVoters(3)
	cutPower(m1, m2, m3)
	m2.boot()
	m3.boot()
	h.verify("without the machine that had etcd")
	m2.retry("ashlar volume create w --size 1G")
}

// awaitVoters waits until etcd has the given number of voting members.
func (m *machine) awaitVoters(want int) {
	m.t.Helper()
	eventually(m.t, "the members of etcd", func() error {
		text, _, err := m.try("ashlar cluster status -o json")
		var status struct{ Etcd []struct{ Learner bool } }
		if err = cmp.Or(err, json.Unmarshal([]byte(text), &status)); err != nil {
			return err
		}
		if len(status.Etcd) != want || strings.Contains(fmt.Sprint(status), "true") {
			return fmt.Errorf("learners: %v", status.Etcd)
		}
		return nil
	})
}

// TestFaultAdoptOpenCluster adopts an open cluster of the previous release, whose etcd is on a machine that stays as it is. One
// machine has no metaserver, and one has a chunkserver that is stopped.
func TestFaultAdoptOpenCluster(t *testing.T) {
	old := previousRelease(t)
	s := newSite(t)
	m1 := s.add("m1")
	m2 := s.add("m2")
	m3 := s.add("m3")
	external := s.add("m4")
	external.startByHand(old, "etcd", "listen: "+external.address+":2379\n")
	for _, m := range []*machine{m1, m2} {
		m.run(writeSealKey)
		m.startAllByHand(old, external.address+":2379", m1, m2)
	}
	m3.startAllByHand(old, "", m1, m2)
	m1.exportVolume(old)
	h := attach(t, adoptedHost, adoptedTarget, m1.address+":3260", m3.address+":3260")
	h.verify("started by hand")
	before := m1.identities()
	release := holdPaths(t, m1, m3)
	m3.run(`kill -9 $(grep -la 'config.chunkserver[.]yaml' /proc/[0-9]*/cmdline | cut -d/ -f3)`)
	m1.refuses("ashlar setup --adopt --timeout 15s", "is down, and has a replica")
	m3.refuses("ashlar setup --adopt", "name its file with --config FILE")
	m3.run("umount /srv/d1")
	m3.refuses("ashlar setup --adopt --config /etc/ashlar/chunkserver.yaml", "mount its disk")
	m3.mountImage()
	m3.adopt(" --config /etc/ashlar/chunkserver.yaml")
	m1.adopt("")
	m2.adopt("")
	h.verify("adopted")
	release()
	cutPower(m1, m2, m3)
	for _, m := range []*machine{m1, m2, m3} {
		m.boot()
	}
	h.verify("after a power cut")
	if after := m1.identities(); after != before {
		t.Errorf("the cluster had %s, and now has %s", before, after)
	}
}

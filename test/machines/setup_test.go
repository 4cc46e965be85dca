//go:build e2e

package machines

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// setupResult is the JSON output of "ashlar setup".
type setupResult struct {
	Outcome     string   `json:"outcome"`
	Redundancy  string   `json:"redundancy"`
	Password    string   `json:"admin_password"`
	Fingerprint string   `json:"console_fingerprint"`
	Tokens      []string `json:"join_tokens"`
	Commands    []string `json:"join_commands"`
	KeyFile     string   `json:"recovery_key_file"`
	Next        []string `json:"next"`
}

// setup runs "ashlar setup", and checks its outcome.
func (m *machine) setup(flags, outcome string) (r setupResult) {
	m.t.Helper()
	m.runJSON("ashlar setup "+flags, &r)
	if r.Outcome != outcome {
		m.t.Fatalf("%s: setup %s: %+v, want %s", m.name, flags, r, outcome)
	}
	return r
}

func (m *machine) newToken(flags string) string {
	m.t.Helper()
	return strings.TrimSpace(m.run("ashlar machine token --timeout 3m " + flags))
}

// footprint describes what setup changes on a machine. It leaves out what running daemons change.
func (m *machine) footprint() string {
	m.t.Helper()
	return m.run(`{ stat -c '%n %i %y' /etc/fstab /etc/ashlar/* /var/lib/ashlar/identity/{machine.pem,seal.key,request.json}
		ls -d /etc/ashlar /var/lib/ashlar{,/*} /var/log/ashlar /srv/* /srv/d1/{store,log}; grep -l ashlar /proc/[0-9]*/comm; } 2>/dev/null || true`)
}

// refusesSetup checks that "ashlar setup" fails with one line that has all the texts, and changes nothing.
func (m *machine) refusesSetup(flags string, texts ...string) {
	m.t.Helper()
	m.refusesCommand("ashlar setup "+flags, texts...)
}

// refusesCommand is refusesSetup for any command line.
func (m *machine) refusesCommand(line string, texts ...string) {
	m.t.Helper()
	before := m.footprint()
	out, stderr, err := m.try(line)
	_, message, _ := strings.Cut("\n"+stderr, "\nashlar: ")
	m.t.Logf("%s: %s", m.name, message)
	if err == nil || out != "" || strings.Count(message, "\n") != 1 {
		m.t.Fatalf("%s: %s: %v, stdout %q, stderr %q", m.name, line, err, out, stderr)
	}
	for _, text := range texts {
		if !strings.Contains(message, text) {
			m.t.Errorf("%s: %s: the message lacks %q", m.name, line, text)
		}
	}
	if after := m.footprint(); after != before {
		m.t.Fatalf("%s: %s has changed the machine from\n%s\nto\n%s", m.name, line, before, after)
	}
}

// checkAdmin signs in with the password that setup has printed, and compares the console's certificate.
func (m *machine) checkAdmin(r setupResult) {
	m.t.Helper()
	v, err := trust.ParseInvitation(r.Tokens[0])
	e2e.Must(m.t, err)
	client, err := metaclient.Dial(v.Metaservers, metaclient.Options{Identity: trust.Invited(v)})
	e2e.Must(m.t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), hangGuard)
	defer cancel()
	in, err := client.Trust().SignIn(ctx, &metav1.SignInRequest{Name: "admin", Secret: r.Password})
	e2e.Must(m.t, err)
	_, err = client.Trust().ListUsers(trust.WithToken(ctx, in.GetSecret()), &metav1.ListUsersRequest{})
	e2e.Must(m.t, err)
	if _, err := client.Admin().ListVolumes(ctx, &metav1.ListVolumesRequest{}); err == nil {
		m.t.Error("the cluster is not closed")
	}
	conn, err := tls.Dial("tcp", m.address+":7490", &tls.Config{InsecureSkipVerify: true})
	e2e.Must(m.t, err)
	defer conn.Close()
	sum := sha256.Sum256(conn.ConnectionState().PeerCertificates[0].Raw)
	if !strings.EqualFold(strings.ReplaceAll(r.Fingerprint, ":", ""), hex.EncodeToString(sum[:])) {
		m.t.Errorf("the console's fingerprint is %x, not %s", sum, r.Fingerprint)
	}
}

// occupy makes another program listen on a port of the machine, until the result is called.
func (m *machine) occupy(port int) (release func()) {
	m.t.Helper()
	pid := m.run(fmt.Sprintf("setsid ashlar console --anonymous --dir /run/other --listen %s:%d >/run/other.log 2>&1 </dev/null & echo $!", m.address, port))
	listening := func() error { _, _, err := m.try(fmt.Sprintf("ss -Hltn sport = :%d | grep .", port)); return err }
	eventually(m.t, "the other program", listening)
	return func() {
		m.run("kill " + pid)
		eventually(m.t, "the end of the other program", func() error { _, _, err := m.try("test ! -e /proc/" + pid); return err })
	}
}

// TestSetupRefusals: each mistake gives one line that says what to do, changes nothing, and leaves the token valid.
func TestSetupRefusals(t *testing.T) {
	s := newSite(t)
	m1, m2 := s.add("m1"), s.add("m2")
	first := m1.setup("--disk /srv/d1", "created")
	expired := m1.newToken("--expires 1s")
	m1.run("ashlar volume create v --size 1G --timeout 3m")
	m1.checkAdmin(first)
	join := "--disk /srv/d1 --join " + first.Tokens[0]

	m2.refusesSetup("--join "+first.Tokens[0], "--disk DIR")
	m2.refusesSetup(join[:len(join)-5], "copy all of it")
	m2.refusesSetup("--disk /srv/d1 --join "+m1.run("ashlar user create anna --role admin"), "for a user", "ashlar machine token")
	m2.refusesSetup(join+" --name m1", "--name", "ashlar machine remove m1")
	m2.refusesSetup(join+" --address "+s.address(77), "not an address of this machine, which has "+m2.address)
	m2.refusesSetup(join+" --portal "+s.address(77), "not an address of this machine", "--portal")
	m2.refusesSetup(join+" --meta "+s.address(100)+":7400", "cannot reach the cluster at "+s.address(100), "connection refused")
	m2.refusesSetup(join+" --etcd http://"+m1.address+":2379", "leave out --etcd")
	m2.refusesSetup(join+" --disk /etc", "holds other data")
	release := m2.occupy(7500)
	m2.refusesSetup(join, m2.address+":7500", "stop it")
	release()
	m2.run("ip address add " + s.address(50) + "/24 dev eth0")
	m2.refusesSetup("--disk /srv/d1", "several addresses", "--address")
	m2.run("mkdir -p /var/lib/ashlar/metaserver/copies")
	m2.refusesSetup(join, "ashlar setup --adopt")
	m2.run("rm -r /var/lib/ashlar")
	if _, stderr, _ := m2.try("setpriv --reuid 65534 /proc/self/fd/3 setup --disk /srv/d1 3<$(command -v ashlar)"); !strings.Contains(stderr, "run it as root") {
		t.Errorf("as another user: %s", stderr)
	}
	eventually(t, "the end of the token", func() error {
		if _, stderr, _ := m2.try("ashlar setup --join " + expired); !strings.Contains(stderr, "expired") {
			return fmt.Errorf("%s", stderr)
		}
		return nil
	})
	m2.refusesSetup("--disk /srv/d1 --join "+expired, "expired", "ashlar machine token")

	if r := m2.setup(join, "joined"); !strings.HasPrefix(r.Redundancy, "none") || r.Password != "" {
		t.Errorf("the second machine reports %+v", r)
	}
	for m, flags := range map[*machine]string{m1: "--disk /srv/d1", m2: join} {
		before := m.footprint()
		if r := m.setup(flags, "unchanged"); r.Password != "" || m.footprint() != before {
			t.Errorf("%s: a second setup has changed something: %+v", m.name, r)
		}
	}
	m1.run("mkdir /srv/d2")
	m1.refusesSetup("--disk /srv/d2", "ashlar disk add /srv/d2")
	m1.refusesSetup("--zone other", "already set up in the zone m1", "change zone in /etc/ashlar/machine.yaml")
	m2.refusesSetup("--reset", "ashlar machine remove m2")
}

// TestSetupNetwork: setup finds a firewall in either direction, and a metaserver that does not respond.
func TestSetupNetwork(t *testing.T) {
	testenv.Need(t, "nft")
	s := newSite(t)
	m1, m2 := s.add("m1"), s.add("m2")
	join := "--disk /srv/d1 --join " + m1.setup("--disk /srv/d1", "created").Tokens[0]
	for rule, text := range map[string]string{
		"in tcp dport { 7410, 7500 }": "open these TCP ports in its firewall: 7410, 7500",
		"out tcp dport 7500":          "cannot connect to the cluster's daemon at " + m1.address + ":7500 (no response)",
		"out tcp dport 7400":          "cannot reach the cluster at " + m1.address + ":7400 (no response)",
	} {
		m2.run("nft 'flush ruleset; add table ip t; add chain ip t in { type filter hook input priority 0; }; " +
			"add chain ip t out { type filter hook output priority 0; }; add rule ip t " + rule + " drop'")
		m2.refusesSetup(join, text)
	}
	m2.run("nft flush ruleset; ip address flush dev eth0")
	m2.refusesSetup(join, "cannot reach the cluster", "network is unreachable")
	m2.refusesSetup("--disk /srv/d1", "no network address")
}

// TestSetupForgottenJoin: a machine that has created a second cluster finds its way back, unless that has a volume.
func TestSetupForgottenJoin(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1")
	m2 := s.add("m2")
	m3 := s.add("m3")
	join := "--disk /srv/d1 --join " + m1.setup("--disk /srv/d1", "created").Tokens[0]
	other := m2.setup("--disk /srv/d1", "created")
	m3.refusesSetup("--disk /srv/d1 --meta "+m1.address+":7400 --join "+other.Tokens[0], "does not belong to the cluster of this token")
	m2.refusesSetup(join, "another cluster", "ashlar setup --reset")
	m2.run("ashlar volume create v --size 1G --timeout 3m")
	m2.refusesSetup("--reset", "volumes (1, and 0 in the trash)")
	m2.run("ashlar volume delete v")
	m2.refusesSetup("--reset", "volumes (0, and 1 in the trash)")
	m2.run("ashlar volume undelete v && ashlar volume delete v --now; touch /srv/d1/notes")
	eventually(t, "an empty trash", func() error { _, _, err := m2.try("ashlar setup --reset"); return err })
	if left := m2.run("ls -A /srv/d1; find /etc/ashlar /var/lib/ashlar -mindepth 1; rm /srv/d1/notes"); left != "lost+found\nnotes\n" {
		t.Errorf("the reset has left %q", left)
	}
	m2.setup("--reset", "unchanged")
	m2.setup(join, "joined")
	m3.refusesSetup(join, "already used", "ashlar machine token")
}

// awaitOnlySupervisor waits until a removed machine has stopped its daemons.
func (m *machine) awaitOnlySupervisor() {
	m.t.Helper()
	eventually(m.t, "the end of the daemons", func() error {
		_, _, err := m.try(`! ss -Hltn | grep . && [ "$(pgrep -ax ashlar | grep -vc disk-agent)" = 1 ]`)
		return err
	})
}

// TestSetupAfterRemoval: a removed machine joins again with its disks, and a new machine takes the name of a dead one.
func TestSetupAfterRemoval(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1")
	m2 := s.add("m2")
	m3 := s.add("m3")
	tokens := m1.setup("--disk /srv/d1", "created").Tokens
	m2.setup("--disk /srv/d1 --join "+tokens[0], "joined")
	if r := m3.setup("--disk /srv/d1 --join "+tokens[1], "joined"); !strings.HasPrefix(r.Redundancy, "3 replicas") || !strings.HasSuffix(r.Redundancy, "metadata on 3 machines") {
		t.Errorf("with three machines the redundancy is %q", r.Redundancy)
	}
	m1.awaitHealthy()
	m1.run("ashlar machine remove --yes m3 --timeout 3m")
	m3.awaitOnlySupervisor()
	m3.refusesSetup("--disk /srv/d1", "was removed", "ashlar machine token")
	identity := m3.run("cksum /srv/d1/CHUNKSERVER")
	m3.setup("--join "+m1.newToken(""), "joined") // its replicas had nowhere to go
	m1.awaitHealthy()
	if m3.run("cksum /srv/d1/CHUNKSERVER") != identity {
		t.Error("the machine has not kept its chunkserver")
	}

	cutPower(m3)
	m4 := s.add("m3")
	join := "--disk /srv/d1 --join " + m1.newToken("")
	m4.refusesSetup(join, "ashlar machine remove m3")
	m1.run("ashlar machine remove --yes m3 --timeout 3m")
	m4.setup(join, "joined")
	eventually(t, "the removal of the chunkserver", func() error { _, _, err := m1.try("! ashlar chunkserver show 3"); return err })

	m3.boot()
	eventually(t, "the machine to learn of its removal", func() error {
		_, _, err := m3.try("{ ashlar setup 2>&1 || true; } | grep 'was removed'")
		return err
	})
	m3.awaitOnlySupervisor()
	join = "--name m5 --zone m5 --join " + m1.newToken("")
	m3.refusesSetup(join, "outdated data of chunkserver 3", "--erase")
	m3.setup(join+" --erase", "joined")
	m1.awaitHealthy()
	m1.run("ashlar machine remove --yes m5 --timeout 3m")
	if r := m3.setup("--reset", "reset"); len(r.Next) != 1 || m3.run("ls -d /srv/d1/store") == "" {
		t.Errorf("the reset of a removed machine: %+v", r)
	}
}

// TestSetupAddress: a cluster of one machine moves, and then a whole cluster is renumbered.
func TestSetupAddress(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1")
	m2 := s.add("m2")
	m3 := s.add("m3")
	m1.setup("--disk /srv/d1 --portal "+m1.address+":3261", "created")
	old := m1.address
	next := s.address(11)
	m1.refusesSetup("--address "+next, "not an address of this machine", "--force")
	m1.setup("--force --address "+next, "moved")
	m1.setAddress(next)
	eventually(t, "the gateway at the new address", func() error { _, _, err := m1.try("ashlar gateway list | grep -F " + next + ":3261"); return err })
	m1.setAddress(old)
	if advice := strings.Join(m1.setup("--address "+old, "moved").Next, "\n"); !strings.Contains(advice, "-p "+old+":3261 --login") ||
		!strings.Contains(advice, "-p "+next+":3261 --logout") {
		t.Errorf("the advice for hosts is %q", advice)
	}
	m1.setup("--address "+old, "unchanged")
	m2.setup("--disk /srv/d1 --join "+m1.newToken(""), "joined")
	m3.setup("--disk /srv/d1 --join "+m1.newToken(""), "joined")
	m1.awaitHealthy()
	m2.refusesSetup("--force --address "+m1.address, "the address of machine m1")
	m2.refusesSetup("--peer m9="+next, "the other machines are m1, m3")
	m2.run("ip address add " + s.address(12) + "/24 dev eth0")
	m2.setup("--address "+s.address(12), "moved")

	all := []*machine{m1, m2, m3}
	peers := ""
	for n, m := range all {
		m.setAddress(s.address(21 + n))
		peers += " --peer " + m.name + "=" + m.address
	}
	for _, m := range all {
		m.setup("--address "+m.address+peers, "moved")
	}
	m3.awaitHealthy()
	m2.run("ashlar volume create v --size 1G --timeout 3m")
	if list := m1.run("ashlar gateway list"); !strings.Contains(list, m1.address+":3261") || !strings.Contains(list, m3.address+":3260") {
		t.Errorf("the gateways are\n%s", list)
	}
}

// TestSetupExternalEtcd: the join commands name the etcd, and a second cluster cannot take over its keys.
func TestSetupExternalEtcd(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1")
	m2 := s.add("m2")
	other := s.add("other")
	etcd := "--disk /srv/d1 --etcd http://" + other.address + ":2379"
	m1.refusesSetup(etcd, "cannot reach etcd", "connection refused")
	other.run("printf 'open: true\\nlisten: " + other.address + ":2379' >/run/etcd.yaml; setsid -f ashlar etcd --config /run/etcd.yaml >/var/log/etcd.log 2>&1 </dev/null")
	eventually(t, "etcd", func() error { _, _, err := other.try("ss -Hltn sport = :2379 | grep ."); return err })
	m1.refusesSetup("--disk /srv/d1 --etcd https://"+other.address+":2379 --etcd-ca /etc/missing.pem", "/etc/missing.pem")
	first := m1.setup(etcd, "created")
	m2.refusesSetup(etcd, "already holds the metadata of a cluster")
	m2.refusesSetup("--disk /srv/d1 --join "+first.Tokens[0], "add --etcd http://"+other.address+":2379")
	m2.run(first.Commands[0] + " --disk /srv/d1")
	m2.run("ashlar pool set default --replicas 1 && ashlar volume create v --size 1G --timeout 3m && test ! -e /var/lib/ashlar/etcd")
}

// onTerminal runs a command line with a terminal on which the answers are typed, and returns what that has shown.
func (m *machine) onTerminal(line string, answers ...string) string {
	m.t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	e2e.Must(m.t, err)
	defer master.Close()
	e2e.Must(m.t, unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	e2e.Must(m.t, err)
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	e2e.Must(m.t, err)
	ctx, cancel := context.WithTimeout(context.Background(), hangGuard)
	defer cancel()
	cmd := m.command(ctx, line)
	cmd.Stdin = terminal
	cmd.Stdout = terminal
	cmd.Stderr = terminal
	e2e.Must(m.t, cmd.Start())
	e2e.Must(m.t, terminal.Close())
	for _, answer := range answers {
		_, err = master.WriteString(answer + "\n")
		e2e.Must(m.t, err)
	}
	shown, _ := io.ReadAll(master) // it ends with EIO
	m.t.Logf("%s: %s:\n%s", m.name, line, shown)
	e2e.Must(m.t, cmd.Wait())
	return string(shown)
}

// TestSetupQuestions: on a terminal, the bare commands are enough.
func TestSetupQuestions(t *testing.T) {
	s := newSite(t)
	m1, m2 := s.add("m1"), s.add("m2")
	want := "ashlar setup --name m1 --zone rack-1 --address " + m1.address + " --disk /srv/d1"
	if !strings.Contains(m1.onTerminal("ashlar setup", "", "new", "", "rack-1", "", "/srv/d1"), want) {
		t.Errorf("setup has not printed %q", want)
	}
	command, _, _ := strings.Cut(m1.onTerminal("ashlar machine token"), "\r")
	m2.onTerminal(command, "second", "", "", "/srv/d1")
	m1.run("ashlar machine list | grep second")
}

//go:build e2e

package machines

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

const (
	// plainHost logs in without CHAP, and chapHost with it.
	plainHost, chapHost = "iqn.2026-11.test:plain", "iqn.2026-11.test:chap"
	// pieces is the number of pieces of a pattern, each in a chunk of its own.
	pieces = 8
)

// doomedCluster is a cluster with one of everything that a recovery has to bring back.
type doomedCluster struct {
	t        *testing.T
	machines []*machine
	first    setupResult
	// target has the volume v, and snapshot is the checksum of its snapshot.
	target, snapshot string
	// keyFile, secretFile and tokenFile are outside the machines. The token is that of the user anna.
	keyFile, secretFile, tokenFile string
}

func newDoomedCluster(t *testing.T, size int, flags string) *doomedCluster {
	t.Helper()
	s := newSite(t)
	c := &doomedCluster{
		t: t, keyFile: filepath.Join(s.dir, "recovery.key"), secretFile: filepath.Join(s.dir, "secret"), tokenFile: filepath.Join(s.dir, "token"),
	}
	for n := range size {
		c.machines = append(c.machines, s.add(fmt.Sprint("m", n+1)))
	}
	m1 := c.machines[0]
	c.first = m1.setup("--disk /srv/d1 "+flags, "created")
	m1.run("[ $(stat -c %a " + c.first.KeyFile + ") = 600 ] && cp " + c.first.KeyFile + " " + c.keyFile)
	m1.run("ashlar volume create v --size 128M --timeout 3m")
	for n, m := range c.machines[1:] {
		m.run(c.first.Commands[n] + " --disk /srv/d1")
	}
	if size == 3 {
		m1.awaitHealthy()
	}
	e2e.Must(t, os.WriteFile(c.secretFile, []byte("a-chap-secret"), 0o600))
	var binding struct{ Target string }
	m1.runJSON("ashlar volume bind v --no-chap --to "+plainHost, &binding)
	c.target = binding.Target
	m1.run("ashlar target allow " + c.target + " --shared --initiator " + chapHost + " --chap-user host --chap-secret-file " + c.secretFile)
	e2e.Must(t, c.transfer(1, true))
	m1.run("ashlar volume snapshot create v --name s")
	e2e.Must(t, c.transfer(2, true))
	c.snapshot = m1.run("ashlar volume export v@s - | cksum")
	m1.run("ashlar user create anna --role operator >" + c.tokenFile)
	c.change("last", c.machines...)
	return c
}

// change creates a volume, and waits until the disks of the machines have metadata with it.
func (c *doomedCluster) change(volume string, machines ...*machine) {
	c.t.Helper()
	machines[0].run("ashlar volume create " + volume + " --size 16M --timeout 3m")
	for _, m := range machines {
		eventually(c.t, "a copy of the metadata", func() error {
			_, _, err := m.try(`zcat /srv/d1/records/*.gz | grep '"table":"volume".*"name":"` + volume + `"' >/dev/null`)
			return err
		})
	}
}

// transfer writes or compares a pattern through the first machine.
func (c *doomedCluster) transfer(seed byte, write bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), hangGuard)
	defer cancel()
	session, err := initiator.Dial(ctx, initiator.Config{Portal: c.machines[0].portal(), Target: c.target, Name: plainHost})
	if err != nil {
		return err
	}
	defer session.Logout(ctx)
	err = session.Ready(ctx)
	source := rand.NewChaCha8([32]byte{seed})
	want := make([]byte, 64<<10)
	got := make([]byte, len(want))
	for n := uint64(0); n < pieces && err == nil; n++ {
		_, _ = source.Read(want) // it never fails
		lba := n * (16 << 20) / 512
		if write {
			err = session.Write(ctx, lba, 512, want)
			continue
		}
		err = session.Read(ctx, lba, 512, got)
		if err == nil && !bytes.Equal(got, want) {
			c.t.Fatalf("piece %d has other data", n)
		}
	}
	return err
}

// loseSystemDisks cuts the power, and reinstalls all machines.
func (c *doomedCluster) loseSystemDisks() {
	cutPower(c.machines...)
	for _, m := range c.machines {
		m.reinstall()
	}
}

var recoverCommand = regexp.MustCompile(`"(ashlar recover [^"]+)"`)

// namedRecovery returns the command that a refused setup names.
func (m *machine) namedRecovery(refused string) string {
	m.t.Helper()
	_, stderr, err := m.try("ashlar setup " + refused)
	match := recoverCommand.FindStringSubmatch(stderr)
	if err == nil || match == nil || strings.Contains(stderr, "wipefs") {
		m.t.Fatalf("%s: setup %s: %v: %s", m.name, refused, err, stderr)
	}
	return match[1]
}

// recoverFromDisks runs a command line of "ashlar recover" that must recover the cluster from the machine's disks.
func (m *machine) recoverFromDisks(line string) setupResult {
	m.t.Helper()
	var out struct {
		Applied bool
		Setup   setupResult
	}
	m.runJSON(line+" --yes", &out)
	if !out.Applied || out.Setup.Outcome != "recovered" {
		m.t.Fatalf("%s: %s: %+v", m.name, line, out)
	}
	return out.Setup
}

// joinAll runs each printed join command on the machine that it names.
func (c *doomedCluster) joinAll(r setupResult) {
	c.t.Helper()
	if len(r.Commands) != len(c.machines)-1 {
		c.t.Fatalf("the join commands are %q", r.Commands)
	}
	for _, command := range r.Commands {
		for _, m := range c.machines {
			if strings.Contains(command+" ", " --name "+m.name+" ") {
				m.run(command)
			}
		}
	}
}

// loginWithCHAP logs in as chapHost with its secret.
func (c *doomedCluster) loginWithCHAP() error {
	m := c.machines[0]
	_, _, err := m.try("ashlar selftest linux iscsi://host@" + m.portal() + "/" + c.target + "/0 --initiator " + chapHost + " --secret-file " + c.secretFile)
	return err
}

// checkRecovered checks everything that has to be back. If the key was lost, it first runs the printed commands.
func (c *doomedCluster) checkRecovered(r setupResult, keyLost bool) {
	t := c.t
	t.Helper()
	m1 := c.machines[0]
	eventually(t, "the data", func() error { return c.transfer(2, false) })
	if sum := m1.run("ashlar volume export v@s - | cksum"); sum != c.snapshot {
		t.Errorf("the snapshot has the checksum %s, want %s", sum, c.snapshot)
	}
	e2e.Must(t, c.transfer(3, true))
	e2e.Must(t, c.transfer(3, false))
	if session, err := initiator.Dial(t.Context(), initiator.Config{Portal: m1.portal(), Target: c.target, Name: chapHost}); err == nil {
		session.Close()
		t.Error("a host logs in without its CHAP secret")
	}
	password := c.first.Password
	if keyLost {
		password = r.Password
		c.setSecretsAgain(r)
	}
	e2e.Must(t, c.loginWithCHAP())
	m1.checkAdmin(setupResult{Password: password, Fingerprint: r.Fingerprint, Tokens: []string{m1.newToken("")}})
	m1.run("ashlar context add anna - <" + c.tokenFile + " && ashlar volume show last --context anna; s=$?; rm -r ~/.config; exit $s")
	m1.run("ashlar metadata recovery-key - | cmp - " + r.KeyFile)
	if _, _, err := m1.try("cmp " + r.KeyFile + " " + c.keyFile); (err != nil) != keyLost {
		t.Errorf("the comparison of the old key with the new one: %v", err)
	}
	var names []string
	for _, m := range c.machines {
		names = append(names, m.name)
	}
	slices.Sort(names)
	m1.checkMachines(names...)
	if len(c.machines) == 3 {
		m1.awaitCluster(c.machines...)
	}
}

// setSecretsAgain runs the commands that a recovery without the key has printed.
func (c *doomedCluster) setSecretsAgain(r setupResult) {
	c.t.Helper()
	if c.loginWithCHAP() == nil {
		c.t.Error("a host logs in although its CHAP secret is lost")
	}
	m1 := c.machines[0]
	for _, line := range r.Next {
		switch {
		case strings.HasPrefix(line, "  ashlar user "):
			m1.run(line + " >" + c.tokenFile)
		case strings.HasPrefix(line, "  ashlar "):
			m1.run(strings.Replace(line, "FILE", c.secretFile, 1))
		}
	}
}

// TestRecover: after the loss of all system disks, the commands that ashlar prints bring back everything.
func TestRecover(t *testing.T) {
	for _, x := range []struct {
		name    string
		size    int
		keyLost bool
	}{
		{name: "one machine", size: 1},
		{name: "one machine without the key", size: 1, keyLost: true},
		{name: "three machines", size: 3},
		{name: "three machines without the key", size: 3, keyLost: true},
	} {
		t.Run(x.name, func(t *testing.T) {
			c := newDoomedCluster(t, x.size, "")
			c.loseSystemDisks()
			m1 := c.machines[0]
			line := "ashlar recover"
			if !x.keyLost {
				line = m1.namedRecovery("") + " --recovery-key-file " + c.keyFile
			}
			before := m1.footprint()
			plan := m1.run(line + " --dry-run")
			t.Log(plan)
			if _, stderr, err := m1.try(line); err == nil || !strings.Contains(stderr, "add --yes") || m1.footprint() != before {
				t.Fatalf("without --yes: %v: %s", err, stderr)
			}
			if strings.Contains(plan, "CHAP secrets") != x.keyLost {
				t.Error("the plan is wrong about the secrets")
			}
			r := m1.recoverFromDisks(line)
			t.Logf("%q", r.Next)
			for _, m := range c.machines[1:] {
				m.refusesCommand("ashlar recover --yes", "still running at "+m1.address, "ashlar setup --join")
			}
			c.joinAll(r)
			c.checkRecovered(r, x.keyLost)
			m1.awaitOutput(line+" --yes", "Nothing needs a recovery")
		})
	}
}

// TestRecoverMistakes: wrong and damaged files change nothing, and the ways out work. The machine has a new address.
func TestRecoverMistakes(t *testing.T) {
	c := newDoomedCluster(t, 1, "")
	m := c.machines[0]
	kept := m.site.dir
	m.run("install -d -m 777 " + kept + "/backups && ashlar repository add offsite " + kept + "/backups --key-file ~/offsite.key --force")
	m.run("ashlar metadata backup " + kept + "/records.gz; cp /var/lib/ashlar/identity/seal.key " + kept)
	c.loseSystemDisks()
	m.setAddress(m.site.address(9))
	line := m.namedRecovery("--disk /srv/d1")
	m.refusesCommand(line+" --name other", "leave out --name")
	m.refusesCommand(line+" --recovery-key-file /run/missing", "no such file")
	m.refusesCommand(line+" --recovery-key-file "+c.secretFile, "neither a recovery key file nor a seal key")
	m.run("printf %064d 0 >/run/wrong; sed '/^check/d; s/^cluster: ..../cluster: 0123/' " + c.keyFile + " >/run/foreign")
	m.refusesCommand(line+" --recovery-key-file /run/wrong", "does not decrypt", "leave out --recovery-key-file")
	m.run("sed 's/^cluster: ..../cluster: 0123/' " + c.keyFile + " >/run/mistyped")
	m.refusesCommand(line+" --recovery-key-file /run/mistyped", "a digit is wrong")
	m.refusesCommand(line+" --recovery-key-file /run/foreign", "is the key of cluster 0123")

	m.run("mkdir /srv/spare")
	if _, stderr, err := m.try("ashlar setup --disk /srv/spare"); err != nil || !strings.Contains(stderr, line) {
		t.Fatalf("a new cluster beside the disk: %v: %s", err, stderr)
	}
	m.refusesCommand(line, "ashlar setup --reset")
	m.run("ashlar setup --reset")

	m.run("truncate -s -1 /srv/d1/records/*")
	m.refusesCommand(line, "no intact copy", "--metadata-file")
	r := m.recoverFromDisks(line + " --recovery-key-file " + kept + "/seal.key --metadata-file " + kept + "/records.gz")
	if !strings.Contains(strings.Join(r.Next, "\n"), "-p "+m.portal()) {
		t.Errorf("the hosts are not told of the new portal: %q", r.Next)
	}
	const claim = "  ashlar repository update offsite --claim"
	if !slices.Contains(r.Next, claim) {
		t.Errorf("the next steps lack the claim: %q", r.Next)
	}
	m.run(claim)
	m.refusesSetup("--reset", "volumes")
	m.run("ashlar user create anna --role operator --replace >" + c.tokenFile) // the old token has the old address
	c.checkRecovered(r, false)
}

// TestRecoverFromStaleCopy: the machine that recovers the cluster had failed before the others, and lacks a volume.
func TestRecoverFromStaleCopy(t *testing.T) {
	c := newDoomedCluster(t, 3, "")
	m1, m2, m3 := c.machines[0], c.machines[1], c.machines[2]
	cutPower(m1)
	c.change("later", m2, m3)
	m1.reinstall()
	key := " --recovery-key-file " + c.keyFile
	m1.refusesCommand("ashlar recover --yes --disk /srv/d1"+key, "still running", "ashlar setup --join")
	c.loseSystemDisks()
	m1.run("cd /srv/d1/records; echo damaged >records-20990101T000000Z-999999-1-0123456789abcdef.gz")
	r := m1.recoverFromDisks("ashlar recover --disk /srv/d1" + key)
	c.joinAll(r)
	eventually(t, "the later volume", func() error { _, _, err := m2.try("ashlar volume show later"); return err })
	m1.refusesSetup("--reset", "other machines")
	c.checkRecovered(r, false)
}

// TestRecoverLeavesSharedDisk: a machine that sees a disk of a running cluster does not write to it. Its file system has not
// been unmounted, so it looks like one that another machine is using.
func TestRecoverLeavesSharedDisk(t *testing.T) {
	s := newSite(t)
	m1, m2 := s.add("m1"), s.add("m2")
	device := m2.blankDevice("shared")
	m2.run(m1.setup("--disk /srv/d1", "created").Commands[0] + " --format --disk " + device)
	m2.retry("ls " + disk1 + "/records/*.gz")
	m2.run("fsfreeze --freeze " + disk1 + " && fsfreeze --unfreeze " + disk1)
	cutPower(m2)
	m2.reinstall(device)
	statistics := "cat /sys/class/block/" + filepath.Base(device) + "/stat"
	before := strings.Fields(m2.run(statistics))[6]
	m2.refusesCommand("ashlar recover --dry-run", "still running")
	if after := strings.Fields(m2.run(statistics))[6]; after != before {
		t.Errorf("the number of sectors written to the disk has risen from %s to %s", before, after)
	}
}

// TestRecoverQuestions: on a terminal, the recovery asks for the key and about the other machine. That one has newer
// metadata.
func TestRecoverQuestions(t *testing.T) {
	c := newDoomedCluster(t, 2, "")
	m1, m2 := c.machines[0], c.machines[1]
	m1.run("cp -a /srv/d1/records{,.old} && sync -f /srv/d1")
	c.change("later", m2)
	c.loseSystemDisks()
	m1.run("rm -r /srv/d1/records && mv /srv/d1/records{.old,}")
	m1.onTerminal("! ashlar recover && test ! -e /etc/ashlar/setup.json", "none", "no")
	shown := m1.onTerminal("ashlar recover", c.keyFile, "recover")
	join := "--name m2 --join " + joinTokens(t, shown, 1)[0]
	m2.setup(join, "joined")
	eventually(t, "the later volume", func() error { _, _, err := m2.try("ashlar volume show later"); return err })
	eventually(t, "the data", func() error { return c.transfer(2, false) })
	e2e.Must(t, c.loginWithCHAP())
}

// TestRecoverWithExternalEtcd: an etcd that still has the metadata keeps it, and an empty one gets the copy.
func TestRecoverWithExternalEtcd(t *testing.T) {
	s := newSite(t)
	m, other := s.add("m1"), s.add("other")
	startEtcd := func() {
		other.run("printf 'open: true\\nlisten: " + other.address + ":2379' >/run/etcd.yaml; setsid -f ashlar etcd --config /run/etcd.yaml >/var/log/etcd.log 2>&1 </dev/null")
		eventually(t, "etcd", func() error { _, _, err := other.try("ss -Hltn sport = :2379 | grep ."); return err })
	}
	startEtcd()
	flags := "--disk /srv/d1 --etcd http://" + other.address + ":2379"
	m.setup(flags, "created")
	c := &doomedCluster{t: t, machines: []*machine{m}}
	c.change("copied", m)
	m.run("mv /srv/d1/records{,.old} && touch /srv/d1/records && ashlar volume create uncopied --size 16M && sync /srv/d1")
	c.loseSystemDisks()
	m.run("rm /srv/d1/records && mv /srv/d1/records{.old,}")
	eventually(t, "the end of the old metaserver's lease", func() error { _, _, err := m.try("ashlar recover --yes " + flags); return err })
	m.run("ashlar volume show uncopied")
	c.change("last", m)

	c.machines = []*machine{m, other}
	c.loseSystemDisks()
	startEtcd()
	m.recoverFromDisks("ashlar recover " + flags)
	m.run("ashlar volume show last; test ! -e /var/lib/ashlar/etcd")
}

// TestFaultRecoverInterrupted interrupts a recovery at each step in turn. The first attempts lack the key.
func TestFaultRecoverInterrupted(t *testing.T) {
	steps := []string{
		"All checks have passed", "Preparing disk", "Writing /etc", "Starting the service", "Restoring the metadata", "Waiting for the daemons",
		"Creating the join commands", "The cluster is recovered",
	}
	for name, f := range map[string]fault{"kill": kill9, "power cut": powerCut} {
		t.Run(name, func(t *testing.T) {
			c := newDoomedCluster(t, 1, "")
			c.loseSystemDisks()
			m := c.machines[0]
			line := "ashlar recover"
			m.interrupt(line+" --yes", f, "Starting the service")
			m.run("ashlar setup --reset")
			m.interrupt(line+" --yes", f, "Starting the service")
			if _, stderr, _ := m.try("ashlar setup --disk /srv/d1"); !strings.Contains(stderr, "unfinished") {
				t.Fatalf("a setup during the recovery: %s", stderr)
			}
			line += " --recovery-key-file " + c.keyFile
			for n := range steps { // the previous run may have completed a step before its signal arrived
				m.interrupt(line+" --yes", f, steps[n:]...)
			}
			c.checkRecovered(m.recoverFromDisks(line), false)
		})
	}
}

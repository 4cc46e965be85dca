//go:build e2e

package machines

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// witnessMemoryMax is what the manual promises for all processes of a witness, in KiB.
const witnessMemoryMax = 1 << 20

// removeWitness removes the witness, which must need a confirmation.
func (c *witnessCluster) removeWitness() {
	c.t.Helper()
	_, notes, err := c.storage[0].try("ashlar machine remove w")
	if err == nil || !strings.Contains(notes, "without w, etcd has voters in fewer than three zones") {
		c.t.Errorf("the removal is not refused with its reason:\n%s", notes)
	}
	c.storage[0].run("ashlar machine remove w --yes --timeout 3m")
}

// replaceWitness removes the witness, and joins a new machine with its name.
func (c *witnessCluster) replaceWitness() {
	c.t.Helper()
	m1 := c.storage[0]
	c.removeWitness()
	c.witness = m1.site.add("w")
	c.witness.witness = true
	c.witness.run("ashlar setup --join " + m1.newToken("--roles metaserver"))
	m1.awaitEtcd("m1 m2 w")
	c.awaitUsualPlaces()
}

// TestFaultWitnessReplaced replaces an active witness that runs, and one that has lost its power. The last one then gets a disk.
func TestFaultWitnessReplaced(t *testing.T) {
	c := newWitnessCluster(t, 0)
	m1, m2 := c.storage[0], c.storage[1]
	c.startHosts()
	c.awaitUsualPlaces()
	takeovers := m1.countTakeovers()

	c.replaceWitness()
	c.verify("the replacement of a running witness", atMost(plannedPauseMax))
	cutPower(c.witness)
	m1.awaitOutput("ashlar machine list", `(?m)^w .* down `)
	c.replaceWitness()
	c.verify("the replacement of a dead witness", atMost(plannedPauseMax))
	if n := takeovers(); n > 0 {
		t.Errorf("the replacements have caused %d takeovers", n)
	}
	cutPower(m2)
	c.verify("a takeover with the new witness", anyPause)
	m2.boot()
	c.awaitRedundancy()

	c.witness.refuses("ashlar disk add /srv/d1", "ashlar machine remove")
	c.removeWitness()
	c.witness.witness = false
	c.witness.setUp(m1)
	m1.awaitEtcd("m1 m2 w")
	m1.run("ashlar pool set default --replicas 3")
	c.awaitRedundancy()
	c.verify("the third replica", anyPause)
	m1.verifyReplicas(3)
	cutPower(m1)
	c.verify("a failure with three replicas", anyPause)
}

// peakMemory returns the sum of the peak resident memory of ashlar's processes in KiB, and a list of them. It counts the program's
// code once for each.
func (m *machine) peakMemory() (sum int, list string) {
	m.t.Helper()
	out := m.run(`for p in /proc/[0-9]*; do [[ $(readlink $p/exe) = *ashlar* ]] && echo $(tr '\0' '\n' <$p/cmdline | sed -n 2p) $(grep VmHWM $p/status); done; true`)
	for _, found := range regexp.MustCompile(`(\S+) VmHWM: (\d+) kB`).FindAllStringSubmatch(out, -1) {
		size, err := strconv.Atoi(found[2])
		e2e.Must(m.t, err)
		sum += size
		list += fmt.Sprintf(" %s %d MiB;", found[1], size>>10)
	}
	if !strings.Contains(list, "worker") {
		m.t.Fatalf("the processes of %s are:\n%s", m.name, out)
	}
	return sum, list
}

// TestFaultWitnessMemory: backups avoid the witness. It stays within its memory when only it has the repository, and volumes move too.
func TestFaultWitnessMemory(t *testing.T) {
	c := newWitnessCluster(t, 0)
	m1, w := c.storage[0], c.witness
	check := func(phase string) {
		t.Helper()
		sum, list := w.peakMemory()
		t.Logf("%s: the witness has used at most %d MiB:%s", phase, sum>>10, list)
		if sum > witnessMemoryMax {
			t.Errorf("%s: that is more than %d MiB", phase, witnessMemoryMax>>10)
		}
	}
	m1.run("head -c 256M /dev/urandom >~/image && ashlar volume create a --from ~/image && ashlar volume create b --from ~/image")
	c.awaitUsualPlaces()
	m1.awaitWorkers("m1 m2 w")
	check("at rest")

	shared := t.TempDir()
	m1.run("ashlar repository add shared " + shared + " --key-file ~/shared.key --force && ashlar backup create a --wait --repository shared")
	metrics := m1.report(t, "")["machines/w/worker/metrics.txt"]
	if !strings.Contains(metrics, `ashlar_worker_repository_bytes_total{direction="sent"} 0`+"\n") {
		t.Errorf("the witness has taken part in a backup that others could do:\n%s", metrics)
	}

	for _, m := range c.storage {
		m.run("touch /srv/local") // it cannot use this repository
	}
	w.run("mkdir /srv/local")
	m1.run("ashlar repository add local /srv/local --key-file ~/local.key --force")
	const duringMove = "ashlar volume move %s --wait --timeout 3m & ashlar backup %s --repository local --wait && wait $!"
	m1.run(fmt.Sprintf(duringMove, "a", "create b"))
	m1.run(fmt.Sprintf(duringMove, "b", "restore b@latest --to c"))
	check("after two moves, a backup and a restore")
}

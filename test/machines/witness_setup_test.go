//go:build e2e

package machines

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	witnessToken = "ashlar machine token --roles metaserver"
	chooseTwo    = "ashlar pool set default --replicas 2"
)

// printed returns the commands that an output has on lines of their own.
func printed(output string) (commands []string) {
	for _, match := range regexp.MustCompile(`(?m)^ +(ashlar .*)$`).FindAllStringSubmatch(output, -1) {
		commands = append(commands, match[1])
	}
	return commands
}

// shows runs a command line whose output must have each of the texts, and returns the output.
func (m *machine) shows(line string, texts ...string) string {
	m.t.Helper()
	out := m.run(line)
	m.t.Logf("%s: %s\n%s", m.name, joinCommand.ReplaceAllString(line, "ashlar setup --join TOKEN"), out)
	for _, text := range texts {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
			m.t.Fatalf("%s: the output lacks %q", m.name, text)
		}
	}
	return out
}

// awaitPool waits until the cluster is healthy, and checks that each copyset has a number of equal replicas.
func (m *machine) awaitPool(replicas int) {
	m.t.Helper()
	m.awaitHealthy()
	m.verifyReplicas(replicas)
}

// TestSetupWithWitness goes from packages to two replicas with four commands, of which setup prints the last three. The witness
// then gets a disk, as docs/two-replicas.md describes.
func TestSetupWithWitness(t *testing.T) {
	s := newSite(t)
	m1, m2, w := s.add("m1"), s.add("m2"), s.add("w")
	first := m1.shows("ashlar setup --disk /srv/d1", "witness")
	joins := printed(first)
	if len(joins) != 3 {
		t.Fatalf("the join commands are %q", joins)
	}
	console := m1.visit("")
	console.signIn(regexp.MustCompile(`Password:\s+(\S+)`).FindStringSubmatch(first)[1])

	choice := []string{"One with disks is safer", witnessToken}
	m2.shows(joins[0]+" --disk /srv/d1", choice...)
	m1.shows("ashlar status", choice...)
	console.await("/", "", choice...)
	m1.refuses(chooseTwo, witnessToken)

	next := printed(w.shows(joins[2], "metadata on 3 machines"))
	if !slices.Equal(next, []string{chooseTwo}) {
		t.Fatalf("the witness's setup ends with %q", next)
	}
	m1.shows("ashlar status", chooseTwo)
	console.await("/", "", chooseTwo)
	w.shows(next[0])
	m1.run("ashlar volume create vm-1 --size 1G --timeout 3m")
	m1.awaitPool(2)
	m1.shows("ashlar status")
	if gateways := m1.run("ashlar gateway list"); strings.Contains(gateways, w.address) || !strings.Contains(gateways, m2.address) {
		t.Errorf("the gateways are\n%s", gateways)
	}

	w.refuses("ashlar disk add /srv/d1", "ashlar machine remove")
	m1.shows("ashlar machine remove w --yes")
	w.shows("ashlar setup --join " + m1.newToken("") + " --disk /srv/d1")
	m1.shows("ashlar pool set default --replicas 3")
	m1.awaitCluster(m1, m2, w)
	m1.awaitPool(3)
}

// TestSetupWithWitnessSecond: the witness may join before the second machine with disks, and no command has to wait for another.
func TestSetupWithWitnessSecond(t *testing.T) {
	s := newSite(t)
	m1, m2, w := s.add("m1"), s.add("m2"), s.add("w")
	joins := printed(m1.run("ashlar setup --disk /srv/d1"))
	w.shows(joins[2], "Add a second machine with disks")
	m2.run(printed(m2.shows(joins[1]+" --disk /srv/d1", chooseTwo))[0])
	m1.awaitPool(2)
}

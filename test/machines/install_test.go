//go:build e2e

package machines

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

const readmeHost = "iqn.1993-08.org.debian:01:abc"

var joinCommand = regexp.MustCompile(`ashlar setup --join (ashlar1\.\S+)`)

// joinTokens returns the tokens of the join commands in the output of a command.
func joinTokens(t *testing.T, output string, want int) (tokens []string) {
	t.Helper()
	for _, match := range joinCommand.FindAllStringSubmatch(output, -1) {
		tokens = append(tokens, match[1])
	}
	if len(tokens) != want {
		t.Fatalf("%d join commands, want %d:\n%s", len(tokens), want, output)
	}
	return tokens
}

func (m *machine) join(token string) {
	m.t.Helper()
	m.run(readme(m.t, "ashlar setup --join", "TOKEN", token))
}

func (m *machine) portal() string { return m.address + ":3260" }

// awaitStatus waits until the verbose status contains each of the texts.
func (m *machine) awaitStatus(texts ...string) {
	m.t.Helper()
	eventually(m.t, fmt.Sprintf("a status with %q", texts), func() error {
		out, _, err := m.try("ashlar cluster status --verbose")
		if err == nil && slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(out, s) }) {
			return fmt.Errorf("the status is:\n%s", out)
		}
		return err
	})
}

// awaitCluster waits until the cluster is healthy, and consists of exactly these machines, each with all daemons.
func (m *machine) awaitCluster(machines ...*machine) {
	m.t.Helper()
	var want []string
	for _, m := range machines {
		want = append(want, "machine "+m.name+" "+m.address+" up", "metaserver "+m.address+":7400", "chunkserver "+m.address+":7500", "gateway "+m.portal())
	}
	slices.Sort(want)
	eventually(m.t, "a healthy cluster of its machines", func() error {
		got, err := m.members()
		if err == nil && !slices.Equal(got, want) {
			return fmt.Errorf("the cluster has %q, want %q", got, want)
		}
		return err
	})
}

// members returns the sorted machines and daemons of a healthy cluster.
func (m *machine) members() (out []string, err error) {
	text, _, err := m.try("ashlar cluster status --check >&2 || { ashlar cluster status >&2; exit 1; }; ashlar cluster status -o json")
	if err != nil {
		return nil, err
	}
	var status struct {
		Machines                  []struct{ Name, Address, State string }
		Metaservers, Chunkservers []struct{ Address string }
		Gateways                  []struct{ Portals []string }
	}
	e2e.Must(m.t, json.Unmarshal([]byte(text), &status))
	for _, m := range status.Machines {
		out = append(out, "machine "+m.Name+" "+m.Address+" "+m.State)
	}
	for _, d := range status.Metaservers {
		out = append(out, "metaserver "+d.Address)
	}
	for _, d := range status.Chunkservers {
		out = append(out, "chunkserver "+d.Address)
	}
	for _, d := range status.Gateways {
		out = append(out, "gateway "+strings.Join(d.Portals, ","))
	}
	slices.Sort(out)
	return out, nil
}

// TestFaultInstalledCluster builds a cluster with the README's commands. Under verified load, it then survives an
// upgrade and a downgrade, a power cut of all machines, the loss and replacement of the first machine, and a change of address.
func TestFaultInstalledCluster(t *testing.T) {
	s := newSite(t)
	began := time.Now()
	step := func(name string) string { return fmt.Sprintf("%s, at %.0f s", name, time.Since(began).Seconds()) }
	m1 := s.add("m1")
	m2 := s.add("m2")
	m3 := s.add("m3")
	tokens := joinTokens(t, m1.run(readme(t, "ashlar setup --disk")), 3)[:2] // the last is for a witness
	m2.join(tokens[0])
	m3.join(tokens[1])
	m3.run(readme(t, "ashlar status"))
	m2.run(readme(t, "ashlar volume create"))
	m2.run(readme(t, "ashlar target create"))
	m2.run(readme(t, "ashlar target map"))
	script := m2.run("cd /srv && " + readme(t, "ashlar target script") + " && cat scripts/h1.sh")
	var access struct {
		IQN        string
		ChapUser   string `json:"chap_user"`
		ChapSecret string `json:"chap_secret"`
	}
	m2.runJSON("ashlar target show prod", &access)
	m2.runJSON("ashlar target script prod --system linux --host h1", &access)
	for _, want := range []string{m1.portal(), m2.portal(), m3.portal(), access.IQN, access.ChapSecret} {
		if want == "" || !strings.Contains(script, want) {
			t.Fatalf("the host's script lacks %q", want)
		}
	}
	login := initiator.Config{Target: access.IQN, Name: readmeHost, ChapUser: access.ChapUser, ChapSecret: access.ChapSecret}
	h := attachWith(t, login, m1.portal(), m2.portal())
	m1.awaitCluster(m1, m2, m3)
	if _, _, err := m1.try("ashlar volume list --identity-dir '' --meta " + m1.address + ":7400"); err == nil {
		t.Error("the cluster accepts a caller without credentials")
	}
	h.verify(step("installed"))

	upgradeAndBack(m1, m2, m3)
	h.verify(step("upgrade and downgrade"))

	h.awaitIO()
	m3.run("ashlar volume snapshot create vm-1 --name last-change")
	m1.run("ashlar metadata backup /srv/metadata.gz")
	cutPower(m1, m2, m3)
	for _, m := range []*machine{m3, m2, m1} {
		m.boot()
	}
	m1.run("gzip --test /srv/metadata.gz")
	m2.awaitCluster(m1, m2, m3)
	m1.run("ashlar volume snapshot show vm-1@last-change")
	h.verify(step("power cut"))

	cutPower(m1)
	h.awaitIO()
	m2.awaitStatus("Machine m1 is down")
	m2.run(readme(t, "ashlar machine remove"))
	m4 := s.add("m4")
	m4.join(strings.TrimSpace(m3.run(readme(t, "ashlar machine token")))) // without a terminal, stdout has only the token
	m4.awaitCluster(m2, m3, m4)
	h.verify(step("replacement"))

	m3.setAddress(s.address(33))
	m3.run(readme(t, "ashlar setup --address", "192.0.2.33", m3.address))
	m3.awaitCluster(m2, m3, m4)
	h.verify(step("new address"))

	// The new and the moved machine are full members: they have the data and the metadata without the third.
	cutPower(m2)
	h.client.Use(m3.portal())
	h.verify(step("only the new and the moved machine"))
	eventually(t, "a change of the metadata", func() error {
		_, _, err := m4.try("ashlar volume resize vm-1 --size 200G --yes")
		return err
	})
}

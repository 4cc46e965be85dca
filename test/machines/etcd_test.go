//go:build e2e

package machines

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// setUp sets up a machine with one disk. It joins the cluster of via, or creates one if via is nil.
func (m *machine) setUp(via *machine) *machine {
	m.t.Helper()
	line := "ashlar setup --disk /srv/d1"
	if via != nil {
		line += " --join " + strings.TrimSpace(via.run("ashlar machine token"))
	}
	m.run(line)
	return m
}

// awaitEtcd waits until exactly the given machines have a member that responds. A * marks a learner.
func (m *machine) awaitEtcd(want string) {
	m.t.Helper()
	eventually(m.t, "etcd on "+want, func() error {
		text, _, err := m.try("ashlar cluster status -o json")
		if err != nil {
			return err
		}
		var status struct {
			Etcd []struct {
				Machine          string
				Learner, Answers bool
			}
		}
		e2e.Must(m.t, json.Unmarshal([]byte(text), &status))
		var got []string
		for _, e := range status.Etcd {
			got = append(got, e.Machine+map[bool]string{true: "*"}[e.Learner]+map[bool]string{false: " (down)"}[e.Answers])
		}
		if strings.Join(got, " ") != want {
			return fmt.Errorf("the members are %q", got)
		}
		return nil
	})
}

// awaitOutput runs a command line, which may fail, until its output matches a pattern. It returns the last submatch.
func (m *machine) awaitOutput(line, pattern string) (match string) {
	m.t.Helper()
	eventually(m.t, pattern, func() error {
		out, notes, _ := m.try(line)
		found := regexp.MustCompile(pattern).FindStringSubmatch(out + notes)
		if found == nil {
			return fmt.Errorf("%s printed:\n%s%s", line, out, notes)
		}
		match = found[len(found)-1]
		return nil
	})
	return match
}

// TestFaultEtcdMoves takes etcd from one machine to three and back to another one, without a recovery.
func TestFaultEtcdMoves(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1").setUp(nil)
	m2 := s.add("m2").setUp(m1)
	m1.awaitEtcd("m1 m2*")
	m3 := s.add("m3").setUp(m1)
	m1.awaitEtcd("m1 m2 m3")

	m1.run("ashlar cluster rotate-ca")
	const name = `grep -m1 -o '"[0-9a-f]\{16\}"' /var/lib/ashlar/etcd/member/ashlar.json`
	lost := m2.run(name)
	m2.run("rm -r /var/lib/ashlar/etcd")
	m1.awaitOutput("grep -c "+lost[:len(lost)-1]+" /var/lib/ashlar/etcd/member/ashlar.json", `^0\n`)
	m1.awaitEtcd("m1 m2 m3")

	cutPower(m3)
	m1.awaitEtcd("m1 m2 m3 (down)")
	m1.awaitOutput("ashlar machine remove m2 --force", "etcd would have no quorum without m2, because its member on m3 is down")
	m1.run("ashlar machine remove --yes m3 --force")
	m1.awaitEtcd("m1 m2")
	m3.boot()
	m1.run("ashlar machine remove --yes m2 --force")
	m1.awaitEtcd("m1")

	m4 := s.add("m4").setUp(m1)
	m4.awaitEtcd("m1 m4*")
	m4.run("ashlar machine remove --yes m1 --force")
	m4.awaitEtcd("m4")
	cutPower(m1, m4)
	m4.boot()
	m4.awaitEtcd("m4")
}

// TestFaultEtcdRecovery recovers etcd from a member that has missed changes, and then from a backup, under verified load.
func TestFaultEtcdRecovery(t *testing.T) {
	const initiator = "iqn.1993-08.org.debian:01:abc"
	s := newSite(t)
	m1 := s.add("m1").setUp(nil)
	m2 := s.add("m2").setUp(m1)
	m3 := s.add("m3").setUp(m1)
	m1.run("ashlar volume create kept --size 1G")
	var binding struct{ Target string }
	m1.runJSON("ashlar volume bind kept --no-chap --to "+initiator, &binding)
	h := attach(t, initiator, binding.Target, m1.address+":3260", m3.address+":3260")
	m1.awaitHealthy()
	m1.awaitOutput("ashlar recover --yes", "Nothing needs a recovery")

	cutPower(m3)
	m1.run("ashlar volume create newer --size 1G")
	h.verify("the loss of m3")
	cutPower(m1, m2)
	m3.boot()
	m3.awaitOutput("ashlar cluster status --timeout 5s", `(?s)no quorum: m1 and m2 do not respond.*I/O has stopped.*run ashlar recover as root on m3`)
	t.Log(m3.awaitOutput("ashlar recover", "(?s).*Start m1 and m2.*It gives up.*add --yes"))
	m3.onTerminal("ashlar recover", "recover")
	m3.awaitEtcd("m3")
	m3.run("grep -q 'raising ids and fencing numbers' /var/log/boot.log") // although no chunkserver here has seen the newer volume
	m1.boot()
	m2.boot()
	m2.awaitEtcd("m1 m2 m3")
	m2.awaitOutput("ashlar cluster status", "The metadata was recovered")
	m1.awaitOutput("ashlar volume list", `(?m)^kept .* active .*\nnewer .* active `) // the copysets have described it
	m1.awaitHealthy()
	h.verify("the recovery")

	for _, m := range []*machine{m1, m2, m3} {
		m.run("mv /var/lib/ashlar/etcd /var/lib/lost-etcd")
	}
	m1.awaitOutput("ashlar cluster status --timeout 5s", "(?s)no quorum.*all copies of the metadata are lost.*ashlar recover")
	t.Log(m1.run("ashlar recover --yes"))
	m3.awaitEtcd("m1 m2 m3")
	m3.awaitHealthy()
	h.verify("the restore")
}

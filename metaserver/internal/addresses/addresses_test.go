package addresses

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// site is a cluster whose machines a test sets.
type site struct {
	t        *testing.T
	cluster  *trusttest.Cluster
	machines []Machine
}

// term starts a term on the machine with the given Identity.
func (s *site) term(id *trust.Identity) *List {
	return New(Options{
		Log: zap.NewNop(), Cluster: s.cluster.ID, Identity: id, Now: time.Now,
		Machines: func() []Machine { return s.machines }, Running: func() []string { return nil },
	})
}

// follow lets a machine learn from a list, and checks what it then has.
func (s *site) follow(id *trust.Identity, l *List, want string) {
	s.t.Helper()
	if err := id.LearnAddresses(l.Update()); err != nil {
		s.t.Fatal(err)
	}
	var got []string
	for _, m := range id.Addresses().GetMachines() {
		got = append(got, strings.TrimSpace(fmt.Sprint(m.GetAddress(), " ", m.GetMetaservers(), " ", m.GetEtcd())))
	}
	if strings.Join(got, "; ") != want {
		s.t.Errorf("the machine has %q, want %q", strings.Join(got, "; "), want)
	}
}

func machine(name string, role trust.Role, daemons ...string) Machine {
	return Machine{Machine: trust.Machine{ID: name, Name: name, Roles: []trust.Role{role}}, From: "joined", Daemons: daemons}
}

func reporting(host string) *metav1.ReportMachineRequest {
	return &metav1.ReportMachineRequest{
		Address: host, Etcd: &metav1.EtcdOffer{ClientAddress: host + ":2"}, Daemons: []*metav1.DaemonStatus{{Role: "metaserver", Address: host + ":1"}},
	}
}

// TestOlderListDoesNotMislead: a metaserver that was off, or has a new directory, takes over while a moved machine is
// down.
func TestOlderListDoesNotMislead(t *testing.T) {
	s := &site{t: t, cluster: trusttest.Closed(t), machines: []Machine{machine("m", trust.Metaserver)}}
	a, b := s.cluster.Machine(t, trust.Metaserver), s.cluster.Machine(t, trust.Metaserver)
	l := s.term(a)
	s.machines[0].Report = reporting("old")
	s.follow(b, l, "old [old:1] old:2")
	s.machines[0].Report = reporting("new")
	s.follow(a, l, "new [new:1] new:2")
	s.machines[0].Report = nil
	s.follow(a, l, "new [new:1] new:2")
	s.follow(a, s.term(b), "new [new:1] new:2")
	s.follow(a, s.term(nil), "new [new:1] new:2")
	s.follow(b, s.term(a), "new [new:1] new:2")

	// An administrator's entry lasts until the machine itself contradicts it.
	if err := trust.MoveMachine(b.Dir(), "m", "typed"); err != nil {
		t.Fatal(err)
	}
	s.follow(b, l, "typed [typed:1] typed:2")
	s.machines[0].Report = reporting("new")
	s.follow(b, l, "new [new:1] new:2")
}

func TestMachinesStartedByHand(t *testing.T) {
	s := &site{t: t, cluster: trusttest.Closed(t)}
	id := s.cluster.Machine(t, trust.Gateway)
	l := s.term(nil)
	for _, step := range [][2]string{
		{"metaserver a:1,metaserver a:2,gateway g", "a [a:1 a:2]"},
		{"metaserver a:2", "a [a:1 a:2]"},
		{"gateway g", "a [a:1 a:2]"},
		{"metaserver b:1,metaserver nonsense", "b [b:1]"},
	} {
		s.machines = []Machine{machine("m", trust.Metaserver, strings.Split(step[0], ",")...)}
		s.follow(id, l, step[1])
	}
}

func TestOnlyMetaserverMachinesNameMetaservers(t *testing.T) {
	s := &site{t: t, cluster: trusttest.Closed(t), machines: []Machine{machine("g", trust.Gateway, "metaserver g:1")}}
	id := s.cluster.Machine(t, trust.Gateway)
	l := s.term(nil)
	s.follow(id, l, "joined []")
	s.machines[0].Report = reporting("g")
	s.follow(id, l, "g []")
}

package scenario

import (
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// supervisedRack starts three machines that probe each other. It returns them with that of the active metaserver first.
func supervisedRack(t *testing.T) (*rack, []*testcluster.Machine) {
	t.Helper()
	r := newRack(t, threeMachines)
	r.CreateVolume("db", 64*mib)
	for _, m := range r.Machines {
		m.Supervise()
	}
	time.Sleep(5 * time.Second)
	r.healthy()
	active := slices.IndexFunc(r.Metaservers, func(m *testcluster.Metaserver) bool {
		return slices.ContainsFunc(r.status().GetMetaservers(), func(s *metav1.Metaserver) bool { return s.GetActive() && s.GetAddress() == m.Address })
	})
	return r, slices.Concat(r.Machines[active:], r.Machines[:active])
}

func hasAlarmID(s clusterStatus, id string) bool {
	return slices.ContainsFunc(s.GetAlarms(), func(a *metav1.Alarm) bool { return a.GetId() == id })
}

// oneNetworkIncident waits until a fault of the network is the only incident, and checks that it stays so. Its title has all
// the texts. It then repairs the network.
func (r *rack) oneNetworkIncident(texts ...string) {
	r.t.Helper()
	named := func(s clusterStatus) bool {
		incidents := s.GetIncidents()
		return len(incidents) == 1 && !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(incidents[0].GetTitle(), text) })
	}
	r.AwaitStatus("one incident: "+strings.Join(texts, " "), 2*time.Minute, named)
	for range 5 {
		time.Sleep(4 * time.Second)
		s := r.status()
		if !named(s) {
			r.t.Fatalf("the incidents are %v", s.GetIncidents())
		}
		says(r.t, s.GetIncidents()[0].GetRemedy(), "run ping ")
		saysNot(r.t, s.GetIncidents()[0].GetRemedy(), "Restart", "salvage")
		if hasAlarmID(s, "no-quorum") {
			r.t.Errorf("the problems are %q", s.GetProblems())
		}
		saysNot(r.t, strings.Join(s.GetProblems(), "\n"), "systemctl", "Open the port", "remove")
	}
	r.Heal()
	r.AwaitHealthy(2 * time.Minute)
}

// TestFaultyMachineIsOneIncident: the incident names the machine, although none of its reports arrives.
func TestFaultyMachineIsOneIncident(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r, machines := supervisedRack(t)
		faulty := machines[2]
		faulty.Impair(simnet.LargePackets)
		r.oneNetworkIncident("Large packets do not pass between " + faulty.Name + " and ")
	})
}

// TestFaultyLinkIsOneIncident: the incident names the link, whether or not the active metaserver is at one of its ends.
func TestFaultyLinkIsOneIncident(t *testing.T) {
	for fault, title := range map[simnet.Fault]string{
		simnet.NoReceive:    "cannot reach each other",
		simnet.LargePackets: "Large packets do not pass",
		simnet.Loss:         "is slow or loses packets",
		simnet.FlapSlow:     "is slow or loses packets",
	} {
		t.Run(string(fault), func(t *testing.T) {
			long(t)
			scenario(t, func(t *testing.T) {
				r, machines := supervisedRack(t)
				for _, m := range machines[:2] {
					m.ImpairLink(machines[2], fault)
					r.oneNetworkIncident(title, m.Name, machines[2].Name)
				}
			})
		})
	}
}

// TestMachineThatIsOffIsNoNetworkFault: neither is its return.
func TestMachineThatIsOffIsNoNetworkFault(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r, machines := supervisedRack(t)
		for _, change := range []func(){machines[2].PowerOff, machines[2].PowerOn} {
			change()
			for range 15 {
				time.Sleep(time.Second)
				if s := r.status(); hasAlarmID(s, "network-fault") {
					t.Fatalf("the problems are %q", s.GetProblems())
				}
			}
		}
	})
}

// TestIsolatedMetaserverStepsDown: its lease is still renewed, but no other machine's calls arrive. One bad link is no reason.
func TestIsolatedMetaserverStepsDown(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r, machines := supervisedRack(t)
		isActive := func() bool {
			return slices.ContainsFunc(r.status().GetMetaservers(), func(s *metav1.Metaserver) bool {
				return s.GetActive() && strings.HasPrefix(s.GetAddress(), machines[0].IP+":")
			})
		}
		machines[0].ImpairLink(machines[1], simnet.LargePackets)
		time.Sleep(15 * time.Second)
		if !isActive() {
			t.Fatal("the metaserver has stepped down because of one link")
		}
		machines[0].ImpairLink(machines[2], simnet.LargePackets)
		time.Sleep(15 * time.Second)
		if isActive() {
			t.Error("the isolated metaserver is still active")
		}
	})
}

package etcdmember

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/internal/control/outage"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// unheardRounds is how often machines are probed before they count as off, because a link may lose most packets.
const unheardRounds = 2

// checkUnheard refuses a recovery while another machine's etcd may be running, and has not reported its state. That etcd may
// have a quorum, or newer metadata. others are the states that have arrived.
func checkUnheard(ctx context.Context, id *trust.Identity, own *metav1.EtcdState, others []*metav1.EtcdState) error {
	machines, etcds := unheardMachines(id, own, others)
	for range unheardRounds {
		results := outage.Probe(ctx, id, machines)
		var running []*outage.Machine
		for i, m := range machines {
			// If a firewall hides etcd, the machine's metaserver shows that its service is running.
			if results[etcds[i]] != probe.Refused && m.Result.Listens() {
				running = append(running, m)
			}
		}
		if len(running) > 0 {
			return unheardError(id.Machine().Name, running)
		}
	}
	return ctx.Err()
}

// unheardMachines returns the other machines whose etcd has not reported its state, and the address of each one's etcd. The
// stored addresses count too, because this machine may have lost its member, or missed a change of the voters.
func unheardMachines(id *trust.Identity, own *metav1.EtcdState, others []*metav1.EtcdState) (machines []*outage.Machine, etcds []string) {
	all := append([]*metav1.EtcdState{own}, others...)
	add := func(machineID, name, etcd string, metaservers []string) {
		heard := slices.ContainsFunc(all, func(s *metav1.EtcdState) bool {
			return s.GetSelf().GetAddress() == etcd || machineID != "" && s.GetSelf().GetMachineId() == machineID
		})
		if etcd != "" && !heard && !slices.Contains(etcds, etcd) {
			machines = append(machines, &outage.Machine{Name: cmp.Or(name, etcd), Daemons: append([]string{etcd}, metaservers...)})
			etcds = append(etcds, etcd)
		}
	}
	for _, m := range id.Addresses().GetMachines() {
		add(m.GetId(), m.GetName(), m.GetEtcd(), m.GetMetaservers())
	}
	for _, m := range own.GetMembers() {
		add(m.GetMachineId(), m.GetMachine(), m.GetAddress(), nil)
	}
	return machines, etcds
}

func unheardError(self string, running []*outage.Machine) error {
	var names []string
	var fault *probe.Fault
	for _, m := range running {
		names = append(names, m.Name)
		if !m.Result.Impaired() {
			continue
		}
		if fault == nil {
			fault = &probe.Fault{Outcome: m.Outcome, Machine: cmp.Or(self, "this machine"), Address: m.Daemons[0]}
		}
		fault.Peers = append(fault.Peers, m.Name)
	}
	list := strings.Join(names, ", ")
	cause := "its etcd does not report its state. Check the firewalls, the clocks, and the log there (journalctl -u ashlar)."
	if fault != nil {
		cause = fault.Title() + ". " + fault.Remedy()
	}
	return fmt.Errorf("the cluster may be working without this machine: the service is running on %s, but %s "+
		"Only if ashlar status shows no quorum there either, and that cannot be repaired, run systemctl stop ashlar on %[1]s, and retry", list, cause)
}

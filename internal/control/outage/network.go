package outage

import (
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
)

// fault returns the fault of the network that may hide a working quorum from this machine, or nil.
func (f *Facts) fault() *probe.Fault {
	var fault *probe.Fault
	for _, m := range f.Machines {
		if m.Name == f.Self || !m.Result.Impaired() || !f.mayBeNeeded(m) {
			continue
		}
		if fault == nil {
			fault = &probe.Fault{Machine: f.self(), Outcome: m.Outcome}
		}
		fault.Peers = append(fault.Peers, m.Name)
	}
	return fault
}

// mayBeNeeded reports whether a working link to a machine could end the outage.
func (f *Facts) mayBeNeeded(m *Machine) bool {
	return f.Etcd == nil || len(f.Etcd.Missing) == 0 || slices.Contains(f.Etcd.Missing, m.Name)
}

// cutOff returns the incident of a machine that cannot work with others that are running. They may have a quorum, so it
// says nothing about the cluster, and proposes no recovery.
func (f *Facts) cutOff(fault *probe.Fault) *metav1.Incident {
	title := fault.Title()
	text := fault.Evidence() + " Nothing can be changed through " + f.self() + ", and nobody can sign in there."
	if down := f.names(probe.Silent, probe.Refused); len(down) > 0 {
		text += " There is no response from " + list(down) + "."
	}
	impact := "Whether hosts can read and write is unknown on " + f.self() + ". The other machines may have a quorum, and be serving them."
	return newIncident(strings.ToUpper(title[:1])+title[1:], text, impact, action.Remedy{
		action.Words(fault.Remedy()),
		action.Format("To see the state of the cluster meanwhile, run %s on %s.", action.Status.On(fault.Peers[0]), fault.Peers[0]),
	})
}

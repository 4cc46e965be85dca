package outage

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// surveyMax is how long a metaserver may take to report its state.
const surveyMax = 1500 * time.Millisecond

// Survey returns the states of the metaservers that respond. none is set if none of them is active or knows of an active
// one.
func Survey(ctx context.Context, client *metaclient.Client) (states []metaclient.State, none bool) {
	ctx, cancel := context.WithTimeout(ctx, surveyMax)
	defer cancel()
	states = client.Survey(ctx)
	return states, !slices.ContainsFunc(states, func(s metaclient.State) bool { return s.Standby == nil || s.Standby.GetActive() != "" })
}

// Find returns the incident of a cluster without a quorum, or nil if there is none or it is not known yet. local is the
// identity of this machine, and may be nil.
//
// The incident comes from a metaserver, preferably that of this machine, and confirmed is then set. If none responds, Find
// probes the machines in the stored addresses. The metaservers may then just be starting.
func Find(ctx context.Context, client *metaclient.Client, local *trust.Identity) (incident *metav1.Incident, confirmed bool) {
	states, none := Survey(ctx, client)
	if !none {
		return nil, false
	}
	if len(states) == 0 {
		return withoutMetaserver(ctx, client, local), false
	}
	own := ownMetaservers(local)
	for _, s := range states {
		if s.Standby.GetIncident() != nil && (incident == nil || slices.Contains(own, s.Address)) {
			incident = s.Standby.GetIncident()
		}
	}
	return incident, incident != nil
}

func ownMetaservers(local *trust.Identity) []string {
	for _, m := range local.Addresses().GetMachines() {
		if m.GetId() == local.Machine().ID {
			return m.GetMetaservers()
		}
	}
	return nil
}

// withoutMetaserver returns what this machine can tell by itself, or nil if it is not in the client's cluster.
func withoutMetaserver(ctx context.Context, client *metaclient.Client, local *trust.Identity) *metav1.Incident {
	stored := local.Addresses()
	asked := client.Addresses()
	ours := slices.ContainsFunc(trust.MetaserverAddresses(stored), func(address string) bool { return slices.Contains(asked, address) })
	if !ours || len(stored.GetMachines()) == 0 {
		return nil
	}
	facts := Facts{Self: local.Machine().Name, Machines: Machines(stored)}
	Probe(ctx, local, facts.Machines)
	if ctx.Err() != nil { // the probes were cut short
		return nil
	}
	return facts.Incident()
}

// Of returns the incident that the error of a call carries, or nil.
func Of(err error) *metav1.Incident {
	for _, detail := range status.Convert(err).Details() {
		if standby, ok := detail.(*metav1.NotActive); ok {
			return standby.GetIncident()
		}
	}
	return nil
}

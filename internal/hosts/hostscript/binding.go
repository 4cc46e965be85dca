package hostscript

import metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"

// Binding describes how a host reaches a volume. The command line prints it as JSON.
type Binding struct {
	Volume    string `json:"volume"`
	Target    string `json:"target"`
	LUN       uint32 `json:"lun"`
	Initiator string `json:"initiator"`
	ChapUser  string `json:"chap_user"`
	// ChapSecret is set only if the cluster has generated it.
	ChapSecret string   `json:"chap_secret,omitempty"`
	Portals    []string `json:"portals"`
	// PendingGateways is set only when some gateways have not confirmed the binding.
	PendingGateways []string `json:"pending_gateways,omitempty"`

	volume *metav1.Volume
	// mutualUser is the name with which the target authenticates, if the host asks for it.
	mutualUser string
	// gateways holds the gateway name for each portal, and down the gateways whose portals are omitted because they are
	// down.
	gateways, down []string
	// unannounced is true if the cluster has a gateway that serves only its own machine.
	unannounced    bool
	clusterPortals []portal
}

// NewBinding returns the binding that corresponds to an entry in the access list of a volume's target.
func NewBinding(v *metav1.Volume, target string, i *metav1.Initiator, gateways []*metav1.Gateway) *Binding {
	b := &Binding{Volume: v.GetName(), Target: target, Initiator: i.GetName(), ChapUser: i.GetChapUser(), Portals: []string{}}
	b.ChapSecret = i.GetChapSecret()
	b.volume = v
	b.clusterPortals = clusterPortals(gateways)
	b.mutualUser = i.GetMutualUser()
	for _, g := range gateways {
		if len(g.GetUnannouncedPortals()) > 0 {
			b.unannounced = true
			continue
		}
		if !g.GetUp() {
			b.down = append(b.down, g.GetName())
			continue
		}
		for _, p := range g.GetPortals() {
			b.Portals, b.gateways = append(b.Portals, p), append(b.gateways, g.GetName())
		}
	}
	return b
}

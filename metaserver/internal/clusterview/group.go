package clusterview

import (
	"cmp"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
)

// Initiator converts an access entry to its API message, without secrets.
func Initiator(g catalog.SealedGrant) *metav1.Initiator {
	return &metav1.Initiator{
		Name: g.Name, ChapUser: g.ChapUser, MutualUser: g.MutualUser, ChapRotating: g.ChapOldSecret != nil, Binding: g.Binding.Number,
		Host: g.ReadableName(), ChapGenerated: g.HasGeneratedSecret(),
	}
}

// findHostNames maps initiators to the readable names that they have in the targets of the view. The name in a group comes first.
func (p *View) findHostNames() map[string]string {
	out := map[string]string{}
	for _, t := range p.Catalog.Targets {
		for _, g := range t.Grants {
			if name := g.ReadableName(); name != "" {
				out[g.Name] = cmp.Or(g.HostName, out[g.Name], name)
			}
		}
	}
	return out
}

// HostName returns the readable name of an initiator, or "".
func (p *View) HostName(initiator string) string { return p.hostNames()[initiator] }

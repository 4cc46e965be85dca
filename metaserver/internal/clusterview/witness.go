package clusterview

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// IsWitness reports whether a machine has only the role metaserver, in a cluster that has a pool with two replicas.
func (p *View) IsWitness(m *metav1.Machine) bool {
	return inventory.OnlyMetaserver(m.GetRoles()) && slices.ContainsFunc(p.Cluster.Pools, topology.Pool.HasTwoReplicas)
}

package clusterview

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// Blocked is a metaserver that was elected but could not serve the metadata.
type Blocked struct {
	Name string `json:"name"`
	Why  string `json:"why"`
}

// Metaserver is the state of the active metaserver other than the metadata.
type Metaserver struct {
	Version string
	// Level is the cluster's feature level.
	Level      level.Level
	Candidates []election.Candidate
	Blocked    []Blocked
	// Etcd lists the etcd members.
	Etcd []etcdclient.MemberStatus
	// EtcdMembers is nil unless etcd is the built-in one.
	EtcdMembers *etcdmembers.View
	// EtcdBuiltin is true for the built-in etcd, also while EtcdMembers is not known yet.
	EtcdBuiltin bool
	// Forecasts has the growth of the pools. It may be nil.
	Forecasts *Forecasts
}

// Status returns the parts and the statistics of the cluster. health.Status adds the alarms, notes and incidents.
func (p *View) Status(cluster topology.ClusterID, m Metaserver) *metav1.ClusterStatusReply {
	out := &metav1.ClusterStatusReply{
		ClusterId: cluster.String(), Version: m.Version, Level: uint32(m.Level), Copysets: uint32(len(p.Cluster.Copysets)),
	}
	for i, c := range m.Candidates {
		out.Metaservers = append(out.Metaservers, &metav1.Metaserver{
			Name: c.Name, Address: c.Address, Version: c.Version, Active: i == 0, SinceUnixMs: c.SinceUnixMs,
			Level: c.Level,
		})
	}
	for _, c := range p.Cluster.Chunkservers {
		out.Chunkservers = append(out.Chunkservers, Chunkserver(c))
		if !DeadDisk(c) {
			out.Capacity += c.Capacity
			out.Used += c.Used
			out.UsageUnknown = out.GetUsageUnknown() || c.Capacity == 0
		}
	}
	for _, g := range p.Cluster.Gateways {
		out.Gateways = append(out.Gateways, Gateway(g))
	}
	out.Machines = p.Machines()
	out.DownMetaservers = p.machines().downMetaservers
	out.LostPaths = p.lastPathsFirst()
	for _, v := range p.Catalog.Volumes {
		if !v.Deleting {
			out.Volumes++
			out.Provisioned += uint64(v.Size)
		}
	}
	for _, c := range p.Cluster.Copysets {
		switch condition := p.Condition(c); {
		case condition == Stopped:
			out.CopysetsWithoutQuorum++
		case condition.degraded():
			out.CopysetsDegraded++
		}
	}
	out.OneCopySinceUnixMs = p.OneCopySince(p.Cluster.Copysets...)
	out.Usable, out.Shutdown = p.Usable(m.Forecasts), p.Shutdown()
	for _, e := range m.Etcd {
		out.Etcd = append(out.Etcd, &metav1.EtcdMember{
			Endpoint: e.Endpoint, Size: uint64(e.Size), InUse: uint64(e.InUse), Quota: uint64(e.Quota), Answers: !e.Silent,
		})
	}
	addEtcdMembers(out, m.EtcdMembers)
	out.Tasks = p.transfers()
	out.RefusedLogins = first(p.RefusedLogins(), refusedLoginsMax)
	out.DeletedVolumes = uint32(len(p.Catalog.Trash))
	for _, v := range p.Catalog.Trash {
		out.DeletedBytes += p.Cluster.Usage[v.CopyID()] + p.Cluster.Kept[v.CopyID()].Bytes
	}
	return out
}

package clusterview

import (
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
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
	// Etcd lists the etcd members. EtcdFull is true if etcd is full and rejects every change.
	Etcd     []etcdclient.MemberStatus
	EtcdFull bool
	// EtcdWriteTime is how long the latest writes to etcd took at least.
	EtcdWriteTime time.Duration
	// EtcdMembers is nil unless etcd is the built-in one.
	EtcdMembers *etcdmembers.View
	// EtcdBuiltin is true for the built-in etcd, also while EtcdMembers is not known yet.
	EtcdBuiltin bool
	// Unreachable lists the chunkservers that are up but unreachable, with the reason for each.
	Unreachable map[layout.ChunkserverID]string
	// Address is this metaserver's address. Lacks reports whether no entry of list resolves to address.
	Address string
	Lacks   func(list []string, address string) bool
	// Scrubs are the chunkservers' reports about their scrubs.
	Scrubs map[layout.ChunkserverID]*metav1.Scrubbing
	// EtcdProblem is the reason why etcd rejects changes, or empty if none is known.
	EtcdProblem string
	// Forecasts has the growth of the pools. It may be nil.
	Forecasts *Forecasts
	// Oversized has the pools for which the alarm about oversized copysets is raised. It may be nil.
	Oversized *OversizedPools
	// Backups has the problems of backups and standbys.
	Backups backups.Health
}

// addMetaserver says how to get a standby metaserver.
func (p *View) addMetaserver() action.Text {
	if p.supervised() {
		return action.Format("Set up more machines for failover (%s).", action.MachineToken)
	}
	return action.Words("Start a second metaserver for fast failover.")
}

// Status builds the response to ClusterStatus.
func (p *View) Status(cluster topology.ClusterID, cat *catalog.Catalog, m Metaserver) *metav1.ClusterStatusReply {
	out := &metav1.ClusterStatusReply{
		ClusterId: cluster.String(), Version: m.Version, Level: uint32(m.Level), Copysets: uint32(len(p.Cluster.Copysets)),
	}
	for i, c := range m.Candidates {
		out.Metaservers = append(out.Metaservers, &metav1.Metaserver{
			Name: c.Name, Address: c.Address, Version: c.Version, Active: i == 0, SinceUnixMs: c.SinceUnixMs,
			Level: uint32(level.Told(c.Level)),
		})
	}
	for _, c := range p.Cluster.Chunkservers {
		out.Chunkservers = append(out.Chunkservers, Chunkserver(c))
		if !deadDisk(c) {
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
		switch p.health(c) {
		case stopped:
			out.CopysetsWithoutQuorum++
		case lacking, belowCount, lagging:
			out.CopysetsDegraded++
		}
	}
	out.Usable, out.Shutdown = p.Usable(m.Forecasts), p.Shutdown()
	addAlarms(out, p.problems(cat, &m))
	for _, e := range m.Etcd {
		out.Etcd = append(out.Etcd, &metav1.EtcdMember{
			Endpoint: e.Endpoint, Size: uint64(e.Size), InUse: uint64(e.InUse), Quota: uint64(e.Quota), Answers: !e.Silent,
		})
	}
	addEtcdMembers(out, m.EtcdMembers)
	p.snapshots(out)
	p.clones(out)
	p.moveNotes(out)
	out.Tasks = p.transfers()
	addNotes(out, p.retiredNotes()...)
	addNotes(out, p.poolNotes()...)
	p.addRefusedLogins(out)
	p.trash(out, cat)
	p.restoreNotes(out)
	p.upgradeNotes(out, m)
	if len(out.Metaservers)+len(out.DownMetaservers) < 2 {
		addNotes(out, action.Format("There is no standby metaserver. If this one stops, volumes cannot be created or "+
			"attached until it restarts. %s", p.addMetaserver()))
	}
	return out
}

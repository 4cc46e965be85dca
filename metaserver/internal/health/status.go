package health

import (
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/notify"
	"github.com/ashlar-storage/ashlar/metaserver/internal/sealkey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Input is what Status needs besides a view.
type Input struct {
	clusterview.Metaserver
	ClusterID topology.ClusterID
	Catalog   *catalog.Catalog
	// DevDir is the directory of "ashlar dev", or empty.
	DevDir string

	// EtcdFull is true if etcd is full and rejects every change.
	EtcdFull bool
	// EtcdProblem is the reason why etcd rejects changes, or empty if none is known.
	EtcdProblem string
	// EtcdWriteTime is how long the latest writes to etcd took at least.
	EtcdWriteTime time.Duration
	// ClearEtcd lists the etcd members that are reached without TLS.
	ClearEtcd []string

	// Address is this metaserver's address. Lacks reports whether no entry of list resolves to address.
	Address string
	Lacks   func(list []string, address string) bool
	// Unreachable lists the chunkservers that are up but unreachable, with the reason for each.
	Unreachable map[layout.ChunkserverID]string
	// LinkFaults are what the probes between the machines have found.
	LinkFaults []inventory.LinkFault
	// Scrubs are the chunkservers' reports about their scrubs.
	Scrubs map[layout.ChunkserverID]*metav1.Scrubbing
	// Oversized has the pools for which the alarm about oversized copysets is raised. It may be nil.
	Oversized *OversizedPools

	// Backups has the problems of backups and standbys, and Coverage the volumes that no schedule backs up.
	Backups  backups.Health
	Coverage backups.Coverage
	// Orphans has the backups of deleted volumes.
	Orphans []*metav1.OrphanedBackups

	Credentials *auth.Credentials
	SealKeys    *sealkey.Keys
	Audit       metastore.AuditUsage
	Channels    []notify.Info
	// Upgrade is nil unless a rolling upgrade is running, paused or stopped.
	Upgrade *metav1.UpgradeProgress
}

// Status builds the response to ClusterStatus.
func Status(v *clusterview.View, in *Input) *metav1.ClusterStatusReply {
	p := newCluster(v)
	p.devDir = in.DevDir
	out := v.Status(in.ClusterID, in.Metaserver)
	out.Dev = in.DevDir != ""
	p.addAlarms(out, p.problems(in.Catalog, in))

	etcdNotes(out, in.EtcdMembers)
	p.snapshotNotes(out)
	p.cloneNotes(out)
	p.moveNotes(out)
	addNotes(out, p.retiredNotes()...)
	addNotes(out, p.poolNotes()...)
	p.agentNotes(out)
	p.loginNotes(out)
	p.accessNotes(out)
	p.trashNotes(out, in.Catalog)
	p.restoreNotes(out)
	p.upgradeNotes(out, in.Metaserver)
	p.standbyNotes(out)

	p.addTrust(out, in.Credentials, in.ClearEtcd)
	p.addSealKey(out, in.SealKeys, in.Candidates)
	p.addEtcd(out, in.Etcd)
	p.addAudit(out, in.Audit)
	p.addDiskKey(out, in.Credentials)
	p.addChannels(out, in.Channels)
	addWorkers(out, in.Backups.Workers)
	addCoverage(out, in.Coverage)
	addOrphans(out, in.Orphans)
	if in.Upgrade != nil {
		p.addUpgrade(out, in.Upgrade)
	}

	p.addIncidents(out, in.Catalog.Attachments.Of)
	addProblems(out)
	return out
}

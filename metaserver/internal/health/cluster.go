package health

import (
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/maintenance"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// facts is what this package asks of a clusterview.View, whose methods have the details.
type facts interface {
	// Machines and their daemons.
	Machines() []*metav1.Machine
	MachineByID(id string) *metav1.Machine
	MachineOf(layout.ChunkserverID) *metav1.Machine
	MachineAt(address string) *metav1.Machine
	MetaserverMissing(*metav1.MachineDaemon) bool
	Daemons(clusterview.Metaserver) []*metav1.UpgradeDaemon
	Shutdown() *metav1.Shutdown

	// Disks, as the disk agents report them.
	DiskReport(*metav1.Machine) *metav1.ReportDisksRequest
	ReportedDisk(topology.Chunkserver) *metav1.ReportedDisk
	Disk(topology.Chunkserver) *metav1.Disk
	DiskMissing(topology.Chunkserver) bool
	LacksDiskKey(recoverykey.DiskKeys) bool
	DiskIntact(topology.Chunkserver) bool
	DriveHealth(topology.Chunkserver) ([]*metav1.DriveHealth, string)
	Devices(*metav1.Machine) []*metav1.OtherDevice
	DeviceWith(layout.ChunkserverID) *metav1.OtherDevice

	// Copysets, and why they do not serve.
	Condition(topology.Copyset) clusterview.Condition
	MissingReplicas(topology.Copyset) string
	WhyStalled(id layout.CopysetID, c topology.Copyset, known bool) string
	MayServeReads(topology.Copyset) bool
	AwaitsCatchUp(topology.Copyset) bool
	HasStoppedCopysets(*catalog.VolumeRecord) bool
	StoppedCopysets(*catalog.VolumeRecord) string

	// Copysets with two replicas.
	Awaited(topology.Copyset) []placement.Peer
	OnlyCurrent(topology.Copyset) (placement.Peer, bool)
	OneCopySince(...topology.Copyset) int64

	// Commands that wait at the gateways.
	Wait(layout.VolumeID) clusterview.Wait

	// Volumes that are being filled.
	Fill(*catalog.VolumeRecord) *metav1.Fill

	// Broken rules of placement, and their repair.
	Violations() []placement.Violation
	FirstStalled([]placement.Violation) (topology.Copyset, bool)
	Transfer(topology.TaskID) *metav1.Transfer
	Removable(topology.Chunkserver) bool

	// Pools.
	Zones(pool string) []string
	Healing(pool string) *metav1.Healing
	TooFullToHeal(pool string) bool
	FillingPools(*clusterview.Forecasts) []*metav1.UsableSpace

	// Hosts.
	HostName(initiator string) string
	LUNs(*catalog.TargetRecord) []*metav1.LUN
	OutdatedLogins(gateway uint64) []inventory.Login
	RecentRefusals() []inventory.Refusal
}

// cluster is the cluster that is being judged. It lives for one call.
type cluster struct {
	facts
	Cluster *topology.View
	Catalog *catalog.View
	Servers map[layout.ChunkserverID]topology.Chunkserver
	// young is true if the metaserver became active less than grace ago, and has not heard from all daemons yet.
	young   bool
	grace   time.Duration
	planned maintenance.State
	// devDir is as in Input.
	devDir string
	// lost returns the hosts' lost paths. They are computed on first use.
	lost func() []*metav1.LostPath
	// fullBelow returns the disks whose underlying storage is full. They are computed on first use.
	fullBelow func() replicaErrors
	// network has the faults between machines, once their alarms are raised.
	network []*probe.Fault
	// alarms are those that the status has so far, in its order.
	alarms []alarm.Alarm

	copysets map[layout.CopysetID]topology.Copyset
	// volumes has the volumes by their ids, and copies by the ids of their copies.
	volumes, copies map[layout.VolumeID]*catalog.VolumeRecord
	gateways        map[uint64]string
}

func newCluster(v *clusterview.View) *cluster {
	p := &cluster{
		facts: v, Cluster: v.Cluster, Catalog: v.Catalog, Servers: v.Servers, young: v.Young(), grace: v.Grace(), planned: v.Planned(),
		lost:     sync.OnceValue(func() []*metav1.LostPath { return v.LostPaths() }),
		copysets: map[layout.CopysetID]topology.Copyset{},
		volumes:  map[layout.VolumeID]*catalog.VolumeRecord{},
		copies:   map[layout.VolumeID]*catalog.VolumeRecord{},
		gateways: map[uint64]string{},
	}
	p.fullBelow = sync.OnceValue(p.findFullBelow)
	for _, c := range v.Cluster.Copysets {
		p.copysets[c.Record.ID] = c
	}
	for _, volume := range v.Catalog.Volumes {
		p.volumes[volume.ID] = volume
		p.copies[volume.CopyID()] = volume
	}
	for _, g := range v.Cluster.Gateways {
		p.gateways[g.ID] = g.Name
	}
	return p
}

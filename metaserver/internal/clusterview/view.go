package clusterview

import (
	"fmt"
	"slices"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// View is the state of the cluster at one moment, from which API messages are built.
type View struct {
	Cluster  *topology.View
	Catalog  *catalog.View
	Servers  map[layout.ChunkserverID]topology.Chunkserver
	copysets map[layout.CopysetID]topology.Copyset
	volumes  map[layout.VolumeID]*catalog.VolumeRecord
	// copies has the same volumes by the id of their copy, and targets by that of the copy to which they are moving.
	copies, targets map[layout.VolumeID]*catalog.VolumeRecord
	gateways        map[uint64]string
	// young is true if the metaserver became active too recently to tell whether a node without heartbeats is down.
	young bool
	grace time.Duration
	// violations and work are computed on first use, because most responses need neither.
	violations func() []placement.Violation
	work       func() map[topology.TaskID]backlog
	// healing is placement.HealingSpace, computed once.
	healing func() map[string]placement.Healing
	// waits is findWaits, computed once.
	waits func() map[layout.VolumeID]Wait
	// unreached has the broken links between chunkservers, in both directions.
	unreached map[[2]layout.ChunkserverID]bool
	// machines and lostPaths are computed on first use too. They are empty without WithInventory.
	machines  func() *machineIndex
	lostPaths func(stopping ...uint64) []inventory.LostPath
	// lost is LostPaths, computed once.
	lost func() []*metav1.LostPath
	// oneCopy is findOneCopy, computed once.
	oneCopy func() map[layout.CopysetID]int64
	// degraded is findDegraded, computed once.
	degraded func() map[layout.CopysetID]bool
	// running has the copysets that have not stopped, and measured those that have reported their usage. whyStopped has
	// WhyStalled for each stopped one. All are computed once, because each volume needs them.
	running, measured func() copysetSet
	whyStopped        func() map[layout.CopysetID]string
	// hostNames is findHostNames, computed once.
	hostNames func() map[string]string
	// irreplaceable has the disks whose data cannot be rebuilt.
	irreplaceable func() map[layout.ChunkserverID]bool
	// refusals is empty without WithInventory.
	refusals *inventory.Refusals
	// diskReports has the current report of each disk agent, by machine id. It is empty without WithInventory.
	diskReports func() map[string]*inventory.DiskReport
	// planned is empty without WithMaintenance.
	planned planned
}

// New returns a View. A metaserver that has been active for less than grace cannot tell which nodes are down.
func New(c *topology.View, n *catalog.View, grace time.Duration) *View {
	p := &View{
		Cluster: c, Catalog: n, grace: grace,
		Servers:  map[layout.ChunkserverID]topology.Chunkserver{},
		copysets: map[layout.CopysetID]topology.Copyset{},
		volumes:  map[layout.VolumeID]*catalog.VolumeRecord{},
		copies:   map[layout.VolumeID]*catalog.VolumeRecord{},
		targets:  map[layout.VolumeID]*catalog.VolumeRecord{},
		gateways: map[uint64]string{},
	}
	p.violations = sync.OnceValue(p.findViolations)
	p.healing = sync.OnceValue(func() map[string]placement.Healing { return placement.HealingSpace(c.Placement) })
	p.oneCopy = sync.OnceValue(p.findOneCopy)
	p.degraded = sync.OnceValue(p.findDegraded)
	p.running = sync.OnceValue(func() copysetSet {
		return p.copysetsWhere(func(c topology.Copyset) bool { return p.Condition(c) != Stopped })
	})
	p.measured = sync.OnceValue(func() copysetSet {
		return p.copysetsWhere(func(c topology.Copyset) bool { return c.Usage != nil })
	})
	p.whyStopped = sync.OnceValue(p.findWhyStopped)
	p.hostNames = sync.OnceValue(p.findHostNames)
	p.irreplaceable = sync.OnceValue(p.findIrreplaceable)
	p.work = sync.OnceValue(p.backlogs)
	p.waits = sync.OnceValue(p.findWaits)
	p.unreached = unreachedPairs(c.Links.Pairs)
	p.machines = func() *machineIndex { return &machineIndex{} }
	p.lostPaths = func(...uint64) []inventory.LostPath { return nil }
	p.refusals = &inventory.Refusals{}
	p.diskReports = func() map[string]*inventory.DiskReport { return nil }
	p.lost = sync.OnceValue(func() []*metav1.LostPath { return p.LostPaths() })
	for _, s := range c.Chunkservers {
		p.Servers[s.ID] = s
		p.young = p.young || c.Age < grace && !s.Heard
	}
	for _, s := range c.Copysets {
		p.copysets[s.Record.ID] = s
	}
	for _, v := range n.Volumes {
		p.volumes[v.ID] = v
		p.copies[v.CopyID()] = v
		if v.Move.Running() {
			p.targets[v.Move.ID] = v
		}
	}
	for _, g := range c.Gateways {
		p.gateways[g.ID] = g.Name
		p.young = p.young || c.Age < grace && g.Last.IsZero()
	}
	return p
}

// Young reports whether the metaserver became active too recently to tell which daemons are down.
func (p *View) Young() bool { return p.young }

// Grace returns how long a metaserver must have been active to tell which daemons are down.
func (p *View) Grace() time.Duration { return p.grace }

// Exported converts a volume to its API message, without the statistics that change with every heartbeat.
func Exported(v *catalog.VolumeRecord) *metav1.Volume {
	out := &metav1.Volume{
		Id: uint64(v.ID), Name: v.Name, Size: uint64(v.Size), ChunkSize: v.ChunkSize, StripeUnit: v.StripeUnit,
		StripeCount: v.StripeCount, LogicalBlock: v.LogicalBlock, Naa: v.NAA[:], Serial: v.Serial,
		AccessGeneration: uint64(v.Access), CreatedUnixMs: v.CreatedUnixMs, State: metav1.VolumeState_VOLUME_STATE_ACTIVE,
		Rollbacks: v.Clone.Rollbacks, Salvage: v.Salvage.Number, Withheld: v.Withheld(), Limit: Limit(v.HostLimit()),
		CopyId: uint64(v.Copy), ProductId: v.ProductID(), Identity: v.Identity.Message(),
	}
	if v.Clone.Filling() {
		out.Fill = &metav1.Fill{Number: v.Clone.Origin.Number}
	}
	switch {
	case v.Deleting:
		out.State = metav1.VolumeState_VOLUME_STATE_DELETING
	case v.Trash != nil:
		out.State = metav1.VolumeState_VOLUME_STATE_DELETED
	case v.AwaitsAcceptance():
		out.State = metav1.VolumeState_VOLUME_STATE_DOUBTED
	case v.Clone.Preparing():
		out.State = metav1.VolumeState_VOLUME_STATE_PREPARING
	case v.Clone.Work.Kind == snapshots.WorkRollback || v.Restore.Hold: // gateways make hosts wait in this state
		out.State = metav1.VolumeState_VOLUME_STATE_ROLLING_BACK
	}
	for _, r := range v.Ranges {
		out.Ranges = append(out.Ranges, &metav1.Range{First: r.First, Chunks: r.Chunks, Copysets: layout.Numbers(r.Copysets)})
	}
	return out
}

// Volume converts a volume to the API message for administrators, with the given paths.
func (p *View) Volume(v *catalog.VolumeRecord, paths []*catalog.Attachment) *metav1.Volume {
	out := Exported(v)
	out.Allocated = p.Cluster.Usage[v.CopyID()]
	out.AllocatedUnknown = p.AllocatedUnknown(v)
	out.Labels = v.Labels
	out.Reserved = v.Reserved()
	out.Pool = v.Pool
	out.Limit = Limit(v.Limit)
	out.Move = p.move(v)
	out.Fill = p.Fill(v)
	out.Snapshots = uint32(p.Catalog.Snapshots[v.CopyID()].Ready)
	out.SnapshotBytes = p.Cluster.Kept[v.CopyID()].Bytes
	p.addClone(out, v)
	addRestore(out, v)
	out.MappedTo = p.Catalog.Mapped[v.ID]
	out.Bindings = p.Bindings(v)
	out.Stalled = p.Stalled(v)
	out.OneCopySinceUnixMs = p.volumeOneCopySince(v)
	out.Degraded = p.volumeDegraded(v)
	out.Sanitize = Sanitize(p.Catalog.Sanitizing[v.ID])
	for _, a := range paths {
		gw := p.gateways[a.Gateway]
		if gw == "" {
			gw = fmt.Sprintf("gateway %d", a.Gateway)
		}
		out.Attachments = append(out.Attachments, &metav1.Attachment{
			Initiator: a.Initiator, InitiatorId: uint64(a.InitiatorID), Epoch: uint64(a.Epoch), Gateway: gw,
			SinceUnixMs: a.SinceUnixMs, Moves: uint32(a.Moves(time.Now())), Host: p.HostName(a.Initiator),
		})
	}
	return out
}

// listMax bounds the number of items that a message lists.
const listMax = 5

// Target converts a target to its API message, without secrets.
func (p *View) Target(t *catalog.TargetRecord) *metav1.Target {
	out := &metav1.Target{Iqn: t.IQN, Name: names.Short(t.IQN), CreatedUnixMs: t.CreatedUnixMs, Luns: p.LUNs(t), Redirects: Redirects(t)}
	for _, g := range t.Grants {
		i := Initiator(g)
		i.Suspended = t.Suspends(g)
		out.Initiators = append(out.Initiators, i)
	}
	return out
}

// Redirects converts a target's redirects to API messages.
func Redirects(t *catalog.TargetRecord) []*metav1.Redirect {
	var out []*metav1.Redirect
	for _, r := range t.Redirects {
		out = append(out, &metav1.Redirect{Gateway: r.Gateway, Address: r.Address, Permanent: r.Permanent})
	}
	return out
}

// LUNs converts a target's LUNs to API messages.
func (p *View) LUNs(t *catalog.TargetRecord) []*metav1.LUN {
	var out []*metav1.LUN
	for _, l := range t.LUNs {
		m := &metav1.LUN{Lun: l.LUN, VolumeId: uint64(l.Volume), ReadOnly: l.ReadOnly}
		if v := p.volumes[l.Volume]; v != nil {
			m.Volume = v.Name
		}
		out = append(out, m)
	}
	return out
}

// Chunkserver converts a chunkserver to its API message.
func Chunkserver(c topology.Chunkserver) *metav1.Chunkserver {
	out := &metav1.Chunkserver{
		Id: uint64(c.ID), Address: c.Address, AdminAddress: c.AdminAddress, Pool: c.Pool, Zone: c.Zone, Server: c.Server,
		Version: c.Version, State: metav1.ChunkserverState_CHUNKSERVER_STATE_UP, Capacity: c.Capacity, Used: c.Used,
		Copysets: uint32(c.Copysets), Leaders: uint32(c.Leaders), DiskError: c.DiskError, ClockSkewMs: c.Skew.Milliseconds(),
		Disk: diskMessage(c.Disk), DiskSlow: c.Slow, Space: spaceMessage(c.Space), Level: uint32(c.Level), Silent: c.Silent,
		Location: locationMessage(c.Location), Removing: c.Removing, FormerCopysets: uint32(c.FormerCopysets), UsageUnknown: usageUnknown(c),
	}
	switch {
	case !c.Up:
		out.State = metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN
	case c.Draining:
		out.State = metav1.ChunkserverState_CHUNKSERVER_STATE_DRAINING
	}
	if !c.Seen.IsZero() {
		out.LastHeartbeatUnixMs = c.Seen.UnixMilli()
	}
	return out
}

// Copyset converts a copyset to the API message for administrators.
func (p *View) Copyset(c topology.Copyset) *metav1.Copyset {
	out := &metav1.Copyset{
		Id: uint64(c.Record.ID), Pool: c.Record.Pool, ConfVersion: c.Record.ConfVersion, Leader: uint64(c.LeaderOn),
		Quorum: c.Quorum && !p.cannotCommit(c), Allocated: c.Allocated, AllocatedUnknown: c.Usage == nil, TwoCopies: pairMessage(c),
	}
	if c.Leader != nil {
		out.Term, out.Commit = c.Leader.Term, c.Leader.Commit
	}
	for _, m := range c.Record.Peers {
		q := &metav1.Peer{Id: uint64(m.ID), Chunkserver: uint64(m.Chunkserver), Role: Role(m.Role), Up: p.Servers[m.Chunkserver].Up}
		if c.Leader != nil {
			if mm, ok := c.Leader.Member(m.ID); ok {
				q.Match = mm.Match
			}
		}
		out.Peers = append(out.Peers, q)
	}
	if v := c.Verdict; v.Index != 0 {
		out.Comparison = &metav1.Comparison{Index: v.Index, Peers: layout.Numbers(v.Compared), Differ: v.Differ, Odd: layout.Numbers(v.Odd)}
	}
	if c.Record.Op != nil {
		op := c.Record.Op.Last() // its first step is to remove the new peer of the previous replacement
		out.Operation = &metav1.Operation{
			Kind: op.Kind, Step: c.Step, OldPeer: uint64(op.OldPeer), NewPeer: uint64(op.NewPeer),
			NewChunkserver: uint64(op.NewChunkserver), StartedUnixMs: op.StartedUnixMs, Error: op.Error, Stalled: Stall(c),
		}
		if c.Leader != nil && c.Leader.SnapshotPeer == op.NewPeer {
			out.Operation.DoneBytes = c.Leader.SnapshotDone
			out.Operation.TotalBytes = c.Leader.SnapshotTotal
		}
	}
	return out
}

// Gateway converts a gateway to its API message.
func Gateway(g topology.Gateway) *metav1.Gateway {
	out := &metav1.Gateway{
		Id: g.ID, Name: g.Name, Portals: slices.Clone(g.Portals), Tpgt: uint32(g.TPGT), RelativePort: uint32(g.RelativePort),
		Version: g.Version, Up: g.Up, Sessions: g.Sessions, ClockSkewMs: g.Skew.Milliseconds(), AdminAddress: g.AdminAddress,
		Level: uint32(g.Level), CutOff: g.CutOff, Avoided: g.Avoided, UnannouncedPortals: slices.Clone(g.UnannouncedPortals),
		DownPortals: downPortals(g), NoLink: g.NoLink,
	}
	if !g.Seen.IsZero() {
		out.LastHeartbeatUnixMs = g.Seen.UnixMilli()
	}
	return out
}

// downPortals converts the portals without a link to API messages.
func downPortals(g topology.Gateway) (out []*metav1.DownPortal) {
	for _, d := range g.DownPortals {
		out = append(out, &metav1.DownPortal{Address: d.Address, Interface: d.Interface})
	}
	return out
}

// one returns singular if n is 1, else plural.
func one(n int, singular, plural string) string {
	if n == 1 {
		return singular
	}
	return plural
}

package topology

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// Chunkserver is the state of a chunkserver in a View.
type Chunkserver struct {
	ChunkserverRecord
	Up bool
	// Silent is true if the chunkserver serves I/O but is not up, because its heartbeats do not arrive.
	Silent bool
	// Heard is true if a heartbeat has arrived in this term.
	Heard bool
	// Last is the wall-clock time of the last heartbeat, or zero if there was none in this term. Seen includes earlier
	// terms, and so do Version, Capacity, Used and DiskError.
	Last, Seen time.Time
	Version    string
	// Level is the chunkserver's feature level, or 0 until it has reported one in this term.
	Level          level.Level
	Capacity, Used uint64
	DiskError      string
	// Slow is the reason why the disk counts as slow, if any.
	Slow              string
	Disk              placement.Disk
	Space             Space
	Skew              time.Duration
	Copysets, Leaders int
	// FormerCopysets is the number of copysets that may still need the vote or the blocks of a removed peer on the chunkserver.
	FormerCopysets int
	// Strays is the number of replicas on the chunkserver that are not in the metadata.
	Strays int
	// Successor is the chunkserver that runs in the same place with another directory, or 0.
	Successor layout.ChunkserverID
}

// Space is the space usage of a chunkserver's disk, or zero if it was not reported. See metav1.DiskSpace for the
// fields. The metaserver mostly just passes it on.
type Space struct {
	DataFile, Content, Versions, Incoming, Logged, Reclaimable, Spare, Holes uint64
	RaftLog, Index                                                           uint64
	Blocks, Pieces, FragmentedChunks                                         uint64
	Moved, GivenBack, Reserved                                               uint64
	FileSystem, FileSystemSize, FileSystemFree                               uint64
}

// Gateway is the state of a gateway in a View.
type Gateway struct {
	GatewayRecord
	Up       bool
	MayServe bool // up, or not seen yet in a term so young that it may be up
	CutOff   bool // hosts are directed to other gateways; see package placement
	Avoided  bool // hosts prefer other gateways; see Planned
	// Last and Seen are as in Chunkserver.
	Last, Seen time.Time
	GatewayHeartbeat
	Skew time.Duration
}

// Copyset is the state of a copyset in a View.
type Copyset struct {
	*placement.CopysetState
	// Quorum and Live are as in package placement; Voters is the number of voters.
	Quorum       bool
	Voters, Live int
	// Leaderless is the time since the copyset lost its leader, or 0 while it has one.
	Leaderless time.Duration
	// Age is the time since the copyset was created. It is very large for a copyset of an earlier term.
	Age time.Duration
	// Step is the current step of the operation, if there is one.
	Step string
	// Allocated is the usage of all volumes, in bytes per replica.
	Allocated uint64
	// Copied is the number of bytes that the operation has copied, if it belongs to a task.
	Copied uint64
	// Usage and Kept are as in View, for this copyset. The caller must not modify them.
	Usage map[layout.VolumeID]uint64
	Kept  map[layout.VolumeID]placement.VersionUsage
	// Verdict is the result of comparing the replicas.
	Verdict placement.DigestVerdict
}

// View is the state of the cluster at one moment. The caller owns it, but must not modify the records in it.
type View struct {
	// Age is the time since this metaserver became active.
	Age time.Duration
	// Now is the moment of the view.
	Now time.Time
	// Foreign is the cluster id of the last chunkserver that called from another cluster, or zero.
	Foreign      ClusterID
	Chunkservers []Chunkserver // by id
	Gateways     []Gateway     // by id
	Copysets     []Copyset     // by id
	Pools        []Pool        // by name
	// Replicas is the metaserver's setting: the count of a new pool.
	Replicas int
	// Progress has the tasks that have started an operation in this term.
	Progress map[TaskID]Progress
	// Placement is the same state as package placement sees it.
	Placement *placement.Cluster
	Links     placement.NetworkState
	Salvage   SalvageView
	// Usage is the usage of each volume, in bytes per replica.
	Usage map[layout.VolumeID]uint64
	// Kept has the volumes that have versions.
	Kept map[layout.VolumeID]placement.VersionUsage
}

// View returns the current state.
func (t *Topology) View() *View {
	v := t.ViewOf()
	for _, c := range v.Copysets {
		v.addVolumes(c.Usage, c.Kept)
	}
	return v
}

// ViewOf is View with a cost that does not grow with the number of other volumes. View.Usage and View.Kept are valid only
// for the given volumes.
func (t *Topology) ViewOf(volumes ...layout.VolumeID) *View {
	t.w.RLock()
	defer t.w.RUnlock()
	cl := t.state()
	now := t.o.Now()
	v := &View{Now: now, Age: now.Sub(t.began), Links: t.links.State(cl, now), Usage: map[layout.VolumeID]uint64{}, Kept: map[layout.VolumeID]placement.VersionUsage{}}
	t.metering.Lock()
	defer t.metering.Unlock()
	v.Placement = cl
	v.Replicas = t.o.Arrange.Replicas
	v.Progress = t.meter.progress()
	v.Pools = slices.SortedFunc(maps.Values(t.Pools.all()), func(a, b Pool) int { return cmp.Compare(a.Name, b.Name) })
	v.Salvage = t.Salvages.view()
	if f := t.foreign.Load(); f != nil {
		v.Foreign = *f
	}
	leaders, members := map[layout.ChunkserverID]int{}, map[layout.ChunkserverID]int{}
	former := map[layout.ChunkserverID]int{}
	for _, st := range cl.Copysets {
		c := Copyset{CopysetState: st, Quorum: st.Quorum(cl), Copied: t.meter.copied(st.Record)}
		c.Voters, c.Live = st.Voters(cl)
		c.Step, _, _ = placement.Step(st)
		mem := t.Copysets.mu.copysets[st.Record.ID]
		c.Verdict, c.Age = mem.digests.Verdict, now.Sub(mem.made)
		c.Usage, c.Kept = mem.usage, mem.kept
		c.Allocated = mem.allocated
		v.addVolumes(only(c.Usage, volumes), only(c.Kept, volumes))
		if st.Leader == nil {
			c.Leaderless = now.Sub(mem.leaderless)
		}
		leaders[st.LeaderOn]++
		for _, p := range st.Record.Peers {
			members[p.Chunkserver]++
		}
		for _, p := range st.Record.Removed {
			undeleted := st.HasFormer(p.Chunkserver) && cl.Servers[p.Chunkserver].DiskError == "" // a failed disk deletes nothing
			if undeleted || p.Role == placement.Voter && st.Misses(p.Chunkserver) {
				former[p.Chunkserver]++
			}
		}
		v.Copysets = append(v.Copysets, c)
	}
	for id, s := range t.Chunkservers.mu.servers {
		last := t.chunkserverStatistics(s)
		v.Chunkservers = append(v.Chunkservers, Chunkserver{
			ChunkserverRecord: *s.rec, Up: s.up, Heard: !s.beat.IsZero(), Last: s.wall, Seen: last.seen(), Version: cmp.Or(s.version, last.Version), Level: s.level,
			Capacity: last.Capacity, Used: last.Used, DiskError: last.DiskError, Slow: s.slow.Why, Disk: s.disk, Space: s.space, Skew: s.skew.value(),
			Copysets: members[id], Leaders: leaders[id], Strays: s.strays, Successor: cl.Servers[id].Successor, Silent: v.Links.Silent[id],
			FormerCopysets: former[id],
		})
	}
	slices.SortFunc(v.Chunkservers, func(a, b Chunkserver) int { return cmp.Compare(a.ID, b.ID) })
	for _, g := range t.Gateways.mu.gateways {
		said, last := g.said, t.gatewayStatistics(g)
		said.Version = last.Version
		if !g.up {
			said.DownPortals = nil
			said.NoLink = false
			said.Waits = nil
		}
		v.Gateways = append(v.Gateways, Gateway{
			GatewayRecord: *g.rec, Up: g.up, MayServe: t.Gateways.mayServe(g, now), Last: g.wall, Seen: last.seen(), GatewayHeartbeat: said,
			Skew: g.skew.value(), CutOff: v.Links.CutOff[g.rec.ID], Avoided: t.planned.Avoided[g.rec.Machine],
		})
	}
	slices.SortFunc(v.Gateways, func(a, b Gateway) int { return cmp.Compare(a.ID, b.ID) })
	return v
}

// addVolumes adds the usage of volumes in one copyset to the totals.
func (v *View) addVolumes(usage map[layout.VolumeID]uint64, kept map[layout.VolumeID]placement.VersionUsage) {
	for id, n := range usage {
		v.Usage[id] += n
	}
	for id, k := range kept {
		sum := v.Kept[id]
		v.Kept[id] = placement.VersionUsage{Bytes: sum.Bytes + k.Bytes, Versions: max(sum.Versions, k.Versions), Based: sum.Based || k.Based}
	}
}

// only returns the entries of some volumes. It returns all if that takes less time.
func only[T any](all map[layout.VolumeID]T, volumes []layout.VolumeID) map[layout.VolumeID]T {
	switch {
	case len(volumes) == 0:
		return nil
	case len(all) <= len(volumes):
		return all
	}
	some := map[layout.VolumeID]T{}
	for _, id := range volumes {
		if e, ok := all[id]; ok {
			some[id] = e
		}
	}
	return some
}

package heartbeat

import (
	"maps"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// usageMax limits the volume usage entries in a heartbeat. Once it is reached, the remaining copysets wait for the next
// heartbeat. Without it, a disk with thousands of volumes would need a message of many megabytes.
const usageMax = 50_000

// usages tracks the volume usage already reported to the metaserver, so that heartbeats carry only changes.
type usages struct {
	// by is the election revision of the metaserver that has the reports, or 0 before the first response.
	by int64
	// forgets is set if the metaserver has dropped the usage of the last heartbeat, so that the next must carry all of it.
	forgets  bool
	reported map[layout.CopysetID]reportedUsage
	inFlight map[layout.CopysetID]reportedUsage // in the current heartbeat
	room     int                                // volumes that still fit in it
}

// reportedUsage is the usage of a copyset's volumes as last reported by its leader.
type reportedUsage struct {
	peer  layout.PeerID
	term  uint64
	still uint64
	usage map[layout.VolumeID]int64
	kept  map[layout.VolumeID]blockstore.Kept
	// shared can change while the copyset is quiet, when a count ends.
	shared map[layout.VolumeID]int64
}

// begin is called before the reports of a heartbeat.
func (u *usages) begin() {
	if u.reported == nil {
		u.reported = map[layout.CopysetID]reportedUsage{}
	}
	u.inFlight = map[layout.CopysetID]reportedUsage{}
	u.room = usageMax
}

// due reports whether the heartbeat should carry a copyset's usage.
func (u *usages) due(g *multiraft.Report, shared map[layout.VolumeID]int64) bool {
	if !g.Leading {
		delete(u.reported, g.Copyset)
		return false
	}
	if u.forgets {
		return true
	}
	now := reportedUsage{g.Peer, g.Term, g.QuietPeriod, g.Usage, g.Versions, shared}
	t, ok := u.reported[g.Copyset]
	sameLeader := ok && t.peer == now.peer && t.term == now.term
	stayedQuiet := t.still != 0 && t.still == now.still
	if sameLeader && maps.Equal(t.shared, shared) && (stayedQuiet || (maps.Equal(t.usage, now.usage) && maps.Equal(t.kept, now.kept))) {
		return false
	}
	if u.room <= 0 {
		return false
	}
	u.room -= len(g.Usage)
	u.inFlight[g.Copyset] = now
	return true
}

// answered records that a metaserver has received the heartbeat.
func (u *usages) answered(r *metav1.ChunkserverHeartbeatReply) {
	if by := r.GetElectionRevision(); by != u.by {
		u.by = by
		clear(u.reported) // the new metaserver has only this heartbeat
	}
	u.forgets = !r.GetKeepsUsage()
	if !u.forgets {
		maps.Copy(u.reported, u.inFlight)
	}
}

// volumeUsage returns the usage of the volumes with data or versions, by id.
func volumeUsage(g *multiraft.Report, shared map[layout.VolumeID]int64) []*metav1.VolumeUsage {
	ids := slices.AppendSeq(slices.Collect(maps.Keys(g.Usage)), maps.Keys(g.Versions))
	slices.Sort(ids)
	out := make([]*metav1.VolumeUsage, 0, len(g.Usage))
	for _, v := range slices.Compact(ids) {
		k := g.Versions[v]
		out = append(out, &metav1.VolumeUsage{
			Volume: uint64(v), Allocated: uint64(g.Usage[v]), Kept: uint64(k.Bytes), Versions: uint32(k.Versions), Based: k.Based,
			Shared: uint64(shared[v]),
		})
	}
	return out
}

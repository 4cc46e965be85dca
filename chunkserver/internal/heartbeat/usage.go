package heartbeat

import (
	"maps"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// usageMax is the number of volumes after which a heartbeat adds the usage of no further copyset. The other copysets
// wait for the next heartbeat. A disk with thousands of volumes would need a message of many megabytes.
const usageMax = 50_000

// usages knows the usage of volumes that the metaserver has been told, so that heartbeats tell only the changes.
type usages struct {
	// by is the election revision of the metaserver that keeps them, 0 before the first answer.
	by int64
	// forgets: the metaserver is of a release that keeps no usage, and is told all each time.
	forgets bool
	told    map[layout.CopysetID]told
	telling map[layout.CopysetID]told // in the heartbeat that is under way
	room    int                       // volumes for which that has room
}

// told is the usage of the volumes of a copyset as a leader has reported it.
type told struct {
	peer  layout.PeerID
	term  uint64
	still uint64
	usage map[layout.VolumeID]int64
	kept  map[layout.VolumeID]blockstore.Kept
}

// begin is called before the reports of a heartbeat.
func (u *usages) begin() {
	if u.told == nil {
		u.told = map[layout.CopysetID]told{}
	}
	u.telling, u.room = map[layout.CopysetID]told{}, usageMax
}

// due tells whether the heartbeat is to have the usage of a copyset.
func (u *usages) due(g *multiraft.Report) bool {
	if !g.Leading {
		delete(u.told, g.Copyset)
		return false
	}
	if u.forgets {
		return true
	}
	now := told{g.Peer, g.Term, g.Still, g.Usage, g.Versions}
	t, ok := u.told[g.Copyset]
	if ok && t.peer == now.peer && t.term == now.term &&
		(t.still != 0 && t.still == now.still || maps.Equal(t.usage, now.usage) && maps.Equal(t.kept, now.kept)) {
		return false
	}
	if u.room <= 0 {
		return false
	}
	u.room -= len(g.Usage)
	u.telling[g.Copyset] = now
	return true
}

// answered notes that a metaserver has the heartbeat.
func (u *usages) answered(r *metav1.ChunkserverHeartbeatReply) {
	if by := r.GetElectionRevision(); by != u.by {
		u.by = by
		clear(u.told) // but for the heartbeat that it has just got
	}
	if u.forgets = !r.GetKeepsUsage(); !u.forgets {
		maps.Copy(u.told, u.telling)
	}
}

// volumeUsage returns the usage of the volumes with data or versions, by id.
func volumeUsage(g *multiraft.Report) []*metav1.VolumeUsage {
	ids := slices.AppendSeq(slices.Collect(maps.Keys(g.Usage)), maps.Keys(g.Versions))
	slices.Sort(ids)
	out := make([]*metav1.VolumeUsage, 0, len(g.Usage))
	for _, v := range slices.Compact(ids) {
		k := g.Versions[v]
		out = append(out, &metav1.VolumeUsage{
			Volume: uint64(v), Allocated: uint64(g.Usage[v]), Kept: uint64(k.Bytes), Versions: uint32(k.Versions), Based: k.Based,
		})
	}
	return out
}

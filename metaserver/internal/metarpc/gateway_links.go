package metarpc

import (
	"cmp"
	"slices"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// linkReportAge is the age at which a report of links no longer proves anything. Gateways send one every second.
	linkReportAge = 5 * time.Second
	// linkCauseMax bounds the cause of a broken link, in bytes.
	linkCauseMax = 200
)

// gatewayLinks knows which chunkservers each gateway has reached. The zero value is empty. It is safe for concurrent use.
//
// A gateway connects to the voters of all exported copysets. Each of its reports lists those without a stream that has
// just carried a message, except for a link that the report itself has created (chunkclient.Router.Broken). So if two
// reports in a row, made with exports that have a chunkserver, do not list it, the gateway has reached it.
type gatewayLinks struct {
	mu struct {
		sync.Mutex
		// voters has the chunkservers of the voters of each exported copyset. Its slices are never modified.
		voters map[layout.CopysetID][]layout.ChunkserverID
		// since is the revision from which on each of those has been exported.
		since map[layout.ChunkserverID]int64
		// used has those that hosts use now, and not only after a move. It is nil before the first exports.
		used map[layout.ChunkserverID]bool
		// reports has the last two reports of each gateway, the latest first.
		reports map[uint64][2]linkReport
	}
}

// linkReport is the part of a gateway's heartbeat about its links.
type linkReport struct {
	received   time.Time
	sentUnixMs int64
	// revision is that of the gateway's exports.
	revision int64
	broken   []*metav1.BrokenLink
}

// exported records the copysets of a new set of exports. used reports whether a volume is in a copyset.
func (l *gatewayLinks) exported(set *metav1.Exports, used func(layout.CopysetID) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.mu.since
	l.mu.voters = map[layout.CopysetID][]layout.ChunkserverID{}
	l.mu.since = map[layout.ChunkserverID]int64{}
	l.mu.used = map[layout.ChunkserverID]bool{}

	for _, c := range set.GetCopysets() {
		id := layout.CopysetID(c.GetId())
		for _, p := range c.GetPeers() {
			if p.GetRole() != metav1.PeerRole_PEER_ROLE_VOTER {
				continue
			}
			cs := layout.ChunkserverID(p.GetChunkserver())
			l.mu.voters[id] = append(l.mu.voters[id], cs)
			l.mu.since[cs] = cmp.Or(before[cs], set.GetRevision())
			l.mu.used[cs] = l.mu.used[cs] || used(id)
		}
	}
}

// record records a heartbeat that has links. The caller has checked that the gateway exists.
func (l *gatewayLinks) record(r *metav1.GatewayHeartbeatRequest) {
	l.mu.Lock()
	defer l.mu.Unlock()
	last := l.mu.reports[r.GetId()][0]
	if last.sentUnixMs == r.GetTimeUnixMs() { // a retry of the same call
		return
	}

	if l.mu.reports == nil {
		l.mu.reports = map[uint64][2]linkReport{}
	}
	report := linkReport{received: time.Now(), sentUnixMs: r.GetTimeUnixMs(), revision: r.GetExportsRevision(), broken: r.GetLinks().GetBroken()}
	l.mu.reports[r.GetId()] = [2]linkReport{report, last}
}

// inUse returns a gateway's report without the chunkservers that no host needs. The gateway also connects to those that a
// move plans or has planned to use, and must not count as cut off because of them.
func (l *gatewayLinks) inUse(links *metav1.Links) *metav1.Links {
	l.mu.Lock()
	defer l.mu.Unlock()
	unused := func(b *metav1.BrokenLink) bool {
		return l.mu.used != nil && !l.mu.used[layout.ChunkserverID(b.GetChunkserver())]
	}
	return &metav1.Links{Metaservers: links.GetMetaservers(), Broken: slices.DeleteFunc(slices.Clone(links.GetBroken()), unused)}
}

// voters returns the chunkservers of a copyset's voters, or nil if it is not exported.
func (l *gatewayLinks) voters(c layout.CopysetID) []layout.ChunkserverID {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.voters[c]
}

// reached reports whether a gateway has just reached a chunkserver. If not, cause is the reason that the gateway has given,
// or empty if its reports prove nothing.
func (l *gatewayLinks) reached(gateway uint64, cs layout.ChunkserverID) (ok bool, cause string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	since, exported := l.mu.since[cs]
	for _, r := range l.mu.reports[gateway] {
		if !exported || r.revision < since || time.Since(r.received) > linkReportAge {
			return false, ""
		}
		at := slices.IndexFunc(r.broken, func(b *metav1.BrokenLink) bool { return b.GetChunkserver() == uint64(cs) })
		if at >= 0 {
			return false, names.Clean(r.broken[at].GetCause(), linkCauseMax)
		}
	}
	return true, ""
}

// overdueReachedBy returns the chunkservers with overdue heartbeats that a gateway has just reached. Nobody else may see that
// they run: they may have no partners, or only some that are cut off too.
func (t *activeTerm) overdueReachedBy(gateway uint64) (ids []layout.ChunkserverID) {
	for id := range t.Topology.Chunkservers.Overdue() {
		// A gateway's stream does not tell a disk from its replacement at the same address.
		if ok, _ := t.Exports.links.reached(gateway, id); ok && !t.Topology.Chunkservers.SharesAddress(id) {
			ids = append(ids, id)
		}
	}
	return ids
}

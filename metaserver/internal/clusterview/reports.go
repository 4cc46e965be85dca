package clusterview

import (
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limits of one message.
const (
	peersMax = 32
	usageMax = 100_000
	// linksMax bounds a daemon's links, and metaserversMax its list of metaservers. textMax bounds an address or a
	// cause, in characters.
	linksMax, metaserversMax, textMax = 10_000, 16, 255
)

// Report decodes the report about one copyset.
func Report(c *metav1.CopysetReport) (topology.CopysetReport, error) {
	if len(c.GetPeers()) > peersMax || len(c.GetUsage()) > usageMax {
		return topology.CopysetReport{}, apierr.New(apierr.Exhausted, "copyset %d: the report has %d peers and %d volumes, but the limits are %d and %d",
			c.GetCopyset(), len(c.GetPeers()), len(c.GetUsage()), peersMax, usageMax)
	}
	out := topology.CopysetReport{
		Copyset: layout.CopysetID(c.GetCopyset()),
		ReplicaReport: placement.ReplicaReport{
			Peer: layout.PeerID(c.GetPeer()), Leader: c.GetLeader(), Term: c.GetTerm(),
			Applied: c.GetApplied(), Commit: c.GetCommit(), ConfVersion: c.GetConfVersion(), ConfKept: c.GetConfKept(), Error: c.GetError(),
			SnapshotPeer: layout.PeerID(c.GetSnapshotPeer()), SnapshotDone: c.GetSnapshotDone(), SnapshotTotal: c.GetSnapshotTotal(),
			SnapshotQueued: c.GetSnapshotQueued(), SnapshotError: short(c.GetSnapshotError()),
			RemovalChecking: c.GetRemovalChecking(), RemovalError: short(c.GetRemovalError()), Unreadable: c.GetUnreadable(),
			SalvageReport: salvageReport(c), UnappliedBytes: c.GetUnappliedBytes(),
			OutOfSpace: c.GetOutOfSpace(), Bytes: c.GetReplicaBytes(),
			Takeover: c.GetTakeover(), Confirmed: c.GetConfirmed(), Settled: c.GetSettled(), OtherHistory: c.GetOtherHistory(),
			Pair: c.GetTwoCopies(), Waited: time.Duration(min(c.GetWaitedMs(), 1<<42)) * time.Millisecond, Idle: c.GetIdle(),
		},
	}
	if d := c.GetDigest(); len(d.GetSum()) == len(out.Digest.Sum) {
		out.Digest = placement.Digest{Peer: out.Peer, Index: d.GetIndex(), Format: d.GetFormat(), Sum: [16]byte(d.GetSum())}
	}
	for _, p := range c.GetPeers() {
		m := placement.Member{ID: layout.PeerID(p.GetId()), Chunkserver: layout.ChunkserverID(p.GetChunkserver()), Match: p.GetMatch()}
		m.NeedsSnapshot = p.GetNeedsSnapshot()
		m.LogBytes = p.GetLogBytes()
		m.Lags = p.GetLags()
		if p.GetRole() == metav1.PeerRole_PEER_ROLE_LEARNER {
			m.Role = placement.Learner
		}
		out.Members = append(out.Members, m)
	}
	if c.GetLeader() && !c.GetUsageKept() {
		out.Usage = make(map[layout.VolumeID]uint64, len(c.GetUsage()))
		out.Kept = map[layout.VolumeID]placement.VersionUsage{}
		for _, u := range c.GetUsage() {
			id := layout.VolumeID(u.GetVolume())
			out.Usage[id] = u.GetAllocated()
			if u.GetKept() > 0 || u.GetVersions() > 0 || u.GetBased() {
				out.Kept[id] = placement.VersionUsage{Bytes: u.GetKept(), Versions: int(u.GetVersions()), Based: u.GetBased(), Shared: u.GetShared()}
			}
		}
	}
	return out, nil
}

// Links decodes a daemon's report about its links. m may be nil.
func Links(m *metav1.Links, run uint64) placement.LinkReport {
	out := placement.LinkReport{Run: run, Metaservers: Metaservers(m.GetMetaservers())}
	for _, id := range first(m.GetReached(), linksMax) {
		out.Reached = append(out.Reached, layout.ChunkserverID(id))
	}
	for _, b := range first(m.GetBroken(), linksMax) {
		out.Broken = append(out.Broken, placement.BrokenLink{
			To: layout.ChunkserverID(b.GetChunkserver()), Cause: short(b.GetCause()), Relayed: b.GetRelayed(),
			For: time.Duration(min(b.GetForMs(), uint64(time.Hour.Milliseconds()))) * time.Millisecond,
		})
	}
	return out
}

// Metaservers truncates a daemon's list of metaservers, and each address in it, to the limits.
func Metaservers(list []string) (out []string) {
	for _, address := range first(list, metaserversMax) {
		out = append(out, short(address))
	}
	return out
}

func first[T any](list []T, most int) []T { return list[:min(len(list), most)] }

func short(text string) string { return string(first([]rune(text), textMax)) }

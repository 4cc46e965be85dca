package clusterview

import (
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// salvageReport decodes the part of a report that a salvage needs.
func salvageReport(c *metav1.CopysetReport) placement.SalvageReport {
	return placement.SalvageReport{
		LastTerm: c.GetLastTerm(), LastIndex: c.GetLastIndex(), Salvage: c.GetSalvage(), Closed: c.GetClosed(),
		Leaderless: time.Duration(min(c.GetLeaderlessMs(), 1<<42)) * time.Millisecond, LeaderlessLonger: c.GetLeaderlessLonger(),
	}
}

// LostReport decodes the part of a heartbeat about lost chunkservers.
func LostReport(r *metav1.ChunkserverHeartbeatRequest) topology.LostReport {
	out := topology.LostReport{Known: int(r.GetLostKnown()), Sum: r.GetLostSum()}
	for _, id := range first(r.GetLost(), layout.ChunkserversMax) {
		out.Unlisted = append(out.Unlisted, layout.ChunkserverID(id))
	}
	return out
}

// SalvageOrder converts an order to its API message.
func SalvageOrder(o placement.SalvageOrder) *metav1.Order {
	return &metav1.Order{Copyset: uint64(o.Copyset), Do: &metav1.Order_Salvage{Salvage: &metav1.SalvageCopyset{
		Number: o.Number, Peer: uint64(o.Peer), ConfVersion: o.Term, Term: o.Term, Empty: o.Empty,
	}}}
}

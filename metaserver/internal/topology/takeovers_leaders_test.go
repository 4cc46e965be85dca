package topology_test

import (
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestLeaderMoveEndsWithTakeover: a transfer that was planned before a disk stopped does not begin when that copyset has
// caught up, while another still fills the link. The disk gets leaders when all its replicas vote.
func TestLeaderMoveEndsWithTakeover(t *testing.T) {
	inSite(t, "ab", func(t *testing.T, s *site) {
		a, b := s.disks[0], s.disks[1]
		bLeads := func() bool {
			return !s.all(func(r *placement.Copyset) bool { return !b.replicas[r.ID].Leader })
		}
		s.stop(b)
		b.off = false
		s.awaitWhole(2)
		if bLeads() {
			t.Fatalf("a leader has moved without balancing:\n%s", s.describe())
		}

		a.deaf = true
		s.options.LeaderMoves = time.Second
		s.failover()
		var planned layout.CopysetID
		s.await("transfer", time.Minute, func() bool {
			i := slices.IndexFunc(a.reply.Orders, func(o placement.Order) bool { return o.Action == placement.ActionTransfer })
			if i >= 0 {
				planned = a.reply.Orders[i].Copyset
			}
			return i >= 0
		})

		b.cut = true // so that the transfer stays incomplete
		a.deaf = false
		s.stop(b)
		s.awaitAlone(a, 3*time.Second)
		s.run(3 * time.Second)
		for id, r := range b.replicas {
			r.behind = id != planned
		}
		b.repair()
		s.await("promotion", 5*time.Second, b.replicas[planned].votes)
		s.run(time.Minute)
		if bLeads() {
			t.Fatalf("a leader has moved to a disk that is still returning:\n%s", s.describe())
		}

		for _, r := range b.replicas {
			r.behind = false
		}
		s.await("balancing", time.Minute, bLeads)
	})
}

package multiraft

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// rated is a copyset whose links have the quality that a test gives them. They carry all messages.
type rated struct {
	*cluster
	levels [4]atomic.Uint32 // by chunkserver
	first  layout.ChunkserverID
}

func newRated(t *testing.T, changes ...func(*Config)) *rated {
	r := &rated{}
	r.cluster = newCluster(t, 3, func(cfg *Config) {
		cfg.QuietTicks = 0
		cfg.Link = func(to layout.ChunkserverID) linkquality.Level {
			return linkquality.Level(max(r.levels[cfg.Self].Load(), r.levels[to].Load()))
		}
		for _, change := range changes {
			change(cfg)
		}
	})
	r.found(1, 2, 3)
	r.retry(r.command(0, 1))
	time.Sleep(2 * testTick)
	r.first = r.leader()
	return r
}

// rate sets the quality of all links of chunkservers.
func (r *rated) rate(level linkquality.Level, ids ...layout.ChunkserverID) {
	for _, id := range ids {
		r.levels[id].Store(uint32(level))
	}
}

// termsWithin returns how many terms begin within the next ticks.
func (r *rated) termsWithin(ticks time.Duration) uint64 {
	before := r.group(r.first).node.Report().Term
	time.Sleep(ticks * testTick)
	return r.group(r.first).node.Report().Term - before
}

func TestLeaderWithBadLinksStepsDown(t *testing.T) {
	t.Parallel()
	for _, level := range []linkquality.Level{linkquality.Late, linkquality.Down} {
		synctest.Test(t, func(t *testing.T) {
			r := newRated(t)
			r.rate(level, r.first)
			time.Sleep(3 * testTick) // less than an election timeout
			if _, reply := r.read(r.first, 0); reply.Status != NotLeader {
				t.Errorf("level %d: the old leader replies %+v", level, reply)
			}
			if next := r.group(r.first%3 + 1).node.Report().Leader; next == 0 || next == layout.PeerID(r.first*10) {
				t.Errorf("level %d: the leader is peer %d", level, next)
			}
			r.mustRead(0, 1)
		})
	}
}

// TestBadLinksCampaignLast: no election succeeds, so each peer keeps trying.
func TestBadLinksCampaignLast(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRated(t)
		var campaigned [4]atomic.Bool
		r.net.lose(func(_ layout.ChunkserverID, m *raftpb.Message) bool {
			if m.GetType() == raftpb.MsgPreVote {
				campaigned[m.GetFrom()/10].Store(true)
			}
			return m.GetType() == raftpb.MsgPreVote || m.GetType() == raftpb.MsgTimeoutNow
		})
		r.rate(linkquality.Late, r.first)
		time.Sleep(19 * testTick)
		for id := layout.ChunkserverID(1); id <= 3; id++ {
			if campaigned[id].Load() == (id == r.first) {
				t.Errorf("chunkserver %d has campaigned: %v; the links of %d are late", id, campaigned[id].Load(), r.first)
			}
		}
		r.until("the last campaign", campaigned[r.first].Load)
	})
}

func TestOneBadLinkChangesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRated(t)
		follower := r.first%3 + 1
		r.rate(linkquality.Late, follower)
		if n := r.termsWithin(100); n != 0 {
			t.Errorf("%d elections", n)
		}
		r.rate(linkquality.Recovering, follower)
		if r.group(r.first).TransferLeader(r.ctx(), layout.PeerID(follower*10)) == nil {
			t.Error("leadership was transferred over a link that is recovering")
		}
		r.rate(linkquality.Good, follower)
		if err := r.group(r.first).TransferLeader(r.ctx(), layout.PeerID(follower*10)); err != nil {
			t.Error(err)
		}
	})
}

func TestAllLinksLate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRated(t)
		r.rate(linkquality.Late, 1, 2, 3)
		if n := r.termsWithin(500); n != 1 {
			t.Errorf("%d elections, want 1", n)
		}
		r.retry(r.command(0, 2))
		if n := r.termsWithin(600); n != 1 {
			t.Errorf("%d elections in the next 600 ticks, want 1", n)
		}
	})
}

// TestLateLinkIsNeeded: the third peer is down, so the copyset depends on a late link.
func TestLateLinkIsNeeded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRated(t)
		dead := r.first%3 + 1
		r.halt(dead)
		r.rate(linkquality.Down, dead)
		r.rate(linkquality.Late, r.first)
		time.Sleep(100 * testTick)
		r.retry(r.command(0, 2))
		if n := r.termsWithin(400); n != 0 {
			t.Errorf("%d further elections", n)
		}
	})
}

// TestStayEndsWhileIdle: an idle leader is elected while its links recover. Once they have been good, it no longer
// tolerates late ones.
func TestStayEndsWhileIdle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRated(t, quick)
		r.mustRead(0, 1)
		r.rate(linkquality.Late, 1, 2, 3)
		time.Sleep(60 * testTick)
		lead := r.leader()
		r.rate(linkquality.Recovering, 1, 2, 3)
		time.Sleep(100 * testTick)
		r.rate(linkquality.Good, 1, 2, 3)
		time.Sleep(2 * testTick)
		r.hushed(1, 2, 3)

		r.rate(linkquality.Late, lead)
		r.servers[lead].host.Rouse(lead%3 + 1)
		time.Sleep(3 * testTick)
		if r.group(lead).Leading() {
			t.Error("the leader stays")
		}
	})
}

// TestStayIsBounded: a leader whose links never become good serves, and quiesces after its minute.
func TestStayIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRated(t, quick)
		r.mustRead(0, 1)
		r.rate(linkquality.Late, 1, 2, 3)
		time.Sleep(60 * testTick)
		lead := r.leader()
		r.rate(linkquality.Recovering, 1, 2, 3)
		r.retry(r.command(0, 2))
		time.Sleep(600 * testTick)
		r.hushed(1, 2, 3)
		if !r.group(lead).Leading() {
			t.Error("the leader has changed")
		}
	})
}

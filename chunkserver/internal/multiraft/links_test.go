package multiraft

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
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
	for _, level := range []linkquality.Level{linkquality.Recovering, linkquality.Late, linkquality.Down} {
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

// TestLeaderStaysWithoutBetterOne: the leader's links are bad, but no follower has a better quorum.
func TestLeaderStaysWithoutBetterOne(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(r *rated){
		"all links are late": func(r *rated) { r.rate(linkquality.Late, 1, 2, 3) },
		"all links are down": func(r *rated) { r.rate(linkquality.Down, 1, 2, 3) },
		"the other links recover first": func(r *rated) {
			r.rate(linkquality.Recovering, 1, 2, 3)
			r.rate(linkquality.Late, r.first)
		},
		"a machine is off": func(r *rated) {
			dead := r.first%3 + 1
			r.halt(dead)
			r.rate(linkquality.Down, dead)
			r.rate(linkquality.Late, r.first)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRated(t)
				fault(r)
				if n := r.termsWithin(700); n != 0 {
					t.Errorf("%d elections", n)
				}
				r.retry(r.command(0, 2))
			})
		})
	}
}

// TestStepDownsEnd: each end rates a link by its own streams. However they disagree, leaders do not keep handing over.
func TestStepDownsEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var late atomic.Uint32 // a bit for each direction of each link
		r := newRated(t, func(cfg *Config) {
			cfg.Link = func(to layout.ChunkserverID) linkquality.Level {
				bit := 2*(cfg.Self-1) + (to+3-cfg.Self)%3 - 1
				return linkquality.Late * linkquality.Level(late.Load()>>bit&1)
			}
		})
		for links := range uint32(1 << 6) {
			late.Store(links)
			if n := r.termsWithin(20); n > 1 {
				t.Errorf("late links %06b: %d elections", links, n)
			}
		}
	})
}

// TestLaggingFollowerCausesNoStepDown: a chunkserver starts just after an outage of all links, so only it rates its links
// as good. While it catches up, it cannot lead, and the other two must not take turns.
func TestLaggingFollowerCausesNoStepDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var started atomic.Uint64
		r := newRated(t, func(cfg *Config) {
			cfg.Link = func(layout.ChunkserverID) linkquality.Level {
				if id := layout.ChunkserverID(started.Load()); id == 0 || id == cfg.Self {
					return linkquality.Good
				}
				return linkquality.Recovering
			}
		})
		lagging := r.first%3 + 1
		r.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
			return to == lagging && m.GetType() == raftpb.MsgApp
		})
		r.retry(r.command(0, 2))
		started.Store(uint64(lagging))
		if n := r.termsWithin(300); n != 0 {
			t.Errorf("%d elections", n)
		}
	})
}

// TestIdleLeaderFindsBetterOne: a leader with bad links does not quiesce, so it learns when the others' links are repaired.
func TestIdleLeaderFindsBetterOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRated(t, quick)
		r.hushed(1, 2, 3)
		r.rate(linkquality.Late, 1, 2, 3)
		r.servers[r.first].host.Rouse(r.first%3 + 1)
		if n := r.termsWithin(200); n != 0 {
			t.Errorf("%d elections", n)
		}
		r.rate(linkquality.Good, r.first%3+1, (r.first+1)%3+1)
		time.Sleep(4 * testTick)
		if r.group(r.first).Leading() {
			t.Error("the leader stays")
		}
	})
}

// TestIdleLeaderWithoutStreamsIsReplaced: nothing wakes the leader, so its followers must miss its beats.
func TestIdleLeaderWithoutStreamsIsReplaced(t *testing.T) {
	t.Parallel()
	for level, replaced := range map[linkquality.Level]bool{linkquality.Recovering: false, linkquality.Down: true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRated(t, quick)
			r.hushed(1, 2, 3)
			r.rate(level, r.first)
			time.Sleep(40 * testTick)
			if r.group(r.first).Leading() == replaced {
				t.Errorf("level %d: the leader stays: %v", level, !replaced)
			}
		})
	}
}

// snapshotCounter counts the raft snapshots that are sent.
type snapshotCounter struct {
	Transport
	count *atomic.Int32
}

func (c snapshotCounter) Install(ctx context.Context, to layout.ChunkserverID, m Message, im *blockstore.Image, sent *atomic.Int64) error {
	c.count.Add(1)
	return c.Transport.Install(ctx, to, m, im, sent)
}

// TestResponseToOldTermCausesNoRaftSnapshot: an append of an earlier term arrives when its sender leads again, and has not
// yet found the end of the follower's log.
func TestResponseToOldTermCausesNoRaftSnapshot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var snapshots atomic.Int32
		r := newRated(t, func(cfg *Config) { cfg.Transport = snapshotCounter{cfg.Transport, &snapshots} })
		second, follower := r.first%3+1, (r.first+1)%3+1
		oldTerm := r.group(r.first).node.Report().Term
		r.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
			return to == follower && m.GetType() == raftpb.MsgApp
		})
		for _, step := range [][2]layout.ChunkserverID{{r.first, second}, {second, r.first}} {
			require(t, r.group(step[0]).TransferLeader(r.ctx(), layout.PeerID(step[1]*10)))
			time.Sleep(3 * testTick)
		}
		if !r.group(r.first).Leading() {
			t.Fatal("the first leader does not lead again")
		}
		late := &raftpb.Message{Type: raftpb.MsgApp.Enum(), From: new(uint64(r.first * 10)), To: new(uint64(follower * 10)), Term: &oldTerm}
		r.servers[follower].host.Deliver(r.first, []Message{{Copyset: testCopyset, Raft: late}})
		time.Sleep(3 * testTick)
		r.net.lose(nil)
		r.retry(r.command(0, 2))
		r.equal(1, 2, 3)
		if n := snapshots.Load(); n != 0 {
			t.Errorf("%d raft snapshots", n)
		}
	})
}

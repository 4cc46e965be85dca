package multiraft

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestRemovedPeerWithLongerLog: the only replica moves. The old peer applies its removal, and has one more entry that the new
// peer never gets. The new peer does not learn that the change is complete, and asks for the vote of the old one in vain.
// It must become the leader nevertheless.
func TestRemovedPeerWithLongerLog(t *testing.T) {
	t.Parallel()
	for _, joint := range []bool{true, false} {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprintf("joint=%v,restart=%v", joint, restart), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c, _ := removeWithLongerLog(t, joint)
					if restart {
						c.restart(1)
						c.restart(2)
					}

					c.net.isolate(2, false)
					c.leader(1)
					c.mustRead(0, 1)
					c.retry(c.command(1, 3))
					c.mustRead(1, 3)
				})
			})
		}
	}
}

// TestCommitNoticeNeedsTheEntry: a commit notice for an entry that the candidate does not have commits nothing.
func TestCommitNoticeNeedsTheEntry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, removal := removeWithLongerLog(t, false)
		term := c.group(1).Report().Term
		c.until("the new peer to give up its leader", func() bool { return c.group(2).Report().LeaderPeer == 0 })

		appliesRemoval := func(logTerm, index uint64) bool {
			c.servers[2].host.Deliver(1, []Message{{Copyset: testCopyset, Raft: &raftpb.Message{
				Type: raftpb.MsgForgetLeader.Enum(), From: new(uint64(10)), To: new(uint64(20)), Term: &term, LogTerm: &logTerm, Index: &index,
			}}})
			synctest.Wait()
			return !c.group(2).Members().Has(10)
		}
		if appliesRemoval(term+1, removal) {
			t.Fatal("it commits its own entry in place of another one")
		}
		if appliesRemoval(term, removal+1) {
			t.Fatal("it commits although its log ends before the entry")
		}
		if !appliesRemoval(term, removal) {
			t.Fatal("it does not commit the entry of the notice")
		}
	})
}

// removeWithLongerLog moves the only replica from chunkserver 1 to 2, and isolates 2 when it has stored the removal of the
// old peer. That peer appends one more entry, and applies the removal. It returns the index of the removal.
func removeWithLongerLog(t *testing.T, joint bool) (*cluster, uint64) {
	t.Helper()
	c := newCluster(t, 2, func(cfg *Config) { cfg.QuietTicks = 0 })
	c.found(1)
	c.retry(c.command(0, 1))
	if err := c.servers[2].host.Join(c.ctx(), testCopyset, 20); err != nil {
		t.Fatal(err)
	}
	c.change(copyset.MemberChange{Peer: 20, Chunkserver: 2, Kind: copyset.AddLearner})
	changes := []copyset.MemberChange{{Peer: 20, Kind: copyset.Promote}, {Peer: 10, Kind: copyset.Remove}}
	if !joint {
		c.change(changes[0])
		changes = changes[1:]
	}
	c.equal(1, 2)

	old := c.group(1)
	removal := old.Applied() + 1
	if joint {
		removal++ // after the entry that begins the joint configuration
	}
	acks := make(chan *raftpb.Message, 1)
	c.net.lose(func(_ layout.ChunkserverID, m *raftpb.Message) bool {
		if m.GetType() != raftpb.MsgAppResp || m.GetIndex() != removal {
			return false
		}
		select {
		case acks <- m:
		default:
		}
		return true
	})
	if err := old.ChangeMembers(c.ctx(), &copyset.Change{Replaces: old.Members().Version, Changes: changes}); err != nil {
		t.Fatal(err)
	}
	c.until("the new peer to store the removal", func() bool { return len(acks) > 0 })
	c.net.isolate(2, true)
	c.net.lose(nil)

	old.Propose(new(c.command(1, 2)), make(waiter, 1))
	c.until("the extra entry", func() bool { return old.Report().LastIndex > removal })
	c.servers[1].host.Deliver(2, []Message{{Copyset: testCopyset, Raft: <-acks}})
	c.until("the removal", func() bool { return !old.Members().Has(10) })
	c.handled(1)
	if !c.group(2).Members().Has(10) {
		t.Fatal("the new peer knows that the change is complete")
	}
	return c, removal
}

// TestRemovedPeerProtectsAcknowledgedWrite: a leader with a slow log commits a write together with a peer that has already
// applied its removal, and then loses its links. That peer must not elect a member that lacks the write.
func TestRemovedPeerProtectsAcknowledgedWrite(t *testing.T) {
	t.Parallel()
	for _, voters := range []int{3, 5} {
		t.Run(fmt.Sprintf("voters=%d", voters), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { removeDuringSlowSync(t, voters) })
		})
	}
}

func removeDuringSlowSync(t *testing.T, voters int) {
	t.Helper()
	c := newCluster(t, voters, func(cfg *Config) {
		cfg.QuietTicks = 0
		cfg.Tick = 100 * time.Millisecond
	})
	var slow atomic.Uint64 // the chunkserver with the slow log
	all := []layout.ChunkserverID{1, 2, 3, 4, 5}[:voters]
	for _, id := range all {
		c.servers[id].logFault = func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpSync && slow.Load() == uint64(id) {
				time.Sleep(250 * time.Millisecond)
			}
			return vfstest.Fault{}
		}
		c.restart(id)
	}
	c.found(all...)
	c.retry(c.command(0, 1))
	c.equal(all...)

	lead := c.leader()
	g := c.group(lead)
	others := slices.DeleteFunc(slices.Clone(all), func(id layout.ChunkserverID) bool { return id == lead })
	removed, behind := c.group(others[0]), others[1:1+voters/2]
	withWrite := append([]layout.ChunkserverID{lead}, others[1+voters/2:]...)

	slow.Store(uint64(lead))
	g.Propose(new(c.command(5, 5)), make(waiter, 1)) // occupies the log, so that the next two entries share a sync
	synctest.Wait()
	removal := copyset.MemberChange{Peer: removed.Peer(), Kind: copyset.Remove}
	if err := g.ChangeMembers(c.ctx(), &copyset.Change{Replaces: g.Members().Version, Changes: []copyset.MemberChange{removal}}); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Millisecond)

	for _, id := range behind {
		c.net.cut(lead, id, true)
	}
	write := make(waiter, 1)
	g.Propose(new(c.command(0, 2)), write)
	time.Sleep(time.Millisecond)
	for _, id := range withWrite {
		c.net.isolate(id, true)
	}
	if removed.Members().Has(removed.Peer()) {
		t.Fatal("the peer has not applied its removal")
	}
	if r := <-write; !served(r) {
		t.Fatalf("the write is not acknowledged: %+v", r)
	}
	slow.Store(0)

	time.Sleep(5 * time.Second)
	for _, id := range behind {
		if term := c.group(id).Report().Term; term != g.Report().Term {
			t.Fatalf("chunkserver %d lacks an acknowledged write, and has won enough votes to begin term %d", id, term)
		}
	}

	for _, id := range withWrite {
		c.net.isolate(id, false)
	}
	for _, id := range behind {
		c.net.cut(lead, id, false)
	}
	c.mustRead(0, 2)
	c.equal(slices.Concat(withWrite, behind)...)
}

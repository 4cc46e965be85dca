package multiraft

import (
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestRemovedPeerWithLongerLog: the only replica moves. The old peer applies its removal, and has one more entry that the new
// peer never gets. The new peer does not learn that the change is complete, so it needs the vote of the old one.
func TestRemovedPeerWithLongerLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, func(cfg *Config) { cfg.QuietTicks = 0 })
		c.found(1)
		c.retry(c.command(0, 1))
		if err := c.servers[2].host.Join(c.ctx(), testCopyset, 20); err != nil {
			t.Fatal(err)
		}
		c.change(copyset.MemberChange{Peer: 20, Chunkserver: 2, Kind: copyset.AddLearner})
		c.equal(1, 2)

		old := c.group(1)
		removal := old.Applied() + 2 // after the entry that begins the joint configuration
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
		if err := old.ChangeMembers(c.ctx(), &copyset.Change{Replaces: old.Members().Version, Changes: []copyset.MemberChange{
			{Peer: 20, Kind: copyset.Promote}, {Peer: 10, Kind: copyset.Remove},
		}}); err != nil {
			t.Fatal(err)
		}
		c.until("the new peer to store the removal", func() bool { return len(acks) > 0 })
		c.net.isolate(2, true)
		old.Propose(new(c.command(1, 2)), make(waiter, 1))
		c.until("the extra entry", func() bool { return old.Report().LastIndex > removal })
		c.servers[1].host.Deliver(2, []Message{{Copyset: testCopyset, Raft: <-acks}})
		c.until("the removal", func() bool { return !old.Members().Has(10) })
		c.handled(1)
		if !c.group(2).Members().Joint() {
			t.Fatal("the new peer knows that the change is complete")
		}

		responses := make(chan *raftpb.Message, 1)
		c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
			if to == 2 && m.GetType() == raftpb.MsgPreVoteResp {
				responses <- m
			}
			return true
		})
		c.net.isolate(2, false)
		term := old.Report().Term
		grants := func(logTerm, index uint64) bool {
			c.servers[1].host.Deliver(2, []Message{{Copyset: testCopyset, Raft: &raftpb.Message{
				Type: raftpb.MsgPreVote.Enum(), From: new(uint64(20)), To: new(uint64(10)), Term: new(term + 1), LogTerm: &logTerm, Index: &index,
			}}})
			c.until("a response", func() bool { return len(responses) > 0 })
			return !(<-responses).GetReject()
		}
		if grants(term, removal-1) {
			t.Error("it votes for a candidate that lacks the removal")
		}
		if grants(term-1, removal) {
			t.Error("it votes for a candidate with another entry in place of the removal")
		}

		c.net.lose(nil)
		c.leader(1)
		c.mustRead(0, 1)
		c.retry(c.command(1, 3))
		c.mustRead(1, 3)
	})
}

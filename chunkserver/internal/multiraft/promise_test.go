package multiraft

import (
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestLateAnswerKeepsThePromise: a follower has promised its leader not to vote for an election timeout, 10 s here. It then gets a
// delayed response with a higher term, either to an earlier vote request or to a message that it sent as leader. The promise must
// still hold.
func TestLateAnswerKeepsThePromise(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.ElectionTicks = int(10 * time.Second / cfg.Tick)
			cfg.QuietTicks = 0
		})
		c.found(1, 2, 3)
		lead := c.leader()
		c.retry(c.command(0, 1))
		c.equal(1, 2, 3)
		promised := lead%3 + 1
		other := (lead+1)%3 + 1
		g := c.group(promised)
		term := c.group(lead).Report().Term
		deliver := func(m *raftpb.Message) {
			m.From, m.To = new(uint64(other*10)), new(uint64(promised*10))
			c.servers[promised].host.Deliver(other, []Message{{Copyset: testCopyset, Raft: m}})
		}
		for _, late := range []raftpb.MessageType{raftpb.MsgPreVoteResp, raftpb.MsgVoteResp, raftpb.MsgAppResp, raftpb.MsgHeartbeatResp} {
			deliver(&raftpb.Message{Type: late.Enum(), Term: new(term + 1), Reject: new(true)})
			c.handled(promised)
			deliver(&raftpb.Message{Type: raftpb.MsgVote.Enum(), Term: new(term + 2), LogTerm: new(term), Index: new(g.Report().Commit + 1)})
			c.handled(promised)
			if r := g.Report(); r.Term != term || r.LeaderPeer != layout.PeerID(lead*10) {
				t.Fatalf("after %v of term %d it follows peer %d in term %d; it has promised peer %d in term %d", late, term+1, r.LeaderPeer, r.Term, lead*10, term)
			}
		}
	})
}

// campaign makes a peer campaign as in a leadership transfer.
func (c *cluster) campaign(id layout.ChunkserverID) {
	from := id%3 + 1
	c.servers[id].host.Deliver(from, []Message{{Copyset: testCopyset, Raft: &raftpb.Message{
		Type: raftpb.MsgTimeoutNow.Enum(), From: new(uint64(from * 10)), To: new(uint64(id * 10)), Term: new(c.group(id).Report().Term),
	}}})
}

// handled waits until the worker has processed everything that is queued for the peer.
func (c *cluster) handled(id layout.ChunkserverID) {
	c.t.Helper()
	for range 2 { // an order completes in the middle of a round
		if err := c.group(id).Yield(c.ctx()); err != nil {
			c.t.Fatal(err)
		}
	}
}

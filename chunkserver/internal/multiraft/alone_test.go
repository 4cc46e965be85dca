package multiraft

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestSuccessorIsRemoved: a leader becomes the only voter during a leadership transfer, and serves again.
func TestSuccessorIsRemoved(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, nil)
		c.found(1, 2)
		lead := c.leader()
		c.retry(c.command(0, 1))
		c.equal(1, 2)
		g := c.group(lead)
		successor := c.group(3 - lead).Peer()

		var commits atomic.Bool
		c.net.lose(func(_ layout.ChunkserverID, m *raftpb.Message) bool {
			return m.GetType() == raftpb.MsgTimeoutNow || m.GetType() == raftpb.MsgAppResp && !commits.Load()
		})
		removal := &copyset.Change{Replaces: g.Members().Version, Changes: []copyset.MemberChange{{Peer: successor, Kind: copyset.Remove}}}
		if err := g.node.ChangeMembers(c.ctx(), removal); err != nil {
			t.Fatal(err)
		}
		if err := g.TransferLeader(c.ctx(), successor); err != nil {
			t.Fatal(err)
		}
		commits.Store(true)
		c.until("the removal", func() bool { return !g.Members().Voter(successor) })

		c.retry(c.command(0, 2))
		c.mustRead(0, 2)
	})
}

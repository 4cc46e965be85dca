package multiraft

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftnode"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestTransfer: once a transfer has begun, the old leader serves no more reads in its term. The new leader does.
func TestTransfer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		c.retry(c.command(0, 1))
		var old, to layout.ChunkserverID
		c.until("the transfer begins", func() bool { // refused unless the follower has responded recently
			old = c.leader()
			to = old%3 + 1
			return c.group(old).TransferLeader(c.ctx(), layout.PeerID(to*10)) == nil
		})
		if _, r := c.read(old, 0); r.Status == Done {
			t.Error("the old leader reads after the transfer began")
		}
		c.until("the new leader", func() bool { return c.group(to).Leading() })
		c.mustRead(0, 1)
	})
}

// TestTransferToAPeerThatIsAway: the transfer is refused, and the leader keeps its lease and accepts writes.
func TestTransferToAPeerThatIsAway(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		old := c.leader()
		c.retry(c.command(0, 1))
		to := old%3 + 1
		c.halt(to)
		time.Sleep(2 * raftnode.AnsweredTicks * c.servers[old].host.cfg.Tick)
		if err := c.group(old).TransferLeader(c.ctx(), layout.PeerID(to*10)); err == nil {
			t.Fatal("the transfer was begun")
		}
		c.until("a read", func() bool { v, r := c.read(old, 0); return r.Status == Done && v == 1 })
		if r := c.propose(old, c.command(0, 2)); r.Status != Done {
			t.Fatalf("a write after the refused transfer: %+v", r)
		}
	})
}

// TestTransferToAPeerThatLags: the transfer is refused, because it would block writes until the peer has caught up.
func TestTransferToAPeerThatLags(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		old := c.leader()
		c.retry(c.command(0, 1))
		late := old%3 + 1
		c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool { return to == late && len(m.GetEntries()) > 0 })
		for i := range raftnode.LagMax + 1 {
			c.retry(c.command(i%64, 2))
		}
		err := c.group(old).TransferLeader(c.ctx(), layout.PeerID(late*10))
		if err == nil || !strings.Contains(err.Error(), "entries behind") {
			t.Fatalf("the transfer was answered with %v", err)
		}
		if r := c.propose(old, c.command(0, 3)); r.Status != Done {
			t.Fatalf("a write after the refused transfer: %+v", r)
		}
		c.net.lose(nil)
		c.until("the transfer", func() bool { return c.group(old).TransferLeader(c.ctx(), layout.PeerID(late*10)) == nil })
		c.until("the new leader", func() bool { return c.group(late).Leading() })
	})
}

// TestTransferToAStartedPeer: a peer that has just started takes over immediately, although it does not vote yet. The election
// timeout is 10 s here.
func TestTransferToAStartedPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.ElectionTicks = int(10 * time.Second / cfg.Tick)
			cfg.QuietTicks = 0
		})
		c.found(1, 2, 3)
		old := c.leader()
		c.retry(c.command(0, 1))
		to := old%3 + 1
		c.restart(to)
		began := time.Now()
		c.until("the transfer begins", func() bool { return c.group(old).TransferLeader(c.ctx(), layout.PeerID(to*10)) == nil })
		c.until("the new leader", func() bool { return c.group(to).Leading() })
		c.mustRead(0, 1)
		if d := time.Since(began); d > 5*time.Second {
			t.Errorf("the started peer leads after %v", d)
		}
	})
}

// TestTransferOrderedAgain: repeated orders do not keep a leader waiting for a successor that does not take over.
func TestTransferOrderedAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		old := c.leader()
		c.retry(c.command(0, 1))
		c.equal(1, 2, 3)
		deaf := old%3 + 1
		c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
			return to == deaf && m.GetType() == raftpb.MsgTimeoutNow
		})
		order := func() error { return c.group(old).TransferLeader(c.ctx(), layout.PeerID(deaf*10)) }
		c.until("the transfer begins", func() bool { return order() == nil })
		c.until("another leader", func() bool {
			_ = order() // repeated until it is no longer the leader
			return c.group(deaf).Leading() || c.group(6-old-deaf).Leading()
		})
	})
}

// TestNewLeaderWaitsForNoTick: its first entry is committed immediately, although its probes carry no entries.
func TestNewLeaderWaitsForNoTick(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		for range 3 {
			c.retry(c.command(0, 1))
			old := c.leader()
			to := old%3 + 1
			c.until("the transfer begins", func() bool { return c.group(old).TransferLeader(c.ctx(), layout.PeerID(to*10)) == nil })
			synctest.Wait()
			if _, r := c.read(to, 0); r.Status != Done {
				t.Errorf("a read at the new leader: %+v", r)
			}
		}
	})
}

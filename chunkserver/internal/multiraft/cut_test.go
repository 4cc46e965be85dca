package multiraft

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/checkpoint"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// heldPort is a port whose host's worker waits in it, with its next answer to a heartbeat, once it is armed.
type heldPort struct {
	Transport
	armed, reached, gate chan struct{}
}

func (p *heldPort) Send(to layout.ChunkserverID, msgs []Message) {
	if msgs[0].Raft.GetType() == raftpb.MsgHeartbeatResp {
		select {
		case <-p.armed:
			p.reached <- struct{}{}
			<-p.gate
		default:
		}
	}
	p.Transport.Send(to, msgs)
}

// TestCutBeforeRaftHears: a checkpoint has entries of which raft has not heard yet that they are applied, because the worker is busy. The
// log keeps them: raft looks at them when the next thing that it hears is that it is to campaign.
func TestCutBeforeRaftHears(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ports := map[layout.ChunkserverID]*heldPort{}
		c := newCluster(t, 3, func(cfg *Config) {
			p := &heldPort{cfg.Transport, make(chan struct{}, 1), make(chan struct{}), make(chan struct{})}
			ports[cfg.Self], cfg.Transport = p, p
			cfg.CheckpointEvery = time.Hour
			cfg.QuietTicks = 0
		})
		c.found(1, 2, 3)
		c.retry(c.command(0, 1))
		c.equal(1, 2, 3)
		at := c.leader()%3 + 1
		g := c.group(at)
		h := c.servers[at].host
		p := ports[at]
		before := g.Applied()
		term := g.Report().Term
		applier := make(chan struct{})
		var wg sync.WaitGroup
		wg.Go(func() { _ = g.Own(c.ctx(), func(*blockstore.Copyset) error { <-applier; return nil }) })
		c.retry(c.command(1, 2))
		c.until("it is to be applied", func() bool { return g.Report().Commit > before })

		p.armed <- struct{}{}
		<-p.reached
		c.campaign(at)
		close(applier)
		c.until("it is applied", func() bool { return g.Applied() > before })
		h.checkpoints.Force([]layout.CopysetID{testCopyset})
		c.until("it is durable", func() bool { durable, _ := g.content.Store().Durable(); return durable > before })
		g.Truncate(g.Applied(), checkpoint.TruncateOptions{All: true})
		if err := h.writer.Do(c.ctx(), raftlog.Update{Copyset: testCopyset, MustSync: true}); err != nil { // behind it
			t.Fatal(err)
		}
		close(p.gate)
		wg.Wait()
		c.until("raft campaigns", func() bool { return g.Report().Err != nil || g.Report().Term > term })
		if err := g.Report().Err; err != nil {
			t.Fatalf("the peer has stopped for good: %v", err)
		}
		c.equal(1, 2, 3)
		g.Truncate(g.Applied(), checkpoint.TruncateOptions{All: true})
		c.until("the log is cut", func() bool { first, _ := g.log.FirstIndex(); return first > before+1 })
	})
}

package multiraft

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/lease"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestEntriesReplaceHeartbeats: followers that acknowledge entries get no other messages. When the writes end, they
// learn the commit index within two ticks, and the leader keeps its lease throughout.
func TestEntriesReplaceHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(*Config) {})
		c.found(1, 2, 3)
		leader := c.group(c.leader())
		c.retry(c.command(0, 1))
		var empty atomic.Int64
		c.net.lose(func(_ layout.ChunkserverID, m *raftpb.Message) bool {
			if typ := m.GetType(); typ == raftpb.MsgHeartbeat || typ == raftpb.MsgApp && len(m.GetEntries()) == 0 {
				empty.Add(1)
			}
			return false
		})
		pass := func(d time.Duration) {
			time.Sleep(d)
			synctest.Wait()
			if !leader.node.Leased() {
				t.Fatal("the leader has no lease")
			}
		}
		election := Default().ElectionTicks
		for i := range 6 * election {
			pass(testTick / 2)
			c.retry(c.command(i, 2))
		}
		if n := empty.Load(); n != 0 {
			t.Errorf("%d messages without entries during the writes", n)
		}
		pass(2 * testTick)
		for id := range c.servers {
			if got := c.group(id).Applied(); got != leader.Applied() {
				t.Errorf("chunkserver %d has applied entry %d, and the leader %d", id, got, leader.Applied())
			}
		}
		for range 6 * election {
			pass(testTick / 2)
		}
	})
}

// TestRejectionsDoNotReplaceHeartbeats: only a heartbeat stops a follower that has lost entries.
func TestRejectionsDoNotReplaceHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(*Config) {})
		c.found(1, 2, 3)
		id := c.leader()
		leader, host := c.group(id), c.servers[id].host
		follower := id%3 + 1
		var heartbeats atomic.Int64
		c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
			if to == follower && m.GetType() == raftpb.MsgHeartbeat {
				heartbeats.Add(1)
			}
			return false
		})
		const periods = 5
		for range 2 * periods * Default().HeartbeatTicks {
			rejection := &raftpb.Message{
				Type: raftpb.MsgAppResp.Enum(), Reject: new(true), Term: new(leader.node.Report().Term),
				From: new(uint64(c.group(follower).Peer())), To: new(uint64(leader.Peer())),
			}
			host.Deliver(follower, []Message{{Copyset: testCopyset, Raft: rejection, Stamp: lease.At(host.now())}})
			time.Sleep(testTick / 2)
		}
		if n := heartbeats.Load(); n < periods-1 {
			t.Errorf("%d heartbeats in %d periods", n, periods)
		}
	})
}

// latePort delivers messages in order, after a delay.
type latePort struct {
	Transport
	delay time.Duration
	mu    sync.Mutex
	queue []func()
}

func newLatePort(t Transport, delay time.Duration) *latePort {
	return &latePort{Transport: t, delay: delay}
}

func (p *latePort) Send(to layout.ChunkserverID, msgs []Message) {
	msgs = slices.Clone(msgs)
	for i := range msgs {
		msgs[i].Raft = proto.CloneOf(msgs[i].Raft)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue = append(p.queue, func() { p.Transport.Send(to, msgs) })
	time.AfterFunc(p.delay, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.queue[0]()
		p.queue = p.queue[1:]
	})
}

// TestHeartbeatsDoNotReplaceProbes: the only follower has lost an entry, and responds to each heartbeat less than a tick
// before the next one. The write is still committed, whether or not the leader is told of the loss.
func TestHeartbeatsDoNotReplaceProbes(t *testing.T) {
	t.Parallel()
	for name, reported := range map[string]bool{"broken stream": true, "dropped message": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const delay = testTick * 3 / 4
				c := newCluster(t, 2, func(cfg *Config) { cfg.Transport = newLatePort(cfg.Transport, delay) })
				c.found(1, 2)
				c.retry(c.command(0, 1))
				c.equal(1, 2)
				leader := c.leader()

				c.net.lose(func(_ layout.ChunkserverID, m *raftpb.Message) bool { return m.GetType() == raftpb.MsgApp })
				w := make(waiter, 1)
				cmd := c.command(0, 2)
				c.group(leader).Propose(&cmd, w)
				time.Sleep(delay)
				if reported {
					c.servers[leader].host.Unreachable(3 - leader)
				}
				time.Sleep(10 * testTick)
				c.net.lose(nil)
				select {
				case r := <-w:
					if r.Status != Done {
						t.Errorf("%+v", r)
					}
				case <-time.After(20 * testTick):
					t.Error("the entry was not resent")
				}
			})
		})
	}
}

package multiraft

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// confirm sends n reads of a group in one batch, and returns the channel of their confirmations.
func confirm(g *Group, n int) waiter {
	var batch ReadBatch
	w := make(waiter, n)
	for range n {
		g.ConfirmRead(&batch, w)
	}
	batch.Send()
	synctest.Wait()
	return w
}

// TestReadsShareAQuery: a batch costs one query for each follower, and needs the response of only one.
func TestReadsShareAQuery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		lead := c.leader()
		var queries atomic.Int32
		c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
			if m.GetType() == raftpb.MsgReadIndex {
				queries.Add(1)
			}
			return to == lead%3+1
		})

		const reads = 20
		w := confirm(c.group(lead), reads)
		if len(w) != reads || (<-w).Status != Done || queries.Load() != 2 {
			t.Errorf("%d replies after %d queries", len(w), queries.Load())
		}
	})
}

// TestOnlyLaterResponsesConfirm: a response counts neither for a read that arrived after its query, nor in another term, nor
// if an earlier process has sent the query. A lost query is sent again.
func TestOnlyLaterResponsesConfirm(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		lead := c.leader()
		var held atomic.Pointer[raftpb.Message]
		c.net.lose(func(_ layout.ChunkserverID, m *raftpb.Message) bool {
			isResponse := m.GetType() == raftpb.MsgReadIndexResp
			if isResponse {
				held.Store(m)
			}
			return isResponse
		})
		first := confirm(c.group(lead), 1)
		m := held.Load()
		second := confirm(c.group(lead), 1)
		respond := func(term, number uint64) {
			response := &raftpb.Message{Type: m.Type, From: m.From, To: m.To, Term: &term, Commit: &number}
			c.servers[lead].host.Deliver(lead%3+1, []Message{{Copyset: testCopyset, Raft: response}})
		}

		respond(m.GetTerm()+1, m.GetCommit())
		respond(m.GetTerm(), m.GetCommit()+1000)
		if len(first) != 0 {
			t.Fatal("confirmed by a response of another term or process")
		}
		respond(m.GetTerm(), m.GetCommit())
		if len(first) != 1 || len(second) != 0 {
			t.Fatalf("the response to the first query confirms %d and %d reads", len(first), len(second))
		}

		c.net.lose(nil)
		if r := <-second; r.Status != Done {
			t.Errorf("after a lost response: %+v", r)
		}
	})
}

// TestPausedLeader: a leader whose clock has stood still has a lease beside its successor, and confirms nothing.
func TestPausedLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var pausedAt [4]atomic.Int64
		c := newCluster(t, 3, func(cfg *Config) {
			begin := time.Now()
			mine := &pausedAt[cfg.Self]
			cfg.Clock = func() time.Duration {
				if at := mine.Load(); at != 0 {
					return time.Duration(at)
				}
				return time.Since(begin) + 1
			}
		})
		c.found(1, 2, 3)
		old := c.leader()
		c.retry(c.command(0, 1))
		pausedAt[old].Store(int64(c.servers[old].host.now()))
		c.net.isolate(old, true)
		next := c.leader(old)
		c.until("a write elsewhere", func() bool { return c.propose(next, c.command(0, 2)).Status == Done })

		c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
			return to == old && m.GetType() != raftpb.MsgReadIndexResp
		})
		c.net.isolate(old, false)
		if v, r := c.read(old, 0); !served(r) || v != 1 {
			t.Fatalf("the lease alone should permit a stale read: %d, %+v", v, r)
		}
		w := confirm(c.group(old), 1)
		current := make(chan error, 1)
		go func() { current <- c.group(old).AwaitCurrent(c.ctx()) }()
		synctest.Wait()
		if len(w) != 0 || len(current) != 0 {
			t.Fatal("the replaced leader has not waited for a quorum")
		}

		pausedAt[old].Store(0)
		c.net.lose(nil)
		if r, err := <-w, <-current; r.Status != NotReady || err == nil {
			t.Errorf("when its lease ends: %+v, %v", r, err)
		}
	})
}

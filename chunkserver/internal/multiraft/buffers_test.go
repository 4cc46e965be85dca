package multiraft

import (
	"bytes"
	"sync"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftnode"
	"github.com/ashlar-storage/ashlar/internal/base/payload"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// sendQueue keeps the messages with buffers that the hosts send, like a network that is slow to release them.
type sendQueue struct {
	sync.Mutex
	messages []Message
}

type queuedPort struct {
	Transport
	queue *sendQueue
}

func (p queuedPort) Send(to layout.ChunkserverID, msgs []Message) {
	p.queue.Lock()
	for _, m := range msgs {
		if len(m.Lent) > 0 {
			p.queue.messages = append(p.queue.messages, m)
		}
	}
	p.queue.Unlock()
	p.Transport.Send(to, msgs)
}

// TestSentEntriesOutliveApply: the buffer of an applied entry is not reused while a message holds it, and the entry is
// read from the disk afterwards.
func TestSentEntriesOutliveApply(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := &sendQueue{}
		c := newCluster(t, 3, func(cfg *Config) { cfg.Transport = queuedPort{cfg.Transport, q} })
		c.found(1, 2, 3)
		for i := range 8 {
			c.retry(c.large(i*largeBlocks, byte(i+1)))
		}
		c.equal(1, 2, 3)
		g := c.group(c.leader())
		q.Lock()
		defer q.Unlock()
		held := map[*payload.Buffer]int{}
		for _, m := range q.messages {
			for _, b := range m.Lent {
				held[b]++
			}
			for _, e := range m.Raft.GetEntries() {
				if err := copyset.VerifyEntry(e.GetData()); err != nil {
					t.Errorf("entry %d in a message: %v", e.GetIndex(), err)
				}
			}
		}
		released := 0
		for b, n := range held {
			if b.Refs() < n {
				t.Fatalf("a buffer in %d messages has %d references", n, b.Refs())
			} else if b.Refs() == n {
				released++
			}
		}
		if released == 0 {
			t.Errorf("the leader released none of %d buffers", len(held))
		}
		last := q.messages[len(q.messages)-1].Raft.GetEntries()[0]
		want := bytes.Clone(last.GetData())
		for _, m := range q.messages {
			payload.Release(m.Lent)
		}
		if got, err := g.log.Entries(last.GetIndex(), last.GetIndex()+1, 0); err != nil || !bytes.Equal(got[0].GetData(), want) {
			t.Errorf("the log has another entry: %v", err)
		}
	})
}

// TestLargeWritesInFlight: although raft sees only the headers of large writes, a follower that does not respond is sent
// a limited amount of them.
func TestLargeWritesInFlight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const inflight, size = 512 << 10, largeBlocks * (layout.BlockSize + 8)
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.MessageBytes = 128 << 10
			cfg.InflightBytes = inflight
		})
		c.found(1, 2, 3)
		c.retry(c.large(0, 1))
		c.equal(1, 2, 3)
		lead := c.leader()
		silent := lead%3 + 1
		sent := map[uint64]int64{} // by term
		c.net.cut(silent, lead, true)
		c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
			if to == silent {
				sent[m.GetTerm()] += raftnode.Payload(m.GetEntries())
			}
			return false
		})
		for i := range 20 {
			c.retry(c.large(0, byte(i+2)))
		}
		c.net.lose(nil)
		for term, n := range sent {
			if n > inflight+inflight/2+size {
				t.Errorf("%d bytes were in flight in term %d", n, term)
			}
		}
		c.net.cut(silent, lead, false)
		c.equal(1, 2, 3)
		c.mustRead(0, 21)
	})
}

package multiraft

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestPreloadOnAppend: the leader and the followers load a write's map before the entry is committed.
func TestPreloadOnAppend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = 20 * time.Millisecond })
		c.found(1, 2, 3)
		c.retry(c.command(0, 1))
		c.equal(1, 2, 3)
		for id := range layout.ChunkserverID(3) {
			c.checkpointed(id + 1)
			c.restart(id + 1) // empties the cache
		}
		var write atomic.Uint64 // its index; no leader learns that a follower has it
		c.net.lose(func(_ layout.ChunkserverID, m *raftpb.Message) bool {
			for _, e := range m.GetEntries() {
				if len(e.GetData()) > layout.BlockSize {
					write.CompareAndSwap(0, e.GetIndex())
				}
			}
			return m.GetType() == raftpb.MsgAppResp && !m.GetReject() && write.Load() != 0 && m.GetIndex() >= write.Load()
		})
		c.until("all replicas load the map", func() bool {
			loaded := 0
			for id, s := range c.servers {
				cmd := c.command(1, 2)
				if write.Load() == 0 {
					c.group(id).Propose(&cmd, make(waiter, 1))
				}
				if n := s.store.MapCache(); n.Preloads > 0 && n.Misses == 0 {
					loaded++
				}
			}
			return loaded == 3
		})
	})
}

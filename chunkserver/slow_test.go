package chunkserver

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// slowLog returns a file system on which each sync of the raft log takes as long as delay says.
func slowLog(delay *atomic.Int64) vfs.FS {
	return vfstest.NewFault(vfs.OS(), func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpSync && strings.HasSuffix(op.Path, ".log") {
			time.Sleep(time.Duration(delay.Load()))
		}
		return vfstest.Fault{}
	})
}

// TestAllDisksSlow: syncs take longer than a request's timeout, the stall limit and a write barrier's hold, and the
// leader's disk is the slowest. Each request makes one entry, the leader stays, and the barrier holds.
func TestAllDisksSlow(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newTestbed(t, 1)
		delays := map[layout.ChunkserverID]*atomic.Int64{}
		for id, r := range b.nodes {
			delays[id] = new(atomic.Int64)
			b.halt(id)
			r.fs = slowLog(delays[id])
		}
		for id := range b.nodes {
			b.start(id)
		}
		router := chunkclient.NewRouter(chunkclient.Options{Cluster: testCluster[:]})
		defer router.Close()
		router.SetDirectory(chunkclient.Directory{Members: map[layout.CopysetID][]layout.ChunkserverID{1: {1, 2, 3}}, Addresses: b.addr})
		ctx, cancel := context.WithTimeout(t.Context(), hangMax)
		defer cancel()
		do := func(q *chunkwire.Request) {
			t.Helper()
			q.Copyset = 1
			if resp, err := router.Do(ctx, q, nil); err != nil || resp.Status != chunkwire.OK {
				t.Fatalf("operation %d: status %d: %v", q.Op, resp.Status, err)
			}
		}
		do(&chunkwire.Request{Op: chunkwire.RaiseAccess, Chunk: layout.ChunkID{Volume: 9}, AccessGeneration: 1})
		leader := b.leader()
		g := b.nodes[leader].s.mu.host.Group(1)
		before := g.Applied()
		for _, delay := range delays {
			delay.Store(int64(writeStallLimit + 300*time.Millisecond))
		}
		delays[leader].Store(int64(writeStallLimit + yieldEvery + 600*time.Millisecond)) // past the second attempt to yield

		volumes := cut.Volumes([]layout.VolumeID{9})
		do(&chunkwire.Request{Op: chunkwire.Hold, Seq: 1, Data: volumes})
		time.Sleep(cut.HoldMax) // another copyset of the barrier is later
		c := b.dial(leader)
		defer c.close()
		c.do(request(chunkv1.Op_OP_WRITE, 0, 1, make([]byte, layout.BlockSize))) // it is held, and would abandon an overdue hold
		do(&chunkwire.Request{Op: chunkwire.Keep, Seq: 1, Data: volumes})
		if entries := g.Applied() - before; entries != 2 || !g.Leading() {
			t.Errorf("%d entries for two requests; the leader has stayed: %v", entries, g.Leading())
		}
		for _, delay := range delays {
			delay.Store(0)
		}
	})
}

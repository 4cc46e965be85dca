package multiraft

import (
	"context"
	"errors"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestRepairFailsLocally: the leader's data file fails, and neither its log nor its store has noticed yet. A repair that fails
// for the leader's own reasons says nothing about the other copies, so the client must be sent on.
func TestRepairFailsLocally(t *testing.T) {
	// stop overwrites the damaged block. The leader cannot apply that, and its replica stops.
	stop := func(c *cluster, lead layout.ChunkserverID) {
		for block := range 2 { // the first write stays in memory
			cmd := c.command(1-block, 33)
			c.group(lead).Propose(&cmd, make(waiter, 1))
			synctest.Wait()
		}
		time.Sleep(2 * testTick)
	}
	// The repair of a snapshot's block writes to the file at once.
	snapshot := func(c *cluster, _ layout.ChunkserverID) {
		for _, op := range []copyset.Op{copyset.OpHold, copyset.OpKeep} {
			c.retry(copyset.Command{Op: op, Seq: 1, Payload: cut.Volumes([]layout.VolumeID{c.command(0, 0).Chunk.Volume})})
		}
	}
	type steps func(c *cluster, lead layout.ChunkserverID)
	for name, test := range map[string]struct {
		before, during steps
		canceled       bool
		version        uint64
	}{
		"the replica has stopped":     {before: stop},
		"the replica stops meanwhile": {during: stop},
		"the copy cannot be written":  {before: snapshot, version: 1},
		"the chunkserver stops":       {canceled: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var failing atomic.Value
				old := wrapFS
				t.Cleanup(func() { wrapFS = old })
				wrapFS = func(fs vfs.FS) vfs.FS {
					return vfstest.NewFault(fs, func(op vfstest.Op) vfstest.Fault {
						if failing.Load() == fs && op.Base() == "blocks" && (op.Kind == vfstest.OpReadAt || op.Kind == vfstest.OpWriteAt) {
							return vfstest.Fault{Err: syscall.EIO}
						}
						return vfstest.Fault{}
					})
				}
				gate := make(chan struct{})
				c := newCluster(t, 3, func(cfg *Config) {
					cfg.CheckpointEvery = time.Hour
					cfg.Transport = &slowPort{cfg.Transport, gate}
				})
				for id, s := range c.servers {
					s.deferred = layout.BlockSize / 2
					c.restart(id)
				}
				c.found(1, 2, 3)
				c.retry(c.command(0, 11))
				c.equal(1, 2, 3)
				lead := c.leader()
				c.checkpointed(lead)
				s := c.servers[lead]
				g := c.group(lead)
				failing.Store(s.fs)
				_, r := c.read(lead, 0)
				damaged := checksumError(t, r.Err)
				damaged.Version = test.version

				if test.before != nil {
					test.before(c, lead)
				}
				ctx, cancel := context.WithCancel(c.ctx())
				defer cancel()
				result := make(chan error)
				go func() { result <- s.host.Repair(ctx, g, damaged) }()
				synctest.Wait()
				if test.during != nil {
					test.during(c, lead)
				}
				if test.canceled {
					cancel()
					synctest.Wait()
				}
				close(gate)
				err := <-result
				if failure := errors.Join(s.host.Err(), s.store.Err()); failure != nil {
					t.Fatalf("the failure is already known: %v", failure)
				}
				if !errors.Is(err, ErrDiskFailed) {
					t.Errorf("the host gets a medium error: %v", err)
				}
				failing.Store(vfstest.NewMem())
			})
		})
	}
}

// laggingPort stands for peers that have not applied a blocked entry either, and so have only the block as it was before.
type laggingPort struct{ Transport }

func (laggingPort) ReadBlocks(context.Context, layout.ChunkserverID, layout.CopysetID, layout.ChunkID, uint32, uint32, uint64) (apply.Copy, error) {
	return apply.Copy{}, errors.New("not applied yet")
}

// TestRepairWithoutEffect: a follower's disk takes each good copy, and cannot read it afterwards. The follower asks for
// further ones only as often as it retries its entry, and continues when the disk works again.
func TestRepairWithoutEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const readsMax = 1000 // ends a loop in which no time passes
		var failing atomic.Value
		var reads atomic.Int64
		old := wrapFS
		t.Cleanup(func() { wrapFS = old })
		wrapFS = func(fs vfs.FS) vfs.FS {
			return vfstest.NewFault(fs, func(op vfstest.Op) vfstest.Fault {
				if failing.Load() == fs && op.Base() == "blocks" && op.Kind == vfstest.OpReadAt && reads.Add(1) < readsMax {
					return vfstest.Fault{Err: syscall.EIO}
				}
				return vfstest.Fault{}
			})
		}
		c := newCluster(t, 3, func(cfg *Config) { cfg.Transport = laggingPort{cfg.Transport} })
		c.found(1, 2, 3)
		c.retry(c.command(0, 11))
		c.equal(1, 2, 3)
		follower := c.leader()%3 + 1
		for _, op := range []copyset.Op{copyset.OpHold, copyset.OpKeep} { // the repair of a snapshot's block writes to the file at once
			c.retry(copyset.Command{Op: op, Seq: 1, Payload: cut.Volumes([]layout.VolumeID{c.command(0, 0).Chunk.Volume})})
		}
		const clone = 4
		base := cut.Base(layout.Base{Volume: c.command(0, 0).Chunk.Volume, Version: 1})
		c.retry(copyset.Command{Op: copyset.OpRebase, Chunk: layout.ChunkID{Volume: clone}, Seq: 2, Payload: base})
		c.equal(1, 2, 3)
		c.checkpointed(follower)
		c.until("the block is in the file", func() bool { return c.servers[follower].store.Usage().Deferred == 0 })
		failing.Store(c.servers[follower].fs)

		c.retry(copyset.Command{Op: copyset.OpFill, Chunk: layout.ChunkID{Volume: clone, Index: 1}, Length: layout.BlockSize})
		time.Sleep(5 * time.Second)
		if n := c.servers[follower].host.Repaired(); n == 0 || n > 10 {
			t.Errorf("%d repairs in 5 s", n)
		}
		reads.Store(readsMax)
		c.equal(1, 2, 3)
	})
}

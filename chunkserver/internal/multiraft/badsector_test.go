package multiraft

import (
	"bytes"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// badSector is a place in a data file that cannot be read. unwritable: writes fail too.
type badSector struct {
	fs         vfs.FS
	offset     int64
	unwritable bool
}

func (b *badSector) fault(fs vfs.FS, op vfstest.Op) vfstest.Fault {
	if b != nil && fs == b.fs && op.Base() == "blocks" && op.Offset <= b.offset && b.offset < op.Offset+op.Length &&
		(op.Kind == vfstest.OpReadAt || op.Kind == vfstest.OpWriteAt && b.unwritable) {
		return vfstest.Fault{Err: syscall.EIO}
	}
	return vfstest.Fault{}
}

// offsetOf returns where the data file of a server has a block.
func (c *cluster) offsetOf(id layout.ChunkserverID, block []byte) int64 {
	c.t.Helper()
	f, err := c.servers[id].fs.Open("store/blocks", vfs.ReadWrite)
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	buf := make([]byte, layout.BlockSize)
	for off := int64(0); ; off += layout.BlockSize {
		if _, err := f.ReadAt(buf, off); err != nil {
			c.t.Fatal(err)
		}
		if bytes.Equal(buf, block) {
			return off
		}
	}
}

// checkpointed waits until all changes of a replica are on its disk.
func (c *cluster) checkpointed(id layout.ChunkserverID) {
	c.t.Helper()
	c.servers[id].host.checkpoints.Force([]layout.CopysetID{testCopyset})
	c.until("a checkpoint", func() bool { return !c.group(id).content.Store().Changed() })
}

// TestRepairLeavesBadSector: a block that only a snapshot has, and that a clone inherits, lies on a sector that stays bad.
// After one repair through either of them both can read it, also after a restart.
func TestRepairLeavesBadSector(t *testing.T) {
	for name, through := range map[string]struct {
		reader     int
		unwritable bool
	}{"version": {0, false}, "clone": {1, false}, "version, unwritable": {0, true}, "clone, unwritable": {1, true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var bad atomic.Pointer[badSector]
				old := wrapFS
				t.Cleanup(func() { wrapFS = old })
				wrapFS = func(fs vfs.FS) vfs.FS {
					return vfstest.NewFault(fs, func(op vfstest.Op) vfstest.Fault { return bad.Load().fault(fs, op) })
				}
				c := newCluster(t, 3, nil)
				c.found(1, 2, 3)
				first := c.command(0, 7)
				ch := first.Chunk
				clone := layout.ChunkID{Volume: first.Chunk.Volume + 1, Index: first.Chunk.Index}
				c.retry(first)
				for _, op := range []copyset.Op{copyset.OpHold, copyset.OpKeep} {
					c.retry(copyset.Command{Op: op, Seq: 1, Payload: cut.Volumes([]layout.VolumeID{ch.Volume})})
				}
				c.retry(copyset.Command{Op: copyset.OpRebase, Chunk: clone, Seq: 2, Payload: cut.Base(layout.Base{Volume: ch.Volume, Version: 1})})
				c.retry(c.command(0, 8))
				c.equal(1, 2, 3)
				c.checkpointed(1)
				bad.Store(&badSector{c.servers[1].fs, c.offsetOf(1, first.Payload), through.unwritable})

				got := make([]byte, layout.BlockSize)
				readers := []func(*blockstore.Copyset) ([]uint32, error){
					func(cs *blockstore.Copyset) ([]uint32, error) { return cs.History().Read(1, ch, 0, got, nil) },
					func(cs *blockstore.Copyset) ([]uint32, error) { return cs.Read(clone, 0, got, nil) },
				}
				_, err := readers[through.reader](c.group(1).content.Store())
				if err := c.servers[1].host.Repair(c.ctx(), c.group(1), checksumError(t, err)); err != nil {
					t.Fatal(err)
				}
				for range 2 {
					cs := c.group(1).content.Store()
					for i, read := range readers {
						if _, err := read(cs); err != nil || !bytes.Equal(got, first.Payload) || cs.Usage()[clone.Volume] != 0 {
							t.Fatalf("reader %d gets %d: %v; usage %v", i, got[0], err, cs.Usage())
						}
					}
					c.checkpointed(1)
					c.restart(1)
				}
			})
		})
	}
}

// TestCampaignDuringReadErrors: a replica restarts while its data file cannot be read, with a large write that it has yet
// to apply. It campaigns meanwhile, and serves again once the errors have passed.
func TestCampaignDuringReadErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failing atomic.Bool
		old := wrapFS
		t.Cleanup(func() { wrapFS = old })
		wrapFS = func(fs vfs.FS) vfs.FS {
			return vfstest.NewFault(fs, func(op vfstest.Op) vfstest.Fault {
				if failing.Load() && op.Kind == vfstest.OpReadAt && op.Base() == "blocks" && op.Offset >= layout.BlockSize {
					return vfstest.Fault{Err: syscall.EIO}
				}
				return vfstest.Fault{}
			})
		}
		c := newCluster(t, 1, nil)
		c.found(1)
		c.retry(c.large(0, 1))
		c.checkpointed(1)

		failing.Store(true)
		partial := c.command(0, 2) // it needs the old block, and so holds up the later entries
		partial.Length, partial.Payload, partial.CRCs = copyset.SectorSize, partial.Payload[:copyset.SectorSize], nil
		for _, cmd := range []copyset.Command{partial, c.large(largeBlocks, 3), c.command(1, 4)} {
			c.group(1).Propose(&cmd, make(waiter, 1))
			synctest.Wait()
		}
		c.restart(1)
		time.Sleep(100 * testTick)

		failing.Store(false)
		c.mustRead(largeBlocks, 3)
	})
}

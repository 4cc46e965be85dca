package multiraft

import (
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestLongestFile: the data files are as long as their file systems let them be, on ext4 16 TiB, and the disks have room. Writes are
// refused before they are in the log. Reads and discards go on, after a restart too, and what was discarded gives room.
func TestLongestFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const longest, margin = 24 << 20, 8 << 20
		old := wrapFS
		defer func() { wrapFS = old }()
		wrapFS = func(fs vfs.FS) vfs.FS {
			return vfstest.NewFault(fs, func(op vfstest.Op) vfstest.Fault {
				asks := op.Kind == vfstest.OpPreallocate || op.Kind == vfstest.OpPunchHole
				if asks && op.Base() == "blocks" && op.Offset > longest-op.Length {
					return vfstest.Fault{Err: syscall.EFBIG}
				}
				return vfstest.Fault{}
			})
		}
		c := newCluster(t, 3, func(cfg *Config) { cfg.SpaceMargin = margin })
		c.found(1, 2, 3)
		n := 0
		c.until("full disks", func() bool {
			r := c.propose(c.leader(), c.large(n*largeBlocks, 1))
			if r.Status == Done {
				n++
			}
			return r.Status == NoSpace
		})
		if bytes := n * largeBlocks * layout.BlockSize; bytes < (longest-margin)/2 || bytes > longest {
			t.Errorf("full with %d bytes", bytes)
		}
		for id := range c.servers {
			c.restart(id)
			if u := c.servers[id].store.Usage(); u.Capacity != longest {
				t.Errorf("after a restart: %+v", u)
			}
		}
		c.mustRead(0, 1)
		discard := c.large(0, 0)
		discard.Op = copyset.OpDiscard
		discard.Payload = nil
		discard.CRCs = nil
		discard.Length = uint32(n / 2 * largeBlocks * layout.BlockSize)
		c.retry(discard)
		c.until("room", func() bool { return c.propose(c.leader(), c.large(0, 2)).Status == Done })
		for id := range c.servers {
			if e := c.group(id).node.Err(); e != nil {
				t.Errorf("the peer on %d has stopped for good: %v", id, e)
			}
		}
	})
}

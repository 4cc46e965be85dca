package multiraft

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestStoppedPeerLetsTheLogGo: a peer that has stopped for good has entries in the log until somebody removes it, and nobody can make a
// checkpoint of it. The others on the disk go on, and the log does not grow with their writes.
func TestStoppedPeerLetsTheLogGo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const wanted, stopped = 4, testCopyset + 1
		c := newCluster(t, 1, func(cfg *Config) {
			cfg.CheckpointEvery = 20 * time.Millisecond
			cfg.SegmentsMax = wanted
		})
		c.found(1)
		if err := c.servers[1].host.Found(c.ctx(), stopped, 99, map[layout.PeerID]layout.ChunkserverID{99: 1}); err != nil {
			t.Fatal(err)
		}
		c.leader()
		g := c.servers[1].host.Group(stopped)
		c.until("entries of the other copyset", func() bool {
			w := make(waiter, 1)
			cmd := c.command(0, 1)
			g.Propose(&cmd, w)
			return (<-w).Status == Done
		})
		if err := c.servers[1].host.Distrust(stopped, 99); err != nil {
			t.Fatal(err)
		}
		c.until("it stops", func() bool { return errors.Is(g.Report().Err, ErrDistrusted) })
		c.restart(1)
		c.leader()
		const blocks = 15 // their payload is in the log
		longest := 0
		for i := range 10 * wanted * (1 << 20) / (blocks * layout.BlockSize) {
			cmd := c.command(0, byte(i))
			cmd.Length = blocks * layout.BlockSize
			cmd.Payload = bytes.Repeat(cmd.Payload, blocks)
			cmd.CRCs = nil
			if out := c.retry(cmd); out.Code != copyset.OK {
				t.Fatal(out)
			}
			longest = max(longest, c.servers[1].log.Length())
		}
		c.until("the log is short", func() bool {
			c.retry(c.command(0, 1))
			return c.servers[1].log.Length() <= 3*wanted
		})
		t.Logf("at most %d segments, %d are wanted", longest, wanted)
	})
}

package multiraft

import (
	"bytes"
	"encoding/binary"
	"testing"
	"testing/synctest"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// damageState flips a bit of the last state of a copyset in the log of a server that is halted.
func (c *cluster) damageState(id layout.ChunkserverID, set layout.CopysetID) {
	c.t.Helper()
	const state, header = 2, 40
	f, err := c.servers[id].fs.Open("log/0000000000000001.log", vfs.ReadWrite)
	if err != nil {
		c.t.Fatal(err)
	}
	b := make([]byte, 1<<20)
	if _, err := f.ReadAt(b, 0); err != nil {
		c.t.Fatal(err)
	}
	le := binary.LittleEndian
	at := 0
	for i := 4096; i+header < len(b); i += 8 {
		if b[i+8] == state && le.Uint32(b[i+4:]) == 24 && le.Uint64(b[i+16:]) == uint64(set) {
			at = i + header
		}
	}
	if at == 0 {
		c.t.Fatal("no state")
	}
	at = bytes.Index(b, b[at-header:at]) + header // not that of a copy of its header
	if _, err := f.WriteAt([]byte{b[at] ^ 1}, int64(at)); err != nil {
		c.t.Fatal(err)
	}
}

// TestDamagedState: a bad sector has the last vote of one peer. That peer takes part in nothing any more, until another one takes its place. The others
// of the disk go on.
func TestDamagedState(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		c.retry(c.command(0, 1))
		const hurt, other = 1, testCopyset + 1
		if err := c.servers[hurt].host.Found(c.ctx(), other, 99, map[layout.PeerID]layout.ChunkserverID{99: hurt}); err != nil {
			t.Fatal(err)
		}
		c.alone(hurt, other)
		c.halt(hurt)
		c.damageState(hurt, other)
		for range 2 { // the second time only the log knows
			c.start(hurt)
			if err := c.servers[hurt].host.Group(other).Report().Err; err == nil {
				t.Fatal("a peer without its vote runs")
			}
			c.retry(c.command(0, 2))
			c.equal(1, 2, 3)
			c.halt(hurt)
		}
		c.start(hurt)
		h := c.servers[hurt].host
		if err := h.Remove(c.ctx(), other, 99); err != nil {
			t.Fatal(err)
		}
		if err := h.Found(c.ctx(), other, 100, map[layout.PeerID]layout.ChunkserverID{100: hurt}); err != nil {
			t.Fatal(err)
		}
		if out := c.alone(hurt, other); out.Code != copyset.OK {
			t.Error(out)
		}
		c.restart(hurt)
		if err := c.servers[hurt].host.Group(other).Report().Err; err != nil {
			t.Errorf("the new peer: %v", err)
		}
	})
}

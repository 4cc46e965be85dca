package multiraft

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const largeBlocks = 24

// large returns a write of largeBlocks blocks, each filled with v, large enough to be sideloaded.
func (c *cluster) large(block int, v byte) copyset.Command {
	cmd := c.command(block, v)
	one := cmd.Payload
	crc := cmd.CRCs[0]
	cmd.Payload, cmd.CRCs = nil, nil
	for range largeBlocks {
		cmd.Payload, cmd.CRCs = append(cmd.Payload, one...), append(cmd.CRCs, crc)
	}
	cmd.Length = largeBlocks * layout.BlockSize
	return cmd
}

// extents returns how many of the group's retained entries are sideloaded.
func (c *cluster) extents(id layout.ChunkserverID) (n int) {
	g := c.group(id)
	first, _ := g.log.FirstIndex()
	last, _ := g.log.LastIndex()
	for i := first; i <= last; i++ {
		term, _ := g.log.Term(i)
		if g.log.Extents(i, term) != nil {
			n++
		}
	}
	return n
}

// TestSideload writes large payloads: they are in the store, not in the log, and a follower that lags gets them from
// there.
func TestSideload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.CheckpointEvery = 50 * time.Millisecond
			cfg.TailEntries = 1000
		})
		c.uncached = true
		for id := range c.servers {
			c.restart(id)
		}
		c.found(1, 2, 3)
		lead := c.leader()
		for i := range 4 {
			c.retry(c.large(i*largeBlocks, byte(i+1)))
		}
		c.equal(1, 2, 3)
		for id, s := range c.servers {
			if n := c.extents(id); n != 4 {
				t.Errorf("chunkserver %d: %d entries are sideloaded, want 4", id, n)
			}
			if live := s.log.Usage().LiveBytes; live > 4*largeBlocks*layout.BlockSize/2 {
				t.Errorf("chunkserver %d: the log has %d bytes", id, live)
			}
		}
		behind := layout.ChunkserverID(1)
		if lead == behind {
			behind = 2
		}
		c.net.isolate(behind, true)
		for i := range 6 {
			c.retry(c.large(i*largeBlocks/2, byte(i+10)))
		}
		time.Sleep(200 * time.Millisecond) // checkpoints free what was overwritten; the log still holds it
		c.net.isolate(behind, false)
		c.equal(1, 2, 3)
		c.mustRead(0, 10)
		c.mustRead(5*largeBlocks/2, 15)
	})
}

// TestSideloadUnaligned: once that is allowed, the log gets no more than a block of a large write with partial blocks. The rest of
// those blocks stays, also on a follower that reads the payloads from the leader's store, and after a power cut.
func TestSideloadUnaligned(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(5, 6))
		c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
		c.uncached = true
		for id := range c.servers {
			c.restart(id)
		}
		c.found(1, 2, 3)
		lead := c.leader()
		want := make([]byte, 3*largeBlocks*layout.BlockSize)
		write := func(offset, length int) {
			cmd := c.command(0, 0)
			cmd.Offset, cmd.Length = uint32(offset), uint32(length)
			cmd.Payload = make([]byte, length)
			for i := range cmd.Payload {
				cmd.Payload[i] = byte(rng.Uint32())
			}
			cmd.CRCs = layout.AppendCRCs(nil, cmd.Payload, -offset&(layout.BlockSize-1))
			if out := c.retry(cmd); out.Code != copyset.OK {
				t.Fatal(out)
			}
			copy(want[offset:], cmd.Payload)
		}
		write(512, len(want)-2048)
		if n := c.extents(lead); n != 0 {
			t.Fatalf("%d entries are sideloaded too early", n)
		}

		for _, s := range c.servers {
			s.host.SideloadUnaligned(true)
		}
		before := c.servers[lead].log.Usage().LiveBytes
		c.net.isolate(lead%3+1, true)
		const length = largeBlocks * layout.BlockSize
		write(63*512, length)
		write(63*512+length, length)
		write(8192, length+512)
		write(len(want)-length-3584, length+3584)
		c.net.isolate(lead%3+1, false)
		c.equal(1, 2, 3)
		if n, logged := c.extents(lead), c.servers[lead].log.Usage().LiveBytes-before; n != 4 || logged > 4*layout.BlockSize {
			t.Errorf("%d entries are sideloaded, and the log has got %d bytes", n, logged)
		}

		for range 2 {
			for id := range c.servers {
				got := make([]byte, len(want))
				_, err := c.group(id).content.Store().Read(layout.ChunkID{Volume: 3, Index: 1}, 0, got, nil)
				if err != nil || !bytes.Equal(got, want) {
					t.Fatalf("chunkserver %d has other data: %v", id, err)
				}
			}
			for id := range c.servers {
				c.crash(id, rng)
			}
			for id := range c.servers {
				c.start(id)
			}
			c.retry(c.command(200, 1))
			c.equal(1, 2, 3)
		}
	})
}

// TestUnalignedDamagedBeforeApply: after a restart, a peer applies an unaligned write with a damaged whole block, and repairs
// that. It stops if the partial last block is damaged, which would get a new checksum.
func TestUnalignedDamagedBeforeApply(t *testing.T) {
	t.Parallel()
	const inWhole, inPadded = 7, 0
	for _, damaged := range []byte{inWhole, inPadded} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
			c.found(1, 2, 3)
			lead := c.leader()
			hurt := lead%3 + 1
			c.servers[hurt].host.SideloadUnaligned(true)
			cmd := c.large(0, 5)
			cmd.Offset = 512
			copy(cmd.Payload[3584:], bytes.Repeat([]byte{inWhole}, layout.BlockSize))
			cmd.Payload[len(cmd.Payload)-512] = inPadded // like the padding
			cmd.CRCs = layout.AppendCRCs(nil, cmd.Payload, 3584)
			c.retry(cmd)
			c.equal(1, 2, 3)
			c.halt(hurt)
			c.damage(hurt, damaged)
			c.start(hurt)
			c.retry(c.command(100, 8))
			g := c.group(hurt)
			c.until("the restarted peer", func() bool { return g.Applied() == c.group(lead).Applied() || g.node.Err() != nil })
			if err := g.node.Err(); (err != nil) != (damaged == inPadded) {
				t.Fatalf("damage in block %d: the peer's error is %v", damaged, err)
			}
			if damaged == inPadded {
				return
			}

			got := make([]byte, len(cmd.Payload))
			_, err := g.content.Store().Read(cmd.Chunk, cmd.Offset, got, nil)
			if err := c.servers[hurt].host.Repair(c.ctx(), g, checksumError(t, err)); err != nil {
				t.Fatal(err)
			}
			if _, err := g.content.Store().Read(cmd.Chunk, cmd.Offset, got, nil); err != nil || !bytes.Equal(got, cmd.Payload) {
				t.Errorf("other data after the repair: %v", err)
			}
		})
	}
}

// TestPayloadsLieAsProposed: who proposed large writes stores them from where they were encoded, as direct I/O wants them, although raft
// copies what is proposed.
func TestPayloadsLieAsProposed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
		c.found(1, 2, 3)
		lead := c.leader()
		g := c.group(lead)
		c.net.isolate(lead%3+1, true) // the leader keeps the entries in memory for it
		for i := range 4 {
			c.retry(c.large(i*largeBlocks, byte(i+1)))
		}
		last, err := g.log.LastIndex()
		if err != nil {
			t.Fatal(err)
		}
		entries, err := g.log.Entries(last-3, last+1, 1<<30) // which are still in memory
		if err != nil || len(entries) != 4 {
			t.Fatalf("%d entries, %v", len(entries), err)
		}
		for _, e := range entries {
			if data := e.GetData(); !vfs.IsAligned(data[len(data)-largeBlocks*layout.BlockSize:], 0) {
				t.Errorf("the payload of entry %d is a copy", e.GetIndex())
			}
		}
	})
}

// TestSideloadPowerCut cuts the power of all again and again while large and small writes overwrite each other, and
// checkpoints free and reuse their blocks: what was answered is there.
func TestSideloadPowerCut(t *testing.T) {
	rng := rand.New(rand.NewPCG(12, 1))
	c := newCluster(t, 3, func(cfg *Config) {
		cfg.CheckpointEvery = 20 * time.Millisecond
		cfg.TailEntries = 4
	})
	c.found(1, 2, 3)
	want := map[int]byte{}
	for round := range scaled(5, 2) {
		lead := c.leader()
		for i := range 20 {
			block := rng.IntN(3 * largeBlocks)
			v := byte(round*20 + i + 1)
			cmd := c.large(block, v)
			n := largeBlocks
			if rng.IntN(3) == 0 {
				cmd = c.command(block, v)
				n = 1
			}
			r := c.propose(lead, cmd)
			if r.Status != Done || r.Outcome.Code != copyset.OK {
				if c.retry(cmd).Code != copyset.OK {
					t.Fatal("a write was refused")
				}
			}
			for b := range n {
				want[block+b] = v
			}
		}
		for id := range c.servers {
			c.crash(id, rng)
		}
		for id := range c.servers {
			c.start(id)
		}
		for block, v := range want {
			c.mustRead(block, v)
		}
	}
	c.equal(1, 2, 3)
}

// lagging has a follower miss the large writes of blocks 0 to 4*largeBlocks, all of which the leader and the third one have
// applied and checkpointed. Logs keep no entry in memory.
func lagging(t *testing.T) (c *cluster, lead, behind, third layout.ChunkserverID) {
	t.Helper()
	c = newCluster(t, 3, func(cfg *Config) {
		cfg.CheckpointEvery = 50 * time.Millisecond
		cfg.TailEntries = 1000
	})
	c.uncached = true
	for id := range c.servers {
		c.restart(id)
	}
	c.found(1, 2, 3)
	lead = c.leader()
	behind = lead%3 + 1
	third = (lead+1)%3 + 1
	c.retry(c.command(200, 99))
	c.equal(1, 2, 3)
	c.net.isolate(behind, true)
	for i := range 4 {
		c.retry(c.large(i*largeBlocks, byte(i+1)))
	}
	c.equal(lead, third)
	c.until("a checkpoint", func() bool {
		durable, _ := c.group(lead).content.Store().Durable()
		return durable == c.group(lead).Applied()
	})
	return c, lead, behind, third
}

// noneStopped checks that every peer goes on, and that the leader is the one that it was.
func (c *cluster) noneStopped(lead layout.ChunkserverID) {
	c.t.Helper()
	for id := range c.servers {
		if e := c.group(id).node.Err(); e != nil {
			c.t.Errorf("the peer on %d stopped: %v", id, e)
		}
	}
	if !c.group(lead).Leading() {
		c.t.Errorf("%d does not lead any more", lead)
	}
}

// TestRepairedPayload: when a damaged block of a large write is repaired, the log entry that holds it too is good again, and
// a follower that needs it gets it.
func TestRepairedPayload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, lead, behind, _ := lagging(t)
		c.damage(lead, 2)
		g := c.group(lead)
		first, _ := g.log.FirstIndex()
		last, _ := g.log.LastIndex()
		if _, err := g.log.Entries(first, last+1, 1<<30); !errors.As(err, new(*raftlog.CorruptError)) {
			t.Fatalf("the damage is not in the log: %v", err)
		}
		for b := range uint32(largeBlocks) {
			e := &blockstore.ChecksumError{Copyset: testCopyset, Chunk: layout.ChunkID{Volume: 3, Index: 1}, Block: largeBlocks + b}
			if err := c.servers[lead].host.Repair(c.ctx(), g, e); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := g.log.Entries(first, last+1, 1<<30); err != nil {
			t.Fatalf("after the repair: %v", err)
		}
		c.net.isolate(behind, false)
		c.equal(1, 2, 3)
		c.mustRead(largeBlocks, 2)
		c.noneStopped(lead)
	})
}

// TestDamagedPayload: a follower that needs a damaged entry gets an image instead; a damaged block that the image meets is
// repaired from the third peer.
func TestDamagedPayload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, lead, behind, third := lagging(t)
		c.damage(lead, 2)
		c.net.isolate(behind, false)
		c.equal(lead, third, behind)
		c.mustRead(largeBlocks, 2)
		c.noneStopped(lead)
	})
}

// TestDamagedBeforeApply: a peer that finds the payload of what it has to apply damaged after a restart goes on, and the block is
// repaired like any other.
func TestDamagedBeforeApply(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
		c.found(1, 2, 3)
		lead := c.leader()
		hurt := lead%3 + 1
		c.retry(c.large(0, 7))
		c.equal(1, 2, 3)
		c.halt(hurt)
		c.damage(hurt, 7)
		c.start(hurt)
		c.retry(c.command(100, 8))
		c.until("the restarted peer", func() bool { return c.group(hurt).Applied() == c.group(lead).Applied() })
		c.noneStopped(lead)
		dst := make([]byte, layout.BlockSize)
		_, err := c.group(hurt).content.Store().Read(layout.ChunkID{Volume: 3, Index: 1}, 0, dst, nil)
		if err := c.servers[hurt].host.Repair(c.ctx(), c.group(hurt), checksumError(t, err)); err != nil {
			t.Fatal(err)
		}
	})
}

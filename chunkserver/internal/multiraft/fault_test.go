package multiraft

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/peerlist"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// crash stops a server. Its disk keeps the synced data and a random part of the rest.
func (c *cluster) crash(id layout.ChunkserverID, rng *rand.Rand) {
	s := c.servers[id]
	var index *pebblevfs.MemFS
	fs := s.fs.CrashWith(rng, func() {
		index = s.index.CrashClone(pebblevfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng})
	})
	c.halt(id)
	s.fs, s.index = fs, index
}

// TestPowerCut repeatedly cuts the power of all servers together. No acknowledged write is lost.
func TestPowerCut(t *testing.T) {
	rng := rand.New(rand.NewPCG(11, 1))
	c := newCluster(t, 3, func(cfg *Config) {
		cfg.CheckpointEvery = 30 * time.Millisecond
		cfg.TailEntries = 8
	})
	c.found(1, 2, 3)
	want := map[int]byte{}
	for round := range scaled(4, 2) {
		lead := c.leader()
		for i := range 40 {
			block := rng.IntN(16)
			cmd := c.command(block, byte(round*40+i+1))
			if r := c.propose(lead, cmd); r.Status == Done && r.Outcome.Code == copyset.OK {
				want[block] = cmd.Payload[0]
			} else if c.retry(cmd).Code == copyset.OK {
				want[block] = cmd.Payload[0]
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

// TestRepair damages blocks of the leader. A read gets the block from another peer, and a partial write waits for the repair.
func TestRepair(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
		c.found(1, 2, 3)
		lead := c.leader()
		c.retry(c.command(0, 11))
		c.retry(c.command(1, 22))
		c.equal(1, 2, 3)
		c.settle(lead)
		c.damage(lead, 11)
		c.damage(lead, 22)
		_, r := c.read(lead, 0)
		if r.Status != Damaged {
			t.Fatalf("a damaged block reads: %v", r)
		}
		g := c.group(lead)
		if err := c.servers[lead].host.Repair(c.ctx(), g, checksumError(t, r.Err)); err != nil {
			t.Fatal(err)
		}
		if v, r := c.read(lead, 0); !served(r) || v != 11 {
			t.Fatalf("a repaired block reads %d: %v", v, r)
		}
		part := c.command(1, 33)
		part.Offset = layout.BlockSize
		part.Length = 512
		part.Payload = part.Payload[:512]
		part.CRCs = nil
		c.retry(part)
		c.equal(1, 2, 3)
		if n := c.servers[lead].host.Repaired(); n != 2 {
			t.Errorf("%d blocks were repaired, want 2", n)
		}
	})
}

// TestRepairFromBehind: a lagging peer that cannot catch up supplies the only good copy of a block.
func TestRepairFromBehind(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
		c.found(1, 2, 3)
		lead := c.leader()
		behind := lead%3 + 1
		asks := (lead+1)%3 + 1
		c.retry(c.command(0, 11))
		c.equal(1, 2, 3)
		c.net.cut(lead, behind, true)
		c.net.cut(behind, lead, true)
		c.retry(c.command(1, 22))
		c.until("the write", func() bool { return c.group(asks).Applied() == c.group(lead).Applied() })
		for _, id := range []layout.ChunkserverID{lead, asks} {
			c.settle(id)
			c.damage(id, 11)
		}
		cs := c.group(asks).content.Store()
		block := make([]byte, layout.BlockSize)
		chunk := c.command(0, 0).Chunk
		_, err := cs.Read(chunk, 0, block, nil)
		if err := c.servers[asks].host.Repair(c.ctx(), c.group(asks), checksumError(t, err)); err != nil {
			t.Fatal(err)
		}
		if _, err := cs.Read(chunk, 0, block, nil); err != nil || block[0] != 11 {
			t.Errorf("a repaired block reads %d, %v", block[0], err)
		}
	})
}

// TestCopyTellsOfAnImage: a raft snapshot is installed, but the group has not processed it yet. A peer that requests a block gets
// the snapshot's data, with the highest index that the data may reflect.
func TestCopyTellsOfAnImage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
		c.found(1, 2, 3)
		lead := c.leader()
		old, image := c.command(0, 11), c.command(0, 22)
		c.retry(old)
		c.equal(1, 2, 3)
		behind := layout.ChunkserverID(1 + uint64(lead)%3)
		g := c.group(behind)
		at := g.Applied() + 100
		in, err := c.servers[behind].host.cfg.Store.NewInstaller(g.ID())
		if err != nil {
			t.Fatal(err)
		}
		defer in.Abort()
		if _, err := in.Write(streamOf(t, g.ID(), at, &image)); err != nil {
			t.Fatal(err)
		}
		if _, err := in.Finish(); err != nil {
			t.Fatal(err)
		}
		got, err := g.ReadBlocks(c.ctx(), image.Chunk, image.Offset, layout.BlockSize, g.Applied())
		if err != nil || got.Data[0] != 22 || got.Through != at {
			t.Errorf("%v: %+v, want a block of 22 with nothing behind %d", err, got, at)
		}
	})
}

// TestCopyTellsOfEntries: a repair delays neither reads nor checkpoints if the copy has only entries that are applied here.
// Otherwise an idle copyset would wait forever. A block that is ahead of the log is served with the index that it may reflect.
func TestCopyTellsOfEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
		c.found(1, 2, 3)
		lead := c.leader()
		cmd := c.command(0, 11)
		c.retry(cmd)
		c.equal(1, 2, 3)
		g, other := c.group(lead), c.group(lead%3+1)
		at := g.Applied()
		mend := func(g *Group, v byte, through uint64) {
			good := &apply.Copy{Data: bytes.Repeat([]byte{v}, layout.BlockSize), From: at, Through: through} // matches no stored checksum
			if err := g.content.RepairForEntry(c.ctx(), cmd.Chunk, 0, good); err != nil {
				t.Fatal(err)
			}
		}
		for i, through := range []uint64{at, at + 3} {
			got, err := other.ReadBlocks(c.ctx(), cmd.Chunk, 0, layout.BlockSize, at)
			if err != nil || got.Through != through {
				t.Fatalf("%v: nothing behind %d, want %d", err, got.Through, through)
			}
			mend(g, byte(20+i), got.Through)
			ahead := errors.Is(g.Own(c.ctx(), func(*blockstore.Copyset) error {
				im, err := g.content.Image()
				if err == nil {
					im.Close()
				}
				return err
			}), apply.ErrAhead)
			if _, r := c.read(lead, 0); served(r) != (through == at) || ahead != (through > at) {
				t.Errorf("after a copy with entries up to %d, at %d: %v, ahead %v", through, at, r, ahead)
			}
			if through == at {
				mend(other, 30, at+3)
			}
		}
	})
}

// TestCompareOfDamaged: a compare and write changes part of a block that is damaged on two of three replicas. The third has applied
// the command and supplies its result, so no replica stops.
func TestCompareOfDamaged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
		c.found(1, 2, 3)
		lead := c.leader()
		c.retry(c.command(0, 11))
		c.equal(1, 2, 3)
		for id := range c.servers {
			if id != lead {
				c.settle(id)
				c.damage(id, 11)
			}
		}
		swap := c.command(0, 33)
		half := len(swap.Payload) / 2
		swap.Op = copyset.OpCompareAndWrite
		swap.Length = uint32(half)
		swap.CRCs = nil
		copy(swap.Payload, bytes.Repeat([]byte{11}, half))
		if out := c.retry(swap); out.Code != copyset.OK {
			t.Fatalf("%+v", out)
		}
		c.retry(c.command(1, 44))
		c.equal(1, 2, 3)
		c.noneStopped(lead)
	})
}

// settle waits until a checkpoint has made all of a server's applied entries durable.
func (c *cluster) settle(id layout.ChunkserverID) {
	c.t.Helper()
	c.servers[id].host.checkpoints.Kick()
	c.until("a checkpoint, which writes the blocks to the file", func() bool {
		durable, _ := c.group(id).content.Store().Durable()
		return durable == c.group(id).Applied()
	})
}

// slowPort is a transport that blocks the reads for repairs until gate is closed.
type slowPort struct {
	Transport
	gate chan struct{}
}

func (p *slowPort) ReadBlocks(ctx context.Context, to layout.ChunkserverID, id layout.CopysetID, ch layout.ChunkID, off, length uint32, from uint64) (apply.Copy, error) {
	<-p.gate
	return p.Transport.ReadBlocks(ctx, to, id, ch, off, length, from)
}

// TestOneRepairAtATime: while an entry waits for a good copy of a block, no second repair starts.
func TestOneRepairAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.CheckpointEvery = time.Hour
			cfg.Transport = &slowPort{cfg.Transport, gate}
		})
		c.found(1, 2, 3)
		lead := c.leader()
		hurt := lead%3 + 1
		c.retry(c.command(0, 11))
		c.equal(1, 2, 3)
		g := c.group(hurt)
		h := c.servers[hurt].host
		c.settle(hurt)
		c.damage(hurt, 11)
		part := c.command(0, 33)
		part.Length = 512
		part.Payload = part.Payload[:512]
		part.CRCs = nil
		c.retry(part)
		c.until("an entry that can not be applied", func() bool { return g.content.Blocked() != nil })
		time.Sleep(2*apply.RetryEvery + apply.RetryEvery/2)
		waiting := h.repairs.Waiting()
		close(gate)
		if waiting > 0 {
			t.Errorf("%d orders wait behind the first", waiting)
		}
		c.equal(1, 2, 3)
	})
}

// streamOf returns a raft snapshot at index of a copyset that contains only the write w.
func streamOf(t *testing.T, id layout.CopysetID, index uint64, w *copyset.Command) []byte {
	t.Helper()
	s, err := blockstore.Open(vfstest.NewMem(), "other", blockstore.Identity{Cluster: [16]byte{1}, Chunkserver: 9}, blockstore.Options{
		IndexFS: pebblevfs.NewMem(), GrowStep: blockstore.GrowStepMin,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close() //nolint:errcheck // the store is not used again
	cs, err := s.Create(id)
	if err != nil {
		t.Fatal(err)
	}
	if err := cs.Write(w.Chunk, w.Offset, w.Payload, nil); err != nil {
		t.Fatal(err)
	}
	cs.SetApplied(index, 1)
	im, err := cs.Image(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer im.Close()
	var b bytes.Buffer
	if _, err := im.WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// TestOldCopyIsRefused: a copy of an unreadable block arrives after the block has become readable and a later entry has changed it.
// The copy lacks that entry and is rejected, and the group does not wait for the index that the copy names.
func TestOldCopyIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(*Config) {})
		c.found(1, 2, 3)
		lead := c.leader()
		old := c.command(0, 11)
		c.retry(old)
		c.equal(1, 2, 3)
		g := c.group(lead)
		asked := g.Applied()
		c.retry(c.command(0, 22))
		c.until("both entries", func() bool { return g.Applied() > asked })
		good := &apply.Copy{Data: old.Payload, From: asked, Through: g.Applied() + 1}
		err := g.content.RepairForEntry(c.ctx(), old.Chunk, old.Offset, good)
		if !errors.Is(err, apply.ErrOldCopy) {
			t.Errorf("the copy is taken: %v", err)
		}
		if v, r := c.read(lead, 0); !served(r) || v != 22 {
			t.Errorf("the block reads %d: %v", v, r)
		}
	})
}

// TestBlockedInTheMiddle: a follower's disk fills up in the middle of a batch of committed entries. The applied part is checkpointed
// but stays in the log, because raft does not know that it is applied, and reads it when the follower campaigns.
func TestBlockedInTheMiddle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.CheckpointEvery = time.Hour
			cfg.TailEntries = 1
			if cfg.Self == 3 {
				cfg.CheckpointEvery = 20 * time.Millisecond
			}
		})
		c.found(1, 2, 3)
		c.retry(c.command(0, 1))
		c.equal(1, 2, 3)
		const full = 3
		g := c.group(full)
		s := c.servers[full]
		c.net.isolate(full, true)
		space, err := s.fs.Space("/")
		if err != nil {
			t.Fatal(err)
		}
		s.fs.SetCapacity(space.Total - space.Free)
		const room, entries = 10, 30
		ballast, err := s.store.StoreBlocks(make([]byte, s.store.Usage().Free-room*layout.BlockSize))
		if err != nil {
			t.Fatal(err)
		}
		before := g.Applied()
		for i := range entries {
			c.retry(c.command(1+i, 2))
		}
		c.net.isolate(full, false)
		c.until("a checkpoint of the part that it has room for", func() bool {
			durable, _ := g.content.Store().Durable()
			return g.content.Blocked() != nil && durable > before && durable == g.Applied()
		})
		for range 10 {
			c.campaign(full) // it loses, or wins and cannot serve
			time.Sleep(testTick)
		}
		if e := g.node.Err(); e != nil {
			t.Fatal(e)
		}
		s.fs.SetCapacity(1 << 40)
		s.store.ReleaseBlocks(ballast)
		c.equal(1, 2, 3)
	})
}

// TestStartOnAFullDisk: a crash left one peer half created and another half removed, and the disk has no space to record their
// cleanup. The chunkserver starts anyway, and carries out both orders once there is space.
func TestStartOnAFullDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.found(1)
		c.retry(c.command(0, 1))
		s := c.servers[1]
		const made, removed = testCopyset + 1, testCopyset + 2
		members := map[layout.PeerID]layout.ChunkserverID{99: 1}
		if err := errors.Join(
			s.host.Found(c.ctx(), removed, 99, members),
			s.host.peers.Set(removed, peerlist.Record{Peer: 99, State: peerlist.Removing}),
			s.host.peers.Set(made, peerlist.Record{Peer: 99, State: peerlist.Creating}),
		); err != nil {
			t.Fatal(err)
		}
		c.halt(1)
		space, err := s.fs.Space("/")
		if err != nil {
			t.Fatal(err)
		}
		s.fs.SetCapacity(space.Total - space.Free)
		c.start(1)
		if err := s.host.Found(c.ctx(), made, 99, members); err == nil {
			t.Error("a peer was made without room")
		}
		s.fs.SetCapacity(1 << 40)
		c.mustRead(0, 1)
		if err := errors.Join(s.host.Found(c.ctx(), made, 99, members), s.host.Remove(c.ctx(), removed, 99)); err != nil {
			t.Error(err)
		}
		if err := s.host.Found(c.ctx(), removed, 99, members); !errors.Is(err, ErrRemoved) {
			t.Errorf("a removed peer is made again: %v", err)
		}
	})
}

// TestRepairIsDurable: a repaired block reaches the disk even if its copyset gets no writes.
func TestRepairIsDurable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = 50 * time.Millisecond })
		c.found(1, 2, 3)
		lead := c.leader()
		c.retry(c.command(0, 11))
		c.equal(1, 2, 3)
		g := c.group(lead)
		s := c.servers[lead]
		c.until("a checkpoint", func() bool {
			durable, _ := g.content.Store().Durable()
			return durable == g.Applied() && s.store.Usage().Deferred == 0
		})
		c.damage(lead, 11)
		_, r := c.read(lead, 0)
		if err := s.host.Repair(c.ctx(), g, checksumError(t, r.Err)); err != nil {
			t.Fatal(err)
		}
		c.until("a checkpoint of the repaired block", func() bool {
			u := s.store.Usage()
			return u.Deferred == 0 && u.Overlay == 0
		})
		for other := range c.servers {
			if other != lead {
				c.halt(other) // so that nothing is applied after the restart
			}
		}
		c.restart(lead)
		v, err := c.group(lead).content.Store().Verify(layout.ChunkID{Volume: 3, Index: 1}, 0)
		if err != nil || v.Blocks != 1 || len(v.Damaged) != 0 {
			t.Fatalf("after a restart: %+v, %v", v, err)
		}
	})
}

// TestPeerWithoutData: a peer that has lost its data only reports the loss, and rejects repairs. Other groups keep running and
// checkpointing.
func TestPeerWithoutData(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, func(cfg *Config) { cfg.CheckpointEvery = 50 * time.Millisecond })
		c.found(1)
		s := c.servers[1]
		const lost = testCopyset + 1
		if err := s.host.Found(c.ctx(), lost, 99, map[layout.PeerID]layout.ChunkserverID{99: 1}); err != nil {
			t.Fatal(err)
		}
		c.halt(1)
		st := s.openStore(t)
		if err := errors.Join(st.Remove(lost), st.Close()); err != nil {
			t.Fatal(err)
		}
		c.start(1)
		c.leader()
		c.retry(c.command(0, 1))
		c.until("a checkpoint", func() bool {
			durable, _ := c.group(1).content.Store().Durable()
			return durable == c.group(1).Applied()
		})
		g := s.host.Group(lost)
		if err := g.Report().Err; !errors.Is(err, blockstore.ErrNotFound) {
			t.Errorf("it reports %v", err)
		}
		if err := g.Own(c.ctx(), func(*blockstore.Copyset) error { return nil }); !errors.Is(err, ErrStopped) {
			t.Errorf("a repair: %v", err)
		}
		if err := g.Probe(layout.ChunkID{Volume: 3, Index: 1}, 512, 1024, true); err != nil {
			t.Errorf("damage is found where there is nothing: %v", err)
		}
	})
}

// damage flips a bit in each block of the data file that is filled with v.
func (c *cluster) damage(id layout.ChunkserverID, v byte) {
	c.t.Helper()
	f, err := c.servers[id].fs.Open("store/blocks", vfs.ReadWrite)
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	size, _ := f.Size()
	buf := make([]byte, layout.BlockSize)
	found := false
	for off := int64(layout.BlockSize); off < size; off += layout.BlockSize {
		if _, err := f.ReadAt(buf, off); err != nil {
			c.t.Fatal(err)
		}
		if buf[0] == v && buf[layout.BlockSize-1] == v {
			if _, err := f.WriteAt([]byte{v ^ 1}, off+100); err != nil {
				c.t.Fatal(err)
			}
			found = true
		}
	}
	if !found {
		c.t.Fatal("the block is not in the file")
	}
}

// TestPressure: a checkpoint starts when the small writes in memory reach their limit.
func TestPressure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
		for id, s := range c.servers {
			s.deferred = 8 * layout.BlockSize
			c.restart(id)
		}
		c.found(1, 2, 3)
		for i := range 24 {
			c.retry(c.command(i%16, byte(i+1)))
		}
		c.equal(1, 2, 3)
		for id, s := range c.servers {
			c.until("checkpoints", func() bool {
				durable, _ := c.group(id).content.Store().Durable()
				return durable > 0 && s.store.Usage().Deferred < 16*layout.BlockSize
			})
		}
	})
}

// TestDiskFails: a peer whose log fails stops and reports the reason. The others continue, even if it was the leader.
func TestDiskFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		lead := c.leader()
		c.retry(c.command(0, 1))
		c.servers[lead].host.fail(errors.New("the disk is gone"))
		if r := c.servers[lead].host.spaceReport(lead%3+1, 1); r != (diskspace.Report{}) {
			t.Errorf("the failed disk reports its space: %+v", r)
		}
		c.until("another leader", func() bool { return c.leader(lead) != lead })
		if out := c.retry(c.command(0, 2)); out.Code != copyset.OK {
			t.Fatal(out)
		}
		if r := c.propose(lead, c.command(0, 3)); r.Status != Failed {
			t.Errorf("the failed peer answers %v", r)
		}
		if _, r := c.read(lead, 0); r.Status != Failed {
			t.Errorf("the failed peer reads: %v", r)
		}
		if r := c.group(lead).Report(); r.Err == nil || r.Leading {
			t.Errorf("the failed peer reports %+v", r)
		}
	})
}

package multiraft

import (
	"bytes"
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestImageUnblocks: a peer cannot apply a partial write, because the block is damaged and no other copy arrives. A raft snapshot
// that covers the entry is installed anyway, and the peer votes and stores entries again.
func TestImageUnblocks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		defer close(gate)
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.CheckpointEvery = time.Hour
			cfg.TailEntries = 1
			cfg.Transport = &slowPort{cfg.Transport, gate}
		})
		c.found(1, 2, 3)
		lead := c.leader()
		hurt := lead%3 + 1
		other := (lead+1)%3 + 1
		c.retry(c.command(0, 11))
		c.equal(1, 2, 3)
		c.settle(hurt)
		c.damage(hurt, 11)
		part := c.command(0, 33)
		part.Length = 512
		part.Payload = part.Payload[:512]
		part.CRCs = nil
		c.retry(part)
		g := c.group(hurt)
		c.until("an entry that can not be applied", func() bool { return g.content.Blocked() != nil })
		c.net.isolate(hurt, true)
		for i := range 30 {
			c.retry(c.command(1+i, 2))
		}
		c.equal(lead, other)
		c.settle(lead)
		c.settle(other)
		c.net.isolate(hurt, false)
		c.equal(1, 2, 3)
		if err := g.content.Blocked(); err != nil {
			t.Errorf("blocked: %v", err)
		}
		c.halt(other)
		c.retry(c.command(0, 44))
		c.equal(lead, hurt)
	})
}

// operation is an operation on a data file that blocks until gate is closed.
type operation struct {
	next        atomic.Bool // if set, the next operation of its kind blocks
	begun, gate chan struct{}
}

// holdUp returns an operation that can block the disks of the next cluster. It changes wrapFS, so the test must not be parallel.
func holdUp(t *testing.T, kind vfstest.OpKind) *operation {
	o := &operation{begun: make(chan struct{}), gate: make(chan struct{})}
	old := wrapFS
	t.Cleanup(func() { wrapFS = old })
	wrapFS = func(fs vfs.FS) vfs.FS {
		return vfstest.NewFault(old(fs), func(op vfstest.Op) vfstest.Fault {
			if op.Kind == kind && op.Base() == "blocks" && o.next.Swap(false) {
				close(o.begun)
				<-o.gate
			}
			return vfstest.Fault{}
		})
	}
	return o
}

// TestImageIsLetGoBesideRaft: dropping an unused raft snapshot frees the blocks that only it held, which is slow on this disk.
// Neither raft nor the applier waits for that.
func TestImageIsLetGoBesideRaft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := holdUp(t, vfstest.OpPunchHole)
		c := newCluster(t, 1, func(cfg *Config) {
			cfg.CheckpointEvery = time.Hour
			cfg.Workers = 1
			cfg.Appliers = 1
			cfg.ElectionTicks = 100 // the snapshot does not expire before it is dropped
		})
		c.found(1)
		c.leader()
		g := c.group(1)
		at := layout.ChunkID{Volume: 9}
		const length = 4 << 20
		content := func(change func(cs *blockstore.Copyset) error) {
			t.Helper()
			if err := g.Own(c.ctx(), change); err != nil {
				t.Fatal(err)
			}
			c.servers[1].host.checkpoints.Kick()
			c.until("a checkpoint", func() bool { return !g.content.Store().Changed() })
		}
		content(func(cs *blockstore.Copyset) error { return cs.Write(at, 0, make([]byte, length), nil) })
		g.images.Want()
		c.until("an image", func() bool { return g.images.Keep(math.MaxUint64, 0, 0, nil) < math.MaxUint64 })
		content(func(cs *blockstore.Copyset) error { return cs.Discard(at, 0, length) })
		slow.next.Store(true)
		g.images.Drop()
		<-slow.begun
		ctx, cancel := context.WithTimeout(c.ctx(), 2*time.Second)
		defer cancel()
		if err := errors.Join(g.Yield(ctx), g.Own(ctx, func(*blockstore.Copyset) error { return nil })); err != nil {
			t.Error(err)
		}
		close(slow.gate)
	})
}

// TestRefusedImageBesideACheckpoint: raft rejects a received snapshot while a checkpoint waits for the disk. The snapshot's blocks
// are freed after the checkpoint, and no raft group waits for that.
func TestRefusedImageBesideACheckpoint(t *testing.T) {
	slow := holdUp(t, vfstest.OpSync)
	c := newCluster(t, 1, func(cfg *Config) {
		cfg.CheckpointEvery = time.Hour
		cfg.Workers = 1
	})
	c.found(1)
	w := c.command(0, 1)
	c.retry(w)
	h, index := c.servers[1].host, c.group(1).Applied()+10
	stream := streamOf(t, testCopyset, index, &w)
	slow.next.Store(true)
	h.checkpoints.Kick()
	<-slow.begun
	meta := &raftpb.SnapshotMetadata{Index: &index, Term: new(uint64(1)), ConfState: &raftpb.ConfState{Voters: []uint64{10}}}
	in, err := h.ReceiveImage(Message{Copyset: testCopyset, Raft: &raftpb.Message{
		Type: raftpb.MsgSnap.Enum(), From: new(uint64(20)), To: new(uint64(10)), Term: new(uint64(1)), // the receiver is the leader by now
		Snapshot: &raftpb.Snapshot{Metadata: meta},
	}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := in.Write(stream); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() {
		defer close(done)
		done <- in.Finish()
		in.Close()
	}()
	select {
	case err = <-done:
	case <-time.After(2 * time.Second):
		err = errors.New("no answer")
	}
	ctx, cancel := context.WithTimeout(c.ctx(), 2*time.Second)
	defer cancel()
	if err := errors.Join(err, c.group(1).Yield(ctx)); err != nil {
		t.Errorf("raft waits for the checkpoint: %v", err)
	}
	close(slow.gate)
	for range done { // until it is closed
	}
	if n := c.servers[1].store.Space().Incoming; n != 0 {
		t.Errorf("%d bytes of the image are kept", n)
	}
}

// imagesPort counts the raft snapshots that are sent for each copyset. The first one blocks until gate is closed.
type imagesPort struct {
	Transport
	*sentImages
}

type sentImages struct {
	gate chan struct{}
	mu   sync.Mutex
	sent map[layout.CopysetID]int
}

func (p imagesPort) Install(ctx context.Context, to layout.ChunkserverID, m Message, im *blockstore.Image, sent *atomic.Int64) error {
	p.mu.Lock()
	p.sent[m.Copyset]++
	first := len(p.sent) == 1 && p.sent[m.Copyset] == 1
	p.mu.Unlock()
	if first {
		<-p.gate
	}
	return p.Transport.Install(ctx, to, m, im, sent)
}

// of returns the number of raft snapshots that were sent for a copyset.
func (i *sentImages) of(id layout.CopysetID) int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.sent[id]
}

// imagesCluster returns a cluster that sends one raft snapshot at a time, and retains one log entry for lagging followers.
func imagesCluster(t *testing.T) (*cluster, *sentImages) {
	all := &sentImages{gate: make(chan struct{}), sent: map[layout.CopysetID]int{}}
	c := newCluster(t, 3, func(cfg *Config) {
		cfg.CheckpointEvery = time.Hour
		cfg.TailEntries = 1
		cfg.ImagesMax = 1
		cfg.QuietTicks = 0
		cfg.Transport = imagesPort{cfg.Transport, all}
	})
	c.found(1, 2, 3)
	return c, all
}

// write makes n writes to a copyset that the server id leads.
func (c *cluster) write(id layout.ChunkserverID, set layout.CopysetID, n int) {
	for range n {
		c.alone(id, set)
	}
}

// cut truncates a copyset's log as far as possible, and reports whether only the tail remains.
func (c *cluster) cut(id layout.ChunkserverID, set layout.CopysetID) bool {
	h := c.servers[id].host
	g := h.Group(set)
	h.checkpoints.Kick()
	c.until("a checkpoint", func() bool {
		durable, _ := g.content.Store().Durable()
		return durable == g.Applied()
	})
	for range 20 {
		if first, _ := g.log.FirstIndex(); first >= g.Applied() {
			return true
		}
		time.Sleep(5 * time.Millisecond)
	}
	return false
}

// mustCut retries cut, and fails the test if the log is never truncated.
func (c *cluster) mustCut(id layout.ChunkserverID, set layout.CopysetID) {
	c.t.Helper()
	for range 20 {
		if c.cut(id, set) {
			return
		}
	}
	c.t.Errorf("the log of copyset %d is kept", set)
}

// TestImageIsMadeWhenItCanBeSent: a returning chunkserver needs raft snapshots of two copysets, which are sent one at a time. Writes
// to the second copyset in the meantime do not make its snapshot obsolete.
func TestImageIsMadeWhenItCanBeSent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, sent := imagesCluster(t)
		lead := c.leader()
		away := lead%3 + 1
		const other = testCopyset + 1
		members := map[layout.PeerID]layout.ChunkserverID{10: 1, 20: 2, 30: 3}
		for id, s := range c.servers {
			if err := s.host.Found(c.ctx(), other, layout.PeerID(id*10), members); err != nil {
				t.Fatal(err)
			}
		}
		h := c.servers[lead].host
		c.until("one leads both", func() bool {
			for _, s := range c.servers {
				_ = s.host.Group(other).TransferLeader(c.ctx(), layout.PeerID(lead*10))
			}
			return h.Group(other).Leading()
		})
		c.net.isolate(away, true)
		for _, set := range []layout.CopysetID{testCopyset, other} {
			c.write(lead, set, 30)
			c.mustCut(lead, set)
		}
		c.net.isolate(away, false)
		c.until("an image on its way, and another copyset that waits", func() bool {
			return sent.of(testCopyset)+sent.of(other) == 1 && h.images.Waiting() == 1
		})
		waits := testCopyset
		if sent.of(waits) > 0 {
			waits = other
		}
		c.write(lead, waits, 30)
		c.mustCut(lead, waits) // no raft snapshot pins the log
		close(sent.gate)
		c.until("it has all", func() bool { return c.servers[away].host.Group(waits).Applied() == h.Group(waits).Applied() })
		if n := sent.of(waits); n != 1 {
			t.Errorf("%d images were sent", n)
		}
	})
}

// TestLogStaysBehindAnImage: the entries that were written during the transfer of a raft snapshot stay in the log for its receiver,
// however soon a checkpoint follows.
func TestLogStaysBehindAnImage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, sent := imagesCluster(t)
		lead := c.leader()
		away := lead%3 + 1
		c.net.isolate(away, true)
		c.write(lead, testCopyset, 30)
		c.mustCut(lead, testCopyset)
		c.net.isolate(away, false)
		c.until("an image", func() bool { return sent.of(testCopyset) == 1 })
		before := c.group(away).Applied()
		c.write(lead, testCopyset, 30)
		c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
			return to == away && m.GetType() == raftpb.MsgApp
		})
		close(sent.gate)
		c.until("the image in place", func() bool { return c.group(away).Applied() > before && c.group(lead).Report().Sending == nil })
		if c.cut(lead, testCopyset) {
			t.Error("the log is cut")
		}
		c.net.lose(nil)
		c.equal(1, 2, 3)
		if n := sent.of(testCopyset); n != 1 {
			t.Errorf("%d images were sent", n)
		}
		c.until("a report", func() bool { return c.group(lead).Report().Match[layout.PeerID(away*10)] == c.group(lead).Applied() })
		c.mustCut(lead, testCopyset)
	})
}

// cutPort truncates the first raft snapshots without reporting an error.
type cutPort struct {
	*port
	left *atomic.Int64
}

func (p *cutPort) Install(ctx context.Context, to layout.ChunkserverID, m Message, im *blockstore.Image, sent *atomic.Int64) error {
	h := p.n.to(p.self, to)
	if h == nil || p.left.Add(-1) < 0 {
		return p.port.Install(ctx, to, m, im, sent)
	}
	in, err := h.ReceiveImage(Message{Copyset: m.Copyset, Raft: proto.Clone(m.Raft).(*raftpb.Message)})
	if err != nil {
		return err
	}
	defer in.Close()
	var b bytes.Buffer
	if _, err := im.WriteTo(&b); err != nil {
		return err
	}
	if _, err := in.Write(b.Bytes()[:b.Len()/2]); err != nil {
		return err
	}
	return in.Finish()
}

// TestImageEndsEarly: a raft snapshot is truncated without an error. Raft never sees it, and requests another.
func TestImageEndsEarly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var left atomic.Int64
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.CheckpointEvery = time.Hour
			cfg.TailEntries = 1
			cfg.Transport = &cutPort{cfg.Transport.(*port), &left}
		})
		c.found(1, 2, 3)
		lead := c.leader()
		late := lead%3 + 1
		other := (lead+1)%3 + 1
		c.net.isolate(late, true)
		for i := range 30 {
			c.retry(c.command(i, 2))
		}
		c.equal(lead, other)
		c.settle(lead)
		c.settle(other)
		left.Store(2)
		c.net.isolate(late, false)
		c.equal(1, 2, 3)
		if n := left.Load(); n >= 0 {
			t.Errorf("%d images were to be cut yet", n)
		}
	})
}

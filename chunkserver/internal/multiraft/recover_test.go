package multiraft

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/checkpoint"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/peerlist"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestCrashAfterImage: the store has an image, the log does not know it yet.
func TestCrashAfterImage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		lead := c.leader()
		behind := lead%3 + 1
		c.retry(c.command(0, 1))
		c.halt(behind)
		for i := range 20 {
			c.retry(c.command(i, byte(i+1)))
		}
		g := c.group(lead)
		var im *blockstore.Image
		if err := g.Own(c.ctx(), func(*blockstore.Copyset) (err error) {
			im, err = g.content.Image()
			return err
		}); err != nil {
			t.Fatal(err)
		}
		index, _ := im.Applied()
		s := c.servers[behind]
		st := s.openStore(t)
		in, err := st.NewInstaller(testCopyset)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := im.WriteTo(in); err != nil {
			t.Fatal(err)
		}
		if _, err := in.Finish(); err != nil {
			t.Fatal(err)
		}
		im.Close()
		if err := st.Close(); err != nil {
			t.Fatal(err)
		}
		c.start(behind)
		if err := c.group(behind).Report().Err; err != nil {
			t.Fatal(err)
		}
		if at := c.group(behind).Applied(); at < index {
			t.Errorf("applied %d, the image has %d", at, index)
		}
		c.retry(c.command(0, 99))
		c.equal(1, 2, 3)
	})
}

// TestLostLog: a peer whose log is gone takes part in nothing, because it may have voted.
func TestLostLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = 20 * time.Millisecond })
		c.found(1, 2, 3)
		lead := c.leader()
		for i := range 10 {
			c.retry(c.command(i, 1))
		}
		lost := lead%3 + 1
		time.Sleep(100 * time.Millisecond)
		c.halt(lost)
		c.servers[lost].dir = "another"
		c.start(lost)
		g := c.group(lost)
		if g == nil || g.Report().Err == nil {
			t.Fatal("a peer without its log runs")
		}
		other := 6 - lead - lost
		c.halt(other)
		time.Sleep(30 * testTick)
		if r := c.propose(lead, c.command(0, 2)); r.Status == Done {
			t.Error("a peer that lost its log made a quorum")
		}
		c.start(other)
		c.retry(c.command(0, 3))
		if err := c.servers[lost].host.Remove(c.ctx(), testCopyset, layout.PeerID(lost*10)); err != nil {
			t.Errorf("it can not be removed: %v", err)
		}
		if err := c.servers[lost].host.Join(c.ctx(), testCopyset, 777); err != nil {
			t.Errorf("nothing can take its place: %v", err)
		}
	})
}

// TestHalfMade: a crash in the middle of a creation or removal is undone or finished.
func TestHalfMade(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		h := c.servers[1].host
		if err := h.peers.Set(1, peerlist.Record{Peer: 11, State: peerlist.Creating}); err != nil {
			t.Fatal(err)
		}
		if _, err := c.servers[1].store.Create(1); err != nil {
			t.Fatal(err)
		}
		if err := h.Join(c.ctx(), 2, 21); err != nil {
			t.Fatal(err)
		}
		if err := h.peers.Set(2, peerlist.Record{Peer: 21, State: peerlist.Removing}); err != nil {
			t.Fatal(err)
		}
		c.restart(1)
		h = c.servers[1].host
		if n := len(h.Groups()); n != 0 {
			t.Fatalf("%d groups", n)
		}
		if ids := c.servers[1].store.Copysets(); len(ids) != 0 {
			t.Errorf("the store has %v", ids)
		}
		if err := h.Found(c.ctx(), 1, 11, map[layout.PeerID]layout.ChunkserverID{11: 1}); err != nil {
			t.Errorf("made again: %v", err)
		}
		if err := h.Join(c.ctx(), 2, 21); err == nil {
			t.Error("a removed peer came back")
		}
		if err := h.Join(c.ctx(), 1, 12); err == nil {
			t.Error("a second peer of a copyset was made")
		}
		if out := c.alone(1, 1); out.Code != copyset.OK {
			t.Errorf("a copyset of one: %v", out)
		}
	})
}

// alone writes to a copyset with a single peer.
func (c *cluster) alone(id layout.ChunkserverID, set layout.CopysetID) copyset.Outcome {
	var out copyset.Outcome
	c.until("a write", func() bool {
		w := make(waiter, 1)
		cmd := c.command(0, 1)
		c.servers[id].host.Group(set).Propose(&cmd, w)
		r := <-w
		out = r.Outcome
		return r.Status == Done
	})
	return out
}

// TestCommitComesWithEntries: who has an entry has durably what was committed when it was proposed. Else a peer could be elected
// after a restart by members that have been replaced, because it does not know that they have.
func TestCommitComesWithEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.found(1, 2, 3)
		for i := range 20 {
			c.retry(c.command(i, byte(i+1))) // each is committed before the next is proposed
		}
		c.equal(1, 2, 3)
		for id := layout.ChunkserverID(1); id <= 3; id++ {
			lg := c.group(id).log
			last, err := lg.LastIndex()
			if commit := lg.HardState().GetCommit(); err != nil || commit < last-1 {
				t.Errorf("chunkserver %d has entry %d, and that %d is committed (%v)", id, last, commit, err)
			}
		}
	})
}

// TestMembersAreKept: a report says that a membership is kept when the peer has it after a restart too, alone and before it hears
// anything, and not earlier.
func TestMembersAreKept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
		c.found(1, 2, 3)
		lead := c.leader()
		c.retry(c.command(0, 1))
		other := lead%3 + 1
		gone := (lead+1)%3 + 1
		before := c.group(lead).Report()
		if !before.MembersDurable {
			t.Error("the founding members are not kept")
		}
		err := c.group(lead).ChangeMembers(c.ctx(), &copyset.Change{
			Replaces: before.Members.Version, Changes: []copyset.MemberChange{{Peer: layout.PeerID(gone * 10), Kind: copyset.Remove}},
		})
		if err != nil {
			t.Fatal(err)
		}
		version := before.Members.Version + 1
		for _, id := range []layout.ChunkserverID{lead, other} {
			c.until("the change", func() bool { return c.group(id).Members().Version == version })
			kept := c.group(id).Report().MembersDurable
			// What is committed is noted with the next entries, of which a slow peer may have been writing some.
			if log, _ := c.servers[id].log.Group(testCopyset); kept && log.HardState().GetCommit() < c.group(id).content.Changed() {
				t.Errorf("chunkserver %d says that it knows the members for good, and its log does not", id)
			}
		}
		c.retry(c.command(1, 1))
		for _, id := range []layout.ChunkserverID{lead, other} {
			c.until("it is kept", func() bool { return c.group(id).Report().MembersDurable })
		}
		c.halt(gone)
		c.halt(lead)
		c.restart(other)
		c.until("the members after a restart", func() bool { return c.group(other).Members().Version == version })
	})
}

// TestMembersOnSlowDisk: a follower with slow syncs learns that a change is committed while it still stores the entry. It
// writes that commit index without a sync, and must not report the members as durable yet.
func TestMembersOnSlowDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
		c.found(1, 2, 3)
		c.retry(c.command(0, 1))
		id := c.leader()%3 + 1
		slow := c.servers[id]
		slow.logFault = func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpSync {
				time.Sleep(time.Second)
			}
			return vfstest.Fault{}
		}
		c.restart(id)
		c.equal(1, 2, 3)

		c.change(copyset.MemberChange{Peer: 40, Chunkserver: 4, Kind: copyset.AddLearner})
		c.until("durable members", func() bool {
			r := c.group(id).Report()
			return r.Members.Has(40) && r.MembersDurable
		})
		log, err := raftlog.Open(slow.fs.Crash(nil), slow.dir, raftlog.Options{Identity: [16]byte{1}, SegmentSize: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		recovered, _ := log.Group(testCopyset)
		if commit, change := recovered.HardState().GetCommit(), c.group(id).content.Changed(); commit < change {
			t.Errorf("after a power cut the commit index is %d, and the change is entry %d", commit, change)
		}
		if err := log.Close(); err != nil {
			t.Error(err)
		}
	})
}

// TestRemovedStaysRemoved: a crash comes while the successor of a removed peer is made. The removed one, which has voted, is not made again.
func TestRemovedStaysRemoved(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		h := c.servers[1].host
		if err := errors.Join(h.Join(c.ctx(), 2, 21), h.Remove(c.ctx(), 2, 21)); err != nil {
			t.Fatal(err)
		}
		if err := h.peers.Set(2, peerlist.Record{Peer: 22, State: peerlist.Creating}); err != nil { // as Host.create does first
			t.Fatal(err)
		}
		for _, what := range []string{"while its successor is made", "after a crash"} {
			if err := c.servers[1].host.Join(c.ctx(), 2, 21); !errors.Is(err, ErrRemoved) {
				t.Errorf("%s: the removed peer is made again: %v", what, err)
			}
			c.restart(1)
		}
		if err := c.servers[1].host.Join(c.ctx(), 2, 22); err != nil {
			t.Errorf("the successor is not made: %v", err)
		}
	})
}

// TestCutAfterRemoval: a checkpoint that was under way while a peer was removed does not touch the copyset's log, which may be that of
// another peer by then.
func TestCutAfterRemoval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.found(1)
		h := c.servers[1].host
		if err := h.Join(c.ctx(), 2, 21); err != nil {
			t.Fatal(err)
		}
		g := h.Group(2)
		if err := h.Remove(c.ctx(), 2, 21); err != nil {
			t.Fatal(err)
		}
		g.Truncate(0, checkpoint.TruncateOptions{Reclaim: true})
		if err := h.writer.Do(c.ctx(), raftlog.Update{Copyset: testCopyset, MustSync: true}); err != nil { // behind it
			t.Fatal(err)
		}
		if _, ok := c.servers[1].log.Group(2); ok {
			t.Error("the log has a copyset that has no peer here")
		}
	})
}

// TestLostPeerList: a replica that is missing from the peer list is not taken for a half-made one and erased.
func TestLostPeerList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.found(1)
		c.retry(c.command(0, 1))
		c.checkpointed(1)
		c.halt(1)
		if err := c.servers[1].fs.Remove("store/" + peerlist.Name); err != nil {
			t.Fatal(err)
		}

		for range 2 {
			c.start(1)
			if err := c.servers[1].host.Join(c.ctx(), testCopyset, 11); err == nil {
				t.Error("a peer was created over the replica")
			}
			c.halt(1)
		}

		c.start(1)
		cs, err := c.servers[1].store.Copyset(testCopyset)
		if err != nil || contentBytes(cs) == 0 {
			t.Errorf("the replica is erased: %v", err)
		}
	})
}

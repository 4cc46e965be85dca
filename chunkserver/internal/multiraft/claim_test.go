package multiraft

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// These tests are about a leader that lets missed entries use a follower's whole margin.

// brokenInstalls fails all raft snapshots for the small disk.
type brokenInstalls struct {
	Transport
	failed *atomic.Bool
}

func (b brokenInstalls) Install(ctx context.Context, to layout.ChunkserverID, m Message, im *blockstore.Image, sent *atomic.Int64) error {
	if to != small {
		return b.Transport.Install(ctx, to, m, im, sent)
	}
	b.failed.Store(true)
	return errors.New("the stream broke")
}

// added is the chunkserver of the new voter in missedReplacement.
const added = layout.ChunkserverID(4)

// missedReplacement returns a copyset whose small disk has failed a raft snapshot, and has then missed the replacement of the
// other follower. The new voter is cut off, so a write waits for the small disk, which gets no entries yet.
func missedReplacement(t *testing.T) (c *cluster, leader layout.ChunkserverID, reply waiter) {
	var failed atomic.Bool
	c, leader = unevenCluster(t, func(cfg *Config) {
		cfg.MessageBytes = messageBytes
		cfg.Transport = brokenInstalls{cfg.Transport, &failed}
	})
	removed := 3 - leader
	c.addServer(added)
	require(t, c.servers[added].host.Join(c.ctx(), testCopyset, 40))
	c.change(copyset.MemberChange{Peer: 40, Chunkserver: added, Kind: copyset.AddLearner})
	c.overtake()
	c.start(small)
	c.until("a failed raft snapshot", failed.Load)
	c.servers[small].capacity = 0
	c.restart(small)
	c.equal(1, 2, 3, 4)

	c.net.isolate(small, true)
	c.change(copyset.MemberChange{Peer: 40, Kind: copyset.Promote}, copyset.MemberChange{Peer: layout.PeerID(removed * 10), Kind: copyset.Remove})
	c.net.lose(func(to layout.ChunkserverID, m *raftpb.Message) bool {
		return to == small && m.GetType() == raftpb.MsgApp
	})
	c.net.isolate(small, false)
	c.net.isolate(added, true)
	waiting := c.command(0, 2)
	reply = make(waiter, 1)
	c.group(leader).Propose(&waiting, reply)
	time.Sleep(6 * time.Second)
	return c, leader, reply
}

// TestClaimedMarginPassesMembershipChanges: the follower gets the entries behind the changes too.
func TestClaimedMarginPassesMembershipChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _, reply := missedReplacement(t)
		c.net.lose(nil)
		c.until("a reply", func() bool { return len(reply) > 0 })
		if r := <-reply; r.Status != Done {
			t.Errorf("the write: %+v", r)
		}
	})
}

// TestClaimedMarginHidesNoMembershipChange: a follower gets the entries that replace a voter while a host waits for it, and is
// then cut off together with the removed peer. The two must not form a quorum of the old members.
func TestClaimedMarginHidesNoMembershipChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, leader, _ := missedReplacement(t)
		removed := 3 - leader
		before := c.group(small).Applied()
		c.net.lose(func(_ layout.ChunkserverID, m *raftpb.Message) bool {
			return m.GetType() == raftpb.MsgAppResp && !m.GetReject() && m.GetIndex() > before
		})
		c.until("the missed entries", func() bool { last, _ := c.group(small).log.LastIndex(); return last > before })

		c.net.isolate(added, false)
		for _, a := range []layout.ChunkserverID{leader, added} {
			for _, b := range []layout.ChunkserverID{small, removed} {
				c.net.cut(a, b, true)
				c.net.cut(b, a, true)
			}
		}
		c.net.lose(nil)
		c.retry(c.command(0, 3))
		term := c.group(leader).node.Report().Term
		time.Sleep(100 * testTick)
		if r := c.group(small).node.Report(); r.Term > term {
			t.Fatalf("the old members have begun term %d, and committed up to %d", r.Term, r.Commit)
		}

		c.halt(removed)
		c.net.isolate(small, false)
		time.Sleep(100 * testTick)
		c.mustRead(0, 3)
		c.equal(leader, small, added)
	})
}

// addServer starts a further chunkserver.
func (c *cluster) addServer(id layout.ChunkserverID) {
	c.servers[id] = &server{id: id, fs: vfstest.NewMem(), index: pebblevfs.NewCrashableMem(), dir: "log"}
	c.start(id)
}

// TestShortOutageClaimsNoMargin: a follower has missed more than it holds, and the third replica's port is down for 3 s
// while a host waits. The disk's other copysets need the margin for overwrites.
func TestShortOutageClaimsNoMargin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, leader := unevenCluster(t, func(cfg *Config) { cfg.MessageBytes = messageBytes })
		other := testCopyset + 1
		require(t, c.servers[small].host.Found(c.ctx(), other, 30, map[layout.PeerID]layout.ChunkserverID{30: small}))
		overwrite := func() (r Reply) {
			c.until("a final reply", func() bool {
				w := make(waiter, 1)
				cmd := c.large(0, 1)
				c.servers[small].host.Group(other).Propose(&cmd, w)
				r = <-w
				return r.Status == Done || r.Status == NoSpace
			})
			return r
		}
		overwrite()
		c.overtake()
		c.start(small)
		c.until("a report", func() bool { return c.group(small).Report().OutOfSpace })
		for range 8 { // one of the outages meets a retry of the log
			if r := overwrite(); r.Status != Done {
				t.Fatalf("an overwrite in another copyset: %+v", r)
			}
			c.net.isolate(3-leader, true)
			waiting := c.command(0, 2)
			waiting.Op, waiting.Payload, waiting.CRCs = copyset.OpDiscard, nil, nil
			c.group(leader).Propose(&waiting, make(waiter, 1))
			time.Sleep(3 * time.Second)
			c.net.isolate(3-leader, false)
			time.Sleep(time.Second)
		}
		if u := c.servers[small].store.Usage(); u.Free-u.Reserve < smallMargin/4 {
			t.Errorf("%d bytes of a margin of %d are left", u.Free-u.Reserve, smallMargin)
		}
	})
}

package multiraft

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/peerlist"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// shortage fails one kind of operation for lack of a file descriptor.
type shortage struct {
	kind atomic.Pointer[string]
	hits atomic.Int64
}

func (s *shortage) err(kind string) error {
	if k := s.kind.Load(); k == nil || *k != kind {
		return nil
	}
	s.hits.Add(1)
	return syscall.EMFILE
}

func (s *shortage) wrap(fs vfs.FS) vfs.FS {
	return vfstest.NewFault(fs, func(op vfstest.Op) vfstest.Fault { return vfstest.Fault{Err: s.err("data " + op.Kind.String())} })
}

// TestWithoutDescriptors: for a while the process can open no file, at one kind of operation after the other. It serves again when it can,
// and no replica has stopped.
func TestWithoutDescriptors(t *testing.T) {
	var short shortage
	oldFS, oldIndex := wrapFS, wrapIndex
	defer func() { wrapFS, wrapIndex = oldFS, oldIndex }()
	wrapFS = short.wrap
	wrapIndex = func(fs pebblevfs.FS) pebblevfs.FS {
		return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error { return short.err(fmt.Sprint("index ", op.Kind)) }))
	}
	c := newCluster(t, 1, func(cfg *Config) { cfg.CheckpointEvery, cfg.FS = 10*time.Millisecond, short.wrap(cfg.FS) })
	c.found(1)
	c.retry(c.command(0, 1))
	id := testCopyset
	kinds := []string{
		fmt.Sprint("index ", errorfs.OpCreate), fmt.Sprint("index ", errorfs.OpOpen), fmt.Sprint("index ", errorfs.OpOpenDir),
		fmt.Sprint("index ", errorfs.OpReuseForWrite), "data create", "data open", "data opendir",
	}
	met := map[string]int64{}
	rounds := slices.Repeat(kinds, scaled(2, 1))
	for round, kind := range rounds {
		value := byte(round + 2)
		short.hits.Store(0)
		short.kind.Store(&kind)
		for i := range 30 {
			c.propose(1, c.command(i, value))
			c.read(1, i)
			id++
			_ = c.servers[1].host.Join(c.ctx(), id, 99)
		}
		met[kind] += short.hits.Load()
		short.kind.Store(nil)
		c.retry(c.command(0, value))
		c.mustRead(0, value)
		id++
		c.until("a new replica", func() bool { return c.servers[1].host.Join(c.ctx(), id, 99) == nil })
		c.settle(1)
		if err := c.servers[1].store.Err(); err != nil {
			t.Fatalf("%s: %v", kind, err)
		}
		for _, g := range c.servers[1].host.Groups() {
			if err := g.Report().Err; err != nil {
				t.Fatalf("%s: copyset %d: %v", kind, g.ID(), err)
			}
		}
	}
	t.Logf("what failed: %v", met)
	if met[kinds[0]] == 0 || met["data open"] == 0 || met["data opendir"] == 0 {
		t.Error("the test can not fail")
	}
	c.restart(1)
	c.leader()
	c.mustRead(0, byte(len(rounds)+1))
}

// TestRemovalWithoutDescriptors: a crash came while a replica was removed, and the next start has no file descriptor to finish that. The chunkserver
// starts, and the order to remove it is obeyed when it comes again.
func TestRemovalWithoutDescriptors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var short shortage
		c := newCluster(t, 1, func(cfg *Config) { cfg.FS = short.wrap(cfg.FS) })
		c.found(1)
		const other, peer = testCopyset + 1, 21
		h := c.servers[1].host
		if err := errors.Join(h.Join(c.ctx(), other, peer), h.peers.Set(other, peerlist.Record{Peer: peer, State: peerlist.Removing})); err != nil {
			t.Fatal(err)
		}
		kind := "data opendir"
		short.kind.Store(&kind)
		c.restart(1)
		short.kind.Store(nil)
		h = c.servers[1].host
		if r := h.peers.Peer(other); r.State != peerlist.Removing || short.hits.Load() == 0 {
			t.Fatalf("%+v after %d operations that failed", r, short.hits.Load())
		}
		c.retry(c.command(0, 1))
		if err := h.Remove(c.ctx(), other, peer); err != nil || h.peers.Peer(other).State != peerlist.Removed {
			t.Errorf("%v; %+v", err, h.peers.Peer(other))
		}
	})
}

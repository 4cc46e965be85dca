package raftsnap

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// slowReplica sends a raft snapshot in a given time, without progress in between.
type slowReplica struct {
	out   *Outgoing
	image *blockstore.Image
	takes time.Duration
	ended chan error
}

func (r *slowReplica) Image(_ context.Context, offer func(*raftpb.SnapshotMetadata)) (*blockstore.Image, error) {
	offer(at(1))
	r.out.Claim(snap(3, 1), 4)
	return r.image, nil
}

func (r *slowReplica) Size() int64                     { return 0 }
func (r *slowReplica) Leads(uint64) bool               { return true }
func (r *slowReplica) Sent(_ layout.PeerID, err error) { r.ended <- err }

func (r *slowReplica) Send(ctx context.Context, _ layout.ChunkserverID, _ *raftpb.Message, _ *blockstore.Image, _ *atomic.Int64) error {
	return sched.NewClock(nil).Sleep(ctx, r.takes, nil)
}

// TestIdleTransferLetsOthersPass: a transfer without progress delays the next one by idleMax, and may still succeed.
// Afterwards there is one sender again.
func TestIdleTransferLetsOthersPass(t *testing.T) {
	store, err := blockstore.Open(vfstest.NewMem(), "store", blockstore.Identity{Cluster: [16]byte{1}, Chunkserver: 1},
		blockstore.Options{IndexFS: pebblevfs.NewMem(), GrowStep: 4 << 20, Capacity: 4 << 30})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	content, err := store.Create(1)
	if err != nil {
		t.Fatal(err)
	}
	images := make([]*blockstore.Image, 4)
	for i := range images {
		images[i], err = content.Image(nil)
		if err != nil {
			t.Fatal(err)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		clock := sched.NewClock(nil)
		s := NewSender(clock, clock.Now, time.Hour)
		tasks := clock.NewTasks()
		defer tasks.Stop()
		tasks.Run(s.Run)
		start := func(takes time.Duration) <-chan error {
			r := &slowReplica{image: images[0], takes: takes, ended: make(chan error, 1)}
			images = images[1:]
			r.out = s.Outgoing(r, func(string, error) {})
			r.out.Want()
			return r.ended
		}
		slow := start(stallMax / 2)
		err := <-start(time.Second)
		if now := clock.Now(); err != nil || now < idleMax || now > idleMax+3*watchEvery {
			t.Errorf("the second transfer has ended after %v: %v", now, err)
		}
		if err := <-slow; err != nil {
			t.Errorf("the idle transfer: %v", err)
		}
		began := clock.Now()
		first := start(time.Second)
		second := start(time.Second)
		err = errors.Join(<-first, <-second)
		if took := clock.Now() - began; err != nil || took < 2*time.Second {
			t.Errorf("two later transfers took %v: %v", took, err)
		}
	})
}

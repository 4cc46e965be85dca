package chunkserver

import (
	"context"
	"errors"
	"hash/crc32"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/blockstore/blockstoretest"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// levelMeta is a metaserver whose level can be raised. It counts the registrations.
type levelMeta struct {
	salvageMeta
	level, registrations atomic.Uint32
}

func (m *levelMeta) ClusterLevel() level.Level { return level.Level(m.level.Load()) }

func (m *levelMeta) RegisterChunkserver(context.Context, *metav1.RegisterChunkserverRequest) (*metav1.RegisterChunkserverReply, error) {
	m.registrations.Add(1)
	return &metav1.RegisterChunkserverReply{Id: 1, ClusterId: testCluster[:]}, nil
}

// fileSums returns the checksums of all files under dir, except for the lock.
func fileSums(t *testing.T, dir string) map[string]uint32 {
	sums := map[string]uint32{}
	err := filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || d.Name() == "LOCK" {
			return err
		}
		b, err := os.ReadFile(name)
		sums[name] = crc32.ChecksumIEEE(b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sums
}

// A chunkserver with an old or a blank directory changes no file and does not register in a cluster below level.Oldest.
// It starts by itself when the level is raised.
func TestWaitsForOldestLevel(t *testing.T) {
	for _, name := range []string{"old", "blank", "old with a read error"} {
		t.Run(name, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) { testWaitsForOldestLevel(t, name != "blank", name == "old with a read error") })
		})
	}
}

func testWaitsForOldestLevel(t *testing.T, old, readError bool) {
	b := newTestbed(t, 1)
	b.halt(1)
	cfg := Default()
	cfg.Dir, cfg.Listen, cfg.Capacity, cfg.Reserve = t.TempDir(), b.addr[1], 4<<30, 64<<20
	if old {
		cfg.Dir = b.nodes[1].dir
		if err := blockstoretest.Downgrade(vfs.OS(), pebblevfs.Default, cfg.Dir+"/store", blockstoretest.Undated); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := HasOldFormat(cfg.Dir); got != old || (err == nil) != old {
		t.Fatalf("HasOldFormat returns %v, %v", got, err)
	}
	before := fileSums(t, cfg.Dir)

	m := &levelMeta{}
	m.reply = &metav1.ChunkserverHeartbeatReply{}
	m.level.Store(uint32(level.Oldest - 1))
	cfg.Metaservers = []string{metatest.Serve(t, m)}
	core, logs := observer.New(zap.ErrorLevel)
	opts := Options{Log: zap.New(core), SegmentSize: testSegmentSize}
	if readError {
		var failed atomic.Bool
		opts.FS = vfstest.NewFault(vfs.OS(), func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpOpen && op.Base() == "IDENTITY" && !failed.Swap(true) {
				return vfstest.Fault{Err: syscall.EIO}
			}
			return vfstest.Fault{}
		})
	}
	s, err := New(cfg, opts)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	r := b.nodes[1]
	r.s, r.stop, r.done = s, stop, make(chan error, 1)
	go func() { r.done <- s.Run(ctx) }()

	testenv.Eventually(t, "the refusal", func() bool { return errors.Is(s.Ready(), level.ErrTooOld) })
	time.Sleep(4 * levelPause)
	if m.registrations.Load() > 0 || !maps.Equal(before, fileSums(t, cfg.Dir)) || logs.Len() != 1 {
		t.Fatalf("%d registrations, files %v instead of %v, errors %v", m.registrations.Load(), fileSums(t, cfg.Dir), before, logs.All())
	}
	if old {
		if c, err := network.Dialer(&net.Dialer{})(ctx, cfg.Listen); err == nil {
			_ = c.Close()
			t.Error("the chunkserver is listening")
		}
	}

	m.level.Store(uint32(level.Oldest))
	testenv.Eventually(t, "the start", func() bool { return s.Ready() == nil })
	if got, err := HasOldFormat(cfg.Dir); got || err != nil {
		t.Errorf("after the start, HasOldFormat returns %v, %v", got, err)
	}
}

package chunkserver

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskwatch"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/heartbeat"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestDiskReport: the reported capacity is what hosts can use, so a disk that rejects writes is reported as full.
func TestDiskReport(t *testing.T) {
	u := blockstore.Usage{Capacity: 1000, Used: 500, PendingFree: 100, Free: 400, Reserve: 150}
	d := newDisk(zap.NewNop(), diskwatch.New(), func() (blockstore.Usage, heartbeat.Space) { return u, heartbeat.Space{Content: u.Used, Spare: 3} }, 50, nil)
	if r := d.report(nil); r.Capacity != 800 || r.Used != 500 || r.Err != nil || r.Stalled != 0 ||
		r.Space != (heartbeat.Space{Content: 500, Spare: 3, Reserved: 200}) {
		t.Errorf("%+v", r)
	}
	u = blockstore.Usage{Capacity: 1000, Used: 780, PendingFree: 30, Free: 190, Reserve: 150}
	d.sample()
	if r := d.report(nil); r.Capacity != 800 || r.Used != 780 {
		t.Errorf("while space is reclaimed: %+v", r)
	}
	d.full = func() bool { return true }
	if r := d.report(errors.New("gone")); r.Capacity != 800 || r.Used != 800 || r.Err == nil {
		t.Errorf("a full disk: %+v", r)
	}
}

// TestGuard: while a write is stalled, the leaders of copysets in which others have committed entries are transferred, repeatedly.
// While a read is stalled, all leaders are. The metaserver is notified at the limit for that kind of operation, and much later that
// the disk has failed.
func TestGuard(t *testing.T) {
	for name, c := range map[string]struct {
		class       diskwatch.Class
		all         bool
		yield, told time.Duration
	}{
		"log":  {diskwatch.Log, false, writeStallLimit, writeStallLimit},
		"read": {diskwatch.Read, true, readStallLimit, readStallLimit},
		"data": {diskwatch.Background, false, writeStallLimit, backgroundStallLimit},
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { guard(t, c.class, c.all, c.yield, c.told) }) })
	}
}

// guard stalls an operation of a class. It expects leaders to be transferred after yield, all of them if all is set, and the
// metaserver to be notified after told.
func guard(t *testing.T, class diskwatch.Class, all bool, yield, told time.Duration) {
	held := make(chan struct{})
	fs := vfstest.NewFault(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpSync || op.Kind == vfstest.OpReadAt {
			<-held
		}
		return vfstest.Fault{}
	})
	w := diskwatch.New()
	var yields []time.Time
	d := newDisk(zap.NewNop(), w, func() (blockstore.Usage, heartbeat.Space) { return blockstore.Usage{}, heartbeat.Space{} }, 0, func(_ context.Context, everything bool, _ time.Duration) {
		yields = append(yields, time.Now())
		if everything != all {
			t.Errorf("everything: %v", everything)
		}
	})
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { d.Run(ctx) })
	watched := w.DataFS(fs)
	if class == diskwatch.Log {
		watched = w.LogFS(fs)
	}
	f, err := watched.Open("1.log", vfs.CreateMissing)
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	wg.Go(func() {
		if class == diskwatch.Read {
			_, _ = f.ReadAt(make([]byte, 1), 0) // io.EOF
		} else {
			_ = f.Sync() // it does not fail
		}
	})
	time.Sleep(told - time.Millisecond)
	if r := d.report(nil); r.Stalled != 0 {
		t.Errorf("told %v before it is late", r.Stalled)
	}
	time.Sleep(2 * time.Millisecond)
	if r := d.report(nil); r.Stalled < told {
		t.Errorf("late, and told %v", r.Stalled)
	}
	time.Sleep(stalledMax - told - 2*time.Millisecond)
	if err := d.Err(); err != nil {
		t.Error(err)
	}
	time.Sleep(2 * time.Millisecond)
	if d.Err() == nil || d.report(nil).Err == nil {
		t.Error("it has not failed")
	}
	close(held)
	synctest.Wait()
	if r := d.report(nil); r.Stalled != 0 || r.Err != nil {
		t.Errorf("after it came back: stalled for %v, %v", r.Stalled, r.Err)
	}
	cancel()
	wg.Wait()
	if n := len(yields); n < 10 || n > int(stalledMax/yieldEvery) {
		t.Fatalf("asked %d times", n)
	}
	if first := yields[0].Sub(began); first < yield || first > yield+2*guardEvery {
		t.Errorf("asked after %v", first)
	}
}

// TestDiskReportLeavesSpaceForIndex: the index shares the file system with the data, so hosts cannot write all that is free.
func TestDiskReportLeavesSpaceForIndex(t *testing.T) {
	for _, c := range []struct {
		name                       string
		free, fileSystemFree, want int64
	}{
		{"the whole file system", 10150, 10100, 10900},
		{"a capacity just below it", 10150, 10160, 10960},
		{"a capacity far below it", 10150, 50000, 11000},
		{"full", 150, 100, 1000},
	} {
		d := newDisk(zap.NewNop(), diskwatch.New(), func() (blockstore.Usage, heartbeat.Space) {
			return blockstore.Usage{Capacity: 1000 + c.free, Used: 1000, Free: c.free, Reserve: 100},
				heartbeat.Space{Spare: 50, FileSystemSize: 60000, FileSystemFree: c.fileSystemFree}
		}, 50, nil)
		if got := d.report(nil).Capacity; got != c.want {
			t.Errorf("%s: capacity %d, want %d", c.name, got, c.want)
		}
	}
}

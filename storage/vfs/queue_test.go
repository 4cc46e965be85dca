//go:build linux

package vfs_test

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"sync"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// collected returns a queue of f, and the reads that it reports. The channel is closed when Collect returns.
func collected(t *testing.T, f vfs.File) (vfs.ReadQueue, <-chan vfs.QueuedRead) {
	t.Helper()
	q := vfs.NewReadQueue(f)
	if q == nil {
		t.Skip("this system has no read queue")
	}
	ended := make(chan vfs.QueuedRead, vfs.QueueDepth)
	var wg sync.WaitGroup
	wg.Go(func() {
		defer close(ended)
		q.Collect(func(reads []vfs.QueuedRead) {
			for _, r := range reads {
				ended <- r
			}
		})
	})
	t.Cleanup(wg.Wait)
	return q, ended
}

// TestReadQueue: each read gets its own bytes or its own error, also one that is in flight when the queue is closed.
func TestReadQueue(t *testing.T) {
	each(t, func(t *testing.T, fs vfs.FS, dir string) {
		const size = 64
		f, want := randomFile(t, fs, dir, size, vfs.Direct)
		q, ended := collected(t, f)
		rng := rand.New(rand.NewPCG(1, 2))
		for _, n := range []int{1, 2, vfs.DeviceQueueMin + 1, 1, vfs.QueueDepth} {
			reads := make([]vfs.QueuedRead, n)
			for tag := range reads {
				reads[tag] = vfs.QueuedRead{vfs.Range{Data: vfs.Aligned((1 + rng.IntN(8)) * vfs.DirectAlign), Offset: rng.Int64N(size+2) * vfs.DirectAlign}, tag}
			}
			taken := q.Submit(reads)
			if n == vfs.QueueDepth {
				q.Close()
			}
			if taken != n {
				t.Errorf("%d of %d reads were taken", taken, n)
			}
			for range taken {
				r := <-ended
				end := int(r.Offset) + len(r.Data)
				switch {
				case r.Offset != reads[r.Tag].Offset:
					t.Errorf("read %d is reported twice, or with another's offset", r.Tag)
				case end > len(want) && !errors.Is(r.Err, io.EOF), end <= len(want) && (r.Err != nil || !bytes.Equal(r.Data, want[r.Offset:end])):
					t.Errorf("%d bytes at %d in a batch of %d: %v", len(r.Data), r.Offset, n, r.Err)
				}
				reads[r.Tag].Offset = -1
			}
		}
		if r, more := <-ended; more {
			t.Errorf("read %d is reported after all others", r.Tag)
		}
	})
}

// TestReadQueueRefuses: reads that the kernel has not taken are not reported, and do not keep the queue from ending.
func TestReadQueueRefuses(t *testing.T) {
	f, _ := randomFile(t, vfs.OS(), t.TempDir(), 1, vfs.Direct)
	q, ended := collected(t, f)
	reads := []vfs.QueuedRead{{vfs.Range{Data: vfs.Aligned(vfs.DirectAlign)}, 0}, {vfs.Range{Data: vfs.Aligned(vfs.DirectAlign), Offset: -vfs.DirectAlign}, 1}}
	taken := q.Submit(reads) + q.Submit(reads[1:])
	q.Close()
	reported := 0
	for range ended {
		reported++
	}
	if taken > 1 || reported != taken {
		t.Errorf("%d reads were taken, and %d reported", taken, reported)
	}
}

func TestReadQueueNeedsDirect(t *testing.T) {
	each(t, func(t *testing.T, fs vfs.FS, dir string) {
		if f, _ := randomFile(t, fs, dir, 1, vfs.ReadOnly); vfs.NewReadQueue(f) != nil {
			t.Error("a file with a page cache has a queue")
		}
	})
}

// TestReadQueueNeedsCachestat: without it, a miss in the page cache starts a read on a new kernel, so the disk would read each block twice.
func TestReadQueueNeedsCachestat(t *testing.T) {
	for release, want := range map[string]bool{"5.14.0-503.el9.x86_64": false, "6.1.0-26-amd64": false, "6.11.2": false, "6.12.0": true, "7.0": true, "": true} {
		if vfs.NoWaitReads(release) != want {
			t.Errorf("a miss starts a read on %q: %v", release, !want)
		}
	}
	if !vfs.NoWaitReads(vfs.KernelRelease()) {
		return
	}
	f, _ := randomFile(t, vfs.OS(), t.TempDir(), 1, vfs.Direct)
	defer vfs.NoCachestat.Store(vfs.NoCachestat.Swap(true))
	if vfs.NewReadQueue(f) != nil {
		t.Error("a kernel without cachestat has a queue")
	}
}

// TestNoReadQueueOnTmpfs: it accepts O_DIRECT, but would refuse each read of a queue.
func TestNoReadQueueOnTmpfs(t *testing.T) {
	dir, err := os.MkdirTemp("/dev/shm", "vfs") //nolint:usetesting // t.TempDir is on another file system
	if err != nil {
		t.Skip("this system has no tmpfs:", err)
	}
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	if f, _ := randomFile(t, vfs.OS(), dir, 1, vfs.Direct); vfs.NewReadQueue(f) != nil {
		t.Error("a file on tmpfs has a queue")
	}
}

package diskwatch

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestQueuedReads: reads in a queue are measured like others, and a full queue hides no stalled write.
func TestQueuedReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const delay = 300 * time.Millisecond
		mem := vfstest.NewMem()
		if f, err := mem.Create("f"); err != nil || writeBlock(f) != nil {
			t.Fatal("no file", err)
		}
		below := vfstest.NewFault(mem, func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpReadAt || op.Kind == vfstest.OpSync {
				time.Sleep(delay)
			}
			return vfstest.Fault{}
		})
		w := New()
		data, err1 := w.DataFS(below).Open("f", vfs.Direct)
		log, err2 := w.LogFS(below).Open("f", vfs.ReadWrite)
		if err1 != nil || err2 != nil {
			t.Fatal(err1, err2)
		}

		q := vfs.NewReadQueue(data)
		reads := make([]vfs.QueuedRead, vfs.QueueDepth)
		for tag := range reads {
			reads[tag] = vfs.QueuedRead{Range: vfs.Range{Data: vfs.Aligned(4096)}, Tag: tag}
		}
		q.Submit(reads)
		q.Close()
		go func() { _ = log.Sync() }()
		time.Sleep(delay / 2)
		if reads, writes := w.Stalled(Read), w.Stalled(Log); reads != delay/2 || writes != delay/2 {
			t.Errorf("reads are stalled for %v, and writes for %v", reads, writes)
		}

		q.Collect(func([]vfs.QueuedRead) {})
		w.tick()
		if got := w.Health().Reads; got.Count != len(reads) || got.P50 < delay/2 || w.Stalled(Read) != 0 {
			t.Errorf("afterwards: %+v, stalled for %v", got, w.Stalled(Read))
		}
	})
}

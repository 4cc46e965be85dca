package daemon

import (
	"bytes"
	"context"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// heapSpace is how much of the heap may use huge pages, in bytes. It is only address space: memory is committed as
	// the heap grows.
	heapSpace = 512 << 20
	// heapPiece is the size of each allocation that reserves heapSpace, in bytes. It is small because the runtime
	// zeroes a whole allocation if it contains recycled memory.
	heapPiece = 4 << 20
	// hugePagesFile holds the kernel's transparent huge page setting.
	hugePagesFile = "/sys/kernel/mm/transparent_hugepage/enabled"
	// hugePage is the size of a huge page on most machines, in bytes. Pages are touched in steps of this size.
	hugePage = 2 << 20
	// touchEvery is the interval between checks of a growing heap, and touchIdleEvery that of a heap at rest.
	touchEvery, touchIdleEvery = 100 * time.Millisecond, time.Second
	// growthMin is the growth between two checks, in bytes, below which the heap is at rest and nothing is touched.
	growthMin = 256 << 10
	// touchAheadMin and touchAheadMax bound how far pages are touched beyond the part of the heap that is in use, in
	// bytes.
	touchAheadMin, touchAheadMax = 4 << 20, 64 << 20
)

// hugeHeap is the part of the heap that has huge pages.
type hugeHeap struct {
	pieces  []uintptr // addresses, ascending
	below   int       // bytes of the heap that were in use before the pieces existed
	peak    int       // the most bytes of the pieces that were seen in use
	touched int       // offset in the pieces below which no page needs to be touched
}

// idleHugeHeap holds the process's hugeHeap while no touchHeapAhead works on it. Several daemons may share a process.
var idleHugeHeap = make(chan *hugeHeap, 1)

// useHugePages backs a daemon's heap with huge pages, if the kernel provides them on request. A payload is then one
// contiguous segment for the disk instead of one per 4 KiB, and heap growth costs one page fault per 2 MiB. The runtime
// neither requests huge pages nor announces growth, so useHugePages grows the heap once, without touching the memory,
// and requests huge pages for all of it. Later allocations reuse that space.
var useHugePages = sync.OnceFunc(func() {
	if !hugePagesAvailable() {
		return
	}
	h := &hugeHeap{below: heapInUse()}
	space := make([][]byte, heapSpace/heapPiece)
	for i := range space {
		space[i] = make([]byte, heapPiece)
		_ = unix.Madvise(space[i], unix.MADV_HUGEPAGE) // a hint, which may fail
		h.pieces = append(h.pieces, uintptr(unsafe.Pointer(&space[i][0])))
	}
	slices.Sort(h.pieces)
	runtime.KeepAlive(space)
	runtime.GC() // returns the space to the heap, and keeps it from delaying the next collection
	idleHugeHeap <- h
})

// hugePagesAvailable reports whether the kernel provides huge pages on request and no limit applies to address space.
func hugePagesAvailable() bool {
	mode, err := os.ReadFile(hugePagesFile)
	if err != nil || !bytes.Contains(mode, []byte("[madvise]")) || debug.SetMemoryLimit(-1) != math.MaxInt64 {
		return false
	}
	commit, err := os.ReadFile("/proc/sys/vm/overcommit_memory")
	var limit unix.Rlimit
	return err == nil && !bytes.HasPrefix(commit, []byte("2")) && unix.Getrlimit(unix.RLIMIT_AS, &limit) == nil && limit.Cur == unix.RLIM_INFINITY
}

// touchHeapAhead faults in the pages of useHugePages shortly before the heap grows into them, until ctx is done. The
// first touch of a huge page takes milliseconds in a virtual machine, and more than one in a hundred small writes would
// wait for one while the heap grows.
func touchHeapAhead(ctx context.Context) {
	var h *hugeHeap
	select {
	case h = <-idleHugeHeap:
		defer func() { idleHugeHeap <- h }()
	case <-ctx.Done():
		return
	}
	h.peak = max(h.peak, heapInUse()-h.below) // what the start has allocated does not predict growth
	for h.touched < heapSpace {
		pause, err := h.touch(heapInUse())
		if err != nil {
			return // an older kernel, or memory is short: pages are faulted in on first use
		}
		if wait.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// touch faults in the pages that a heap of inUse bytes will need next, and returns the time until the next call. The
// runtime allocates at the lowest free address, so they follow the part that is in use, give or take fragmentation.
func (h *hugeHeap) touch(inUse int) (time.Duration, error) {
	grown := max(inUse-h.below-h.peak, 0)
	h.peak += grown
	if grown < growthMin {
		return touchIdleEvery, nil
	}
	h.touched = max(h.touched, h.peak/hugePage*hugePage)
	ahead := min(touchAheadMin+h.peak/8+2*grown, touchAheadMax)
	for ; h.touched < min(h.peak+ahead, heapSpace); h.touched += hugePage {
		// The call does not change the content, so the runtime may be using the page already.
		at := h.pieces[h.touched/heapPiece] + uintptr(h.touched%heapPiece)
		if err := vfs.FaultIn(at, hugePage); err != nil {
			return 0, err
		}
	}
	return touchEvery, nil
}

// heapInUse returns the size of the heap's pages that hold objects or stacks, in bytes.
func heapInUse() (n int) {
	samples := []metrics.Sample{
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/unused:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"},
	}
	metrics.Read(samples)
	for _, s := range samples {
		n += int(s.Value.Uint64())
	}
	return n
}

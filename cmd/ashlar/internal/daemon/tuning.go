package daemon

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// heapSpace is the size of the heap part that may lie in huge pages, in bytes. It is address space: memory is
	// taken as the heap grows.
	heapSpace = 512 << 20
	// heapPiece is the size of one allocation for that, in bytes. The runtime clears recycled memory, and with it the
	// whole allocation.
	heapPiece = 4 << 20
	// hugePagesFile is the file with the kernel's setting for huge pages.
	hugePagesFile = "/sys/kernel/mm/transparent_hugepage/enabled"
)

// useHugePages places the heap of a daemon in huge pages, if the kernel gives them on request. Then a payload is one
// piece of memory for the disk, not one for each 4 KiB. A growing heap costs one page fault for each 2 MiB. The
// runtime does not request huge pages, and does not announce growth. So useHugePages makes the heap large once, without
// touching the memory, and requests huge pages for all of it. Later allocations lie there.
var useHugePages = sync.OnceFunc(func() {
	if !hugePagesAvailable() {
		return
	}
	space := make([][]byte, heapSpace/heapPiece)
	for i := range space {
		space[i] = make([]byte, heapPiece)
		_ = unix.Madvise(space[i], unix.MADV_HUGEPAGE) // a hint, which may fail
	}
	runtime.KeepAlive(space)
	runtime.GC() // returns the space to the heap, and keeps it from delaying the next collection
})

// KeepFreedMemory lets the process keep freed memory until the kernel needs it (MADV_FREE). By default the runtime returns
// it at once. Taking it again costs more than the writes that it was for, above all in a virtual machine, and breaks
// up huge pages. The runtime reads this setting from the environment at its start. So the program executes itself
// again, as the same process.
func KeepFreedMemory() error {
	have := os.Getenv("GODEBUG")
	want := KeepFreedGODEBUG(have)
	if want == have {
		return nil
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if err := os.Setenv("GODEBUG", want); err != nil {
		return err
	}
	return os.NewSyscallError("exec", unix.Exec(self, os.Args, os.Environ()))
}

// KeepFreedGODEBUG returns GODEBUG with the setting for KeepFreedMemory. A setting by the user stays as it is.
func KeepFreedGODEBUG(have string) string {
	const setting = "madvdontneed="
	if strings.Contains(have, setting) {
		return have
	}
	return strings.TrimPrefix(have+","+setting+"0", ",")
}

// hugePagesAvailable tells whether the kernel gives huge pages on request, and no limit counts address space.
func hugePagesAvailable() bool {
	mode, err := os.ReadFile(hugePagesFile)
	if err != nil || !bytes.Contains(mode, []byte("[madvise]")) || debug.SetMemoryLimit(-1) != math.MaxInt64 {
		return false
	}
	commit, err := os.ReadFile("/proc/sys/vm/overcommit_memory")
	var limit unix.Rlimit
	return err == nil && !bytes.HasPrefix(commit, []byte("2")) && unix.Getrlimit(unix.RLIMIT_AS, &limit) == nil && limit.Cur == unix.RLIM_INFINITY
}

// monitorPause is the timer slack of the runtime's monitor thread: it may wake up later by this much.
const monitorPause = 2 * time.Millisecond

// relaxMonitor lets the monitor thread of the Go runtime sleep longer. By default it begins with 20 µs whenever the
// process was idle for a moment, which happens thousands of times a second in a daemon. That took up to a third of
// the processor time of a small write. The delay does no harm here. The monitor stops goroutines only after 10 ms,
// and calls that wait for a disk do not need it (storage/vfs). Threads that the monitor starts inherit the slack, so
// a timer may fire that much later too. relaxMonitor needs CAP_SYS_NICE.
var relaxMonitor = sync.OnceValue(func() error {
	tid, err := monitorThread()
	if err != nil {
		return err
	}
	slack := strconv.FormatInt(monitorPause.Nanoseconds(), 10)
	return os.WriteFile(fmt.Sprintf("/proc/%d/timerslack_ns", tid), []byte(slack), 0)
})

// monitorThread returns the thread that the runtime makes first, before any code of the program runs.
func monitorThread() (int, error) {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return 0, err
	}
	first := os.Getpid()
	after := func(tid int) uint32 { return uint32(tid - first) } // numbers begin anew after the largest
	monitor := first
	for _, t := range threads {
		if tid, err := strconv.Atoi(t.Name()); err == nil && tid != first && (monitor == first || after(tid) < after(monitor)) {
			monitor = tid
		}
	}
	if monitor == first {
		return 0, errors.New("the runtime has no monitor thread")
	}
	return monitor, nil
}

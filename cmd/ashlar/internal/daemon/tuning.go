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
	// heapSpace is how much of the heap may use huge pages, in bytes. It is only address space: memory is committed as
	// the heap grows.
	heapSpace = 512 << 20
	// heapPiece is the size of each allocation that reserves heapSpace, in bytes. It is small because the runtime
	// zeroes a whole allocation if it contains recycled memory.
	heapPiece = 4 << 20
	// hugePagesFile holds the kernel's transparent huge page setting.
	hugePagesFile = "/sys/kernel/mm/transparent_hugepage/enabled"
)

// useHugePages backs a daemon's heap with huge pages, if the kernel provides them on request. A payload is then one
// contiguous segment for the disk instead of one per 4 KiB, and heap growth costs one page fault per 2 MiB. The runtime
// neither requests huge pages nor announces growth, so useHugePages grows the heap once, without touching the memory,
// and requests huge pages for all of it. Later allocations reuse that space.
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

// KeepFreedMemory makes the process keep freed memory until the kernel needs it (MADV_FREE). By default the runtime
// releases it immediately. Faulting it in again costs more than the writes that use it, especially in a virtual
// machine, and splits huge pages. The runtime reads this setting from the environment at startup, so the program
// re-executes itself. Its PID does not change.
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

// KeepFreedGODEBUG returns the value of GODEBUG with the setting for KeepFreedMemory added, unless the user has already
// set it.
func KeepFreedGODEBUG(have string) string {
	const setting = "madvdontneed="
	if strings.Contains(have, setting) {
		return have
	}
	return strings.TrimPrefix(have+","+setting+"0", ",")
}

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

// monitorPause is the timer slack of the runtime's monitor thread: how late it may wake up.
const monitorPause = 2 * time.Millisecond

// relaxMonitor lets the Go runtime's monitor thread (sysmon) sleep longer. By default its sleep is reset to 20 µs
// whenever the process has been briefly idle, which happens thousands of times per second in a daemon and took up to a
// third of the CPU time of a small write. The delay is harmless: the monitor preempts goroutines only after 10 ms, and
// calls that wait for a disk do not depend on it (storage/vfs). Threads started by the monitor inherit the slack, so
// timers may fire that much later too. relaxMonitor requires CAP_SYS_NICE.
var relaxMonitor = sync.OnceValue(func() error {
	tid, err := monitorThread()
	if err != nil {
		return err
	}
	slack := strconv.FormatInt(monitorPause.Nanoseconds(), 10)
	return os.WriteFile(fmt.Sprintf("/proc/%d/timerslack_ns", tid), []byte(slack), 0)
})

// monitorThread returns the id of the first thread that the runtime creates, before any program code runs.
func monitorThread() (int, error) {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return 0, err
	}
	first := os.Getpid()
	after := func(tid int) uint32 { return uint32(tid - first) } // thread ids wrap around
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

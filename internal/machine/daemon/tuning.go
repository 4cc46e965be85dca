package daemon

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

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

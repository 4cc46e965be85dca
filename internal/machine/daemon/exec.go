package daemon

import (
	"os"
	"runtime"
	"strconv"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// threadSettings are attributes of a thread that an exec keeps only from the thread that calls it.
type threadSettings struct {
	// parentDeath is the signal for the death of the parent, or 0. New threads do not inherit it.
	parentDeath int32
	// timerSlack is in nanoseconds. Some threads have more; see relaxMonitor.
	timerSlack int
}

// mainThread has the settings that the process was started with. Variables are initialized on the main thread.
var mainThread = thisThread()

func thisThread() (s threadSettings) {
	_, _, _ = unix.RawSyscall(unix.SYS_PRCTL, unix.PR_GET_PDEATHSIG, uintptr(unsafe.Pointer(&s.parentDeath)), 0) // cannot fail
	s.timerSlack, _ = unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	return s
}

func (s threadSettings) set() {
	_ = unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(s.parentDeath), 0, 0, 0) // the values come from the kernel
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(s.timerSlack), 0, 0, 0)
}

// signalAction is the kernel's struct sigaction. The zero value is the default action.
type signalAction struct{ handler, flags, restorer, mask uint64 }

// ignoreSignal is SIG_IGN, which stays in effect after an exec.
var ignoreSignal = signalAction{handler: 1}

// swapAction sets the action of a signal and returns the previous one. Package signal cannot set the default action.
func swapAction(sig syscall.Signal, to signalAction) (was signalAction) {
	const maskSize = 8
	_, _, _ = unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(sig), uintptr(unsafe.Pointer(&to)), uintptr(unsafe.Pointer(&was)), maskSize, 0, 0)
	return was
}

// execOpenFile replaces the process with the program that is open as the descriptor binary, with the same arguments. The
// descriptors in keep stay open. If it returns, the process is unchanged.
//
// Until the new program handles them, SIGHUP is ignored, and SIGTERM and SIGINT end the process. A handler of this
// program would lose them. proceed is called when no handler starts any more, and prevents the exec with an error.
func execOpenFile(binary int, env []string, keep []int, proceed func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer thisThread().set()
	mainThread.set()
	for sig, action := range map[syscall.Signal]signalAction{
		unix.SIGHUP: ignoreSignal, unix.SIGPROF: ignoreSignal, unix.SIGTERM: {}, unix.SIGINT: {},
	} {
		defer swapAction(sig, swapAction(sig, action))
	}
	if err := proceed(); err != nil {
		return err
	}
	_, _ = unix.Setitimer(unix.ItimerProf, unix.Itimerval{}) // the timer of a running CPU profile would survive
	// Exec would go back to the limit on open files that the process was started with, unless one has been set since.
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err == nil {
		_ = syscall.Setrlimit(syscall.RLIMIT_NOFILE, &files)
	}
	defer func() {
		for _, fd := range keep {
			unix.CloseOnExec(fd)
		}
	}()
	for _, fd := range keep {
		if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0); err != nil {
			return os.NewSyscallError("fcntl", err)
		}
	}
	return os.NewSyscallError("exec", syscall.Exec(descriptorPath(binary), os.Args, env))
}

func descriptorPath(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

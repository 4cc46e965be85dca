// Package reexec replaces the supervisor's program, and keeps its children and the signals that it is sent.
//
// The kernel kills a child when the thread that started it exits, and an exec ends all threads but its caller, which
// becomes the main thread. So one thread must start all children and call Exec, and after an exec that is the main thread.
//
// SIGHUP is ignored from just before the exec until the new program handles it. That is not possible for SIGTERM and
// SIGINT, because the Go runtime installs a handler that ends the process. They are never lost, but if they arrive
// between the exec and the initialization of this package, the supervisor exits at once, and its children are killed. The
// package has few imports, so that it is initialized early.
package reexec

import (
	"errors"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"syscall"
	"unsafe"
)

// stateEnv names the descriptor of the state in the environment of the new program.
const stateEnv = "ASHLAR_SUPERVISOR_STATE"

var (
	stop  = make(chan os.Signal, 1)
	state = inheritState()
)

// inheritState takes over from the previous program, if there was one. It must run while packages are initialized, because
// only then is a goroutine sure to be on the main thread.
func inheritState() *os.File {
	fd, err := strconv.Atoi(os.Getenv(stateEnv))
	if err != nil {
		return nil
	}
	runtime.LockOSThread() // during initialization, this keeps the main goroutine on the main thread
	Stop()
	_ = os.Unsetenv(stateEnv) // it has no errors on Linux
	return Inherit(fd)
}

// State returns the file that was passed to Exec, or nil if the process has not re-executed itself.
func State() *os.File { return state }

// Inherit returns a file that was kept open across the exec. Children do not inherit it.
func Inherit(fd int) *os.File {
	syscall.CloseOnExec(fd)
	return os.NewFile(uintptr(fd), "inherited descriptor "+strconv.Itoa(fd))
}

// Stop returns the channel for SIGTERM and SIGINT. Only the goroutine that calls Exec may receive from it.
func Stop() chan os.Signal {
	signal.Notify(stop, syscall.SIGTERM, syscall.SIGINT)
	return stop
}

// ErrStopping means that Exec did nothing, because the channel of Stop has a signal.
var ErrStopping = errors.New("the service is stopping")

// Exec runs the program at path with the same arguments. stateFD must stay open across an exec.
func Exec(path string, stateFD int) error {
	// From here on, no signal goes into a channel that the exec would discard.
	defer override(syscall.SIGHUP, ignore)()
	defer override(syscall.SIGTERM, byDefault)()
	defer override(syscall.SIGINT, byDefault)()
	flush := make(chan os.Signal, 1)
	signal.Notify(flush, syscall.SIGWINCH)
	signal.Stop(flush) // returns when the signals that have arrived are in their channels
	if len(stop) > 0 {
		return ErrStopping
	}
	return os.NewSyscallError("exec", syscall.Exec(path, os.Args, append(os.Environ(), stateEnv+"="+strconv.Itoa(stateFD))))
}

// SIG_DFL and SIG_IGN.
const byDefault, ignore = 0, 1

// override changes the action of a signal until restore is called. Package signal could not restore other packages' channels.
func override(sig syscall.Signal, handler uintptr) (restore func()) {
	type action struct {
		handler uintptr
		_       [4]uint64 // flags, restorer and mask
	}
	set := func(to, old *action) { // fails only for invalid arguments
		_, _, _ = syscall.RawSyscall6(syscall.SYS_RT_SIGACTION, uintptr(sig), uintptr(unsafe.Pointer(to)), uintptr(unsafe.Pointer(old)), 8, 0, 0)
	}
	old := &action{}
	set(&action{handler: handler}, old)
	return func() { set(old, nil) }
}

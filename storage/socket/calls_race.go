//go:build linux && race

package socket

import "syscall"

// Unlike raw system calls, these tell the race detector that a write to a socket happens before the matching read.
// Tests with both ends in one process rely on that.

func read(fd uintptr, b []byte) (int, error) { return repeat(syscall.Read, fd, b) }

func write(fd uintptr, b []byte) (int, error) { return repeat(syscall.Write, fd, b) }

func repeat(do func(int, []byte) (int, error), fd uintptr, b []byte) (int, error) {
	for {
		n, err := do(int(fd), b)
		if err != syscall.EINTR { //nolint:errorlint // as it is returned
			return max(n, 0), err
		}
	}
}

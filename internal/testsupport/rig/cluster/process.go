package cluster

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Running reports whether a process exists and may hold resources. A killed process becomes a zombie immediately, but
// keeps its sockets and locks until its last thread has left the kernel.
func Running(pid int) bool {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return false
	}
	f := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
	if len(f) == 0 || f[0] != "Z" && f[0] != "X" {
		return len(f) > 0
	}
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	return err == nil && len(threads) > 1
}

// startedAfter reports whether a process exists that started more than a second after a moment.
func startedAfter(pid int, moment time.Time) bool {
	since := time.Since(moment) // first, so that a delay makes the process look older
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	uptime, _ := os.ReadFile("/proc/uptime")
	f := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(f) < 20 { // it is gone
		return false
	}
	var ticks, now float64
	if _, err := fmt.Sscan(f[19]+" "+string(uptime), &ticks, &now); err != nil { // starttime (proc(5) 22), in 1/100 s
		return false
	}
	return now-ticks/100 < since.Seconds()-1
}

// CPU returns the user and system CPU time that the processes have used, including that of exited threads.
func CPU(pids []int) (time.Duration, error) {
	var total time.Duration
	for _, pid := range pids {
		var t unix.Timespec
		clock := ^int32(pid)<<3 | 2 // as clock_getcpuclockid(3) computes it; /proc/PID/stat has only steps of 10 ms
		if err := unix.ClockGettime(clock, &t); err != nil {
			return 0, fmt.Errorf("CPU time of pid %d: %w", pid, err)
		}
		total += time.Duration(t.Nano())
	}
	return total, nil
}

// awaitGone waits until none of the processes runs.
func awaitGone(pids []int, limit time.Duration) error {
	deadline := time.Now().Add(limit)
	for _, pid := range pids {
		for Running(pid) {
			if time.Now().After(deadline) {
				return fmt.Errorf("pid %d still runs after %v", pid, limit)
			}
			time.Sleep(5 * time.Millisecond)
		}
	}
	return nil
}

// awaitStopped waits until every thread of a process is stopped or gone. A thread that is inside a system call such
// as fsync stops only when the call returns.
func awaitStopped(pid int, limit time.Duration) error {
	running := func(stat string) bool {
		b, _ := os.ReadFile(stat) // empty if the thread has exited
		f := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
		return len(f) > 0 && !strings.Contains("TtZX", f[0])
	}
	for deadline := time.Now().Add(limit); ; time.Sleep(time.Millisecond) {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
		if err != nil || !slices.ContainsFunc(threads, running) {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("pid %d has not stopped after %v", pid, limit)
		}
	}
}

// AwaitPort waits until a server listens at addr.
func AwaitPort(ctx context.Context, addr string, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var d net.Dialer
	for {
		conn, err := d.DialContext(ctx, "tcp", addr)
		if err == nil {
			return conn.Close()
		}
		if ctx.Err() != nil {
			return fmt.Errorf("nobody listens at %s after %v: %w", addr, limit, err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

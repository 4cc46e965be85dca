// Command floor measures the least cost of a replicated 4 KiB write on this machine, one write at a time. It makes
// only the system calls of such a write, in four processes with one thread each. Nothing is parsed, checked, ordered
// or found again.
//
//	go run ./test/bench/floor [-n WRITES] [-dir DIR]
//
//	this process ─ 4 KiB ─► gateway ─► leader ─┬─► follower      each but the gateway writes two pages past the page cache to a
//	             ◄─ 64 bytes ─       ◄─        └─► follower      file that has its blocks, and syncs, before it responds
//
// It prints the CPU time of each process per write, and the duration of a write. Any higher cost of a target is
// its own.
package main

import (
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	request, answer = 4096 + 128, 64
	pages           = 2 * vfs.DirectAlign
	logSize         = 64 << 20
)

func main() {
	n := flag.Int("n", 20000, "number of writes")
	dir := flag.String("dir", os.TempDir(), "where the files are made")
	role := flag.String("role", "", "what this process is: LISTEN[,FILE[,NEXT...]]; for the program itself")
	flag.Parse()
	do := func() error { return measure(*n, *dir) }
	if *role != "" {
		do = func() error { return serve(strings.Split(*role, ",")) }
	}
	if err := do(); err != nil {
		fmt.Fprintln(os.Stderr, "floor:", err)
		os.Exit(1)
	}
}

func measure(n int, dir string) (err error) {
	dir, err = os.MkdirTemp(dir, "floor-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	port, err := freeport.Find(4)
	if err != nil {
		return err
	}
	at := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", port+i) }
	file := func(i int) string { return filepath.Join(dir, fmt.Sprint(i)) }
	roles := []string{
		strings.Join([]string{at(0), file(0)}, ","),
		strings.Join([]string{at(1), file(1)}, ","),
		strings.Join([]string{at(2), file(2), at(0), at(1)}, ","),
		strings.Join([]string{at(3), "", at(2)}, ","),
	}
	out := make([]strings.Builder, len(roles))
	all := make([]*exec.Cmd, len(roles))
	for i, r := range roles {
		c := exec.Command(os.Args[0], "-role", r) //nolint:gosec,noctx // this program; it ends with its connection
		c.Stdout = &out[i]
		c.Stderr = os.Stderr
		c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		if err := c.Start(); err != nil {
			return err
		}
		all[i] = c
	}
	fd, err := dial(at(len(roles) - 1))
	if err != nil {
		return err
	}
	b := make([]byte, request)
	var began time.Time
	for i := range n + 1 {
		if i == 1 { // the first one waits until all have made their files
			began = time.Now()
		}
		if err := errors.Join(whole(syscall.SYS_WRITE, fd, b), whole(syscall.SYS_READ, fd, b[:answer])); err != nil {
			return err
		}
	}
	took := time.Since(began)
	err = syscall.Close(fd)
	sum := time.Duration(0)
	for i, name := range []string{"follower", "follower", "leader", "gateway"} {
		err = errors.Join(err, all[i].Wait())
		cpu, perr := time.ParseDuration(strings.TrimSpace(out[i].String()))
		err = errors.Join(err, perr)
		sum += cpu
		fmt.Printf("%-9s %4d us of CPU per write\n", name, (cpu / time.Duration(n)).Microseconds())
	}
	fmt.Printf("%-9s %4d us, and %d us until the answer\n", "all", (sum / time.Duration(n)).Microseconds(), (took / time.Duration(n)).Microseconds())
	return err
}

// serve answers the requests of one connection and prints the CPU time that it took.
func serve(role []string) error {
	runtime.LockOSThread()
	l, err := net.Listen("tcp", role[0])
	if err != nil {
		return err
	}
	var next []int
	for _, at := range role[2:] {
		fd, err := dial(at)
		if err != nil {
			return err
		}
		next = append(next, fd)
	}
	b := vfs.Aligned(pages)
	log := -1
	if role[1] != "" {
		if log, err = syscall.Open(role[1], syscall.O_RDWR|syscall.O_CREAT|syscall.O_DIRECT, 0o600); err != nil {
			return err
		}
		for off := range int64(logSize / pages) {
			if _, err := syscall.Pwrite(log, b, off*pages); err != nil {
				return err
			}
		}
	}
	nc, err := l.Accept()
	if err != nil {
		return err
	}
	fd, err := blocking(nc)
	if err != nil {
		return err
	}
	began := used()
	for off := int64(0); whole(syscall.SYS_READ, fd, b[:request]) == nil; off = (off + pages) % logSize {
		for _, to := range next {
			err = errors.Join(err, whole(syscall.SYS_WRITE, to, b[:request]))
		}
		if log >= 0 {
			err = errors.Join(err, store(log, b, off))
		}
		for _, from := range next {
			err = errors.Join(err, whole(syscall.SYS_READ, from, b[:answer]))
		}
		if err = errors.Join(err, whole(syscall.SYS_WRITE, fd, b[:answer])); err != nil {
			return err
		}
	}
	fmt.Println(used() - began)
	return nil
}

// used is the CPU time of this process.
func used() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // can not fail
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// dial connects to another process, which may still have to begin, and returns a socket that blocks.
func dial(at string) (int, error) {
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		nc, err := net.Dial("tcp", at) //nolint:noctx // on this machine
		if err == nil {
			return blocking(nc)
		}
		if time.Now().After(end) {
			return 0, err
		}
	}
}

func blocking(nc net.Conn) (int, error) {
	f, err := nc.(*net.TCPConn).File()
	if err != nil {
		return 0, err
	}
	fd, err := syscall.Dup(int(f.Fd()))
	return fd, errors.Join(err, f.Close(), nc.Close(), syscall.SetNonblock(fd, false))
}

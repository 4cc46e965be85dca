package host

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cenkalti/backoff/v7"
	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// system is what tests replace. Files in /sys, /proc and /dev are read below Manager.root instead.
type system interface {
	// run runs a tool and returns its standard output. A status other than 0 is an *exitError.
	run(ctx context.Context, c command) (string, error)
	// files returns the directory at which a daemon's root directory is visible, or ErrMissing.
	files(ctx context.Context, d *daemon) (string, error)
	// running is files, but does not start the daemon. It returns "" if that is not running.
	running(d *daemon) string
	// discover logs in to a portal for discovery, and returns the portals of the target.
	discover(ctx context.Context, address string, s *Spec) ([]Portal, error)
	// deviceNumber returns the MAJOR:MINOR of a device file, or "".
	deviceNumber(path string) string
	// openDisk opens a device, bypassing the page cache.
	openDisk(path string, flag int) (*os.File, error)
	// openCovered opens the directory that a mount hides.
	openCovered(dir string) (*os.File, error)
	// immutable and setImmutable read and change the attribute of "chattr +i". They may return errors.ErrUnsupported.
	immutable(f *os.File) (bool, error)
	setImmutable(f *os.File, on bool) error
}

// daemon is a service of the host. Its tools run in its namespaces, so they match its version and see its files.
type daemon struct {
	name string
	// socket is the abstract socket on which systemd starts the daemon.
	socket string
	remedy string
}

var (
	iscsid = &daemon{
		"iscsid", "@ISCSIADM_ABSTRACT_NAMESPACE",
		`install open-iscsi (iscsi-initiator-utils on Red Hat), and run "systemctl enable --now iscsid"`,
	}
	multipathd = &daemon{
		"multipathd", "@/org/kernel/linux/storage/multipathd",
		`install multipath-tools (on Red Hat: device-mapper-multipath, then "mpathconf --enable"), ` +
			`and run "systemctl enable --now multipathd"`,
	}
)

// packageOf names the packages of the tools that belong to no daemon.
var packageOf = map[string]string{
	"blkid": "util-linux", "mount": "util-linux", "umount": "util-linux", "dmsetup": "dmsetup (device-mapper on Red Hat)",
	"mkfs.ext4": "e2fsprogs", "resize2fs": "e2fsprogs", "mkfs.xfs": "xfsprogs", "xfs_growfs": "xfsprogs",
}

// toolDirs are searched after $PATH.
var toolDirs = []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin", "/run/current-system/sw/bin"}

// command is a call of a tool.
type command struct {
	// in is the daemon in whose namespaces the tool runs, or nil for ours.
	in   *daemon
	args []string
	// timeout is the time after which the tool is killed.
	timeout time.Duration
	// lock, unless it is nil, lets the tool finish if the caller is canceled or killed. The tool holds the lock until
	// then.
	lock *os.File
}

// exitError is the failure of a tool. It does not have the arguments, which may be secret.
type exitError struct {
	tool   string
	status int
	// text is the standard error, or else the standard output.
	text string
}

func (e *exitError) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("%s failed with status %d: %s", e.tool, e.status, e.text), ": ")
}

// exited reports whether err is the exit of a tool with one of the statuses.
func exited(err error, statuses ...int) bool {
	var e *exitError
	return errors.As(err, &e) && slices.Contains(statuses, e.status)
}

// linux is the real system.
type linux struct {
	// pids maps a *daemon to its last known process ID.
	pids sync.Map
}

func (l *linux) run(ctx context.Context, c command) (string, error) {
	pid := 0
	if c.in != nil {
		var err error
		if pid, err = l.find(ctx, c.in); err != nil {
			return "", err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return inNamespaces(ctx, c.args[0], pid, func() (string, error) {
		if c.lock == nil {
			return execute(ctx, c)
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.timeout)
		defer cancel()
		return execute(ctx, c)
	})
}

// execute runs a tool from the current thread.
func execute(ctx context.Context, c command) (string, error) {
	tool := c.args[0]
	dirs := append(filepath.SplitList(os.Getenv("PATH")), toolDirs...)
	i := slices.IndexFunc(dirs, func(dir string) bool {
		return filepath.IsAbs(dir) && unix.Access(filepath.Join(dir, tool), unix.X_OK) == nil
	})
	switch {
	case i < 0 && packageOf[tool] == "" && c.in != nil:
		return "", errorf(ErrMissing, "%s is missing: %s", tool, c.in.remedy)
	case i < 0:
		return "", errorf(ErrMissing, "%s is missing: install %s", tool, packageOf[tool])
	}
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, filepath.Join(dirs[i], tool), c.args[1:]...)
	cmd.Env = []string{"PATH=" + strings.Join(dirs, ":"), "LC_ALL=C"}
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	cmd.Dir = "/"
	cmd.WaitDelay = time.Second
	// A process group of its own keeps Ctrl-C away from the tool.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if c.lock != nil {
		cmd.SysProcAttr.Pdeathsig = 0
		cmd.ExtraFiles = []*os.File{c.lock}
	}
	err := cmd.Run()
	var exit *exec.ExitError
	switch {
	case err == nil || errors.Is(err, exec.ErrWaitDelay):
		return stdout.String(), nil
	case ctx.Err() != nil:
		return "", fmt.Errorf("waiting for %s: %w", tool, ctx.Err())
	case errors.As(err, &exit) && exit.Exited():
		text := stderr.String()
		if text == "" {
			text = stdout.String()
		}
		text, _, _ = strings.Cut(text, "\nUsage:")
		return "", &exitError{tool, exit.ExitCode(), strings.Join(strings.Fields(text), " ")}
	}
	return "", fmt.Errorf("%s: %w", tool, err)
}

// bounded returns the result of f, or an error when ctx is done. I/O to a device without paths cannot be interrupted, so
// f may outlive the call.
func bounded[T any](ctx context.Context, what string, f func() (T, error)) (T, error) {
	type result struct {
		v   T
		err error
	}
	var none T
	if ctx.Err() == nil {
		done := make(chan result, 1)
		go func() {
			v, err := f()
			done <- result{v, err}
		}()
		select {
		case r := <-done:
			return r.v, r.err
		case <-ctx.Done():
		}
	}
	return none, fmt.Errorf("waiting for %s: %w", what, ctx.Err())
}

// inNamespaces is bounded, with f on a thread that has entered the namespaces of a process. A pid of 0 stays in ours.
func inNamespaces[T any](ctx context.Context, what string, pid int, f func() (T, error)) (T, error) {
	return bounded(ctx, what, func() (v T, err error) {
		runtime.LockOSThread() // a child gets its Pdeathsig when this thread exits
		if pid == 0 || sameFile("/proc/self/ns/mnt", procPath(pid, "ns/mnt")) && sameFile("/proc/self/ns/net", procPath(pid, "ns/net")) {
			defer runtime.UnlockOSThread()
			return f()
		}
		if unix.Gettid() == os.Getpid() { // /proc/self describes this thread, so occupy it and use another
			defer runtime.UnlockOSThread()
			return inNamespaces(context.WithoutCancel(ctx), what, pid, f)
		}
		// The thread stays locked, so it exits with the goroutine.
		if err := enter(pid); err != nil {
			return v, fmt.Errorf("entering the namespaces of process %d (a container must be privileged): %w", pid, err)
		}
		return f()
	})
}

// enter moves the current thread to the namespaces and the root directory of a process. The daemons listen in their
// network namespace, and device-mapper waits for udev on a semaphore of the IPC namespace.
func enter(pid int) error {
	var fds []int
	for _, name := range []string{"root", "ns/ipc", "ns/net", "ns/mnt"} {
		fd, err := unix.Open(procPath(pid, name), unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd) //nolint:errcheck // read-only
		fds = append(fds, fd)
	}
	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return err
	}
	for _, fd := range fds[1:] {
		if err := unix.Setns(fd, 0); err != nil {
			return err
		}
	}
	if err := unix.Fchdir(fds[0]); err != nil {
		return err
	}
	return unix.Chroot(".")
}

func procPath(pid int, name string) string { return fmt.Sprintf("/proc/%d/%s", pid, name) }

func sameFile(a, b string) bool {
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	return errX == nil && errY == nil && os.SameFile(x, y)
}

// processes returns the IDs of the processes with a name, below a /proc directory.
func processes(proc, name string) (pids []int) {
	for _, entry := range listDir(proc) {
		if pid, err := strconv.Atoi(entry); err == nil && readText(proc, entry, "comm") == name {
			pids = append(pids, pid)
		}
	}
	return pids
}

// is reports whether a process is the daemon. Any container can give a process that name, and we are about to run its
// programs as root. So the process must already have CAP_SYS_ADMIN in our user namespace.
func (d *daemon) is(pid int) bool {
	_, rest, _ := strings.Cut(readText(procPath(pid, "status")), "\nCapEff:\t")
	caps, err := strconv.ParseUint(rest[:min(16, len(rest))], 16, 64)
	_, gone := os.Stat(procPath(pid, "ns/mnt")) // a zombie has none
	return readText(procPath(pid, "comm")) == d.name && err == nil && caps&(1<<unix.CAP_SYS_ADMIN) != 0 && gone == nil &&
		sameFile("/proc/self/ns/user", procPath(pid, "ns/user"))
}

// search returns the process ID of a daemon, or 0.
func (l *linux) search(d *daemon) int {
	if known, ok := l.pids.Load(d); ok && d.is(known.(int)) {
		return known.(int)
	}
	// "multipathd COMMAND" is a client with the same name. The daemon is older than its clients.
	pid := oldest(slices.DeleteFunc(processes("/proc", d.name), func(pid int) bool { return !d.is(pid) }))
	if pid != 0 {
		l.pids.Store(d, pid)
	}
	return pid
}

// find returns the process ID of a daemon. If systemd listens on the daemon's socket, it lets systemd start it.
func (l *linux) find(ctx context.Context, d *daemon) (pid int, err error) {
	search := func() bool {
		pid = l.search(d)
		return pid != 0
	}
	if !search() {
		conn, err := inNamespaces(ctx, d.name, 1, func() (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "unix", d.socket) })
		if err == nil {
			_ = conn.Close() // nothing was sent
			err = await(ctx, startTimeout, d.name, search)
		}
		if ctx.Err() != nil {
			return 0, fmt.Errorf("waiting for %s: %w", d.name, ctx.Err())
		}
		if err != nil {
			return 0, errorf(ErrMissing, "%s is not running: %s. A container also needs the host's PID namespace (hostPID)", d.name, d.remedy)
		}
	}
	return pid, nil
}

// oldest returns the process that started first, or 0.
func oldest(pids []int) (first int) {
	const startField = 19 // counted from the field after the name, in proc_pid_stat(5)
	var earliest uint64
	for _, pid := range pids {
		stat := readText(procPath(pid, "stat"))
		fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
		if len(fields) <= startField {
			continue
		}
		if start, err := strconv.ParseUint(fields[startField], 10, 64); err == nil && (first == 0 || start < earliest) {
			first, earliest = pid, start
		}
	}
	return first
}

func (l *linux) files(ctx context.Context, d *daemon) (string, error) {
	pid, err := l.find(ctx, d)
	return procPath(pid, "root"), err
}

func (l *linux) running(d *daemon) string {
	if pid := l.search(d); pid != 0 {
		return procPath(pid, "root")
	}
	return ""
}

func (l *linux) deviceNumber(path string) string {
	var st unix.Stat_t
	if unix.Stat(path, &st) != nil || st.Mode&unix.S_IFMT != unix.S_IFBLK {
		return ""
	}
	return fmt.Sprintf("%d:%d", unix.Major(st.Rdev), unix.Minor(st.Rdev))
}

func (l *linux) openDisk(path string, flag int) (*os.File, error) {
	return os.OpenFile(path, flag|unix.O_DIRECT, 0)
}

// await polls until done reports true. It fails when ctx is done, or if a poll that began after the timeout is in vain.
func await(ctx context.Context, timeout time.Duration, what string, done func() bool) error {
	end := time.Now().Add(timeout)
	pauses := backoff.ExponentialBackOff{InitialInterval: 20 * time.Millisecond, MaxInterval: pollMax, Multiplier: 2}
	for {
		began := time.Now()
		if done() {
			return nil
		}
		err := context.DeadlineExceeded
		if began.Before(end) {
			err = wait.Sleep(ctx, max(pauses.NextBackOff(), min(time.Since(began), time.Second))) // a poll that runs a tool must not occupy a CPU
		}
		if err != nil {
			return fmt.Errorf("waiting for %s: %w", what, err)
		}
	}
}

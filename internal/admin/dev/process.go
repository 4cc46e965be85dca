package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// daemonProcess returns the command and the log file of a daemon whose configuration is in dir. The caller closes the
// log after starting the command.
func daemonProcess(binary, dir, roleName string, number int) (*exec.Cmd, *os.File, error) {
	name := fmt.Sprintf("%s-%d", roleName, number)
	out, err := os.OpenFile(filepath.Join(dir, "log", name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, nil, err
	}
	cmd := daemon.ChildCommand(binary, os.Environ(), roleName, "--config", filepath.Join(dir, "conf", name+".yaml"))
	cmd.Stdout, cmd.Stderr = out, out
	var roles []string
	for _, d := range daemonsOf(dir) {
		role, _, _ := strings.Cut(d, "-")
		roles = append(roles, role)
	}
	daemon.ShareCPUs(cmd, roleName, roles)
	return cmd, out, nil
}

func daemonsOf(dir string) []string {
	files, _ := filepath.Glob(filepath.Join(dir, "conf", "*-*.yaml"))
	for i, f := range files {
		files[i] = strings.TrimSuffix(filepath.Base(f), ".yaml")
	}
	if len(files) == 0 {
		return []string{"none (was it created with ashlar dev?)"}
	}
	return files
}

// launch starts the instance's process and writes its PID file, unless it is already running. Starts are serialized: a
// second process would overwrite the PID file of the first, which no command could then stop.
func (i *instance) launch(cmd *exec.Cmd, dir string) error {
	turn, err := os.Open(filepath.Dir(i.pidFile(dir)))
	if err != nil {
		return err
	}
	defer turn.Close() //nolint:errcheck // releases the lock
	if err := syscall.Flock(int(turn.Fd()), syscall.LOCK_EX); err != nil {
		return fmt.Errorf("start %s: %w", i.name(), err)
	}
	if pid, alive := i.running(dir); alive {
		return fmt.Errorf("%s is already running as process %d", i.name(), pid)
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", i.name(), err)
	}
	if err := os.WriteFile(i.pidFile(dir), []byte(strconv.Itoa(cmd.Process.Pid)+"\n"), 0o600); err != nil {
		_ = cmd.Process.Kill() // no later command could find it without a PID file
		_ = cmd.Wait()
		return err
	}
	// A process's arguments appear in /proc shortly after it starts.
	for until := time.Now().Add(time.Second); time.Now().Before(until); time.Sleep(time.Millisecond) {
		if _, alive := i.running(dir); alive {
			break
		}
	}
	return nil
}

// stop stops the instance's process, if it is running. It kills the process after stopTimeout or when hurry is closed.
func (i *instance) stop(dir string, hurry <-chan struct{}) error {
	pid, alive := i.running(dir)
	if !alive {
		return nil
	}
	p, _ := os.FindProcess(pid) // never fails on Linux
	if err := daemon.Terminate(p); err != nil {
		return fmt.Errorf("stop %s: %w", i.name(), err)
	}
	late := time.After(stopTimeout)
	for {
		if _, alive = i.running(dir); !alive {
			return os.Remove(i.pidFile(dir))
		}
		select {
		case <-hurry:
			return syscall.Kill(pid, syscall.SIGKILL)
		case <-late:
			_ = syscall.Kill(pid, syscall.SIGKILL)
			return fmt.Errorf("%s did not stop within %v and was killed", i.name(), stopTimeout)
		case <-time.After(pollEvery / 5):
		}
	}
}

// alive returns the daemons of a directory that are running as separate processes.
func alive(dir string) []*instance {
	files, _ := filepath.Glob(filepath.Join(dir, "run", "*-*.pid"))
	var out []*instance
	for _, f := range files {
		inst, err := instanceNamed(strings.TrimSuffix(filepath.Base(f), ".pid"))
		if err != nil {
			continue
		}
		if _, runs := inst.running(dir); runs {
			out = append(out, inst)
		}
	}
	return out
}

// instanceNamed returns the instance with a name such as "chunkserver-1", without its configuration.
func instanceNamed(name string) (*instance, error) {
	roleName, number, _ := strings.Cut(name, "-")
	n, err := strconv.Atoi(number)
	return &instance{role: daemon.Role{Name: roleName}, number: n}, err
}

// awaitGone waits for the daemons of an earlier run, whose parent was killed, to exit. Its error names those that
// remain.
func awaitGone(ctx context.Context, dir string, stderr io.Writer) error {
	began := time.Now()
	reported := false
	for {
		left := alive(dir)
		if len(left) == 0 {
			return nil
		}
		waited := time.Since(began)
		if waited > stopTimeout {
			return errors.New(leftoverMessage(dir, left))
		}
		if waited > reportAfter && !reported {
			reported = true
			fmt.Fprintf(stderr, "ashlar dev: waiting: %s\n", leftoverMessage(dir, left))
		}
		if err := wait.Sleep(ctx, pollEvery); err != nil {
			return err
		}
	}
}

// leftoverMessage returns a message that lists the daemons and the command that kills them. Killing them loses no data.
func leftoverMessage(dir string, left []*instance) string {
	var names, pids []string
	for _, inst := range left {
		pid, _ := inst.running(dir)
		names, pids = append(names, inst.name()), append(pids, strconv.Itoa(pid))
	}
	return fmt.Sprintf("daemons from an earlier run in %s are still running (%s): stop them with kill -9 %s", dir, strings.Join(names, ", "), strings.Join(pids, " "))
}

// running returns the instance's PID and reports whether the process is alive.
func (i *instance) running(dir string) (pid int, alive bool) {
	text, err := os.ReadFile(i.pidFile(dir))
	if err != nil {
		return 0, false
	}
	pid, err = strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || pid <= 0 {
		return 0, false
	}
	// The PID may have been reused by another program.
	line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil || !strings.Contains(string(line), i.configFile(dir)) {
		return pid, false
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return pid, false
	}
	_, after, _ := strings.Cut(string(stat), ") ")
	return pid, !strings.HasPrefix(after, "Z")
}

package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/systemd"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

const (
	// logFile receives the output of a service that systemd does not run.
	logFile = "/var/log/ashlar/machine.log"
	// pollEvery is the interval at which a condition is checked again.
	pollEvery = 100 * time.Millisecond
	// usualWait is how long a wait lasts before its reason is shown. Until then, the reasons are those of a normal start.
	usualWait = 15 * time.Second
)

// Owner is the user and the group that the service runs as.
type Owner struct{ UID, GID int }

// Service controls "ashlar machine run": through systemd if that has the unit, and otherwise as a detached process.
type Service struct {
	Systemd bool
	// Owner must own the directories that the service writes to.
	Owner Owner
}

// FindService returns the service of this machine.
func FindService(ctx context.Context) (*Service, error) {
	if !systemd.HasUnit(ctx) {
		owner := Owner{os.Geteuid(), os.Getegid()}
		run := syscall.Stat_t{}
		if syscall.Stat(filepath.Join(machine.DefaultDir, "run"), &run) == nil { // "machine run" switches to its owner
			owner = Owner{int(run.Uid), int(run.Gid)}
		}
		return &Service{Owner: owner}, ctx.Err() // an interrupted query is no answer
	}
	name, err := systemd.Systemctl(ctx, "show", "--value", "--property", "User", systemd.Unit)
	if err != nil || name == "" {
		return &Service{Systemd: true}, err
	}
	u, err := user.Lookup(name)
	if err != nil {
		return nil, fmt.Errorf("%s runs as the user %s, who does not exist: install the package again, or run useradd --system --user-group %[2]s",
			systemd.Unit, name)
	}
	uid, _ := strconv.Atoi(u.Uid) // both are numbers on Linux
	gid, _ := strconv.Atoi(u.Gid)
	return &Service{Systemd: true, Owner: Owner{uid, gid}}, nil
}

// Log says where the service's log is.
func (s *Service) Log() string {
	if s.Systemd {
		return "journalctl -u ashlar"
	}
	return logFile
}

// StartCommand returns the command with which an administrator starts the service.
func (s *Service) StartCommand() string {
	if s.Systemd {
		return "systemctl start ashlar"
	}
	return "setsid -f ashlar machine run >>" + logFile + " 2>&1"
}

// Start starts the service unless it is running. With systemd, it also starts at each boot from now on.
func (s *Service) Start(ctx context.Context, cfg *machine.Config) error {
	if s.Systemd {
		if _, err := systemd.Systemctl(ctx, "enable", "--now", systemd.Unit); err != nil {
			return fmt.Errorf("%w: see %s", err, s.Log())
		}
		return atomicfile.SyncDir("/etc/systemd/system/multi-user.target.wants")
	}
	if running(cfg) {
		return nil
	}
	exited, err := startDetached()
	if err != nil {
		return fmt.Errorf("cannot start ashlar machine run: %w", err)
	}
	for !running(cfg) {
		select {
		case <-ctx.Done():
			return fmt.Errorf("ashlar machine run has not started: see %s", logFile)
		case err := <-exited:
			if !dirLocked(cfg) { // an interrupted setup may have started another one just before
				return fmt.Errorf("ashlar machine run has exited (%v): see %s", err, logFile) //nolint:errorlint // err may be nil
			}
		case <-time.After(pollEvery):
		}
	}
	return nil
}

// startDetached starts the service in a session of its own. It gets no ASHLAR_ variables, which it would not have after
// a reboot either.
func startDetached() (exited <-chan error, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Dir(logFile), 0o750); err != nil {
		return nil, err
	}
	log, err := os.OpenFile(logFile, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640)
	if err != nil {
		return nil, err
	}
	defer log.Close()                           //nolint:errcheck // only the child writes
	cmd := exec.Command(self, "machine", "run") //nolint:noctx // it outlives this command
	cmd.Dir = "/"
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "ASHLAR_") })
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	done := make(chan error, 1)
	go func() { done <- cmd.Wait() }() // it usually ends with this process
	return done, nil
}

// Stop stops the service and its daemons, and waits for them.
func (s *Service) Stop(ctx context.Context, cfg *machine.Config) error {
	if s.Systemd {
		if _, err := systemd.Systemctl(ctx, "stop", systemd.Unit); err != nil {
			return err
		}
	}
	signalled := false
	return await(ctx, func() error {
		state, err := machine.Status(cfg)
		if err != nil || !state.Running && !dirLocked(cfg) {
			return err
		}
		if !signalled && state.PID > 0 { // a second signal would kill it
			signalled = syscall.Kill(state.PID, syscall.SIGTERM) == nil
		}
		return fmt.Errorf("ashlar machine run has not stopped: see %s", s.Log())
	})
}

// dirLocked reports whether a supervisor holds its lock. It does so for longer than it reports its state: also while it
// starts and exits. One that is just taking the lock may fail because of this test.
func dirLocked(cfg *machine.Config) bool {
	dir, err := os.Open(cfg.Dir)
	if err != nil {
		return false
	}
	defer dir.Close() //nolint:errcheck // only read from
	return errors.Is(syscall.Flock(int(dir.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

func running(cfg *machine.Config) bool {
	state, err := machine.Status(cfg)
	return err == nil && state.Running
}

// errRemoved is the error for a machine that is set up, but no longer in its cluster.
var errRemoved = errors.New(`this machine was removed from its cluster: to add it again, run "ashlar machine token" on another machine ` +
	`and the command that it prints here; to leave the cluster for good, run "ashlar setup --reset"`)

// AwaitDaemons waits until the service has applied cfg and all its daemons are ready, or until ctx is done. The error
// names a daemon that is not ready, and the reason.
func AwaitDaemons(ctx context.Context, cfg *machine.Config) error {
	return awaitState(ctx, cfg, (*machine.State).Ready)
}

// awaitState waits until the service has applied cfg and check accepts its state.
func awaitState(ctx context.Context, cfg *machine.Config, check func(*machine.State) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return await(ctx, func() error {
		state, err := machine.Status(cfg)
		switch {
		case err != nil:
			return err
		case !state.Running:
			return errors.New("the service is not running")
		case state.Removed:
			cancel()
			return errRemoved
		case state.Applied != cfg.Version() && state.ConfigError != "":
			return errors.New(state.ConfigError)
		case state.Applied != cfg.Version():
			return errors.New("the service has not applied " + machine.DefaultFile + " yet")
		}
		return check(state)
	})
}

// await calls try until it succeeds. When ctx is done, it returns the last error that ctx has not caused.
func await(ctx context.Context, try func() error) error {
	var last error
	var shown atomic.Value
	began := time.Now()
	shown.Store("")
	defer awaited.On(ctx, func(context.Context) string { return shown.Load().(string) })()
	for {
		err := try()
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil || errors.Is(err, errRemoved) {
			last = err
		}
		if time.Since(began) > usualWait {
			shown.Store("a problem to clear: " + last.Error())
		}
		if wait.Sleep(ctx, pollEvery) != nil {
			return last
		}
	}
}

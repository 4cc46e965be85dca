package dev

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// startCommand returns "ashlar dev start".
func startCommand(dir *string) *cobra.Command {
	return &cobra.Command{
		Use:   "start ROLE-N",
		Short: "Restart a daemon of a cluster that runs with --separate",
		Args:  cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			abs, err := filepath.Abs(*dir)
			if err != nil {
				return err
			}
			if len(args) == 0 {
				return fmt.Errorf("specify the daemon to start: %s has %s", abs, strings.Join(daemonsOf(abs), ", "))
			}
			pid, err := startDaemon(cmd.Context(), abs, args[0])
			if err == nil {
				fmt.Fprintf(cmd.OutOrStdout(), "%s is running as process %d\n", args[0], pid)
			}
			return err
		},
	}
}

const (
	// startMax is how long "ashlar dev start" waits for a daemon. A daemon that takes longer to load its data is
	// considered running.
	startMax = 10 * time.Second
	// startSettle is how long a daemon that responds but is not ready is watched for an early exit, for example because
	// its address is in use.
	startSettle = time.Second
)

// startDaemon starts one daemon, detached from this process, and waits until it is running.
func startDaemon(ctx context.Context, dir, name string) (pid int, err error) {
	inst, err := instanceNamed(name)
	if err != nil || !exists(inst.configFile(dir)) {
		return 0, fmt.Errorf("%s has no daemon %q; it has %s", dir, name, strings.Join(daemonsOf(dir), ", "))
	}
	if pid, alive := inst.running(dir); alive {
		return 0, fmt.Errorf("%s is already running as process %d", name, pid)
	}
	if runsInOne(dir) {
		return 0, fmt.Errorf("the daemons of %s run in one process: stop it, and start ashlar dev with --separate", dir)
	}
	if err := inst.load(dir); err != nil {
		return 0, fmt.Errorf("cannot start %s: %w", name, err)
	}
	binary, err := os.Executable()
	if err != nil {
		return 0, err
	}
	cmd, out, err := daemonProcess(binary, dir, inst.role.Name, inst.number)
	if err != nil {
		return 0, err
	}
	defer out.Close() //nolint:errcheck // the child has its own descriptor
	logged, err := out.Seek(0, io.SeekEnd)
	if err != nil {
		return 0, err
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := inst.launch(cmd, dir); err != nil {
		return 0, err
	}
	return cmd.Process.Pid, inst.awaitStart(ctx, dir, cmd.Process.Pid, logged)
}

// load reads the configuration of an instance.
func (i *instance) load(dir string) (err error) {
	at := slices.IndexFunc(daemon.Roles, func(r daemon.Role) bool { return r.Name == i.role.Name })
	if at < 0 {
		return fmt.Errorf("unknown daemon %q", i.role.Name)
	}
	i.role = daemon.Roles[at]
	i.cfg, err = i.role.Load(i.configFile(dir), nil)
	return err
}

// awaitStart waits until the instance, which this process started as pid, is running. If it exits, the error includes
// the reason from its log, starting at offset logged.
func (i *instance) awaitStart(ctx context.Context, dir string, pid int, logged int64) error {
	var answered time.Time
	if i.cfg.Base().AdminListen == "" { // there is no endpoint to probe
		answered = time.Now()
	}
	for deadline := time.Now().Add(startMax); time.Now().Before(deadline); {
		if ended, err := syscall.Wait4(pid, nil, syscall.WNOHANG, nil); err == nil && ended == pid {
			return fmt.Errorf("%s exited: %s (see %s)", i.name(), lastLine(i.logFile(dir), logged), i.logFile(dir))
		}
		answers, why := i.ready(ctx)
		switch {
		case answers && why == nil:
			return nil
		case answers && answered.IsZero():
			answered = time.Now()
		case !answered.IsZero() && time.Since(answered) > startSettle:
			return nil
		}
		if err := wait.Sleep(ctx, pollEvery); err != nil {
			return err
		}
	}
	return nil
}

// lastLine returns the last line of a file after an offset.
func lastLine(file string, offset int64) string {
	f, err := os.Open(file)
	if err != nil {
		return err.Error()
	}
	defer f.Close() //nolint:errcheck // only read from
	text, err := io.ReadAll(io.NewSectionReader(f, offset, 1<<20))
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	return strings.TrimPrefix(lines[len(lines)-1], "ashlar: ")
}

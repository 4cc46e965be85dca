package diskagent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
	"github.com/ashlar-storage/ashlar/internal/machine/systemd"
)

const (
	// lockFile is locked by the machine's only agent. One that is ending gets lockWait.
	lockFile = "/run/ashlar-disks.lock"
	lockWait = 5 * time.Second
	// passEvery is the pause between two passes.
	passEvery = time.Second
)

// Command returns "ashlar machine disk-agent".
func Command() *cobra.Command {
	var child bool
	cmd := &cobra.Command{
		Use:    machine.AgentCommand,
		Short:  "Mount this machine's disks and report their health, as the service ashlar-disks does",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			log, err := daemon.NewLogger(cmd.ErrOrStderr(), "info")
			if err != nil {
				return err
			}
			return run(cmd.Context(), child, log.With(zap.String("daemon", machine.AgentCommand)))
		},
	}
	cmd.Flags().BoolVar(&child, machine.AgentChildFlag, false, "end with the parent process, and close stdout when the disks are mounted")
	return cmd
}

func run(ctx context.Context, child bool, log *zap.Logger) error {
	if os.Geteuid() != 0 {
		return errors.New("the disk agent mounts disks: run it as root")
	}
	supervisor := newParent()
	unlock, err := setup.LockFile(ctx, lockFile, lockWait)
	if errors.Is(err, setup.ErrLocked) && child {
		return nil
	} else if errors.Is(err, setup.ErrLocked) {
		return errors.New("another disk agent is running on this machine")
	} else if err != nil {
		return err
	}
	defer unlock()

	a := newAgent(log)
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() { a.link.run(ctx) })
	wg.Go(func() { a.health.run(ctx) })

	a.pass(ctx, true)
	if child {
		err = unix.Dup3(unix.Stderr, unix.Stdout, 0)
	} else {
		err = systemd.Notify("READY=1")
	}
	if err != nil {
		log.Warn("cannot signal that the disks are mounted", zap.Error(err))
	}
	for wait.Sleep(ctx, passEvery) == nil {
		if child && supervisor.isGone() {
			break
		}
		if child && supervisor.wasUpgraded() {
			return fmt.Errorf("cannot switch to the new binary: %w", unix.Exec(supervisor.binary, os.Args, os.Environ()))
		}
		a.pass(ctx, false)
	}
	return nil
}

// parent is the supervisor that has started the agent.
type parent struct {
	pid int
	// binary is the path from which the agent was started.
	binary string
}

func newParent() parent {
	binary, _ := os.Executable() // without it, the agent keeps its binary
	return parent{pid: os.Getppid(), binary: binary}
}

func (p parent) isGone() bool { return os.Getppid() != p.pid }

// wasUpgraded reports whether the supervisor runs the installed binary, and the agent another one.
func (p parent) wasUpgraded() bool {
	installed, err1 := os.Stat(p.binary)
	theirs, err2 := os.Stat(fmt.Sprintf("/proc/%d/exe", p.pid))
	own, err3 := os.Stat("/proc/self/exe")
	return errors.Join(err1, err2, err3) == nil && os.SameFile(installed, theirs) && !os.SameFile(installed, own)
}

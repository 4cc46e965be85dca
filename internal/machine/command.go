package machine

import (
	"context"
	"crypto/rand"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/internal/machine/systemd"
)

// Command returns "ashlar machine run".
func Command() *cobra.Command {
	var file string
	var check, checkState bool
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Run all daemons of this machine, as the service does",
		Long: `Run all daemons of this machine, as the service does.

The daemons are configured by the file that "ashlar setup" writes. A change of
the file takes effect within a second, and restarts only the daemons that it
concerns. An invalid file is reported and ignored.

A daemon that exits is restarted within 10 seconds, or immediately after SIGHUP.
SIGTERM stops the gateway first and etcd last. The logs of all daemons go to
stderr. Started as root, it starts the disk agent, which mounts the machine's
disks, and switches to the user who has run the daemons before.

A new binary at the same path changes nothing until "ashlar cluster upgrade start"
or "ashlar machine upgrade". After "ashlar cluster shutdown" it exits with status 0.`,
		Example: "  ashlar machine run\n  ashlar machine run --check-config --config machine.yaml.new",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if checkState {
				return checkExec(cmd.InOrStdin(), cmd.OutOrStdout())
			}
			if check {
				return checkConfig(file, cmd.OutOrStdout())
			}
			path, err := filepath.Abs(file)
			if err != nil {
				return err
			}
			return run(cmd.Context(), path, stopMax, cmd.ErrOrStderr())
		},
	}
	cmd.Flags().StringVar(&file, "config", DefaultFile, "configuration `FILE` (YAML)")
	cmd.Flags().BoolVar(&check, "check-config", false, "check the configuration, print it with its defaults, and exit")
	cmd.Flags().BoolVar(&checkState, checkFlag, false, "check the state of a running supervisor on stdin, and print what this binary supports")
	_ = cmd.Flags().MarkHidden(checkFlag) // the flag exists
	return cmd
}

func checkConfig(file string, out io.Writer) error {
	text, err := readFile(file)
	if err != nil {
		return err
	}
	c, err := parse(file, text, true)
	if err != nil {
		return err
	}
	if text, err = encode(c); err != nil {
		return err
	}
	_, err = out.Write(text)
	return err
}

// run supervises the daemons of a file until ctx is done.
func run(ctx context.Context, file string, stopMax time.Duration, stderr io.Writer) error {
	runtime.LockOSThread() // for good: the children die with this thread
	saved, c, err := inheritedState()
	if err != nil {
		return err
	}
	sv := service{source: &source{file: file}, stopMax: stopMax}
	var tails map[string]savedTail
	if saved != nil {
		sv.source.text = saved.Config
		sv.installed = &installation{path: saved.Installed}
		sv.runID = saved.Run
		tails = saved.Logs
	} else {
		if c, err = sv.source.first(); err != nil {
			return err
		}
		startAgent(file, stderr)
		if err := becomeOwner(c); err != nil {
			return err
		}
		sv.installed = &installation{path: startPath()}
		sv.runID = rand.Text()
	}
	hangup, broken := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP)
	signal.Notify(broken, syscall.SIGPIPE) // the daemons keep running if the reader of the log exits
	sv.logs = newLogs(newLogQueue(stderr), tails)
	defer sv.logs.queue.flush(flushMax)
	log, err := daemon.NewLogger(sv.logs.of(SupervisorName), "info")
	if err != nil {
		return err
	}
	log = log.With(zap.String("daemon", SupervisorName))
	sv.log, sv.notify = log, func(state string) {
		if err := systemd.Notify(state); err != nil {
			log.Warn("cannot notify systemd", zap.Error(err))
		}
	}
	for c != nil && ctx.Err() == nil {
		s := &supervisor{service: sv}
		if err := s.run(ctx, c, saved, hangup); err != nil {
			return err
		}
		c = s.successor
		saved = nil
	}
	log.Info("stopped")
	return nil
}

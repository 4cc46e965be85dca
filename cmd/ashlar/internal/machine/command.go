package machine

import (
	"context"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/daemon"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/systemd"
)

// Command returns "ashlar machine run".
func Command() *cobra.Command {
	var file string
	var check bool
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Run all daemons of this machine, as the service does",
		Long: `Run all daemons of this machine, as the service does.

The daemons are configured by the file that "ashlar setup" writes. A change of
the file takes effect within a second, and restarts only the daemons that it
concerns. An invalid file is reported and ignored.

A daemon that exits is restarted within 10 seconds, or immediately after SIGHUP.
SIGTERM stops the gateway first and etcd last. The logs of all daemons go to
stderr. Started as root, it switches to the user who has run the daemons before.`,
		Example: "  ashlar machine run\n  ashlar machine run --check-config --config machine.yaml.new",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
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
	from := &source{file: file}
	c, err := from.first()
	if err != nil {
		return err
	}
	if err := becomeOwner(c); err != nil {
		return err
	}
	hangup, broken := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP)
	signal.Notify(broken, syscall.SIGPIPE) // the daemons keep running if the reader of the log exits
	queue := newLogQueue(stderr)
	defer queue.flush()
	log, err := daemon.NewLogger(queue, "info")
	if err != nil {
		return err
	}
	log = log.With(zap.String("daemon", "supervisor"))
	notify := func(state string) {
		if err := systemd.Notify(state); err != nil {
			log.Warn("cannot notify systemd", zap.Error(err))
		}
	}
	for c != nil && ctx.Err() == nil {
		s := &supervisor{source: from, log: log, output: queue, notify: notify, stopMax: stopMax}
		if err := s.run(ctx, c, hangup); err != nil {
			return err
		}
		c = s.successor
	}
	log.Info("stopped")
	return nil
}

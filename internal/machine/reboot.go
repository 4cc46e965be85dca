package machine

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/machine/systemd"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

const (
	// rebootWaitMax bounds the wait before a reboot. systemd forces a reboot that has taken 30 minutes.
	rebootWaitMax = 10 * time.Minute
	// rebootCheckMax bounds one check, and rebootCheckEvery is the pause between two.
	rebootCheckMax, rebootCheckEvery = 4 * time.Second, time.Second
	// rebootUnsureMax is how long a wait continues without news of its catch-up. It allows for a failover of the metaserver.
	rebootUnsureMax = 20 * time.Second
	// rebootNoteEvery is the interval between the notes during a wait.
	rebootNoteEvery = 15 * time.Second
)

// BeforeStopCommand returns the ExecStop of the service. The daemons and the network run until it exits.
func BeforeStopCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "before-stop",
		Short:  "Delay a reboot while other replicas catch up, as the service does",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE:   func(cmd *cobra.Command, _ []string) error { return beforeStop(cmd.Context(), cmd.ErrOrStderr()) },
	}
}

func beforeStop(ctx context.Context, journal io.Writer) error {
	asking, cancel := context.WithTimeout(ctx, rebootCheckMax)
	defer cancel()
	if rebooting, err := systemd.Rebooting(asking); !rebooting {
		return err
	}
	c, err := Load(DefaultFile)
	if err != nil || len(c.Disks) == 0 {
		return err
	}
	client, err := metaclient.Dial(c.Metaservers(), metaclient.Options{Identity: c.OpenIdentity(), Stored: true})
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // no data can be lost

	// If systemd does not get these messages, it ends the wait after TimeoutStopSec, and stops the daemons as usual.
	_ = systemd.Notify(fmt.Sprint("EXTEND_TIMEOUT_USEC=", (rebootWaitMax + rebootUnsureMax).Microseconds()))
	AwaitCatchUp(ctx, client.Trust(), func(text string) {
		_, _ = fmt.Fprintln(journal, text)
		_ = systemd.Notify("STATUS=" + text)
	})
	return nil
}

// AwaitCatchUp returns when the caller's machine may reboot: no catch-up keeps it from stopping, or rebootWaitMax has passed.
// A wait begins only if the metaserver names a catch-up. note gets what it waits for, and why it ends.
func AwaitCatchUp(ctx context.Context, cluster metav1.TrustClient, note func(string)) {
	ctx, cancel := context.WithTimeout(ctx, rebootWaitMax)
	defer cancel()
	var seen, noted time.Time
	for {
		call, cancel := context.WithTimeout(ctx, rebootCheckMax)
		reply, err := cluster.CheckReboot(call, &metav1.CheckRebootRequest{})
		cancel()
		switch {
		case ctx.Err() != nil:
			note("The reboot continues, although the catch-up has not ended. I/O may wait until this machine is back.")
			return
		case reply.GetCatchUp() != "":
			seen = time.Now()
			if time.Since(noted) >= rebootNoteEvery {
				noted = seen
				note(waitNote(ctx, reply))
			}
		case (err != nil || reply.GetUnsure()) && time.Since(seen) < rebootUnsureMax:
		case err != nil:
			note("The reboot continues, because no metaserver says whether replicas are catching up: " + status.Convert(err).Message())
			return
		default:
			note("The reboot continues, because no catch-up needs this machine.")
			return
		}
		_ = wait.Sleep(ctx, rebootCheckEvery) // the next round notices the end of ctx
	}
}

// waitNote says what a reboot waits for, at most until the deadline of ctx.
func waitNote(ctx context.Context, r *metav1.CheckRebootReply) string {
	deadline, _ := ctx.Deadline()
	limit := "at most " + format.TimeLeft(uint64(max(time.Until(deadline).Seconds(), 1)))
	if r.GetSecondsLeft() > 0 {
		limit = "about " + format.TimeLeft(r.GetSecondsLeft()) + ", " + limit
	}
	return fmt.Sprintf("The reboot waits for a catch-up (%s). %s", limit, r.GetCatchUp())
}

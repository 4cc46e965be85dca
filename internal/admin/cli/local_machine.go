package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// machineUpgradeOut is the result of "machine upgrade" in JSON.
type machineUpgradeOut struct {
	Version string `json:"version"`
	// HandedOver is false if the gateway was restarted, or needed no upgrade.
	HandedOver      bool   `json:"handed_over"`
	PauseMs         uint32 `json:"pause_ms"`
	DroppedSessions uint32 `json:"dropped_sessions"`
}

func machineUpgrade() *cobra.Command {
	var file string
	var restartGateway bool
	c := newLocalCommand("upgrade", "Switch this machine to its installed package, without a metaserver", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		cfg, err := machine.Load(file)
		if errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s does not exist: restart daemons that were started by hand one at a time, and send SIGHUP to the gateway", file)
		} else if err != nil {
			return err
		}
		st, err := machine.Upgrade(ctx, cfg, &metav1.UpgradeOrder{Version: daemon.Version}, restartGateway, func(step string) { inv.Err.Note("%s", step) })
		switch {
		case ctx.Err() != nil:
			return errors.New("interrupted, but the service continues the upgrade: run the command again to wait for it")
		case err != nil:
			return err
		case st.GetState() != apistate.OrderDone:
			return fmt.Errorf("the upgrade has failed while %s: %s", st.GetStep(), st.GetError())
		}
		o := machineUpgradeOut{daemon.Version, st.GetHandedOver(), st.GetPauseMs(), st.GetDroppedSessions()}
		return inv.Print(o, func(w io.Writer) {
			fmt.Fprintf(w, "Machine %s runs version %s.\n", cfg.Name, o.Version)
			if o.HandedOver {
				fmt.Fprintf(w, "The gateway was handed over in %d ms; sessions dropped: %d.\n", o.PauseMs, o.DroppedSessions)
			}
		})
	})
	c.Long = c.Short + `.

Use "ashlar cluster upgrade start" if you can. This command is for a cluster that
cannot give the order, for example because no metaserver of the new version starts.
Run it as root, after you have installed the package to upgrade or go back to.

It restarts the daemons one at a time and hands the gateway over, so hosts stay
connected. It does not check that the other machines can do without this one: run
it on one machine at a time, and wait until the replicas have caught up.`
	c.Example = "  ashlar machine upgrade\n  ashlar machine upgrade --restart-gateway"
	c.Flags().StringVar(&file, "config", machine.DefaultFile, "configuration `FILE` of the running service")
	c.Flags().BoolVar(&restartGateway, "restart-gateway", false, "restart the gateway instead of handing it over, which disconnects its hosts")
	markLongRunning(c)
	_ = c.Flags().MarkHidden("timeout") // the service limits each step
	return c
}

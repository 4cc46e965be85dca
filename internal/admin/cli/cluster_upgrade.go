package cli

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// upgradeOut is the progress of an upgrade, in JSON.
type upgradeOut struct {
	// Level is the cluster's feature level, and NewestLevel the highest that the active metaserver supports.
	Level       uint32             `json:"level"`
	NewestLevel uint32             `json:"newest_level" from:"Newest"`
	Finished    bool               `json:"finished" from:"-"`
	Next        string             `json:"next"`
	Obstacles   []string           `json:"obstacles"`
	Daemons     []upgradeDaemonOut `json:"daemons"`
	// Progress is the current or last rolling upgrade.
	Progress *upgradeProgressOut `json:"progress,omitempty"`
}

type upgradeDaemonOut struct {
	Kind    string `json:"kind"`
	Name    string `json:"name"`
	Address string `json:"address"`
	Version string `json:"version"`
	// Level is 0 until the daemon has reported it.
	Level uint32 `json:"level"`
	Up    bool   `json:"up"`
}

var newUpgradeOut = converter[*metav1.UpgradeStatusReply, upgradeOut]()

func (o *upgradeOut) derive(from proto.Message) {
	r := from.(*metav1.UpgradeStatusReply)
	o.Finished = r.GetLevel() >= r.GetNewest()
}

func (o *upgradeOut) table(w io.Writer) {
	writeField(w, "Cluster", "level "+fmt.Sprint(o.Level))
	writeField(w, "Release", "level "+fmt.Sprint(o.NewestLevel))
	if o.Progress != nil {
		o.Progress.summary(w)
	}
	for _, t := range o.Obstacles {
		writeField(w, "In the way", t)
	}
	writeField(w, "Next", o.Next)
	if o.Progress != nil {
		writeUpgradeMachines(w, o.Progress.Machines)
	}
	writeRow(w)
	writeRow(w, "DAEMON", "NAME", "ADDRESS", "STATE", "VERSION", "LEVEL")
	for _, d := range o.Daemons {
		state, level := "down", "-"
		if d.Up {
			state = "up"
		}
		if d.Level > 0 {
			level = fmt.Sprint(d.Level)
		}
		writeRow(w, d.Kind, d.Name, format.OrDash(d.Address), state, format.OrDash(d.Version), level)
	}
}

func clusterUpgrade() *cobra.Command {
	return newGroup("upgrade", "Run, monitor and finish a rolling upgrade",
		upgradeStart(), upgradeStatus(), upgradePause(), upgradeResume(), upgradeCancel(), upgradeFinish())
}

func upgradeStatus() *cobra.Command {
	return newCommand("status", "Show the progress, the daemons' versions and feature levels, and the next step", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			r, err := inv.Admin.UpgradeStatus(ctx, &metav1.UpgradeStatusRequest{})
			return inv.printUpgrade(r, err)
		})
}

func upgradeFinish() *cobra.Command {
	offline := false
	c := newCommand("finish", "Finish an upgrade and enable the features of the new release", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			if offline {
				return inv.printUpgrade(inv.finishOfflineUpgrade(ctx))
			}
			r, err := inv.Admin.FinishUpgrade(ctx, &metav1.FinishUpgradeRequest{})
			return inv.printUpgrade(r, err)
		})
	c.Long = c.Short + `.

This raises the cluster's feature level. Afterwards, no daemon can be downgraded
to the previous release. The command is refused while a rolling upgrade is
running, paused or stopped.

--offline is for a cluster whose feature level is too low for this release to
start. Stop all daemons, install this release on every machine, start them, and
run the command as root on a machine with a metaserver. It raises the cluster to
the lowest level of this release, converts no data, and can be repeated.`
	c.Example = "  ashlar cluster upgrade finish\n  ashlar cluster upgrade finish --offline"
	c.Flags().BoolVar(&offline, "offline", false, "raise a cluster that is too old to start with this release")
	setDefaultTimeout(c, 2*time.Minute) // the election key of a stopped metaserver can stay for one
	return c
}

// printUpgrade prints the progress of an upgrade.
func (inv *invocation) printUpgrade(r *metav1.UpgradeStatusReply, err error) error {
	if err != nil {
		return err
	}
	o := newUpgradeOut(r)
	return inv.Print(o, o.table)
}

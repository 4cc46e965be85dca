package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// maintenanceOut is the maintenance of a machine in JSON.
type maintenanceOut struct {
	SinceUnixMs int64    `json:"since_unix_ms"`
	UntilUnixMs int64    `json:"until_unix_ms"`
	Ready       bool     `json:"ready"`
	Pending     []string `json:"pending"`
}

func machineMaintenance() *cobra.Command {
	var c *cobra.Command
	var length string
	var force bool
	c = newCommand("maintenance MACHINE on|off", "Prepare a machine for a reboot or repair, or return it to service", cobra.ExactArgs(2),
		func(ctx context.Context, inv *invocation, args []string) error {
			q := &metav1.SetMaintenanceRequest{Name: args[0], On: args[1] == "on", Force: force}
			d, err := parseDurationFlag("for", length)
			switch {
			case !q.GetOn() && args[1] != "off":
				return fmt.Errorf("%q: expected on or off after the machine's name", args[1])
			case !q.GetOn() && (force || c.Flags().Changed("for")):
				return errors.New("--for and --force apply only to on: omit them")
			case err != nil:
				return err
			case q.GetOn():
				q.Seconds = uint64(d / time.Second)
			}
			return inv.setMaintenance(ctx, q)
		})
	c.Long = c.Short + `.

"on" checks that the machine can be stopped, moves the raft leaders, the active
metaserver, the etcd leader and the hosts' preferred paths away, and returns
when that is done. It stops nothing. While the machine is down, its replicas are
not rebuilt, and the status shows the maintenance instead of its alarms. Run
"on" again to set a new time.

After "off", or when the time is up, leaders and paths return. If the machine is
still down, its replicas are then rebuilt as usual. Only one zone can be in
maintenance at a time, even with --force.`
	c.Example = "  ashlar machine maintenance m2 on --for 1h\n  ashlar machine maintenance m2 off"
	c.Flags().StringVar(&length, "for", "1h", "end the maintenance after `DURATION`, at most 7d")
	c.Flags().BoolVar(&force, "force", false, "start even if ashlar machine ok-to-stop has reasons against it")
	setDefaultTimeout(c, 2*time.Minute)
	return c
}

func (inv *invocation) setMaintenance(ctx context.Context, q *metav1.SetMaintenanceRequest) error {
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	r, err := inv.Admin.SetMaintenance(call, q)
	if err != nil {
		return err
	}
	for _, w := range r.GetWarnings() {
		inv.Err.Note("Warning: %s", w)
	}
	var m *metav1.Machine
	if q.GetOn() {
		m, err = inv.awaitMaintenance(ctx, q.GetName())
	} else {
		m, err = inv.existingMachine(ctx, q.GetName())
	}
	switch {
	case err != nil:
		return err
	case q.GetOn() && m.GetMaintenance() == nil:
		return fmt.Errorf("the maintenance of %s has expired or was ended: turn it on again", m.GetName())
	}
	return inv.Print(newMachinesOut([]*metav1.Machine{m})[0], func(w io.Writer) {
		if !q.GetOn() {
			writeRow(w, m.GetName()+" is not in maintenance.")
			return
		}
		writeRow(w, fmt.Sprintf("%s is in maintenance until %s, and has handed over its work.", m.GetName(), utcTime(m.GetMaintenance().GetUntilUnixMs())))
		writeRow(w, fmt.Sprintf("When it is back: ashlar machine maintenance %s off", m.GetName()))
	})
}

// awaitMaintenance returns a machine once it has handed over its work, or its maintenance has ended.
func (inv *invocation) awaitMaintenance(ctx context.Context, name string) (m *metav1.Machine, err error) {
	w := work{
		Name:   "moving work away from " + name,
		Resume: inv.sameCommand(),
		Cancel: "ashlar machine maintenance " + action.Quote(name) + " off",
		Outage: handover,
	}
	err = inv.follow(ctx, w, func(ctx context.Context) (_ progress, err error) {
		m, err = inv.existingMachine(ctx, name)
		pending := m.GetMaintenance().GetPending()
		return progress{Text: "Moving away: " + format.List(pending), Stage: "moving", Done: len(pending) == 0}, err
	})
	return m, err
}

// existingMachine returns a machine that the command has just changed, or an error if it was removed since.
func (inv *invocation) existingMachine(ctx context.Context, name string) (*metav1.Machine, error) {
	m, err := findMachine(ctx, inv, name)
	if err == nil && m == nil {
		return nil, fmt.Errorf("%s was removed: see ashlar machine list", name)
	}
	return m, err
}

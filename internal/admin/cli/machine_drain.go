package cli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// machineDrainOut is the drain of a machine in JSON.
type machineDrainOut struct {
	SinceUnixMs    int64    `json:"since_unix_ms"`
	Done           bool     `json:"done"`
	Pending        []string `json:"pending"`
	DoneBytes      uint64   `json:"done_bytes"`
	TotalBytes     uint64   `json:"total_bytes"`
	BytesPerSecond uint64   `json:"bytes_per_second"`
	SecondsLeft    uint64   `json:"seconds_left"`
	ReplicasLeft   uint32   `json:"replicas_left"`
	Error          string   `json:"error"`
	text           string
}

// machineDrainText describes the progress of a machine's drain.
func machineDrainText(m *metav1.Machine) string {
	if m.GetDrain().GetDone() {
		return fmt.Sprintf("%s is drained. To remove it: ashlar machine remove %[1]s", m.GetName())
	}
	return adminapi.DrainProgress(m).Summary() + "; still to move: " + format.List(m.GetDrain().GetPending())
}

func machineDrain() *cobra.Command {
	q := &metav1.DrainMachineRequest{}
	var wait bool
	c := newCommand("drain MACHINE", "Move everything off a machine, so that it can be removed", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			q.Name = args[0]
			if q.GetCancel() && (wait || q.GetForce()) {
				return errors.New("--cancel takes effect immediately and cannot be combined with --wait or --force")
			}
			return inv.drainMachine(ctx, q, wait)
		})
	c.Long = c.Short + `.

The replicas on all its disks, its etcd member, the active metaserver and the
hosts' preferred paths move to other machines, while I/O continues and all
replicas stay. "ashlar machine remove" then loses no redundancy.

The command refuses if the replicas or the etcd member have nowhere to go. The
drain continues in the background; "ashlar machine show" has its progress. After
--cancel, the cluster rebalances onto the machine again.`
	c.Example = "  ashlar machine drain m2 --wait\n  ashlar machine drain m2 --cancel"
	c.Flags().BoolVar(&q.Cancel, "cancel", false, "cancel the drain, except for disks that are being removed")
	c.Flags().BoolVar(&q.Force, "force", false, "drain even if no other machine can take the etcd member")
	c.Flags().BoolVar(&wait, "wait", false, "wait for completion and show progress (by default, give up after 6h without progress)")
	waitWhileProgressing(c, &wait, waitDefault)
	return c
}

func (inv *invocation) drainMachine(ctx context.Context, q *metav1.DrainMachineRequest, wait bool) error {
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	r, err := inv.Admin.DrainMachine(call, q)
	if err != nil {
		return err
	}
	for _, w := range r.GetWarnings() {
		inv.Err.Note("Warning: %s", w)
	}
	var m *metav1.Machine
	if wait {
		m, err = inv.awaitMachineDrain(ctx, q.GetName())
	} else {
		m, err = inv.existingMachine(ctx, q.GetName())
	}
	switch {
	case err != nil:
		return err
	case !q.GetCancel() && m.GetDrain() == nil:
		return fmt.Errorf("the drain of %s was canceled: see ashlar cluster events", m.GetName())
	}
	return inv.Print(newMachinesOut([]*metav1.Machine{m})[0], func(w io.Writer) {
		switch {
		case q.GetCancel():
			writeRow(w, m.GetName()+" is not being drained.")
		case m.GetDrain().GetDone():
			writeRow(w, machineDrainText(m))
		default:
			writeRow(w, fmt.Sprintf("%s is being drained. To follow the progress: ashlar machine drain %[1]s --wait", m.GetName()))
		}
	})
}

// awaitMachineDrain returns a machine once its drain is done or canceled.
func (inv *invocation) awaitMachineDrain(ctx context.Context, name string) (m *metav1.Machine, err error) {
	w := work{Name: "the drain of " + name, Resume: inv.sameCommand(), Cancel: "ashlar machine drain " + action.Quote(name) + " --cancel", Outage: handover}
	err = inv.follow(ctx, w, func(ctx context.Context) (_ progress, err error) {
		m, err = inv.existingMachine(ctx, name)
		if m.GetDrain() == nil || m.GetDrain().GetDone() {
			return progress{Done: true}, err
		}
		position := fmt.Sprint(m.GetDrain().GetDoneBytes(), m.GetDrain().GetPending())
		return progress{Text: machineDrainText(m), Stage: "draining", Position: position}, nil
	})
	return m, err
}

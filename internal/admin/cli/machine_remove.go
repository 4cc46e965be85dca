package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

func machineRemove() *cobra.Command {
	var force, keepData bool
	c := newCommand("remove MACHINE", "Remove a dead or running machine with its daemons, disks and certificate", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			return removeMachine(ctx, inv, args[0], force, keepData)
		})
	c.Long = c.Short + `.

The machine's daemons stop, its certificate is revoked, and its gateway,
metaserver and etcd member are removed. The replicas on its disks are rebuilt on
other machines, or on its replacement once that has joined; its chunkservers
then disappear. A replacement with the same name can join only afterwards.

A machine that has lost only its system disk needs no removal: run the command
of "ashlar machine token" on it, and it joins again with its data disks.

The command refuses if copysets or etcd would lose their quorum, or a host its
last path. To keep all replicas while you retire a running machine, first run
"ashlar machine drain". The drives of a drained machine are erased first, as by
"ashlar disk remove", unless you specify --keep-data or --force.

A removed machine keeps its keys and its copy of the metadata until you run
"ashlar setup --reset" on it. If it had a metaserver and may be in other hands,
run "ashlar cluster rotate-seal-key".

If the machine is running and not drained, or a pool with two replicas needs its
etcd member, the command says what is lost, and asks for confirmation. Without a
terminal it refuses, unless you specify --yes.`
	c.Example = "  ashlar machine remove m2"
	c.Flags().BoolVar(&force, "force", false, "remove the machine even if copysets lose their quorum, or hosts their last path")
	c.Flags().BoolVar(&keepData, "keep-data", false, "do not erase the drives of a drained machine")
	addYesFlag(c)
	setDefaultTimeout(c, time.Minute)
	return c
}

func removeMachine(ctx context.Context, inv *invocation, name string, force, keepData bool) error {
	m, err := findMachine(ctx, inv, name)
	if err != nil {
		return err
	}
	if m != nil && m.GetId() == inv.Identity.Machine().ID {
		return fmt.Errorf("this command is authenticated with the certificate of %s: run it on another metaserver's machine, or use a token", m.GetName())
	}
	for _, d := range m.GetKnownDaemons() {
		if d.GetRole() == string(trust.Gateway) && d.GetName() != "" { // the removal ends the alarm about its hosts, so name them once more
			_, _ = inv.listSessions(ctx, &metav1.ListSessionsRequest{Gateway: d.GetName()})
		}
	}
	return inv.takeFromHosts(ctx, harm{Answer: cmp.Or(m.GetName(), name)}, func(ctx context.Context, confirmed bool) error {
		q := &metav1.RemoveMachineRequest{Name: name, Force: force, Confirmed: &confirmed, Erase: !keepData, KeepData: keepData}
		r, err := inv.Trust.RemoveMachine(ctx, q)
		switch {
		case err != nil:
			return err
		case len(r.GetErasing()) > 0:
			return eraseAndRemove(ctx, inv, q, m, r.GetErasing())
		}
		return followRemoval(ctx, inv, name, m)
	})
}

// eraseAndRemove follows the erasures that precede the removal of a machine, however long they take, and then repeats the request.
func eraseAndRemove(ctx context.Context, inv *invocation, q *metav1.RemoveMachineRequest, m *metav1.Machine, ids []uint64) error {
	erasing, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(inv.command.Context(), cancel)()
	for _, id := range ids {
		r := &removal{inv: inv, first: &metav1.Disk{Id: id, Managed: true}, erasure: erasure{disk: id, planned: true}}
		if err := r.follow(erasing); err != nil {
			inv.Err.Note("%s is not removed yet: run the command again.", m.GetName())
			return err
		}
		inv.Err.Note("%s", r.result().Text)
	}
	ctx, cancel = inv.restartTimeout(ctx)
	defer cancel()
	r, err := inv.Trust.RemoveMachine(ctx, q)
	switch {
	case err != nil:
		return err
	case len(r.GetErasing()) > 0:
		return fmt.Errorf("%s is not removed, because its drives are not erased yet: run the command again, or add --keep-data", m.GetName())
	}
	m.Disks = slices.DeleteFunc(m.GetDisks(), func(d *metav1.MachineDisk) bool { return slices.Contains(ids, d.GetChunkserver()) })
	return followRemoval(ctx, inv, q.GetName(), m)
}

// followRemoval waits until a machine has left, and says what is left to do.
func followRemoval(ctx context.Context, inv *invocation, name string, m *metav1.Machine) error {
	if len(m.GetDaemons()) > 0 {
		inv.Err.Note("Stopping these daemons: %s.", format.List(m.GetDaemons()))
	}
	w := work{Name: "the removal of " + name, Resume: inv.sameCommand(), Outage: handover}
	err := inv.follow(ctx, w, func(ctx context.Context) (progress, error) {
		left, err := findMachine(ctx, inv, m.GetId())
		text := "waiting for " + name + " to leave etcd and stop its daemons; ashlar cluster status has the details"
		return progress{Text: text, Done: left == nil}, err
	})
	if err != nil {
		return err
	}
	r, err := awaitConfirmation(ctx, inv)
	if err != nil {
		return err
	}
	if r.GetTrust().GetAccess() != metav1.Access_ACCESS_CLOSED {
		inv.Err.Note("The cluster is not closed, so the machine can still connect without its certificate.")
	}
	if slices.Contains(m.GetRoles(), string(trust.Metaserver)) {
		inv.Err.Note("The machine still has the seal key and the cluster's secrets. To erase them, run there: ashlar setup --reset. " +
			"If it may be in other hands, run here: ashlar cluster rotate-seal-key")
	}
	explainRemoval(ctx, inv, m)
	return printRemovedName(inv, "Machine", name)
}

// explainRemoval says what is left to do after the removal of m.
func explainRemoval(ctx context.Context, inv *invocation, m *metav1.Machine) {
	if m.GetSupervised() && m.GetState() != apistate.MachineDown {
		inv.Err.Note("The service on %s is now idle. To turn it off, run there: systemctl disable --now ashlar", m.GetName())
	}
	if len(m.GetDisks()) == 0 {
		return
	}
	ids := collect(m.GetDisks(), func(d *metav1.MachineDisk) string { return fmt.Sprint(d.GetChunkserver()) })
	inv.Err.Note("These disks were not erased, so they may still have data of volumes: %s.", format.List(ids))
	r, err := inv.Admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
	if err != nil { // the removal has succeeded
		return
	}
	for _, c := range r.GetChunkservers() {
		if c.GetCopysets() > 0 && slices.ContainsFunc(m.GetDisks(), func(d *metav1.MachineDisk) bool { return d.GetChunkserver() == c.GetId() }) {
			inv.Err.Note("Chunkserver %d is removed once its %d replicas are rebuilt. Keep its disk until ashlar cluster status is healthy.", c.GetId(), c.GetCopysets())
		}
	}
	for _, a := range r.GetAlarms() {
		if a.GetId() == alarm.Degraded.ID {
			inv.Err.Note("%s", a.GetRemedy())
		}
	}
}

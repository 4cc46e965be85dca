package cli

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/outage"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

const recoverCommandHelp = `.

Run it as root on a machine that still has its system disk or, if none has, on a
reinstalled machine with its data disks. It prints what is lost, what to try
first, what it would do and what that gives up. Then it asks. Without a terminal
it needs --yes. If nothing is lost, it changes nothing.

  what is lost            what the command does
  most machines           continues with the metadata on this machine
  the metadata            restores the newest copy here, or --metadata-file
  all system disks        sets up this machine from its data disks, and prints
                          a join command for each other machine
  most data disks         names the command for a salvage
  everything              names the commands that restore your backups

A machine that is off cannot be told from one that is lost, so first start all
machines that still work. If the command is interrupted, run it again.

The exit status is 1 if something is lost that the command cannot recover here.`

// recoverRun is one run of "ashlar recover".
type recoverRun struct {
	inv *invocation
	// options and recovery are for a recovery from the data disks, except for the metadata file.
	options       setup.Options
	recovery      setup.RecoverOptions
	dryRun, older bool
	out           recoverOut
}

// recoverOut is the result of "recover" in JSON.
type recoverOut struct {
	recoveryPlan
	Applied bool `json:"applied"`
	// Setup is set after a recovery from the data disks, and Restore after the restore of a metadata backup.
	Setup   *setupOut   `json:"setup,omitempty"`
	Restore *restoreOut `json:"restore,omitempty"`
}

// errPlanOnly ends a procedure whose plan was all that the user wanted.
var errPlanOnly = errors.New("only the plan was requested")

func recoverCommand() *cobra.Command {
	r := &recoverRun{}
	c := newCommand("recover", "Find out what is lost, and bring the cluster back", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		r.inv = inv
		if err := r.run(ctx); !errors.Is(err, errPlanOnly) {
			return err
		}
		return nil
	})
	c.Long = c.Short + recoverCommandHelp
	c.Example = `  ashlar recover
  ashlar recover --dry-run
  ashlar recover --recovery-key-file recovery.key
  ashlar recover --metadata-file records.gz --yes`
	f, o := c.Flags(), &r.options
	f.BoolVar(&r.dryRun, "dry-run", false, "only print the plan")
	addYesFlag(c)
	f.StringVar(&r.recovery.MetadataFile, "metadata-file", "", "restore the metadata backup in `FILE`; after the loss of all system disks, only if the disks have no newer copy")
	f.BoolVar(&r.older, "older", false, "restore --metadata-file even if a metaserver has a newer copy")
	f.StringVar(&r.recovery.KeyFile, "recovery-key-file", "", "after the loss of all system disks, read the recovery key, or the seal key, from `FILE`")
	f.StringArrayVar(&o.Disks, "disk", nil, "recover from the data disk at `PATH`, a device or a directory (repeatable; default: all that are found)")
	f.StringVar(&o.Name, "name", "", "take the place of the machine `NAME`, if the disks come from several")
	f.StringVar(&o.Address, "address", "", "`IP` address of this machine for traffic within the cluster (default: its former one, or its only one)")
	f.StringSliceVar(&o.Portals, "portal", nil, "serve hosts at `IP[:PORT]` (repeatable; default: the former portals)")
	f.BoolVar(&o.Force, "force", false, "accept a recovery key file that only opens the disks, or an unknown program at a metaserver's former address")
	addEtcdFlags(f, o)
	markLongRunning(c)
	setDefaultTimeout(c, 2*time.Minute)
	c.Annotations[credentialsOptional] = "yes"
	completeFlags(c, withFiles, "disk", "recovery-key-file", "metadata-file", "etcd-ca", "etcd-cert", "etcd-key")
	addCompletion(c)
	return c
}

func (r *recoverRun) run(ctx context.Context) (err error) {
	inv := r.inv
	inv.command.Flags().Visit(func(f *pflag.Flag) { err = cmp.Or(err, checkSetupValue(f)) })
	if err != nil {
		return err
	}
	local, ours, err := r.surveyMachine(ctx)
	if err != nil {
		return err
	}
	named := len(r.options.Disks) > 0
	if ours && (local.Recovering || local.Config == nil && (named || r.hasNoCluster(ctx))) {
		return r.fromDisks(ctx, local.Recovering)
	}
	if inv.NoCredentials != nil {
		return outageOr(ctx, inv.command, inv.NoCredentials)
	}
	facts, err := r.surveyCluster(ctx, local.Config)
	if err != nil {
		return err
	}
	inv.Err.Stop() // the metaservers' reasons for waiting are in the plan
	if err := r.propose(facts); err != nil {
		return err
	}
	return r.apply(ctx)
}

// hasNoCluster reports whether the command has no credentials, and finds no metaserver.
func (r *recoverRun) hasNoCluster(ctx context.Context) bool {
	if r.inv.NoCredentials != nil || r.inv.Console || r.inv.Identity != nil {
		return false
	}
	states, _ := outage.Survey(ctx, r.inv.Client)
	return len(states) == 0
}

// fromDisks recovers a cluster that has lost all its system disks. Package setup makes the checks from which the plan follows.
func (r *recoverRun) fromDisks(ctx context.Context, unfinished bool) error {
	inv, o := r.inv, &r.options
	if len(o.Disks) == 0 {
		o.Disks = setup.FindDisks(ctx)
	}
	if len(o.Disks) == 0 && !unfinished {
		return r.propose(&lossFacts{NoCluster: true})
	}
	if addresses, given := metaAddresses(inv.command); given {
		o.Meta = addresses
	}
	o.Timeout = inv.Timeout
	o.Note = inv.Err.Note
	if inv.interactive() && !r.dryRun {
		o.Ask = asker(inv.command.InOrStdin(), inv.Err)
	}
	o.Recover = &r.recovery
	o.Recover.Confirm = func(s *setup.RecoverySummary) error { return r.propose(&lossFacts{Disks: s}) }
	o.Print = func(result *setup.Result) error {
		r.out.Applied = true
		r.out.Setup = new(newSetupOut(result))
		return inv.Print(r.out, setupTable(result, *r.out.Setup))
	}
	return setup.Run(ctx, o)
}

// propose prints the plan, and returns nil if it is to be carried out. JSON is printed only once, so then with the result.
func (r *recoverRun) propose(f *lossFacts) error {
	inv, p := r.inv, planRecovery(f)
	p.TryFirst = orEmpty(p.TryFirst)
	p.Steps = orEmpty(p.Steps)
	p.GivesUp = orEmpty(p.GivesUp)
	p.Next = orEmpty(p.Next)
	r.out.recoveryPlan = *p
	confirmed := p.Procedure != "" && !r.dryRun && inv.yes()
	if !inv.JSON || !confirmed {
		if err := inv.Print(r.out, p.write); err != nil {
			return err
		}
	}
	switch {
	case confirmed && !inv.JSON:
		writeRow(inv.Out)
		return nil
	case confirmed:
		return nil
	case p.Lost == lostNothing:
		return errPlanOnly
	case p.Procedure == "":
		return errors.New("nothing was changed: this command cannot recover the cluster here")
	case r.dryRun:
		inv.Err.Note("This is only the plan. To carry it out, leave out --dry-run.")
		return errPlanOnly
	}
	return inv.confirm(harm{Effects: []string{cannotBeUndone}, Answer: "recover"})
}

// apply carries out the plan of a machine that reaches a metaserver or an etcd daemon.
func (r *recoverRun) apply(ctx context.Context) error {
	inv, p := r.inv, &r.out.recoveryPlan
	if p.Procedure != restoreMetadataFile {
		_, dir, err := localEtcd()
		if err != nil {
			return err
		}
		if err := inv.forceEtcd(ctx, dir, p.Procedure == restoreIntoNewEtcd); err != nil {
			return err
		}
	}
	if p.MetadataFile != "" {
		restoring, cancel := context.WithTimeout(ctx, max(backupWait, inv.Timeout))
		defer cancel()
		result, err := inv.restore(restoring, p.MetadataFile, r.older)
		if err != nil {
			return err
		}
		r.out.Restore = result
	}
	p.Next = slices.Concat(stillStopped(inv.settledStatus(ctx)), p.Next)
	if claims := setup.ClaimCommands(ctx, inv.Admin); len(claims) > 0 {
		p.Next = append(p.Next, setup.ClaimAdvice+" "+strings.Join(claims, "; "))
	}
	r.out.Applied = true
	return inv.Print(r.out, func(w io.Writer) {
		writeRow(w, "The metadata is recovered.")
		if r.out.Restore != nil {
			writeRow(w)
			r.out.Restore.table(w)
		}
		writeList(w, "Next:", p.Next)
	})
}

// settleMax bounds the wait for a metaserver that cannot tell yet which machines are down.
const settleMax = 30 * time.Second

// settledStatus returns the status once the metaserver knows which machines are down, or nil if that takes too long.
func (inv *invocation) settledStatus(ctx context.Context) (s *metav1.ClusterStatusReply) {
	ctx, cancel := context.WithTimeout(ctx, settleMax)
	defer cancel()
	err := wait.Until(ctx, time.Second, func() (done bool, err error) {
		s, err = inv.Admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
		return !slices.ContainsFunc(s.GetAlarms(), func(a *metav1.Alarm) bool { return a.GetId() == alarm.Young.ID }), err
	})
	if err != nil {
		return nil // the next steps end with the status anyway
	}
	return s
}

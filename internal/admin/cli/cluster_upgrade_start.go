package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// planPatience is how long a plan is asked for again while it allows nothing. A machine needs about 3 s to report a new
// package, and a new metaserver 1 s to hear from all machines.
const planPatience = 4 * time.Second

// upgradePlanOut is the plan of a rolling upgrade in JSON.
type upgradePlanOut struct {
	Version   string              `json:"version"`
	Machines  []upgradeMachineOut `json:"machines"`
	Obstacles []string            `json:"obstacles"`
	Pauses    []string            `json:"pauses"`
	Notes     []string            `json:"notes"`
}

// upgradeProgressOut is a rolling upgrade in JSON.
type upgradeProgressOut struct {
	State         string              `json:"state"`
	Version       string              `json:"version"`
	Step          string              `json:"step"`
	Problem       string              `json:"problem"`
	Remedy        string              `json:"remedy"`
	AcceptPause   bool                `json:"accept_pause"`
	StartedUnixMs int64               `json:"started_unix_ms"`
	EndedUnixMs   int64               `json:"ended_unix_ms"`
	Machines      []upgradeMachineOut `json:"machines"`
}

type upgradeMachineOut struct {
	Name          string `json:"name"`
	State         string `json:"state"`
	Running       string `json:"running"`
	Installed     string `json:"installed"`
	StartedUnixMs int64  `json:"started_unix_ms"`
	EndedUnixMs   int64  `json:"ended_unix_ms"`
}

var newUpgradeMachinesOut = converter[[]*metav1.UpgradeMachine, []upgradeMachineOut]()

// newUpgradeProgressOut returns nil for nil.
var newUpgradeProgressOut = converter[*metav1.UpgradeProgress, *upgradeProgressOut]()

// upgradeTook formats the time between two moments, or returns "" if one is missing.
func upgradeTook(startedUnixMs, endedUnixMs int64) string {
	if startedUnixMs == 0 || endedUnixMs < startedUnixMs {
		return ""
	}
	return (time.Duration(endedUnixMs-startedUnixMs) * time.Millisecond).Round(time.Second).String()
}

func writeUpgradeMachines(w io.Writer, all []upgradeMachineOut) {
	if len(all) == 0 {
		return
	}
	writeRow(w)
	writeRow(w, "MACHINE", "STATE", "RUNNING", "INSTALLED", "TOOK")
	for _, m := range all {
		writeRow(w, m.Name, m.State, format.OrDash(m.Running), format.OrDash(m.Installed), format.OrDash(upgradeTook(m.StartedUnixMs, m.EndedUnixMs)))
	}
}

func (o *upgradePlanOut) table(w io.Writer) {
	writeField(w, "Version", format.OrDash(o.Version))
	for _, text := range o.Pauses {
		writeField(w, "Pause", text)
	}
	for _, text := range o.Notes {
		writeField(w, "Note", text)
	}
	writeUpgradeMachines(w, o.Machines)
}

func (o *upgradeProgressOut) summary(w io.Writer) {
	text := "to " + o.Version + ": " + o.State
	if took := upgradeTook(o.StartedUnixMs, o.EndedUnixMs); took != "" {
		text += fmt.Sprintf(" at %s, after %s", localTime(o.EndedUnixMs), took)
	}
	writeField(w, "Upgrade", text)
	for _, f := range [][2]string{{"Step", o.Step}, {"Problem", o.Problem}, {"Remedy", o.Remedy}} {
		if f[1] != "" {
			writeField(w, f[0], f[1])
		}
	}
}

func (inv *invocation) printUpgradeProgress(p *metav1.UpgradeProgress, err error) error {
	if err != nil {
		return err
	}
	o := newUpgradeProgressOut(p)
	return inv.Print(o, func(w io.Writer) { o.summary(w); writeUpgradeMachines(w, o.Machines) })
}

func upgradeStart() *cobra.Command {
	q := &metav1.StartUpgradeRequest{}
	var dryRun, wait bool
	var machineTimeout time.Duration
	c := newCommand("start", "Switch the machines to the installed version, one at a time", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			if machineTimeout != 0 && (machineTimeout < 5*time.Second || machineTimeout.Seconds() > math.MaxUint32) {
				return fmt.Errorf("--machine-timeout %v: expected a duration of at least 5s, such as 30m", machineTimeout)
			}
			plan, err := inv.planUpgrade(ctx)
			if err != nil {
				return err
			}
			if err := inv.showUpgradePlan(plan, dryRun); err != nil || dryRun {
				return err
			}
			q.Version, q.MachineTimeoutSeconds = plan.GetVersion(), uint32(machineTimeout.Seconds())
			ask, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			p, err := inv.Admin.StartUpgrade(ask, q)
			if err != nil {
				return err
			}
			return inv.followUpgrade(ctx, p, wait)
		})
	c.Long = c.Short + `.

Install the same package on all machines first; that restarts nothing. The
command checks the cluster, prints the plan and shows the progress. Each machine
restarts its daemons when that costs no quorum, and hands its gateway over, so
hosts stay logged in. The upgrade stops by itself at the first problem.

The cluster does the work: Ctrl-C leaves it running, and the same command shows
it again, or continues it if it is paused or stopped. To go back, install the
previous package and run the same command. That is possible until "ashlar
cluster upgrade finish" raises the feature level.`
	c.Example = "  ashlar cluster upgrade start --dry-run\n  ashlar cluster upgrade start\n  ashlar cluster upgrade start --accept-pause   # one or two machines"
	c.Flags().BoolVar(&dryRun, "dry-run", false, "only check and print the plan")
	c.Flags().BoolVar(&q.AcceptPause, "accept-pause", false, "accept that I/O or administration pauses where the cluster has no redundancy")
	c.Flags().DurationVar(&machineTimeout, "machine-timeout", 0, "stop the upgrade if a machine makes no progress for `DURATION` (default 10m)")
	addUpgradeWait(c, &wait)
	return c
}

func addUpgradeWait(c *cobra.Command, wait *bool) {
	c.Flags().BoolVar(wait, "wait", true, "wait for completion and show progress (by default, give up after 6h without progress); --wait=false returns immediately")
	waitWhileProgressing(c, wait, waitDefault)
}

// planUpgrade returns the plan. It gives the machines time to report a package that was installed just before.
func (inv *invocation) planUpgrade(ctx context.Context) (plan *metav1.UpgradePlan, err error) {
	until := time.Now().Add(planPatience)
	err = wait.Until(ctx, retryPause, func() (bool, error) {
		ask, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		plan, err = inv.Admin.PlanUpgrade(ask, &metav1.PlanUpgradeRequest{})
		pending := slices.ContainsFunc(plan.GetMachines(), func(m *metav1.UpgradeMachine) bool { return m.GetState() != apistate.UpgradeMachineDone })
		canStart := pending && len(plan.GetObstacles()) == 0
		return canStart || len(plan.GetMachines()) == 0 || time.Now().After(until), err
	})
	return plan, asCallError(err)
}

// showUpgradePlan prints a plan, and returns its obstacles as an error. JSON has the plan only if nothing follows.
func (inv *invocation) showUpgradePlan(p *metav1.UpgradePlan, last bool) error {
	o := &upgradePlanOut{p.GetVersion(), newUpgradeMachinesOut(p.GetMachines()), orEmpty(p.GetObstacles()), orEmpty(p.GetPauses()), orEmpty(p.GetNotes())}
	nothingFollows := last || len(o.Obstacles) > 0
	if (inv.JSON && nothingFollows) || (!inv.JSON && len(o.Machines) > 0) {
		if err := inv.Print(o, func(w io.Writer) { o.table(w); writeRow(w) }); err != nil {
			return err
		}
	}
	if len(o.Obstacles) > 0 {
		return errors.New("the upgrade cannot start.\n" + strings.Join(o.Obstacles, "\n"))
	}
	return nil
}

// followUpgrade prints the result of an upgrade, or its current state unless wait is set. It fails if the upgrade does
// not reach its end.
func (inv *invocation) followUpgrade(ctx context.Context, p *metav1.UpgradeProgress, wait bool) error {
	if !wait {
		return inv.printUpgradeProgress(p, nil)
	}
	r, err := inv.awaitUpgrade(ctx, p)
	if err != nil {
		return err
	}
	o := newUpgradeProgressOut(r.GetProgress())
	if err := inv.Print(o, func(w io.Writer) {
		if o.State == apistate.UpgradeDone {
			o.summary(w)
			writeField(w, "Next", r.GetNext())
		}
	}); err != nil {
		return err
	}
	switch o.State {
	case apistate.UpgradeDone:
		return nil
	case apistate.UpgradeStopped:
		return fmt.Errorf("the upgrade has stopped. %s\n%s", o.Problem, o.Remedy)
	case apistate.UpgradePaused:
		return errors.New("the upgrade was paused: continue it with ashlar cluster upgrade resume")
	}
	return fmt.Errorf("the upgrade was %s: see ashlar cluster upgrade status", o.State)
}

// awaitUpgrade waits while the upgrade p is running, and prints its steps on stderr. It outlasts the restarts of the
// metaservers and consoles.
func (inv *invocation) awaitUpgrade(ctx context.Context, p *metav1.UpgradeProgress) (r *metav1.UpgradeStatusReply, err error) {
	done := map[string]bool{}
	for _, m := range p.GetMachines() {
		done[m.GetName()] = m.GetState() == apistate.UpgradeMachineDone
	}
	w := work{Name: "the upgrade", Resume: inv.sameCommand(), Cancel: "ashlar cluster upgrade pause", Outage: handover}
	err = inv.follow(ctx, w, func(ctx context.Context) (_ progress, err error) {
		if r, err = inv.Admin.UpgradeStatus(ctx, &metav1.UpgradeStatusRequest{}); err != nil {
			return progress{}, err
		}
		now := r.GetProgress()
		if now.GetStartedUnixMs() != p.GetStartedUnixMs() {
			return progress{}, errors.New("the upgrade was replaced by another one, or by a metadata restore: see ashlar cluster upgrade status")
		}
		for i, m := range now.GetMachines() {
			if m.GetState() == apistate.UpgradeMachineDone && !done[m.GetName()] {
				done[m.GetName()] = true
				inv.Err.Note("Machine %s is done (%d of %d).", m.GetName(), i+1, len(now.GetMachines()))
			}
		}
		stage, _, _ := strings.Cut(now.GetStep(), " (") // the amounts that follow keep changing
		return progress{Text: now.GetStep(), Stage: stage, Position: now.GetStep(), Done: now.GetState() != apistate.UpgradeRunning}, nil
	})
	return r, err
}

func upgradePause() *cobra.Command {
	c := newCommand("pause", "Pause a rolling upgrade after the current machine", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			return inv.printUpgradeProgress(inv.Admin.PauseUpgrade(ctx, &metav1.PauseUpgradeRequest{}))
		})
	c.Long = c.Short + `.

A machine that has begun to restart finishes. The cluster works normally with
machines of both versions until "ashlar cluster upgrade resume".`
	c.Example = "  ashlar cluster upgrade pause"
	return c
}

func upgradeResume() *cobra.Command {
	var wait bool
	c := newCommand("resume", "Continue a paused or stopped rolling upgrade", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			ask, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			p, err := inv.Admin.ResumeUpgrade(ask, &metav1.ResumeUpgradeRequest{})
			if err != nil {
				return err
			}
			return inv.followUpgrade(ctx, p, wait)
		})
	c.Long = c.Short + `.

A machine that has failed is tried again. Ctrl-C leaves the upgrade running.`
	c.Example = "  ashlar cluster upgrade resume"
	addUpgradeWait(c, &wait)
	return c
}

func upgradeCancel() *cobra.Command {
	c := newCommand("cancel", "End a rolling upgrade, and leave each machine at its version", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			return inv.printUpgradeProgress(inv.Admin.CancelUpgrade(ctx, &metav1.CancelUpgradeRequest{}))
		})
	c.Long = c.Short + `.

A machine that has begun to restart finishes. Nothing is undone: to go back,
install the previous package on all machines, and run "ashlar cluster upgrade
start". A machine that reboots starts the version that is installed on it.`
	c.Example = "  ashlar cluster upgrade cancel"
	return c
}

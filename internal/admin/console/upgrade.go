package console

import (
	"context"
	"errors"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// upgradeSeverities has the severity of each state of an upgrade or of one of its machines, except done.
var upgradeSeverities = map[string]string{
	apistate.UpgradeRunning:           "warning",
	apistate.UpgradePaused:            "warning",
	apistate.UpgradeStopped:           "critical",
	apistate.UpgradeCanceled:          "idle",
	apistate.UpgradeMachinePending:    "idle",
	apistate.UpgradeMachineWaiting:    "warning",
	apistate.UpgradeMachineRestarting: "warning",
	apistate.UpgradeMachineCatchingUp: "warning",
	apistate.UpgradeMachineFailed:     "critical",
}

func upgradeBadge(state string) badge {
	return badge{strings.ReplaceAll(state, "-", " "), upgradeSeverities[state]}
}

func machineDone(m *metav1.UpgradeMachine) bool { return m.GetState() == apistate.UpgradeMachineDone }

// upgraded counts the machines of an upgrade that are done.
func upgraded(p *metav1.UpgradeProgress) int { return countIf(p.GetMachines(), machineDone) }

// upgrade is the state of the cluster's versions.
type upgrade struct {
	*metav1.UpgradeStatusReply
	// Plan is nil while an upgrade is running.
	Plan *metav1.UpgradePlan
}

// Active reports whether an upgrade has started, and has neither ended nor been canceled.
func (u upgrade) Active() bool {
	return slices.Contains([]string{apistate.UpgradeRunning, apistate.UpgradePaused, apistate.UpgradeStopped}, u.GetProgress().GetState())
}

// Pending reports whether a machine does not run what is installed on it.
func (u upgrade) Pending() bool {
	return countIf(u.Plan.GetMachines(), machineDone) < len(u.Plan.GetMachines())
}

// Startable reports whether the plan can be started. For the version of an active upgrade, the action is to resume.
func (u upgrade) Startable() bool {
	return u.Pending() && len(u.Plan.GetObstacles()) == 0 && (!u.Active() || u.Plan.GetVersion() != u.GetProgress().GetVersion())
}

// Unfinished reports whether the cluster is below the feature level of its active metaserver.
func (u upgrade) Unfinished() bool { return u.GetLevel() < u.GetNewest() }

// Finishable reports whether the feature level can be raised now.
func (u upgrade) Finishable() bool {
	return u.Unfinished() && !u.Active() && len(u.GetObstacles()) == 0
}

// upgradePage shows the versions and the progress, or asks for the confirmation of the action in the field "step".
func upgradePage(ctx context.Context, v *visit) (data, error) {
	s, err := v.admin.UpgradeStatus(ctx, &metav1.UpgradeStatusRequest{})
	if err != nil {
		return nil, err
	}
	u := upgrade{UpgradeStatusReply: s}
	if s.GetProgress().GetState() != apistate.UpgradeRunning {
		u.Plan, err = v.admin.PlanUpgrade(ctx, &metav1.PlanUpgradeRequest{})
	}
	// A step that is no longer possible leads to the page that says why.
	if map[string]bool{"start": u.Startable(), "cancel": u.Active(), "finish": u.Finishable()}[v.Field("step")] {
		v.Page = "upgrade-step"
	}
	return data{"Upgrade": u, "Daemons": paged(v, s.GetDaemons())}, err
}

// startUpgrade starts the upgrade to the version that the visitor has seen, even if another one has been installed since.
func startUpgrade(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.StartUpgrade(ctx, &metav1.StartUpgradeRequest{Version: v.Field("version"), AcceptPause: v.Checked("accept-pause", "yes")})
	return "/upgrade", err
}

func pauseUpgrade(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.PauseUpgrade(ctx, &metav1.PauseUpgradeRequest{})
	return "/upgrade", err
}

func resumeUpgrade(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.ResumeUpgrade(ctx, &metav1.ResumeUpgradeRequest{})
	return "/upgrade", err
}

func cancelUpgrade(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.CancelUpgrade(ctx, &metav1.CancelUpgradeRequest{})
	return "/upgrade", err
}

func finishUpgrade(ctx context.Context, v *visit) (string, error) {
	if v.r.PostForm.Get("typed") != "finish" {
		return "", errors.New("nothing was changed: to confirm, type finish")
	}
	_, err := v.admin.FinishUpgrade(ctx, &metav1.FinishUpgradeRequest{})
	return "/upgrade?done=finished", err
}

package health

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/upgrade"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/level"
)

var mixedVersionsNote = action.Format("The daemons run different versions: see %s.", action.UpgradeStatus)

// upgradeNotes adds a note during an upgrade. It is not an alarm, because daemons of two releases can run side by side.
func (p *cluster) upgradeNotes(out *metav1.ClusterStatusReply, m clusterview.Metaserver) {
	switch {
	case m.Level < level.Newest:
		addNotes(out, action.Format("The upgrade is not finished, so the newest features are off: see %s.", action.UpgradeStatus))
	case mixedBuilds(p.Daemons(m)) != "":
		addNotes(out, mixedVersionsNote)
	}
}

// addUpgrade adds a rolling upgrade that is running, paused or stopped to the status.
func (p *cluster) addUpgrade(out *metav1.ClusterStatusReply, u *metav1.UpgradeProgress) {
	out.Upgrade = u
	removeNote(out, mixedVersionsNote)
	if u.GetState() == upgrade.Stopped {
		a := alarm.UpgradeStopped.Raise(alarm.With{"version": u.GetVersion(), "cause": sentence(u.GetProblem())})
		p.addAlarm(out, a, stoppedRemedy(u))
		return
	}
	done := len(slices.DeleteFunc(slices.Clone(u.GetMachines()), func(m *metav1.UpgradeMachine) bool { return m.GetState() != upgrade.Done }))
	addNotes(out, action.Format("The upgrade to %s is %s, with %d of %d machines done: see %s.",
		u.GetVersion(), u.GetState(), done, len(u.GetMachines()), action.UpgradeStatus))
}

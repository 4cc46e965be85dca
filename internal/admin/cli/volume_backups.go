package cli

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// backupGapOut says in JSON why no schedule backs up a volume.
type backupGapOut struct {
	Reason string `json:"reason"`
	Detail string `json:"detail"`
}

// lastBackup returns the time of a volume's newest backup in any repository, or 0.
func (o *volumeOut) lastBackup() (unixMs int64) {
	for _, b := range o.Backups {
		unixMs = max(unixMs, b.LastUnixMs)
	}
	return unixMs
}

// backupCell summarizes the backups of a volume for a list.
func (o *volumeOut) backupCell() string {
	text := format.Age(o.lastBackup())
	switch {
	case o.BackupGap != nil:
		return text + " (" + o.BackupGap.Reason + ")"
	case slices.ContainsFunc(o.Backups, func(b backupStatusOut) bool { return b.Error != "" }):
		return text + " (failing)"
	case slices.ContainsFunc(o.Backups, func(b backupStatusOut) bool { return b.Overdue }):
		return text + " (overdue)"
	case o.lastBackup() == 0 && len(o.Backups) > 0:
		return text + " (scheduled)"
	}
	return text
}

// settingOut says in JSON whether a restore has brought back a setting. The fields are as in recoveryStepOut.
type settingOut struct {
	Kind    string `json:"kind"`
	Subject string `json:"subject"`
	Action  string `json:"action"`
	Detail  string `json:"detail"`
}

var newSettingsOut = converter[[]*metav1.RecoveryStep, []settingOut]()

// noteSettings reports which settings a restore with the identity brings back.
func (inv *invocation) noteSettings(settings []*metav1.RecoveryStep) {
	if len(settings) == 0 {
		inv.Err.Note("The metaserver has not reported whether labels, limits and schedules are restored: see ashlar volume show.")
	}
	for _, s := range newSettingsOut(settings) {
		switch {
		case s.Action != "create":
			inv.Err.Note("Not restored: the %s of %s: %s", s.Kind, s.Subject, s.Detail)
		case s.Detail == "":
			inv.Err.Note("Restored the %s of %s", s.Kind, s.Subject)
		default:
			inv.Err.Note("Restored the %s of %s: %s", s.Kind, s.Subject, s.Detail)
		}
	}
}

package health

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/sealkey"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// addSealKey adds the alarms and the note about the seal key to the status.
func (p *cluster) addSealKey(out *metav1.ClusterStatusReply, keys *sealkey.Keys, candidates []election.Candidate) {
	var alarms []alarm.Alarm
	if keys.RecoveryKeyOutdated() {
		alarms = append(alarms, alarm.RecoveryKeyOutdated.Raise(alarm.With{}))
	}
	for _, c := range candidates {
		if c.AcceptsLostSecrets {
			alarms = append(alarms, alarm.LostSecretsAccepted.Raise(alarm.With{"name": c.Name}))
		}
	}
	p.addAlarms(out, alarms)
	if progress := keys.Progress(); progress != "" {
		addNotes(out, action.Format("The seal key is being replaced: %s. See %s.", progress, action.SealKeyStatus))
	}
}

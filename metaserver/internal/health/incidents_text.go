package health

import (
	"maps"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// replicaCauses are the alarms whose cause is the cluster's own description of some replicas, without a user's paths. An
// incident omits such a cause if it names internals.
var replicaCauses = kinds{alarm.DrainStuck, alarm.ReplicaKept, alarm.VolumeUnreconciled, alarm.TargetUntold, alarm.AccessLate}

// text returns what the causes of an incident say. Only the first error is quoted, and only in short.
func (g *grouping) text(causes alarmList) action.Text {
	if causes.has(clockAlarms...) {
		return action.Words(g.clocksText(causes))
	}
	var sentences []action.Text
	quoted := false
	shown, omitted := fewOfEach(causes)
	for _, a := range shown {
		text, values := a.raised.Kind.Text, g.plainValues(a)
		if quoted {
			text = alarm.WithoutCause(text)
		}
		quoted = quoted || values["cause"] != "" && strings.Contains(text, "{cause}")
		sentences = append(sentences, a.raised.Kind.Raise(values).Message(text))
	}
	if omitted > 0 {
		sentences = append(sentences, action.Format("There %s %d more like that.", one(omitted, "is", "are"), omitted))
	}
	return action.Join(sentences, " ")
}

// plainValues returns the values of an alarm with a short cause, and with the place of its disk.
func (g *grouping) plainValues(a *alarmNode) alarm.With {
	values := alarm.With{}
	maps.Copy(values, a.raised.With)
	cause, _ := values["cause"].(string)
	values["cause"] = apistate.ShortCause(cause)
	if a.is(replicaCauses...) && apistate.Internal(apistate.ShortCause(cause)) != "" {
		values["cause"] = ""
	}
	if c, known := g.Servers[chunkserverOf(a)]; known {
		if a.is(alarm.DiskFailed) && c.Up {
			values["cause"] = apistate.DiskCause(cause)
		}
		if c.Location != nil {
			values["disk"] = c.Location.String()
		}
	}
	return values
}

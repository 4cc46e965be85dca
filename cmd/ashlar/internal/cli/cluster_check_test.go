package cli

import (
	"encoding/json"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

func TestAlarmActionsInJSON(t *testing.T) {
	reported := newAlarmsOut([]*metav1.Alarm{
		{Id: "of an older metaserver", Remedy: "See ashlar cluster tasks."},
		{
			Id: alarm.IndexDamaged.ID, Chunkserver: 3, Objects: []*metav1.AlarmObject{{Kind: "machine", Name: "m1"}},
			Actions: []*metav1.Action{{Command: "machine disk add", Incomplete: true, Changes: true, Condition: "lost", Machine: "m1"}},
		},
	})
	const fromMetaserver = `"actions":[{"command":"machine disk add","arguments":[],"incomplete":true,"changes":true,"condition":"lost","machine":"m1"}],` +
		`"objects":[{"kind":"machine","name":"m1"}]}`
	for _, c := range []struct {
		alarm alarmOut
		want  string
	}{
		{reported[0], `"actions":[],"objects":[]}`},
		{reported[1], fromMetaserver},
		{newDamageOut(alarm.IndexDamaged.Raise(alarm.With{"chunkserver": 3}), 3, reported), fromMetaserver},
		{
			newDamageOut(alarm.BlocksDamaged.Raise(alarm.With{"chunkserver": 3}), 3, reported),
			`"actions":[{"command":"chunkserver show","arguments":["3"],"incomplete":false,"changes":false,"condition":"","machine":""}],` +
				`"objects":[{"kind":"chunkserver","name":"3"}]}`,
		},
	} {
		got, err := json.Marshal(c.alarm)
		if err != nil || !strings.HasSuffix(string(got), c.want) {
			t.Errorf("%s, %v\nwant the end %s", got, err, c.want)
		}
	}
}

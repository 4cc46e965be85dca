package cli

import (
	"encoding/json"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

func TestAlarmActionsInJSON(t *testing.T) {
	reported := converter[[]*metav1.Alarm, []alarmOut]()([]*metav1.Alarm{
		{Id: "without actions", Remedy: "See ashlar cluster tasks."},
		{
			Id: alarm.IndexDamaged.ID, Chunkserver: 3, Objects: []*metav1.AlarmObject{{Kind: "machine", Name: "m1"}},
			Actions: []*metav1.Action{{Command: "disk add", Incomplete: true, Changes: true, Condition: "lost", Machine: "m1"}},
		},
	})
	const fromMetaserver = `"actions":[{"command":"disk add","arguments":[],"incomplete":true,"changes":true,"condition":"lost","machine":"m1"}],` +
		`"objects":[{"kind":"machine","name":"m1"}]}`
	for _, c := range []struct {
		alarm alarmOut
		want  string
	}{
		{reported[0], `"actions":[],"objects":[]}`},
		{reported[1], fromMetaserver},
	} {
		got, err := json.Marshal(c.alarm)
		if err != nil || !strings.HasSuffix(string(got), c.want) {
			t.Errorf("%s, %v\nwant the end %s", got, err, c.want)
		}
	}
}

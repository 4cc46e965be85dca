package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

func TestAlarmActionsInJSON(t *testing.T) {
	reported := newAlarmsOut([]*metav1.Alarm{
		{Id: "of an older metaserver", Remedy: "See ashlar cluster tasks."},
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
		{
			newAlarmsOut([]*metav1.Alarm{damageAlarm(alarm.BlocksDamaged.Raise(alarm.With{"chunkserver": 3}), 3)})[0],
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

// TestDamageKeepsReportedAlarms checks that the CLI shows the metaserver's alarms as the console does, and only adds to them.
func TestDamageKeepsReportedAlarms(t *testing.T) {
	reply := &metav1.ClusterStatusReply{
		Chunkservers: []*metav1.Chunkserver{{Id: 1}, {Id: 2}},
		Alarms:       []*metav1.Alarm{{Id: alarm.IndexDamaged.ID, Chunkserver: 1, Text: "Damaged.", Remedy: "Replace it."}},
		Problems:     []string{"Damaged. Replace it."},
	}
	damaged := &scrubOut{}
	damaged.Last.SkippedChunks = 3
	for name, c := range map[string]struct {
		scrubs map[uint64]*scrubOut
		want   int
	}{
		"confirmed":     {map[uint64]*scrubOut{1: damaged}, 1},
		"not confirmed": {map[uint64]*scrubOut{1: {}}, 1},
		"not reported":  {map[uint64]*scrubOut{2: damaged}, 2},
	} {
		status := proto.CloneOf(reply)
		addDamage(status, c.scrubs)
		o := newStatusOut(status)
		if o.Healthy || len(o.Incidents) != c.want || len(o.Alarms) != c.want || len(o.Problems) != c.want || o.Alarms[0].Text != "Damaged." {
			t.Errorf("%s: healthy %v, alarms %+v, problems %q", name, o.Healthy, o.Alarms, o.Problems)
		}
	}
}

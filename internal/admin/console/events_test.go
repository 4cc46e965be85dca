package console

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestEvents(t *testing.T) {
	f := newFake(t)
	f.reply("ListEvents", `next: 7 events { kind: "alarm" action: "ended" severity: "critical" text: "m2 is back." }
		events { kind: "alarm" action: "started" severity: "critical" text: "m2 is <b>down." }`)
	w := f.see("/events?machine=a+b&kind=alarm&severity=warning&before=90", "", "ended m2 is back.", "critical m2 is <b>down.", "Newest",
		"ashlar cluster events --machine 'a b' --kind alarm --severity warning")
	f.called("ListEvents", `machine: "a b" kinds: "alarm" severity: "warning" before: 90 limit: 100`)
	if !strings.Contains(w.Body.String(), "events?before=7&amp;kind=alarm&amp;machine=a&#43;b&amp;severity=warning") {
		t.Errorf("no link to the older events with the same filters: %s", w.Body)
	}
	f.see("/alarms", "", "m2 is back.")
	f.called("ListEvents", `kinds: "alarm" limit: 100`)
	f.see("/events?since=soon", "", "must be a duration")

	f.see("/events?since=7d", "", "ashlar cluster events --since 7d")
	var q metav1.ListEventsRequest
	proto.Merge(&q, f.requests["ListEvents"])
	if age := time.Since(time.UnixMilli(q.GetSinceUnixMs())); age.Round(time.Hour) != 7*24*time.Hour {
		t.Errorf("the events of the last %v", age)
	}
}

func TestIncidentHistory(t *testing.T) {
	f := newFake(t)
	f.reply("ListIncidents", `next: 7
		incidents { started_unix_ms: 900000 severity: "warning" title: "M1 is down" current_title: "Too few replicas" }
		incidents { started_unix_ms: 60000 ended_unix_ms: 240000 severity: "critical" title: "M2 is <b>down" impact: "I/O is stalled." }`)
	const ended = "critical M2 is <b>down I/O is stalled. 1970-01-01 00:01:00 UTC 1970-01-01 00:04:00 UTC after 3 min"
	page := f.see("/incidents", "", "M1 is down Now: Too few replicas. 1970-01-01 00:15:00 UTC ongoing", ended, "Older").Body.String()
	if !strings.Contains(page, "events?from=30000&amp;until=270000") {
		t.Errorf("no link to the events of the incident: %s", page)
	}
	f.see("/events?from=30000&until=270000", "", "from 1970-01-01 00:00:30 UTC to 1970-01-01 00:04:30 UTC")
	f.called("ListEvents", `since_unix_ms: 30000 until_unix_ms: 270000 limit: 100`)
	f.see("/", "", "Past incidents", ended, "!M1 is down")
}

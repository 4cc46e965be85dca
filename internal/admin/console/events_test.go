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
	f.see("/", "", "Recent events", "m2 is back.")
	f.see("/events?since=soon", "", "must be a duration")

	f.see("/events?since=7d", "", "ashlar cluster events --since 7d")
	var q metav1.ListEventsRequest
	proto.Merge(&q, f.requests["ListEvents"])
	if age := time.Since(time.UnixMilli(q.GetSinceUnixMs())); age.Round(time.Hour) != 7*24*time.Hour {
		t.Errorf("the events of the last %v", age)
	}
}

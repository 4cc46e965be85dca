package console

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// eventKinds are the kinds of events that the filter offers.
var eventKinds = []string{"alarm", "task", "daemon", "failover", "machine", "upgrade", "maintenance", "shutdown", "restore", "backup"}

// event is an event in a table.
type event struct{ *metav1.ClusterEvent }

// Badge returns the event's severity, or no word if it is only information. The end of an alarm has the alarm's severity,
// but is good news.
func (e event) Badge() badge {
	switch {
	case e.GetKind() == "alarm" && e.GetAction() == "ended":
		return badge{Word: "ended"}
	case e.GetSeverity() == "info":
		return badge{}
	}
	return badge{e.GetSeverity(), e.GetSeverity()}
}

// Words returns the event's text, without the word that its badge has.
func (e event) Words() string {
	if e.Badge().Word == "ended" {
		return strings.TrimPrefix(e.GetText(), "Ended ")
	}
	return e.GetText()
}

func events(r *metav1.ListEventsReply) (out []event) {
	for _, e := range r.GetEvents() {
		out = append(out, event{e})
	}
	return out
}

// recentEvents returns the last events about a machine.
func (v *visit) recentEvents(ctx context.Context, machine string) ([]event, error) {
	r, err := v.admin.ListEvents(ctx, &metav1.ListEventsRequest{Machine: machine, Limit: overviewRows})
	return events(r), err
}

// eventsPage shows a page of the events that match the filters, which are named after the flags of the command. The fields
// "from" and "until" have the period of an incident, in Unix milliseconds.
func eventsPage(ctx context.Context, v *visit) (data, error) {
	q := &metav1.ListEventsRequest{Machine: v.Field("machine"), Severity: v.Field("severity"), Limit: rowsMax}
	q.Before, _ = strconv.ParseUint(v.Field("before"), 10, 64) // 0 starts at the newest event
	q.SinceUnixMs, _ = strconv.ParseInt(v.Field("from"), 10, 64)
	q.UntilUnixMs, _ = strconv.ParseInt(v.Field("until"), 10, 64)
	from := q.GetSinceUnixMs()
	if kind := v.Field("kind"); kind != "" {
		q.Kinds = []string{kind}
	}
	if v.Field("since") != "" {
		d, err := format.ParseDuration(v.Field("since"))
		if err != nil || d <= 0 {
			return nil, errors.New("the period must be a duration such as 24h or 7d")
		}
		q.SinceUnixMs = time.Now().Add(-d).UnixMilli()
	}
	command := []any{"cluster", "events"}
	for _, flag := range []string{"since", "machine", "kind", "severity"} {
		if v.Field(flag) != "" {
			command = append(command, "--"+flag, v.Field(flag))
		}
	}
	r, err := v.admin.ListEvents(ctx, q)
	return data{
		"Events": events(r), "Next": r.GetNext(), "Kinds": eventKinds, "Command": command, "Filtered": len(command) > 2,
		"From": from, "Until": q.GetUntilUnixMs(),
	}, err
}

// alarmEventsPage shows the events of alarms.
func alarmEventsPage(ctx context.Context, v *visit) (data, error) {
	v.r.Form.Set("kind", "alarm")
	return eventsPage(ctx, v)
}

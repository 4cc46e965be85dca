package events

import (
	"cmp"
	"context"
	"slices"
	"time"
)

// incidentKind marks the entries that hold past incidents. They are not in Kinds, and List returns them only on request.
const incidentKind Kind = "incident"

// Incident is an incident in the history; metav1.IncidentRecord explains the fields.
type Incident struct {
	Started  time.Time `json:"started"`
	Ended    time.Time `json:"ended,omitzero"`
	Cause    string    `json:"cause"`
	Severity Severity  `json:"severity"`
	Title    string    `json:"title"`
	Impact   string    `json:"impact,omitempty"`
	Machine  string    `json:"machine,omitempty"`

	CurrentTitle  string `json:"-"`
	CurrentImpact string `json:"-"`
}

// RecordIncident adds an incident that has ended and can no longer change.
func (l *Log) RecordIncident(i Incident) {
	l.Record(Event{
		Time: i.Started, Kind: incidentKind, Action: "ended", Severity: i.Severity, Machine: i.Machine, Subject: i.Cause,
		Text: i.Title, Impact: i.Impact, Duration: i.Ended.Sub(i.Started),
	})
}

// SetOpenIncidents replaces the ongoing incidents. The caller stores them, and must not modify the slice.
func (l *Log) SetOpenIncidents(open []Incident) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.open = open
}

// Incidents returns up to limit recorded incidents before a position, and the position of the next page or 0. The first
// page, at position 0, also has the open ones. Ongoing incidents come first, then the newest.
func (l *Log) Incidents(ctx context.Context, before uint64, limit int) (out []Incident, next uint64, err error) {
	if before == 0 {
		l.mu.Lock()
		out = slices.Clone(l.mu.open)
		l.mu.Unlock()
	}
	page, err := l.List(ctx, Filter{Kinds: []Kind{incidentKind}, Before: before}, limit)
	for _, e := range page.Events {
		if page.More {
			next = e.ID
		}
		i := Incident{
			Started: e.Time, Ended: e.Time.Add(e.Duration), Cause: e.Subject, Severity: e.Severity, Title: e.Text, Impact: e.Impact, Machine: e.Machine,
		}
		if e.Omitted == 0 && !slices.ContainsFunc(out, i.repeats) {
			out = append(out, i)
		}
	}
	slices.SortFunc(out, compareIncidents)
	return out, next, err
}

// repeats reports whether two incidents are the same. A failover can make the next term record one again.
func (i Incident) repeats(other Incident) bool {
	return i.Started.UnixMilli() == other.Started.UnixMilli() && i.Title == other.Title && i.Machine == other.Machine
}

func compareIncidents(a, b Incident) int {
	switch {
	case a.Ended.IsZero() == b.Ended.IsZero():
		return cmp.Or(b.Started.Compare(a.Started), cmp.Compare(a.Title, b.Title))
	case a.Ended.IsZero():
		return -1
	}
	return 1
}

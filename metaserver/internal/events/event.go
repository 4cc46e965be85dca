// Package events keeps the history of a cluster, which "ashlar cluster events" shows, and its past incidents (incident.go).
//
// The table event has one record per event, under its id in hexadecimal. Backups omit the table, and a restore keeps it.
//
// Invariants:
//
//  1. Recording never waits. An event is listed at once and stored within a second. While etcd rejects changes, events
//     stay in memory; they are lost if the term ends first.
//  2. The history is bounded, in etcd and in memory: see eventsMax and bytesMax.
//  3. No source displaces the others. Each has a rate limit (rate.go), and a full history drops the oldest event of
//     the source that has the most (evict.go).
//  4. Ids increase. They follow the clock, so those of events that were listed but lost are not used again.
package events

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// Kind is the area that an event belongs to.
type Kind string

// The kinds of events.
const (
	Alarm       Kind = "alarm"
	Task        Kind = "task"
	Daemon      Kind = "daemon"
	Failover    Kind = "failover"
	Machine     Kind = "machine"
	Upgrade     Kind = "upgrade"
	Maintenance Kind = "maintenance"
	Shutdown    Kind = "shutdown"
	Restore     Kind = "restore"
	Backup      Kind = "backup"
)

// Kinds are all kinds.
var Kinds = []Kind{Alarm, Task, Daemon, Failover, Machine, Upgrade, Maintenance, Shutdown, Restore, Backup}

// Severity is the importance of an event.
type Severity string

// The severities. The last two are those of alarms.
const (
	Info     Severity = "info"
	Warning  Severity = "warning"
	Critical Severity = "critical"
)

// Severities are all severities, lowest first.
var Severities = []Severity{Info, Warning, Critical}

// AtLeast reports whether s is as severe as other, or more.
func (s Severity) AtLeast(other Severity) bool {
	return slices.Index(Severities, s) >= slices.Index(Severities, other)
}

// Limits of an event's fields, in bytes. Longer values are shortened.
const (
	textMax = 1000
	nameMax = 256
)

// Event is an entry of the history; metav1.ClusterEvent explains the fields.
type Event struct {
	// ID is set by the Log.
	ID uint64 `json:"id"`
	// Time is the current time by default.
	Time   time.Time `json:"time"`
	Kind   Kind      `json:"kind"`
	Action string    `json:"action"`
	// Severity is Info by default.
	Severity Severity      `json:"severity"`
	Machine  string        `json:"machine,omitempty"`
	Subject  string        `json:"subject,omitempty"`
	Text     string        `json:"text"`
	Duration time.Duration `json:"duration,omitempty"`
	Omitted  uint32        `json:"omitted,omitempty"`
	// Impact is set only for an incident.
	Impact string `json:"impact,omitempty"`
}

// DaemonStarted returns the event for the start of a daemon, such as "chunkserver 3". machine may be empty.
func DaemonStarted(machine, daemon, version string) Event {
	if version != "" {
		version = ", version " + version
	}
	return Event{Kind: Daemon, Action: "started", Machine: machine, Subject: daemon, Text: format.Capital(daemon) + " started" + version + "."}
}

// Lasted formats the duration of an alarm or task, such as "45 s" or "3 h 12 min".
func Lasted(d time.Duration) string {
	switch s := int64(max(d, 0).Round(time.Second) / time.Second); {
	case s < 120:
		return fmt.Sprintf("%d s", s)
	case s < 3600:
		return fmt.Sprintf("%d min", s/60)
	case s < 48*3600:
		return fmt.Sprintf("%d h %d min", s/3600, s/60%60)
	default:
		return fmt.Sprintf("%d days", s/(24*3600))
	}
}

// source is the unit of rate limits and eviction.
type source struct {
	kind    Kind
	subject string
}

func (e *Event) source() source { return source{e.Kind, e.Subject} }

// Shorten returns valid UTF-8 text of at most limit bytes. It marks a cut with an ellipsis.
func Shorten(text string, limit int) string {
	const ellipsis = "…"
	text = strings.ToValidUTF8(text, "?")
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit-len(ellipsis)], "") + ellipsis
}

// Filter selects events. The zero value selects all of Kinds.
type Filter struct {
	// Since and Until are inclusive bounds of the time. The zero time means none.
	Since, Until time.Time
	Machine      string
	Kinds        []Kind
	Severity     Severity
	// Before and After are exclusive bounds of the id. 0 means none.
	Before, After uint64
}

func (f *Filter) matches(e *Event) bool {
	inRange := e.ID > f.After && (f.Before == 0 || e.ID < f.Before)
	inPeriod := !e.Time.Before(f.Since) && (f.Until.IsZero() || !e.Time.After(f.Until))
	ofMachine := f.Machine == "" || e.Machine == f.Machine
	ofKind := len(f.Kinds) == 0 && e.Kind != incidentKind || slices.Contains(f.Kinds, e.Kind)
	return inRange && inPeriod && ofMachine && ofKind && e.Severity.AtLeast(f.Severity)
}

package notify

import (
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// Alarm is an alarm that has started and is not known to have ended.
type Alarm struct {
	ID       string          `json:"alarm"`
	Subject  string          `json:"subject"`
	Machine  string          `json:"machine"`
	Severity events.Severity `json:"severity"`
	Title    string          `json:"title"`
	Since    time.Time       `json:"started"`
	// Text and Remedy are empty while the alarm is not shown.
	Text   string `json:"text,omitempty"`
	Remedy string `json:"remedy,omitempty"`
	// Shown is since when the status has shown the alarm as a problem of its own. It is zero if the alarm is part of
	// another one, or if its state is unknown.
	Shown time.Time `json:"-"`
}

func keyOf(id, subject string) string { return id + " " + subject }

// State is the state of the cluster at one moment.
type State struct {
	Alarms []Alarm
	// Settled means that the term is old enough to know which alarms are raised.
	Settled bool
	// Console is the address of a console that works, or empty.
	Console string
}

// stages lists alarms that describe one problem as it gets worse.
var stages = [][]string{
	{alarm.DiskFilling.ID, alarm.DiskNearlyFull.ID, alarm.DiskFull.ID},
	{alarm.Degraded.ID, alarm.NoQuorum.ID},

	{alarm.SalvageRunning.ID, alarm.SalvageStuck.ID},
	{alarm.CertificateEnds.ID, alarm.CertificateEnded.ID},
}

// otherStages returns the keys that the alarm's problem has in its milder and in its worse stages.
func (a *Alarm) otherStages() (milder, worse []string) {
	for _, ids := range stages {
		at := slices.Index(ids, a.ID)
		for i, id := range ids {
			switch {
			case at < 0:
			case i < at:
				milder = append(milder, keyOf(id, a.Subject))
			case i > at:
				worse = append(worse, keyOf(id, a.Subject))
			}
		}
	}
	return milder, worse
}

// held is an alarm that is raised, or was within the hold time.
type held struct {
	Alarm
	// shownFor adds up the time for which it was shown, so that an alarm that keeps flapping is due eventually.
	shownFor time.Duration
	// gone is when it ended, or zero.
	gone time.Time
	// due means that it is shown, and has lasted for the hold time.
	due bool
}

// view is the state of the alarms after the hold time has been applied. It is never modified.
type view struct {
	at      time.Time
	alarms  map[string]held
	console string
	// settled is when the term first knew which alarms are raised, or zero.
	settled time.Time
}

// next returns the view that follows v when the cluster has the state s.
func (v *view) next(s State, now time.Time, hold time.Duration) *view {
	out := &view{at: now, alarms: map[string]held{}, console: s.Console, settled: v.settled}
	if s.Settled && v.settled.IsZero() {
		out.settled = now
	}
	for _, a := range s.Alarms {
		key := keyOf(a.ID, a.Subject)
		old, known := v.alarms[key]
		if !old.gone.IsZero() && now.Sub(old.gone) >= hold {
			old = held{}
			known = false
		}
		h := held{Alarm: a, shownFor: old.shownFor}
		shown := !a.Shown.IsZero()
		if known {
			h.Since = old.Since
		}
		if shown && !old.Shown.IsZero() {
			h.shownFor += now.Sub(v.at)
		}
		h.due = shown && (h.shownFor >= hold || s.Settled && now.Sub(a.Shown) >= hold)
		out.alarms[key] = h
	}
	for key, old := range v.alarms {
		if _, raised := out.alarms[key]; raised {
			continue
		}
		if old.gone.IsZero() {
			old.gone = now
			old.Shown = time.Time{}
			old.due = false
		}
		out.alarms[key] = old
	}
	// An alarm is kept beyond its hold time, so that the notice of its end has the right time even if it is queued late.
	maps.DeleteFunc(out.alarms, func(_ string, h held) bool { return !h.gone.IsZero() && now.Sub(h.gone) >= 2*hold })
	return out
}

// ended reports whether an alarm has been gone for the hold time, and since when.
func (v *view) ended(key string, hold time.Duration) (time.Time, bool) {
	if h, ok := v.alarms[key]; ok {
		return h.gone, !h.gone.IsZero() && !v.settled.IsZero() && v.at.Sub(h.gone) >= hold
	}
	return v.at, !v.settled.IsZero()
}

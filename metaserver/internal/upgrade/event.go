package upgrade

import (
	"cmp"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
)

// changes returns the events between two records.
func changes(old, next *Record, c *Cluster) (out []events.Event) {
	add := func(action, machine, text string, beganUnixMs int64) {
		e := events.Event{Kind: events.Upgrade, Action: action, Machine: machine, Subject: next.Version, Text: text}
		if action == Failed {
			e.Severity = events.Warning
		}
		if beganUnixMs != 0 {
			e.Duration = max(c.Now.Sub(time.UnixMilli(beganUnixMs)), 0).Round(time.Millisecond)
		}
		out = append(out, e)
	}
	name := cmp.Or(c.machine(cmp.Or(next.Machine, old.Machine)), &Machine{}).Name
	switch {
	case next.Phase == Restarting && old.Phase != Restarting:
		add("started", name, "Machine "+name+" is switching to version "+next.Version+".", 0)
	case next.Ended[old.Machine] > old.Ended[old.Machine]:
		add("ended", name, "Machine "+name+" runs version "+next.Version+", and has caught up.", old.Began[old.Machine])
	}
	the := "The upgrade to " + next.Version
	switch {
	case next.ID != old.ID:
		add("started", "", the+" has started.", 0)
	case next.State == old.State:
	case next.State == Running:
		add("resumed", "", the+" has resumed.", 0)
	case next.State == Stopped:
		add(Failed, name, the+" has stopped. "+next.Problem, 0)
	case next.State == Done:
		add("ended", "", the+" is done.", next.StartedUnixMs)
	default:
		add(next.State, "", the+" was "+next.State+".", 0)
	}
	return out
}

package notify

import (
	"cmp"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
)

// episode is an incident as a channel knows it, from its announcement to its end. Meanwhile the incident's alarms and even
// its cause may change.
type episode struct {
	ID    string    `json:"id"`
	Since time.Time `json:"started"`
	// Cause, Title and Severity are those of the last announcement.
	Cause    string          `json:"cause"`
	Title    string          `json:"title"`
	Severity events.Severity `json:"severity"`
	// Causes and Critical are the keys of its causes and of its critical alarms that have not ended.
	Causes   []string `json:"causes,omitempty"`
	Critical []string `json:"critical,omitempty"`
}

// includes reports whether the episode has an alarm, or a stage of the same problem as a cause.
func (e *episode) includes(h held) bool {
	milder, worse := h.otherStages()
	isKnown := func(key string) bool { return slices.Contains(e.Causes, key) }
	return isKnown(h.key()) || slices.Contains(e.Critical, h.key()) || slices.ContainsFunc(slices.Concat(milder, worse), isKnown)
}

// follow returns the episode of an incident, or nil if it has none. It announces the incident if an alarm of at least a
// severity makes it new or worse.
func (c comparison) follow(g group, least events.Severity) *episode {
	// Incidents merge and split, so several episodes may include some of the alarms.
	var oldest, critical *episode
	var causes []string
	for _, e := range c.Episodes {
		if !slices.ContainsFunc(g, e.includes) {
			continue
		}
		oldest = cmp.Or(oldest, e)
		causes = append(causes, e.Causes...)
		if len(e.Critical) > 0 {
			critical = cmp.Or(critical, e)
		}
	}
	isKnown := func(key string) bool { return slices.Contains(causes, key) }
	isMilder := func(h held) bool {
		_, worse := h.otherStages()
		return isCause(h) && slices.ContainsFunc(worse, isKnown)
	}
	news := g.keys(func(h held) bool {
		newCause := h.dueAsCause && !isKnown(h.key()) && !isMilder(h)
		firstCritical := h.due && isCritical(h) && critical == nil
		return h.Severity.AtLeast(least) && (newCause || firstCritical)
	})
	e := cmp.Or(critical, oldest)
	if e != nil {
		c.addKeys(&e.Causes, g.keys(isMilder))
	}
	switch {
	case len(news) > 0 && c.full():
		for _, key := range news {
			if !c.told(key) {
				c.deferred[key] = true
			}
		}
		return nil
	case len(news) > 0:
		return c.announce(g, e)
	case critical != nil:
		c.addKeys(&e.Critical, g.keys(isCritical))
	}
	return e
}

func (o *outbox) addKeys(list *[]string, keys []string) {
	for _, key := range keys {
		if !slices.Contains(*list, key) {
			*list = append(*list, key)
			o.unstored = true
		}
	}
}

// announce queues the escalation of e or, if e is nil, the start of a new episode. The text describes the incident as it
// is now, so the announcement covers the alarms that are not due yet.
func (c comparison) announce(g group, e *episode) *episode {
	state := escalated
	if e == nil {
		state = started
		e = &episode{ID: newID(), Since: inSeconds(g.since())}
		c.Episodes = append(c.Episodes, e)
	}
	consequences := g.keys(func(h held) bool { return h.Consequence })
	e.Causes = slices.DeleteFunc(e.Causes, func(key string) bool { return slices.Contains(consequences, key) })
	c.addKeys(&e.Causes, g.keys(isCause))
	c.addKeys(&e.Critical, g.keys(isCritical))
	incident := g.describe()
	e.Cause = incident.Cause
	e.Title = incident.Title
	e.Severity = events.Warning
	if slices.ContainsFunc(e.Critical, c.isRaised) {
		e.Severity = events.Critical
	}
	next := change{State: state, ID: e.ID, Severity: e.Severity, Incident: incident, Since: e.Since}
	if waiting := c.waitingChange(e.ID); waiting != nil {
		next.State = waiting.State
		*waiting = next
	} else {
		c.Changes = append(c.Changes, next)
	}
	c.unstored = true
	for _, h := range g {
		c.startAlarm(h, e)
	}
	return e
}

// waitingChange returns the change of an episode that waits for the next message, or nil.
func (o *outbox) waitingChange(id string) *change {
	for i := range o.Changes {
		if o.Changes[i].ID == id {
			return &o.Changes[i]
		}
	}
	return nil
}

// problemLasts reports whether an alarm, or a worse stage of it, has not ended.
func (c comparison) problemLasts(key string) bool {
	a := alarmOfKey(key)
	_, worse := a.otherStages()
	return c.lasts(key) || slices.ContainsFunc(worse, c.lasts)
}

// continues reports whether an episode has not ended. For a channel that omits warnings, it ends with its critical alarms.
func (c comparison) continues(e *episode) bool {
	if slices.ContainsFunc(e.Critical, c.problemLasts) {
		return true
	}
	return c.settings.Severity != events.Critical && slices.ContainsFunc(e.Causes, c.problemLasts)
}

// awaitsAlarm reports whether an alarm of an episode has gone within the hold time. Its end belongs into the same message.
func (c comparison) awaitsAlarm(e *episode) bool {
	for key, n := range c.Told {
		if n.Episode == e.ID && c.lasts(key) && !c.isRaised(key) {
			return true
		}
	}
	return false
}

// endEpisodes queues the ends of the episodes that are over.
func (c comparison) endEpisodes() {
	var open []*episode
	for _, e := range c.Episodes {
		if c.full() || c.continues(e) || c.awaitsAlarm(e) {
			open = append(open, e)
			continue
		}
		end := change{State: ended, ID: e.ID, Severity: e.Severity, Incident: Incident{Cause: e.Cause, Title: e.Title}, Since: e.Since, Ended: e.Since}
		for _, key := range slices.Concat(e.Causes, e.Critical) {
			if at, over := c.view.ended(key, c.hold); over && at.After(end.Ended) {
				end.Ended = inSeconds(at)
			}
		}
		end.Seconds = secondsBetween(end.Since, end.Ended)
		if slices.ContainsFunc(e.Causes, c.lasts) {
			end.Text = "The incident is no longer critical, but a warning remains: see ashlar status."
		}
		c.Changes = append(c.Changes, end)
		c.unstored = true
	}
	c.Episodes = open
}

// forgetEnded removes the alarms that have ended from the episodes that continue, so that their return is an escalation.
func (c comparison) forgetEnded() {
	hasEnded := func(key string) bool { return !c.problemLasts(key) }
	for _, e := range c.Episodes {
		if !c.continues(e) {
			continue // its end needs their times
		}
		before := len(e.Causes) + len(e.Critical)
		e.Causes = slices.DeleteFunc(e.Causes, hasEnded)
		e.Critical = slices.DeleteFunc(e.Critical, hasEnded)
		c.unstored = c.unstored || len(e.Causes)+len(e.Critical) != before
	}
}

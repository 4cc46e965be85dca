package notify

import (
	"crypto/rand"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// noticesMax and changesMax bound the changes of alarms and of incidents that wait for a channel, and so those of one
// message.
const noticesMax, changesMax = 100, 40

// The states of a notice or a change.
const (
	started   = "started"
	escalated = "escalated"
	ended     = "ended"
)

// notice is a change of one alarm.
type notice struct {
	State string `json:"state"`
	// Incident is the same in all notices from the start of an alarm to its end.
	Incident string `json:"incident"`
	// Episode is the id of the episode in which the alarm was announced. It is empty in old records; see stored_old.go.
	Episode string `json:"incident_id,omitempty"`
	Alarm
	Ended   time.Time `json:"ended,omitzero"`
	Seconds int64     `json:"duration_seconds,omitempty"`
}

// Results are the outcomes of a channel's deliveries.
type Results struct {
	// Delivered and Failed are the times of the last success and the last failure. Error describes that failure.
	Delivered time.Time `json:"delivered,omitzero"`
	Failed    time.Time `json:"failed,omitzero"`
	Error     string    `json:"error,omitempty"`
	// Failing means that the last attempt has failed, even if it was a test.
	Failing bool `json:"failing,omitempty"`
	// FailingSince is the time of the first failure of the current message, or zero.
	FailingSince time.Time `json:"failing_since,omitzero"`
	// Broken means that attempts have failed for so long that it is an alarm.
	Broken bool `json:"broken,omitempty"`
}

// outbox is the state of a channel. It does no I/O.
type outbox struct {
	// Told has the notice that announced each alarm, by its key, until its end is queued. Ended is set while
	// that end waits for a message.
	Told map[string]notice `json:"told,omitempty"`
	// Episodes are the incidents that were announced and have not ended, the oldest first.
	Episodes []*episode `json:"episodes,omitempty"`
	// Waiting and Changes are the content of the next message.
	Waiting []notice `json:"waiting,omitempty"`
	Changes []change `json:"changes,omitempty"`
	// Omitted counts the alarms that started and ended while the queue was full.
	Omitted int `json:"omitted,omitempty"`
	// Sending is the message that is sent until it is delivered.
	Sending *message `json:"sending,omitempty"`
	Results

	// deferred has the keys of the alarms that did not fit into the queue.
	deferred map[string]bool
	// unstored means that the outbox differs from its record.
	unstored bool
}

func newOutbox() *outbox { return &outbox{Told: map[string]notice{}, deferred: map[string]bool{}} }

func newID() string { return strings.ToLower(rand.Text()) }

// comparison is one comparison of an outbox with the state of the cluster.
type comparison struct {
	*outbox
	view     *view
	settings *Settings
	hold     time.Duration
}

// compare queues the differences between the state of the cluster and what the channel was told.
func (o *outbox) compare(v *view, s *Settings, hold time.Duration) {
	c := comparison{o, v, s, hold}
	c.adoptAlarms()
	// Critical incidents get the first places. The end of an alarm comes before the start of its milder stage.
	c.queueStarts(events.Critical)
	c.endEpisodes()
	c.endAlarms()
	c.forgetEnded()
	c.queueStarts(s.Severity)
	for key := range o.deferred {
		if !v.lasts(key, hold) {
			delete(o.deferred, key)
			o.Omitted++
			o.unstored = true
		}
	}
}

func (o *outbox) told(key string) bool { _, ok := o.Told[key]; return ok }

func (o *outbox) full() bool { return len(o.Waiting) >= noticesMax || len(o.Changes) >= changesMax }

// queueStarts queues what is new to the channel because of an alarm of at least a severity.
func (c comparison) queueStarts(least events.Severity) {
	for _, g := range c.view.groups {
		if c.isOwnFailure(g[0]) {
			continue
		}
		e := c.follow(g, least)
		for _, h := range g {
			due := h.dueAsCause || (h.due && h.Severity == events.Critical)
			if e != nil && due && h.Severity.AtLeast(least) && c.takesNotices() {
				c.startAlarm(h, e)
			}
		}
	}
}

// isOwnFailure reports whether an alarm says that this channel fails. That would arrive when it is no longer true.
func (c comparison) isOwnFailure(h held) bool {
	own := alarm.Alarm{Kind: alarm.ChannelFailing, With: alarm.With{"channel": c.settings.Name}}
	return h.ID == own.Kind.ID && h.Subject == own.Subject()
}

// takesNotices reports whether the change of a cause or of a critical alarm is queued now. People get a message only
// for the change of an incident, but a program may act on single alarms.
func (c comparison) takesNotices() bool { return len(c.Changes) > 0 || !c.settings.service().forPeople }

// startAlarm queues the start of an alarm, unless the channel knows it or does not want it.
func (c comparison) startAlarm(h held, e *episode) {
	key := h.key()
	milder, worse := h.otherStages()
	due := func(key string) bool { return c.view.alarms[key].due }
	switch {
	case h.Shown.IsZero() || c.told(key) || !h.Severity.AtLeast(c.settings.Severity):
		return
	case slices.ContainsFunc(worse, c.told) || slices.ContainsFunc(worse, due):
		return
	case len(c.Waiting) >= noticesMax:
		c.deferred[key] = true
		return
	}
	n := notice{State: started, Incident: newID(), Episode: e.ID, Alarm: h.Alarm}
	for _, k := range milder {
		if before, ok := c.Told[k]; ok {
			n.State = escalated
			n.Incident = before.Incident
			n.Since = before.Since
			delete(c.Told, k)
		}
	}
	n.Since = inSeconds(n.Since)
	c.Waiting = append(c.Waiting, n)
	n.Text = ""
	n.Remedy = ""
	c.Told[key] = n
	delete(c.deferred, key)
	c.unstored = true
}

// endAlarms queues the ends of the alarms that the channel was told of. A problem that has got worse has not ended.
func (c comparison) endAlarms() {
	for _, key := range slices.Sorted(maps.Keys(c.Told)) {
		n := c.Told[key]
		_, worse := n.otherStages()
		at, over := c.view.ended(key, c.hold)
		switch {
		case !over || slices.ContainsFunc(worse, c.lasts):
			if _, seen := c.view.alarms[key]; seen {
				n.Ended = time.Time{}
				c.Told[key] = n
			}
			continue
		case n.Ended.IsZero():
			n.Ended = inSeconds(at)
			c.Told[key] = n
			c.unstored = true
		}
		if len(c.Waiting) >= noticesMax || !c.takesNotices() || c.waitsForEpisode(&n) {
			continue
		}
		n.State = ended
		n.Seconds = secondsBetween(n.Since, n.Ended)
		c.Waiting = append(c.Waiting, n)
		delete(c.Told, key)
		c.unstored = true
	}
}

// waitsForEpisode reports whether the end of an alarm waits for the next message about its incident. It does for a
// dependent warning, and for any alarm if the incident is about to end.
func (c comparison) waitsForEpisode(n *notice) bool {
	i := slices.IndexFunc(c.Episodes, func(e *episode) bool { return e.ID == n.Episode })
	if i < 0 || c.waitingChange(n.Episode) != nil {
		return false
	}
	e := c.Episodes[i]
	if n.Severity != events.Critical && !slices.Contains(e.Causes, n.key()) {
		return true
	}
	return !slices.ContainsFunc(slices.Concat(e.Causes, e.Critical), c.isRaised)
}

func (c comparison) lasts(key string) bool { return c.view.lasts(key, c.hold) }

// isRaised reports whether an alarm lasts, and has not even gone within the hold time.
func (c comparison) isRaised(key string) bool {
	return c.view.alarms[key].gone.IsZero() && c.lasts(key)
}

func inSeconds(t time.Time) time.Time { return t.UTC().Truncate(time.Second) }

func secondsBetween(from, to time.Time) int64 { return max(int64(to.Sub(from)/time.Second), 1) }

// hasNews reports whether there is something for the next message.
func (o *outbox) hasNews() bool { return len(o.Waiting) > 0 || len(o.Changes) > 0 || o.Omitted > 0 }

// frame turns what is waiting into the next message.
func (o *outbox) frame(m *message) {
	m.Notices = o.Waiting
	m.Changes = o.Changes
	m.Omitted = o.Omitted
	o.Sending = m
	o.Waiting = nil
	o.Changes = nil
	o.Omitted = 0
	o.unstored = true
}

// queued returns the number of messages that wait for delivery.
func (o *outbox) queued() (n int) {
	if o.Sending != nil {
		n++
	}
	if o.hasNews() {
		n++
	}
	return n
}

package notify

import (
	"cmp"
	"crypto/rand"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// noticesMax bounds the notices that wait for a channel, and so those of one message.
const noticesMax = 100

// The states of a notice.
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
	// Told has the notice that announced each alarm, by its key, until its end is queued.
	Told map[string]notice `json:"told,omitempty"`
	// Waiting are the notices for the next message.
	Waiting []notice `json:"waiting,omitempty"`
	// Omitted counts the alarms that started and ended while the queue was full.
	Omitted int `json:"omitted,omitempty"`
	// Sending is the message that is sent until it is delivered.
	Sending *message `json:"sending,omitempty"`
	Results

	// deferred has the keys of the alarms that did not fit into the queue.
	deferred map[string]bool
}

func newOutbox() *outbox { return &outbox{Told: map[string]notice{}, deferred: map[string]bool{}} }

func newID() string { return strings.ToLower(rand.Text()) }

// compare queues the differences between the alarms and what the channel was told. It reports whether it has changed
// the outbox.
func (o *outbox) compare(v *view, s *Settings, hold time.Duration) bool {
	waiting := len(o.Waiting)
	omitted := o.Omitted
	// Critical alarms get the first places. The end of an alarm comes before the start of its milder stage.
	o.queueStarts(v, s, events.Critical)
	o.queueEnds(v, hold)
	o.queueStarts(v, s, events.Warning)
	for key := range o.deferred {
		if _, over := v.ended(key, hold); over {
			delete(o.deferred, key)
			o.Omitted++
		}
	}
	return len(o.Waiting) != waiting || o.Omitted != omitted
}

func (o *outbox) told(key string) bool { _, ok := o.Told[key]; return ok }

// queueStarts queues the alarms of at least a severity that are due and new to the channel.
func (o *outbox) queueStarts(v *view, s *Settings, least events.Severity) {
	due := func(key string) bool { return v.alarms[key].due }
	ownFailure := alarm.Alarm{Kind: alarm.ChannelFailing, With: alarm.With{"channel": s.Name}} // only for its subject
	for _, key := range slices.Sorted(maps.Keys(v.alarms)) {
		h := v.alarms[key]
		milder, worse := h.otherStages()
		switch {
		case !h.due || o.told(key) || !h.Severity.AtLeast(least) || !h.Severity.AtLeast(s.Severity):
			continue
		case slices.ContainsFunc(worse, o.told) || slices.ContainsFunc(worse, due):
			continue
		case h.ID == ownFailure.Kind.ID && h.Subject == ownFailure.Subject(): // the news would arrive when it is no longer true
			continue
		case len(o.Waiting) >= noticesMax:
			o.deferred[key] = true
			continue
		}
		n := notice{State: started, Incident: newID(), Alarm: h.Alarm}
		for _, k := range milder {
			if before, ok := o.Told[k]; ok {
				n.State = escalated
				n.Incident = before.Incident
				n.Since = before.Since
				delete(o.Told, k)
			}
		}
		n.Since = n.Since.UTC().Truncate(time.Second)
		o.Waiting = append(o.Waiting, n)
		n.Text, n.Remedy = "", ""
		o.Told[key] = n
		delete(o.deferred, key)
	}
}

// queueEnds queues the ends of the alarms that the channel was told of. A problem that has got worse has not ended.
func (o *outbox) queueEnds(v *view, hold time.Duration) {
	lasts := func(key string) bool { _, over := v.ended(key, hold); return !over }
	for _, key := range slices.Sorted(maps.Keys(o.Told)) {
		n := o.Told[key]
		_, worse := n.otherStages()
		at, over := v.ended(key, hold)
		if !over || slices.ContainsFunc(worse, lasts) || len(o.Waiting) >= noticesMax {
			continue
		}
		n.State, n.Ended = ended, at.UTC().Truncate(time.Second)
		n.Seconds = max(int64(n.Ended.Sub(n.Since)/time.Second), 1)
		o.Waiting = append(o.Waiting, n)
		delete(o.Told, key)
	}
}

// frame turns the waiting notices into the next message.
func (o *outbox) frame(m *message) {
	m.Notices, m.Omitted = o.Waiting, o.Omitted
	o.Sending = m
	o.Waiting = nil
	o.Omitted = 0
}

// queued returns the number of messages that wait for delivery.
func (o *outbox) queued() (n int) {
	if o.Sending != nil {
		n++
	}
	return n + min(cmp.Or(len(o.Waiting), o.Omitted), 1)
}

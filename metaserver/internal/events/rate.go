package events

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// rate admits burst events at once, and then one per interval.
type rate struct {
	burst    int
	interval time.Duration
}

var (
	// sourceRate limits the events with one kind and subject, such as those of one alarm id.
	sourceRate = rate{burst: 100, interval: time.Minute}
	// classRate limits the events with one kind and severity, whatever their subjects.
	classRate = rate{burst: 500, interval: 5 * time.Second}
)

// summaryAfter is the time between the first omitted event and the event that counts them.
const summaryAfter = time.Minute

// buckets holds the time at which each token bucket is full again. A full bucket has no entry.
type buckets[K comparable] map[K]time.Time

func (b buckets[K]) has(key K, r rate, now time.Time) bool {
	return b[key].Sub(now) <= time.Duration(r.burst-1)*r.interval
}

func (b buckets[K]) take(key K, r rate, now time.Time) {
	if b[key].Before(now) {
		b[key] = now
	}
	b[key] = b[key].Add(r.interval)
}

func (b buckets[K]) forgetFull(now time.Time) {
	for key, full := range b {
		if full.Before(now) {
			delete(b, key)
		}
	}
}

type class struct {
	kind     Kind
	severity Severity
}

// omission counts the events that a rate limit has dropped.
type omission struct {
	since    time.Time
	count    uint32
	severity Severity
}

// limiter applies the rate limits.
type limiter struct {
	sources buckets[source]
	classes buckets[class]
	omitted map[source]*omission
}

func newLimiter() limiter {
	return limiter{sources: buckets[source]{}, classes: buckets[class]{}, omitted: map[source]*omission{}}
}

// admit reports whether an event is within the limits, and counts it as omitted otherwise.
func (l *limiter) admit(e *Event, now time.Time) bool {
	s := e.source()
	c := class{e.Kind, e.Severity}
	switch {
	case s.subject != "" && !l.sources.has(s, sourceRate, now):
	case !l.classes.has(c, classRate, now):
		s.subject = "" // there may be any number of subjects
	default:
		l.sources.take(s, sourceRate, now)
		l.classes.take(c, classRate, now)
		return true
	}
	o := cmp.Or(l.omitted[s], &omission{since: now})
	l.omitted[s] = o
	o.count++
	if e.Severity.AtLeast(o.severity) {
		o.severity = e.Severity
	}
	return false
}

// summaries returns an event for each source whose first omitted event is at least age old.
func (l *limiter) summaries(now time.Time, age time.Duration) (out []Event) {
	l.sources.forgetFull(now)
	l.classes.forgetFull(now)
	for s, o := range l.omitted {
		if now.Sub(o.since) < age {
			continue
		}
		delete(l.omitted, s)
		what := string(s.kind)
		if s.subject != "" {
			what += " " + s.subject
		}
		out = append(out, Event{
			Time: now, Kind: s.kind, Subject: s.subject, Action: "omitted", Severity: o.severity, Omitted: o.count,
			Text: fmt.Sprintf("Too many events (%s): %d omitted.", what, o.count),
		})
	}
	slices.SortFunc(out, func(a, b Event) int { return cmp.Compare(a.Text, b.Text) })
	return out
}

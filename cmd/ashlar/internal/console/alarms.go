package console

import (
	"context"
	"slices"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

const (
	// watchEvery is the time between two looks at the cluster's alarms and certificate authority.
	watchEvery = 5 * time.Second
	// pastAlarmsMax limits the ended alarms that are kept.
	pastAlarmsMax = 200
)

// seenAlarm is an alarm as the console first saw it.
type seenAlarm struct {
	*metav1.Alarm
	Start, End time.Time
}

// Lasted returns the time from the start to the end.
func (a seenAlarm) Lasted() time.Duration { return a.End.Sub(a.Start) }

// sameSubject reports whether two alarms are of one kind and about the same chunkserver or machine, if any. Their texts and
// remedies may differ, because they contain counts and times.
func sameSubject(a, b *metav1.Alarm) bool {
	return a.GetId() == b.GetId() && a.GetChunkserver() == b.GetChunkserver() && a.GetMachine() == b.GetMachine()
}

// sameRemedy tells apart alarms about other subjects, such as volumes, which the remedy names.
func sameRemedy(a, b *metav1.Alarm) bool { return sameSubject(a, b) && a.GetRemedy() == b.GetRemedy() }

// alarmHistory keeps in memory the alarms that have started and ended. It is safe for concurrent use. The zero value is
// empty.
type alarmHistory struct {
	mu sync.Mutex
	// began is the time of the first status.
	began time.Time
	// past has the newest first.
	active, past []seenAlarm
}

// Add records the alarms of a status.
func (h *alarmHistory) Add(alarms []*metav1.Alarm, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.began.IsZero() {
		h.began = now
	}
	ended, started := h.active, slices.Clone(alarms)
	h.active = nil
	for _, same := range []func(a, b *metav1.Alarm) bool{sameRemedy, sameSubject} {
		started = slices.DeleteFunc(started, func(a *metav1.Alarm) bool {
			at := slices.IndexFunc(ended, func(s seenAlarm) bool { return same(s.Alarm, a) })
			if at >= 0 {
				h.active = append(h.active, ended[at])
				ended = slices.Delete(ended, at, at+1)
			}
			return at >= 0
		})
	}
	for _, a := range started {
		h.active = append(h.active, seenAlarm{Alarm: a, Start: now})
	}
	for i := range ended {
		ended[i].End = now
	}
	h.past = slices.Concat(ended, h.past)
	h.past = h.past[:min(len(h.past), pastAlarmsMax)]
}

// AddOutage records that no metaserver has responded. The other alarms may or may not last, so they stay.
func (h *alarmHistory) AddOutage(now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	kind := alarm.NoMetaserver
	if h.began.IsZero() || slices.ContainsFunc(h.active, func(s seenAlarm) bool { return s.GetId() == kind.ID }) {
		return
	}
	a := &metav1.Alarm{Id: kind.ID, Severity: string(kind.Severity), Title: kind.Title, Text: "This console got no response from a metaserver."}
	h.active = append(h.active, seenAlarm{Alarm: a, Start: now})
}

// Past returns the alarms that have ended, the latest first, and the time of the first status. The caller must not modify
// them.
func (h *alarmHistory) Past() ([]seenAlarm, time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.past, h.began
}

// alarmsPage shows the alarms that have ended. Looking up the visitor has required the viewer role.
func alarmsPage(_ context.Context, v *visit) (data, error) {
	past, began := v.c.alarms.Past()
	return data{"Past": paged(v, past), "Began": began, "Kept": pastAlarmsMax}, nil
}

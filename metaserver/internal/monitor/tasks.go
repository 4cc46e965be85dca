package monitor

import (
	"fmt"
	"maps"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
)

// tasksMax bounds the tasks of one kind that are followed at a time.
const tasksMax = 100

// taskRecord is a task that has started and not ended.
type taskRecord struct {
	Kind    string    `json:"kind"`
	Subject string    `json:"subject"`
	Machine string    `json:"machine,omitempty"`
	Since   time.Time `json:"since"`
}

func (r taskRecord) name() string {
	if r.Kind == "replicas" {
		return "The change of the replica count of " + r.Subject
	}
	return fmt.Sprintf("The %s of %s", r.Kind, r.Subject)
}

// observeTasks records the starts and ends of tasks. It omits moves, which are the steps of other tasks.
func (m *Monitor) observeTasks(s *status, tasks []*metav1.Task, now time.Time) {
	counts := map[string]int{}
	for _, r := range m.tasks.now {
		counts[r.Kind]++
	}
	for _, t := range tasks {
		key := t.GetKind() + "/" + t.GetSubject()
		if _, open := m.tasks.now[key]; !open {
			if t.GetKind() == "move" || counts[t.GetKind()] >= tasksMax {
				continue
			}
			r := taskRecord{Kind: t.GetKind(), Subject: t.GetSubject(), Since: now}
			if id := t.GetChunkserver(); id != 0 {
				r.Machine = s.machineOf[daemonName("chunkserver", "", id)]
			}
			m.o.Events.Record(events.Event{Kind: events.Task, Action: "started", Machine: r.Machine, Subject: r.Kind, Text: r.name() + " started."})
			m.tasks.now[key] = r
			counts[r.Kind]++
		}
		m.taskTimes.see(key, now)
	}
	for _, key := range slices.Sorted(maps.Keys(m.tasks.now)) {
		r := m.tasks.now[key]
		seen, inTerm := m.taskTimes[key]
		if !inTerm {
			seen.last = m.began
		}
		if s.blind || now.Sub(seen.last) < steadyAfter || !inTerm && now.Sub(m.began) < m.o.Settle {
			continue
		}
		lasted := max(seen.last.Sub(r.Since), time.Second)
		m.o.Events.Record(events.Event{
			Kind: events.Task, Action: "ended", Machine: r.Machine, Subject: r.Kind, Duration: lasted,
			Text: fmt.Sprintf("%s ended after %s.", r.name(), events.Lasted(lasted)),
		})
		delete(m.tasks.now, key)
		delete(m.taskTimes, key)
	}
}

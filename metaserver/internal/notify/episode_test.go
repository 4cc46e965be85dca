package notify

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
)

func (w *world) addEmail(name string, severity events.Severity) {
	s := Settings{Name: name, Severity: severity, Email: &Email{To: []string{"a@example.com"}, Server: "127.0.0.1:1"}}
	if _, err := w.n.Add(w.term, s); err != nil {
		w.t.Fatal(err)
	}
}

// expectIncidents checks the messages of a channel, given as "started warning TITLE, ended warning TITLE | …".
func (w *world) expectIncidents(channel, want string) []message {
	w.t.Helper()
	got := w.take(channel)
	var messages []string
	for _, m := range got {
		var changes []string
		for _, c := range m.Changes {
			changes = append(changes, fmt.Sprint(c.State, " ", c.Severity, " ", c.Title))
		}
		messages = append(messages, strings.Join(changes, ", "))
	}
	if text := strings.Join(messages, " | "); text != want {
		w.t.Fatalf("%s has received\n%q, want\n%q", channel, text, want)
	}
	return got
}

// TestOneFailure: consequences that come and go, a failover and the recovery cause no message.
func TestOneFailure(t *testing.T) {
	simulate(t, func(w *world) {
		w.addEmail("mail", "")
		w.pass(time.Minute, "machine-down m2 > etcd-not-redundant")
		w.pass(2*time.Minute, "machine-down m2 > no-worker")
		w.failOver()
		w.pass(2*time.Minute, "machine-down m2 > backup-failing db > path-lost h1")
		w.pass(10*time.Second, "backup-failing db", "copysets-degraded")
		w.pass(5*time.Minute, "replicas-lagging")
		w.pass(time.Minute)
		got := w.expectIncidents("mail", "started warning machine-down m2 | ended warning machine-down m2")
		if start, end := got[0].Changes[0], got[1].Changes[0]; start.ID != end.ID || end.Seconds != 300 {
			t.Errorf("the end %+v does not match the start %+v", end, start)
		}
		got = w.expect("ops", "started machine-down m2, started etcd-not-redundant | ended etcd-not-redundant, ended machine-down m2")
		if n := got[1].Notices[0]; n.Seconds != 60 || n.Episode != got[1].Changes[0].ID {
			t.Errorf("the end of a consequence: %+v", n)
		}
	})
}

// TestWorse: a new cause and a new outage are announced. Only a program gets the steps of the recovery.
func TestWorse(t *testing.T) {
	const one, two = "machine-down m1", "machine-down m1 + machine-down m2"
	simulate(t, func(w *world) {
		w.addEmail("mail", "")
		w.addEmail("pager", events.Critical)
		w.pass(time.Minute, one)
		for range 2 {
			w.pass(time.Minute, two+" > no-quorum")
			w.pass(time.Minute, two+" > no-quorum > volume-waits db")
			w.pass(3*time.Second, one, "no-quorum > volume-waits db")
			w.pass(time.Minute, one)
		}
		w.pass(time.Minute)
		w.expectIncidents("mail", "started warning "+one+strings.Repeat(" | escalated critical "+two, 2)+" | ended critical "+two)
		outage := "started critical " + two + " | ended critical " + two
		if end := w.expectIncidents("pager", outage+" | "+outage)[1].Changes[0]; !strings.Contains(end.Text, "a warning remains") {
			t.Errorf("%+v", end)
		}
		outage = " | started machine-down m2, started no-quorum | started volume-waits db | ended machine-down m2, ended no-quorum, ended volume-waits db"
		w.expect("ops", "started machine-down m1"+outage+outage+" | ended machine-down m1")
	})
}

// TestSecondCauseBeforeTheMessage: what a message has described is not announced again when it becomes due.
func TestSecondCauseBeforeTheMessage(t *testing.T) {
	const two = "machine-down m1 + machine-down m2"
	for _, later := range []time.Duration{2 * time.Second, 20 * time.Second} {
		simulate(t, func(w *world) {
			w.pass(later, "machine-down m1")
			w.pass(2*time.Minute, two+" > no-quorum")
			w.pass(time.Minute)
			w.expectIncidents("ops", "started critical "+two+" | ended critical "+two)
		})
	}
}

// TestWhatRemains: a consequence that outlasts its cause is announced, and so is a recovery that does not finish.
func TestWhatRemains(t *testing.T) {
	simulate(t, func(w *world) {
		w.addEmail("mail", "")
		w.pass(time.Minute, "gateway-down g")
		w.pass(time.Minute, "machine-down m2 > gateway-down g")
		w.pass(time.Minute, "gateway-down g", "copysets-degraded")
		w.expectIncidents("mail", "started warning gateway-down g | escalated warning machine-down m2 | "+
			"started warning gateway-down g, ended warning machine-down m2")
		w.pass(10*time.Minute, "gateway-down g", "copysets-degraded")
		w.expectIncidents("mail", "started warning copysets-degraded")
	})
}

func TestStagesAreOneIncident(t *testing.T) {
	simulate(t, func(w *world) {
		w.addEmail("mail", "")
		for _, stage := range []string{"filling", "nearly-full", "filling", "nearly-full", "full"} {
			w.pass(time.Minute, "disk-"+stage+" 1")
		}
		w.pass(time.Minute)
		w.expectIncidents("mail", "started warning disk-filling 1 | escalated critical disk-nearly-full 1 | escalated critical disk-nearly-full 1 | "+
			"escalated critical disk-full 1 | ended critical disk-full 1")
	})
}

// TestRandomIncidents changes alarms, their grouping and the term at random. Whatever has started ends exactly once, a critical
// alarm that lasts is always known as such, and a state that does not change causes no further message or transaction.
func TestRandomIncidents(t *testing.T) {
	alarms := []string{"machine-down m1", "machine-down m2", "gateway-down g", "no-worker", "no-quorum", "no-gateway", "disk-filling 1", "disk-full 1"}
	for seed := range uint64(30) {
		simulate(t, func(w *world) {
			random := rand.New(rand.NewPCG(seed, 0))
			w.addEmail("mail", "")
			w.addEmail("pager", events.Critical)
			open := map[string]map[string]events.Severity{"ops": {}, "mail": {}, "pager": {}}
			receive := func() (count int) {
				for channel, known := range open {
					for _, m := range w.take(channel) {
						count++
						for _, c := range m.Changes {
							track(t, known, c.State, c.ID, c.Severity)
						}
						for _, n := range m.Notices {
							track(t, known, n.State, n.Incident, "")
						}
					}
				}
				return count
			}
			for range 12 {
				text := ""
				for _, a := range alarms {
					if random.IntN(3) == 0 {
						text += []string{"|", " > "}[random.IntN(2)] + a
					}
				}
				incidents := strings.FieldsFunc(strings.TrimPrefix(text, " > "), func(r rune) bool { return r == '|' })
				if random.IntN(5) == 0 {
					w.failOver()
				}
				w.pass(time.Duration(1+random.IntN(45))*time.Second, incidents...)
				if random.IntN(3) > 0 {
					continue
				}
				w.pass(80*time.Second, incidents...)
				receive()
				commits := w.store.Commits()
				w.pass(70*time.Second, incidents...)
				if receive() > 0 || w.store.Commits() != commits {
					t.Fatalf("seed %d: %q does not come to rest", seed, incidents)
				}
				critical := strings.Contains(text, "no-quorum") || strings.Contains(text, "no-gateway") || strings.Contains(text, "disk-full")
				for channel, known := range open {
					if critical && !slices.Contains(slices.Collect(maps.Values(known)), events.Critical) {
						t.Fatalf("seed %d: %s knows nothing critical of %q", seed, channel, incidents)
					}
				}
			}
			w.pass(90 * time.Second)
			receive()
			for channel, known := range open {
				if len(known) > 0 {
					t.Errorf("seed %d: %s has no end of %v", seed, channel, known)
				}
			}
		})
	}
}

// track applies a change to what a receiver knows, which is the severity of each id that has not ended.
func track(t *testing.T, known map[string]events.Severity, state, id string, severity events.Severity) {
	t.Helper()
	if _, found := known[id]; found == (state == started) {
		t.Errorf("%s is %s, and known: %v", id, state, found)
	}
	known[id] = severity
	if state == ended {
		delete(known, id)
	}
}

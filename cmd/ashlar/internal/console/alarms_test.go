package console

import (
	"fmt"
	"slices"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestAlarmHistory(t *testing.T) {
	var h alarmHistory
	at := func(s int64) time.Time { return time.Unix(s, 0) }
	down := func(machine, text string) *metav1.Alarm {
		return &metav1.Alarm{Id: "machine-down", Machine: machine, Text: text, Remedy: text}
	}
	h.AddOutage(at(1)) // the cluster is starting
	h.Add([]*metav1.Alarm{down("m1", "first"), down("m2", "first")}, at(10))
	h.Add([]*metav1.Alarm{down("m2", "other words")}, at(20))
	h.AddOutage(at(30))
	h.AddOutage(at(40))
	h.Add([]*metav1.Alarm{down("m2", "first")}, at(50))
	h.Add(nil, at(60))
	past, began := h.Past()
	var got []string
	for _, a := range past {
		got = append(got, fmt.Sprint(a.GetId(), " ", a.GetMachine(), " ", a.Start.Unix(), a.End.Unix()))
	}
	if want := []string{"machine-down m2 10 60", "no-metaserver  30 50", "machine-down m1 10 20"}; !slices.Equal(got, want) || !began.Equal(at(10)) {
		t.Errorf("since %d: %q, want %q", began.Unix(), got, want)
	}
	for n := range 2 * pastAlarmsMax {
		h.Add([]*metav1.Alarm{down(text(n), "")}, at(70))
	}
	if past, _ := h.Past(); len(past) != pastAlarmsMax || past[0].GetMachine() != text(2*pastAlarmsMax-2) {
		t.Errorf("%d are kept, and the latest is %v", len(past), past[0])
	}
}

func TestAlarmsWithoutSubject(t *testing.T) {
	var h alarmHistory
	of := func(id, remedy string) *metav1.Alarm { return &metav1.Alarm{Id: id, Remedy: remedy} }
	h.Add([]*metav1.Alarm{of("copysets-degraded", "10 % done"), of("volume-gone", "delete a"), of("volume-gone", "delete b")}, time.Unix(1, 0))
	h.Add([]*metav1.Alarm{of("copysets-degraded", "20 % done"), of("volume-gone", "delete b")}, time.Unix(2, 0))
	if past, _ := h.Past(); len(past) != 1 || past[0].GetRemedy() != "delete a" {
		t.Errorf("ended: %v", past)
	}
}

func TestRemedyButtons(t *testing.T) {
	const remedy = "Drain it (ashlar chunkserver drain 7), cancel (ashlar chunkserver drain 8 --cancel), or run ashlar machine remove m2.example. See ashlar cluster tasks."
	for role, want := range map[string][]string{
		"viewer":   {"Show the tasks"},
		"operator": {"Drain chunkserver 7", "Cancel the drain of chunkserver 8", "Show the tasks"},
		"admin":    {"Drain chunkserver 7", "Cancel the drain of chunkserver 8", "Remove machine m2.example", "Show the tasks"},
	} {
		var got []string
		for _, b := range (&visit{User: &metav1.User{Role: role}}).Buttons(remedy) {
			got = append(got, b.Label)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", role, got, want)
		}
	}
}

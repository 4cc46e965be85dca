package cli

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestParseEvery(t *testing.T) {
	const day = 24 * 3600
	for text, want := range map[string][2]uint64{
		"90m": {5400}, "1h30m": {5400}, "2d": {2 * day}, "1w": {7 * day}, "1mo": {30 * day, 1}, "12mo": {360 * day, 12},
		"0w": {}, "mo": {}, "1.5w": {}, "-1mo": {}, "99999999999w": {}, "1": {},
	} {
		seconds, months, err := parseEvery(text)
		if got := [2]uint64{seconds, uint64(months)}; got != want || (err != nil) != (want[0] == 0) {
			t.Errorf("%s: %v, %v, want %v", text, got, err, want)
		}
	}
}

// scheduleFake has one schedule of db and log.
type scheduleFake struct {
	metav1.AdminClient
	extended, set bool
}

func (c *scheduleFake) ListSchedules(context.Context, *metav1.ListSchedulesRequest, ...grpc.CallOption) (*metav1.ListSchedulesReply, error) {
	return &metav1.ListSchedulesReply{Extended: c.extended, Schedules: []*metav1.Schedule{{Volumes: []string{"db", "log"}, EverySeconds: 60, Keep: "60"}}}, nil
}

func (c *scheduleFake) SetSchedule(context.Context, *metav1.SetScheduleRequest, ...grpc.CallOption) (*metav1.ListSchedulesReply, error) {
	c.set = true
	return &metav1.ListSchedulesReply{Expiring: []string{"db@old"}}, nil
}

// TestSetScheduleSaysWhatChanges: the command names the replaced schedule and the snapshots that go. It sends no time of day to a
// metaserver that would ignore it.
func TestSetScheduleSaysWhatChanges(t *testing.T) {
	var out, notes bytes.Buffer
	ctx, stderr := startStatus(t.Context(), &out, &notes, false)
	defer stderr.Stop()
	c := &scheduleFake{}
	s := &session{Admin: c, Out: &out, Err: stderr}
	q := &metav1.SetScheduleRequest{Volumes: []string{"db"}, EverySeconds: 24 * 3600, TimeOfDay: "02:00", Keep: "7d"}
	if err := setSchedule(ctx, s, q); err == nil || c.set {
		t.Errorf("an older metaserver has got a time of day: %v", err)
	}
	c.extended = true
	if err := setSchedule(ctx, s, q); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"replaces the schedule of db (every 1m, keep 60)", "continues for log", "will delete these snapshots (1):\n  db@old"} {
		if !strings.Contains(notes.String(), want) {
			t.Errorf("%q is missing in %q", want, &notes)
		}
	}
}

package cli

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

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

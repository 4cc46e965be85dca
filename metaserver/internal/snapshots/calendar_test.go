package snapshots

import (
	"strings"
	"testing"
	"time"
)

// TestCalendarTimes follows a schedule from its first snapshot on. Each day has one snapshot, also when its time is skipped or repeated.
// The dates are in the past, because the tzdata package changes the rules for future dates.
func TestCalendarTimes(t *testing.T) {
	const la, berlin = "America/Los_Angeles", "Europe/Berlin"
	for _, tc := range []struct {
		plan        ScheduleRequest
		first, want string
	}{
		{ScheduleRequest{Every: day, At: "02:30", Zone: la}, "2021-03-13 01:00", "Mar 13 02:30 -0800, Mar 14 03:00 -0700, Mar 15 02:30 -0700"},
		{ScheduleRequest{Every: day, At: "2:30", Zone: berlin}, "2021-03-27 12:00", "Mar 28 03:00 +0200, Mar 29 02:30 +0200, Mar 30 02:30 +0200"},
		{ScheduleRequest{Every: day, At: "01:30", Zone: la}, "2021-11-06 12:00", "Nov 7 01:30 -0700, Nov 8 01:30 -0800, Nov 9 01:30 -0800"},
		{ScheduleRequest{Every: day, Zone: "America/Havana"}, "2021-03-13 12:00", "Mar 14 01:00 -0400, Mar 15 00:00 -0400, Mar 16 00:00 -0400"},
		{ScheduleRequest{Every: 7 * day}, "2021-01-01 12:00", "Jan 4 00:00 +0000, Jan 11 00:00 +0000, Jan 18 00:00 +0000"},
		{ScheduleRequest{Every: 7 * day, At: "23:00", Zone: la}, "2021-03-08 22:00", "Mar 8 23:00 -0800, Mar 15 23:00 -0700, Mar 22 23:00 -0700"},
		{ScheduleRequest{Every: 7 * day, At: "sunday 02:30", Zone: berlin}, "2021-03-20 12:00", "Mar 21 02:30 +0100, Mar 28 03:00 +0200, Apr 4 02:30 +0200"},
		{ScheduleRequest{Every: 14 * day, At: "Sat 02:00"}, "2021-01-01 12:00", "Jan 2 02:00 +0000, Jan 16 02:00 +0000, Jan 30 02:00 +0000"},
		{ScheduleRequest{Every: 6 * time.Hour, Zone: berlin}, "2021-03-27 19:00", "Mar 28 00:00 +0100, Mar 28 06:00 +0200, Mar 28 12:00 +0200"},
		{ScheduleRequest{Every: 2 * time.Hour, Zone: berlin}, "2021-03-28 01:00", "Mar 28 03:00 +0200, Mar 28 04:00 +0200, Mar 28 06:00 +0200"},
		{ScheduleRequest{Every: time.Hour, Zone: berlin}, "2021-10-31 01:30", "Oct 31 02:00 +0200, Oct 31 02:00 +0100, Oct 31 03:00 +0100"},
		{ScheduleRequest{Months: 1}, "2021-12-31 12:00", "Jan 1 00:00 +0000, Feb 1 00:00 +0000, Mar 1 00:00 +0000"},
		{ScheduleRequest{Months: 3, At: "03:00", Zone: "Asia/Kolkata"}, "2021-01-01 02:00", "Jan 1 03:00 +0530, Apr 1 03:00 +0530, Jul 1 03:00 +0530"},
	} {
		tc.plan.Keep = "1"
		c, err := tc.plan.schedule()
		if err != nil {
			t.Fatal(err)
		}
		now, err := time.ParseInLocation("2006-01-02 15:04", tc.first, c.location())
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for range 3 {
			c.LastUnixMs = now.UnixMilli()
			next := c.Next(now)
			if before := next.Add(-time.Second); !c.Next(before).Equal(next) || !c.Next(next).Equal(next) {
				t.Errorf("%+v: the schedule is not due exactly at %v", tc.plan, next)
			}
			now = next
			got = append(got, next.In(c.location()).Format("Jan 2 15:04 -0700"))
		}
		if strings.Join(got, ", ") != tc.want {
			t.Errorf("%+v: %q, want %s", tc.plan, got, tc.want)
		}
	}
}

func TestCalendarRefusals(t *testing.T) {
	for _, tc := range []struct {
		plan ScheduleRequest
		want string
	}{
		{ScheduleRequest{Months: 13}, "specify 1 to 12"},
		{ScheduleRequest{Every: time.Hour, At: "02:00"}, "whole days"},
		{ScheduleRequest{Zone: "UTC"}, "needs an interval"},
		{ScheduleRequest{Every: day, At: "Mon 02:00"}, "whole weeks"},
		{ScheduleRequest{Every: 7 * day, At: "Samstag 02:00"}, "not a time of day"},
		{ScheduleRequest{Every: day, At: "24:00"}, "not a time of day"},
		{ScheduleRequest{Every: day, Zone: "Pacific Time"}, "not a time zone"},
		{ScheduleRequest{Every: day, Zone: "Local"}, "not a time zone"},
		{ScheduleRequest{Every: day, Zone: "localtime"}, "not a time zone"},
	} {
		if _, err := tc.plan.schedule(); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: %v, want %s", tc.plan, err, tc.want)
		}
	}
}

// TestRulesUseTheLocalDay: at the start of daylight saving two local days at 16:30 fall on one day of UTC. Both snapshots stay.
func TestRulesUseTheLocalDay(t *testing.T) {
	c, err := (&ScheduleRequest{Every: day, At: "16:30", Zone: "America/Los_Angeles", Keep: "7d"}).schedule()
	if err != nil {
		t.Fatal(err)
	}
	first := time.Date(2021, 3, 14, 0, 30, 0, 0, time.UTC)
	if gone := c.unkept([]*Record{{Scheduled: true, CreatedUnixMs: first.UnixMilli()}}, first.Add(23*time.Hour)); len(gone) != 0 {
		t.Error("the snapshot of the day before is deleted")
	}
}

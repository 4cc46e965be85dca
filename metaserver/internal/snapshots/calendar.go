package snapshots

import (
	"cmp"
	"strings"
	"time"
	_ "time/tzdata" // each metaserver has to know the zone of a schedule, whatever its machine has installed

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

const (
	day = 24 * time.Hour
	// month is what each month of a Calendar contributes to Schedule.Every.
	month     = 30 * day
	monthsMax = 12
	// clockLayout is the format of a time of day.
	clockLayout = "15:04"
	// daysBefore1970 is the number of days from Monday, January 1 of year 1, where time.Time.Truncate starts counting,
	// to the Unix epoch.
	daysBefore1970 = 719_162
)

// Calendar holds the times of a schedule that runs at a local time of day. It is a record of its own.
type Calendar struct {
	// Months is the interval in months. If it is 0, the interval is Schedule.Every, which is then a whole number of
	// days.
	Months int `json:"months,omitempty"`
	// Minute is the time of day, in minutes after midnight.
	Minute int `json:"minute"`
	// Zone is an IANA name.
	Zone string `json:"zone"`

	location *time.Location
}

// newCalendar returns the calendar for a request, or nil if it needs none.
func newCalendar(p *ScheduleRequest) (*Calendar, error) {
	if p.Months == 0 && p.At == "" && p.Zone == "" {
		return nil, nil //nolint:nilnil // a schedule without a calendar
	}
	c := &Calendar{Months: p.Months, Zone: cmp.Or(p.Zone, "UTC")}
	at, err := time.Parse(clockLayout, cmp.Or(p.At, "00:00"))
	switch {
	case p.Months < 0 || p.Months > monthsMax:
		return nil, apierr.New(apierr.Invalid, "a schedule cannot take a snapshot every %d months: specify 1 to %d", p.Months, monthsMax)
	case p.Months == 0 && (p.Every == 0 || p.Every%day != 0):
		return nil, apierr.New(apierr.Invalid, "a time of day or a time zone needs an interval of whole days, weeks or months, such as --every 1d")
	case err != nil:
		return nil, apierr.New(apierr.Invalid, "%q is not a time of day: specify one from 00:00 to 23:59", p.At)
	}
	c.Minute = at.Hour()*60 + at.Minute()
	// "Local" and the lower-case files of a zoneinfo directory, such as "localtime", differ from one metaserver to the next.
	if c.location, err = time.LoadLocation(c.Zone); err != nil || c.Zone == "Local" || c.Zone[:1] == strings.ToLower(c.Zone[:1]) {
		return nil, apierr.New(apierr.Invalid, "%q is not a time zone: specify a name such as UTC or America/Los_Angeles (see timedatectl list-timezones)", p.Zone)
	}
	return c, nil
}

// At returns the time of day as HH:MM.
func (c *Calendar) At() string {
	return time.Time{}.Add(time.Duration(c.Minute) * time.Minute).Format(clockLayout)
}

// period returns the last scheduled time up to t, and the first one after t.
func (c *Calendar) period(t time.Time, every time.Duration) (start, end time.Time) {
	y, m, d := t.In(c.location).Date()
	n := (y*12 + int(m) - 1) / max(c.Months, 1)
	if c.Months == 0 {
		n = int(time.Date(y, m, d, 0, 0, 0, 0, time.UTC).Unix()/(24*3600)+daysBefore1970) / int(every/day)
	}
	for c.nth(n, every).After(t) {
		n--
	}
	for !c.nth(n+1, every).After(t) {
		n++
	}
	return c.nth(n, every), c.nth(n+1, every)
}

// nth returns the nth scheduled time. A time of day that daylight saving skips becomes the moment at which the clock
// jumps. One that occurs twice is used once.
func (c *Calendar) nth(n int, every time.Duration) time.Time {
	wall := time.Date(1, time.January, 1+n*int(every/day), 0, c.Minute, 0, 0, time.UTC)
	if c.Months != 0 {
		wall = time.Date(0, time.Month(1+n*c.Months), 1, 0, c.Minute, 0, 0, time.UTC)
	}
	t := time.Date(wall.Year(), wall.Month(), wall.Day(), 0, c.Minute, 0, 0, c.location)
	_, offset := t.Zone()
	start, end := t.ZoneBounds()
	switch cmp.Compare(t.Unix()+int64(offset), wall.Unix()) {
	case -1:
		return end
	case 1:
		return start
	}
	return t
}

package snapshots

import (
	"cmp"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // each metaserver has to know the zone of a schedule, whatever its machine has installed

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/level"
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

// weekdays are the days of a week, from its first.
var weekdays = []string{"Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"}

// Calendar holds the time zone of a schedule, and its local times. It is a record of its own.
type Calendar struct {
	// Months is the interval in months. If it is 0, the interval is Schedule.Every.
	Months int `json:"months,omitempty"`
	// Minute is the time of day, in minutes after midnight.
	Minute int `json:"minute"`
	// Zone is an IANA name.
	Zone string `json:"zone"`
	// Weekday is the number of days after Monday, for an interval of whole weeks. It and Timeless are set from level.Calendars on.
	Weekday int `json:"weekday,omitempty"`
	// Timeless means that the interval is not whole days or months, so that there is no time of day.
	Timeless bool `json:"timeless,omitempty"`

	location *time.Location
}

// newCalendar returns the calendar for a request, or nil if it needs none.
func newCalendar(p *ScheduleRequest) (*Calendar, error) {
	if p.Months == 0 && p.At == "" && p.Zone == "" {
		return nil, nil //nolint:nilnil // a schedule without a calendar
	}
	c := &Calendar{Months: p.Months, Zone: cmp.Or(p.Zone, "UTC")}
	c.Timeless = p.Months == 0 && p.Every%day != 0
	clock := cmp.Or(p.At, "00:00")
	weekday, rest, hasWeekday := strings.Cut(clock, " ")
	if hasWeekday {
		clock = rest
		c.Weekday = slices.IndexFunc(weekdays, func(name string) bool {
			return strings.EqualFold(weekday, name) || strings.EqualFold(weekday, name[:3])
		})
	}
	at, err := time.Parse(clockLayout, clock)
	switch {
	case p.Months < 0 || p.Months > monthsMax:
		return nil, apierr.New(apierr.Invalid, "a schedule cannot take a snapshot every %d months: specify 1 to %d", p.Months, monthsMax)
	case p.Months == 0 && p.Every == 0:
		return nil, apierr.New(apierr.Invalid, "a time of day or a time zone needs an interval, such as --every 1d")
	case c.Timeless && p.At != "":
		return nil, apierr.New(apierr.Invalid, "a time of day needs an interval of whole days, weeks or months, such as --every 1d")
	case hasWeekday && c.Weekday >= 0 && (p.Months != 0 || p.Every%(7*day) != 0):
		return nil, apierr.New(apierr.Invalid, "a weekday needs an interval of whole weeks, such as --every 1w")
	case err != nil || c.Weekday < 0:
		return nil, apierr.New(apierr.Invalid, "%q is not a time of day: specify one from 00:00 to 23:59, or a weekday too, such as \"Sat 02:00\"", p.At)
	}
	c.Minute = at.Hour()*60 + at.Minute()
	// "Local" and the lower-case files of a zoneinfo directory, such as "localtime", differ from one metaserver to the next.
	if c.location, err = time.LoadLocation(c.Zone); err != nil || c.Zone == "Local" || c.Zone[:1] == strings.ToLower(c.Zone[:1]) {
		return nil, apierr.New(apierr.Invalid, "%q is not a time zone: specify a name such as UTC or America/Los_Angeles (see timedatectl list-timezones)", p.Zone)
	}
	return c, nil
}

// CheckLevel returns an error if a metaserver of the previous release would misread the calendar of a schedule.
func (cs *Schedules) CheckLevel(c *Schedule) error {
	if k := c.Calendar; k != nil && (k.Weekday != 0 || k.Timeless) && cs.s.o.Store.Level() < level.Calendars {
		return apierr.New(apierr.Precondition, "a weekday, or a time zone for this interval, is possible only after the upgrade: "+
			"first run ashlar cluster upgrade finish")
	}
	return nil
}

// At returns the time of day as HH:MM, after the weekday unless that is Monday. It is empty if there is none.
func (c *Calendar) At() string {
	clock := time.Time{}.Add(time.Duration(c.Minute) * time.Minute).Format(clockLayout)
	switch {
	case c.Timeless:
		return ""
	case c.Weekday != 0:
		return weekdays[c.Weekday][:3] + " " + clock
	}
	return clock
}

// isLocal reports whether the scheduled times follow the local clock. An interval of up to an hour does not, because it would
// pause while daylight saving repeats an hour. Nor does one whose times differ from day to day.
func (c *Calendar) isLocal(every time.Duration) bool {
	return !c.Timeless || every > time.Hour && day%every == 0
}

// period returns the last scheduled time up to t, and the first one after t.
func (c *Calendar) period(t time.Time, every time.Duration) (start, end time.Time) {
	y, m, d := t.In(c.location).Date()
	n := (y*12 + int(m) - 1) / max(c.Months, 1)
	if c.Months == 0 {
		n = int((time.Date(y, m, d, 0, 0, 0, 0, time.UTC).Unix() + daysBefore1970*24*3600) / int64(every/time.Second))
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
	wall := time.Date(1, time.January, 1+c.Weekday, 0, c.Minute, n*int(every/time.Second), 0, time.UTC)
	if c.Months != 0 {
		wall = time.Date(0, time.Month(1+n*c.Months), 1, 0, c.Minute, 0, 0, time.UTC)
	}
	t := time.Date(wall.Year(), wall.Month(), wall.Day(), wall.Hour(), wall.Minute(), wall.Second(), 0, c.location)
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

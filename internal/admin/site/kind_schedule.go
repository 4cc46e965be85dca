package site

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // a zone is valid if the metaservers know it, whatever this machine has installed

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
)

const midnight, utc = "00:00", "UTC"

var scheduleFields = []field{
	{key: "every", form: everyForm, required: true, doc: "The interval, such as 15m, 1h, 1d, 1w or 1mo."},
	{key: "at", form: clockForm, initial: midnight, doc: "The time of day, as HH:MM. For whole weeks, a weekday may precede it."},
	{key: "time-zone", form: zoneForm, initial: utc, doc: "The time zone, such as Europe/Berlin."},
	{key: "keep", form: keepForm, required: true, doc: "The retention rules, such as 24h,7d,4w."},
	{key: "backup", form: or("", nameForm), refers: "repositories", doc: `The repository for backups, or "" for none. If it is omitted, the current backups continue.`},
	{key: "keep-backups", form: keepForm, doc: "The retention rules of the backups. The default is the current ones, or else keep."},
}

var schedules = &kind{
	section: "schedules", noun: "schedule", doc: "The snapshot schedules, by volume. Volumes that are separated by commas get their snapshots together.",
	name: listForm(nameForm, strings.Compare), fields: scheduleFields, command: "ashlar volume snapshot schedule", needs: []string{"repositories"},
	list: func(ctx context.Context, c *Cluster, s *section) error {
		known, err := c.load(ctx, volumes)
		if err != nil {
			return err
		}
		r, err := c.Admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
		for _, own := range r.GetSchedules() {
			if !own.GetFollowsDefault() && len(own.GetVolumes()) > 0 {
				o := s.add(strings.Join(own.GetVolumes(), ","), scheduleValues(own))
				o.foreign = slices.ContainsFunc(own.GetVolumes(), known.isForeign)
			}
		}
		return err
	},
	check: func(p *planner, want, have *object) {
		checkSchedule(p, want, have)
		for volume := range strings.SplitSeq(want.name, ",") {
			p.refer(want, "", "volumes", volume)
			p.take(want, "", "volume "+volume)
		}
	},
	create: setOwnSchedule,
	update: setOwnSchedule,
	remove: func(ctx context.Context, c *call) error {
		left := strings.Split(c.name, ",")
		for _, other := range c.file.root.sections["schedules"].all() { // it has taken its volumes out of this schedule
			left = slices.DeleteFunc(left, func(volume string) bool { return strings.Contains(","+other.name+",", ","+volume+",") })
		}
		if len(left) == 0 {
			return nil
		}
		return c.scheduleNotes(c.Admin.SetSchedule(ctx, &metav1.SetScheduleRequest{Volumes: left}))
	},
}

var defaultSchedules = &kind{
	section: "default-schedules", noun: "default schedule for", fields: scheduleFields, command: "ashlar volume snapshot default-schedule",
	needs: []string{"pools", "repositories"},
	doc:   `The schedules of volumes without one of their own, by selector: "all volumes", "tier=gold", "pool fast" or "tier=gold in pool fast".`,
	name: &form{parse: func(s string) (string, error) {
		selector, err := parseSelector(s)
		return adminapi.SelectorText(selector), err
	}},
	list: func(ctx context.Context, c *Cluster, s *section) error {
		r, err := c.Admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
		for _, d := range r.GetDefaults() {
			s.add(adminapi.SelectorText(d.GetSelector()), scheduleValues(d))
		}
		return err
	},
	check: func(p *planner, want, have *object) {
		checkSchedule(p, want, have)
		if pool := want.selector().GetPool(); pool != "" {
			p.refer(want, "", "pools", pool)
		}
	},
	create: setDefaultSchedule,
	update: setDefaultSchedule,
	remove: func(ctx context.Context, c *call) error {
		return c.scheduleNotes(c.Admin.SetSchedule(ctx, &metav1.SetScheduleRequest{Selector: c.selector()}))
	},
}

// parseSelector is the inverse of adminapi.SelectorText.
func parseSelector(text string) (*metav1.VolumeSelector, error) {
	if text == adminapi.SelectorText(nil) {
		return &metav1.VolumeSelector{}, nil
	}
	if pool, ok := strings.CutPrefix(text, "pool "); ok {
		return &metav1.VolumeSelector{Pool: pool}, nil
	}
	selector, pool, err := cutPool(text)
	if err != nil {
		return nil, err
	}
	terms, err := labels.ParseSelector(selector)
	return &metav1.VolumeSelector{Labels: terms.String(), Pool: pool}, err
}

// cutPool splits SELECTOR or SELECTOR in pool NAME. The selector may be in double quotes.
func cutPool(text string) (selector, pool string, err error) {
	const inPool = " in pool "
	quoted, err := strconv.QuotedPrefix(text)
	if err != nil || quoted[0] != '"' {
		selector, pool, _ = strings.Cut(text, inPool)
		if selector == "all" || selector == "" {
			return "", "", errors.New(`to select all volumes, write "all volumes" or "pool NAME"; for a label named all, write '"all"'`)
		}
		return selector, pool, nil
	}
	pool, ok := strings.CutPrefix(text[len(quoted):], inPool)
	if !ok && pool != "" {
		return "", "", fmt.Errorf(`expected "in pool NAME" or nothing after %s`, quoted)
	}
	selector, err = strconv.Unquote(quoted)
	return selector, pool, err
}

func (o *object) selector() *metav1.VolumeSelector {
	s, _ := parseSelector(o.name) // the form has checked it
	return s
}

func scheduleValues(s *metav1.Schedule) values {
	v := values{
		"every": everyText(s.GetEverySeconds(), s.GetEveryMonths()), "keep": s.GetKeep(), "backup": s.GetBackupRepository(),
		"at": cmp.Or(s.GetTimeOfDay(), midnight), "time-zone": cmp.Or(s.GetTimeZone(), utc),
	}
	if s.GetBackupRepository() != "" {
		v["keep-backups"] = cmp.Or(s.GetKeepBackups(), s.GetKeep())
	}
	return v
}

// checkSchedule also completes the times, which the file sets as a whole.
func checkSchedule(p *planner, want, _ *object) {
	v := want.values
	v["at"], v["time-zone"] = cmp.Or(v["at"], midnight), cmp.Or(v["time-zone"], utc)
	switch every := v["every"]; {
	case strings.Contains(v["at"], " ") && !strings.HasSuffix(every, "w"):
		p.at(want, "at", "a weekday needs an interval of whole weeks, such as every: 1w")
	case v["at"] != midnight && !strings.ContainsAny(every, "dwo"):
		p.at(want, "at", "a time of day needs an interval of whole days, weeks or months, such as every: 1d")
	}
	if v.has("keep-backups") && v["backup"] == "" {
		p.at(want, "keep-backups", "keep-backups also needs a repository in backup")
	}
}

func scheduleRequest(v values) *metav1.SetScheduleRequest {
	q := &metav1.SetScheduleRequest{Keep: v["keep"], BackupRepository: v["backup"], KeepBackups: v["keep-backups"], NoBackups: v.has("backup") && v["backup"] == ""}
	q.EverySeconds, q.EveryMonths, _ = adminapi.ParseEvery(v["every"]) // the form has checked it
	if v["at"] != midnight {
		q.TimeOfDay = v["at"]
	}
	if v["time-zone"] != utc {
		q.TimeZone = v["time-zone"]
	}
	return q
}

func setOwnSchedule(ctx context.Context, c *call) error {
	q := scheduleRequest(c.values)
	q.Volumes = strings.Split(c.name, ",")
	return c.scheduleNotes(c.Admin.SetSchedule(ctx, q))
}

func setDefaultSchedule(ctx context.Context, c *call) error {
	q := scheduleRequest(c.values)
	q.Selector = c.selector()
	return c.scheduleNotes(c.Admin.SetSchedule(ctx, q))
}

func (c *call) scheduleNotes(r *metav1.ListSchedulesReply, err error) error {
	for _, note := range r.GetNotes() {
		c.Note("%s", note)
	}
	if expiring := slices.Concat(r.GetExpiring(), r.GetExpiringBackups()); len(expiring) > 0 {
		c.Note("The %s will delete %s.", c.object, format.Few(expiring, 10))
	}
	return err
}

var everyForm = &form{schema: schema{"type": "string"}, parse: func(s string) (string, error) {
	seconds, months, err := adminapi.ParseEvery(s)
	if err == nil && (seconds < 60 || seconds > 366*24*3600) {
		err = fmt.Errorf("expected an interval from one minute to one year, not %q", s)
	}
	return everyText(seconds, months), err
}}

func everyText(seconds uint64, months uint32) string {
	const week = 7 * 24 * 3600
	switch {
	case months != 0:
		return fmt.Sprint(months, "mo")
	case seconds%week == 0:
		return fmt.Sprint(seconds/week, "w")
	}
	return format.Seconds(seconds)
}

// clockForm abbreviates a weekday, and omits Monday, as the metaserver does.
var clockForm = &form{schema: schema{"type": "string"}, parse: func(s string) (string, error) {
	clock, prefix := s, ""
	if word, rest, ok := strings.Cut(s, " "); ok {
		for day := range time.Saturday + 1 {
			if name := day.String(); strings.EqualFold(word, name) || strings.EqualFold(word, name[:3]) {
				clock, prefix = rest, name[:3]+" "
			}
		}
	}
	t, err := time.Parse("15:04", clock)
	if err != nil {
		return "", fmt.Errorf(`expected a time in quotes, such as "02:00" or "Sat 02:00", not %q`, s)
	}
	return strings.TrimPrefix(prefix, "Mon ") + t.Format("15:04"), nil
}}

var zoneForm = &form{schema: schema{"type": "string"}, parse: func(s string) (string, error) {
	if _, err := time.LoadLocation(s); err != nil || s == "Local" {
		return "", fmt.Errorf("expected a time zone such as UTC or America/Los_Angeles, not %q", s)
	}
	return s, nil
}}

// keepForm sorts the rules by their units, as the metaserver does.
var keepForm = listForm(lowered(matching(`^[1-9][0-9]{0,2}([hHdDwW]|mo|MO)?$`, "rules such as 10, 24h, 7d, 4w or 12mo")), func(a, b string) int {
	rank := func(rule string) int {
		return slices.Index([]string{"", "h", "d", "w", "mo"}, strings.TrimLeft(rule, "0123456789"))
	}
	return rank(a) - rank(b)
})

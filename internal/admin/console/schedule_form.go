package console

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// noBackups is the choice that stops the backups of a schedule. It is not a valid name.
const noBackups = "(none)"

// scheduleForm has the values for the form of a volume's schedule, or of a default schedule.
type scheduleForm struct {
	// Count and Unit are the interval. Unit is a suffix.
	Count, Unit  string
	At, TimeZone string
	// Weekday is one of Weekdays, or empty for the first.
	Weekday string
	// Backup is a repository. If it is none of those offered, the form has "no backups".
	Backup            string
	Keep, KeepBackups []retentionField
}

// retentionField is the field for one kind of retention rule.
type retentionField struct{ Field, Name, Count, suffix string }

// Units returns the units to choose from. Seconds are offered only to keep an interval that needs them.
func (f scheduleForm) Units() []intervalUnit {
	if f.Unit == intervalUnits[0].Suffix {
		return intervalUnits
	}
	return intervalUnits[1:]
}

// Weekdays returns the days to choose from.
func (scheduleForm) Weekdays() []string {
	return []string{"Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"}
}

// retentionFields returns the fields whose names begin with prefix, filled in from rules such as "24h,7d".
func retentionFields(prefix, rules string) (out []retentionField) {
	counts := retentionCounts(rules)
	for _, u := range retentionUnits {
		out = append(out, retentionField{prefix + "-" + u.name, u.name, counts[u.suffix], u.suffix})
	}
	return out
}

// postedRetention returns the fields whose names begin with prefix, as the visitor has filled them in.
func (v *visit) postedRetention(prefix string) []retentionField {
	out := retentionFields(prefix, v.Field(prefix))
	for i := range out {
		out[i].Count = cmp.Or(v.Field(out[i].Field), out[i].Count)
	}
	return out
}

// retentionRules is the inverse of retentionFields.
func retentionRules(fields []retentionField) string {
	var rules []string
	for _, f := range fields {
		if strings.Trim(f.Count, "0") != "" {
			rules = append(rules, f.Count+f.suffix)
		}
	}
	return strings.Join(rules, ",")
}

// scheduleForm returns the values of a refused attempt, or else those of a schedule, or a proposal if that is nil.
func (v *visit) scheduleForm(c *metav1.Schedule) scheduleForm {
	if v.r.PostForm.Get("do") == "schedule" {
		return scheduleForm{
			Count: v.Field("every-count"), Unit: v.Field("every-unit"), At: v.Field("at"), TimeZone: v.Field("time-zone"),
			Weekday: v.Field("weekday"), Backup: v.Field("backup"), Keep: v.postedRetention("keep"), KeepBackups: v.postedRetention("keep-backups"),
		}
	}
	return storedScheduleForm(c)
}

// scheduleVersion returns the version of a schedule, which may be nil.
func scheduleVersion(c *metav1.Schedule) version {
	f := storedScheduleForm(c)
	out := newVersion("exists", c != nil, "every-count", f.Count, "every-unit", f.Unit, "weekday", cmp.Or(f.Weekday, f.Weekdays()[0]),
		"at", f.At, "time-zone", f.TimeZone, "backup", cmp.Or(f.Backup, noBackups))
	for _, rule := range slices.Concat(f.Keep, f.KeepBackups) {
		out[rule.Field] = []string{rule.Count}
	}
	if c.GetSelector() == nil { // the volumes of a default schedule come and go
		for _, name := range c.GetVolumes() {
			out.add("volumes", name)
		}
	}
	return out
}

func storedScheduleForm(c *metav1.Schedule) scheduleForm {
	if c == nil {
		c = &metav1.Schedule{EverySeconds: 24 * 3600, Keep: "7d,4w"}
	}
	n, unit := intervalOf(c)
	weekday, at, found := strings.Cut(c.GetTimeOfDay(), " ")
	if !found {
		weekday, at = "", weekday
	}
	return scheduleForm{
		Count: text(n), Unit: unit.Suffix, Weekday: weekday, At: at, TimeZone: c.GetTimeZone(), Backup: c.GetBackupRepository(),
		Keep: retentionFields("keep", c.GetKeep()), KeepBackups: retentionFields("keep-backups", c.GetKeepBackups()),
	}
}

// scheduleRequest returns the settings in the posted form. The fields "every", "keep" and "keep-backups" of earlier
// releases, which have the syntax of the command line, are accepted instead.
func (v *visit) scheduleRequest() (*metav1.SetScheduleRequest, error) {
	f := v.scheduleForm(nil)
	every := v.Field("every")
	q := &metav1.SetScheduleRequest{Keep: v.Field("keep"), KeepBackups: v.Field("keep-backups"), TimeOfDay: f.At, TimeZone: f.TimeZone}
	if every == "" {
		every = f.Count + f.Unit
		q.Keep = retentionRules(f.Keep)
		if q.GetKeep() == "" {
			return nil, errors.New("enter how many snapshots to keep")
		}
		if f.Backup != "" {
			q.KeepBackups = cmp.Or(retentionRules(f.KeepBackups), q.GetKeep())
		}
		if !slices.ContainsFunc(intervalUnits, func(u intervalUnit) bool { return u.Suffix == f.Unit && u.Daily }) { // the form has hidden it
			q.TimeOfDay = ""
		}
		if f.Unit == "w" && f.Weekday != "" && f.Weekday != f.Weekdays()[0] {
			q.TimeOfDay = f.Weekday + " " + cmp.Or(f.At, "00:00")
		}
	}
	if f.Backup == noBackups {
		q.NoBackups = true
		q.KeepBackups = ""
	} else {
		q.BackupRepository = f.Backup
	}
	var err error
	if q.EverySeconds, q.EveryMonths, err = adminapi.ParseEvery(every); err != nil {
		return nil, fmt.Errorf("the interval %w", err)
	}
	return q, nil
}

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// scheduleOut is a schedule in JSON.
type scheduleOut struct {
	Volumes      []string `json:"volumes"`
	EverySeconds uint64   `json:"every_seconds"`
	Keep         string   `json:"keep"`
	LastUnixMs   int64    `json:"last_unix_ms"`
	NextUnixMs   int64    `json:"next_unix_ms"`
	Error        string   `json:"error"`
	// EveryMonths overrides EverySeconds. TimeOfDay and TimeZone are empty for a schedule at multiples of EverySeconds in UTC.
	EveryMonths uint32 `json:"every_months"`
	TimeOfDay   string `json:"time_of_day"`
	TimeZone    string `json:"time_zone"`
	// Expiring names the existing snapshots that a new schedule will delete.
	Expiring []string `json:"expiring,omitempty"`
	// BackupRepository is empty for a schedule without backups. KeepBackups is empty if Keep applies to them too.
	BackupRepository string `json:"backup_repository"`
	KeepBackups      string `json:"keep_backups"`
	// ExpiringBackups has the ids of the existing backups that a new schedule will delete.
	ExpiringBackups []string `json:"expiring_backups,omitempty"`
	// Paused is why the schedule does not run at present, or empty.
	Paused string `json:"paused"`
	// Selector is set for a default schedule, and for the schedule of a volume that follows one.
	Selector *selectorOut `json:"selector,omitempty"`
}

// newScheduleOut converts a schedule of the reply r.
func newScheduleOut(c *metav1.Schedule, r *metav1.ListSchedulesReply) scheduleOut {
	return scheduleOut{
		orEmpty(c.GetVolumes()), c.GetEverySeconds(), c.GetKeep(), c.GetLastUnixMs(), c.GetNextUnixMs(), c.GetError(),
		c.GetEveryMonths(), c.GetTimeOfDay(), c.GetTimeZone(), r.GetExpiring(), c.GetBackupRepository(), c.GetKeepBackups(), r.GetExpiringBackups(),
		c.GetPaused(), newSelectorOut(c.GetSelector()),
	}
}

const scheduleHelp = `Take snapshots of one or more volumes at fixed times, and delete old ones
according to a retention policy. Without flags, list the schedules.

--keep takes a comma-separated list of retention rules. A snapshot is kept if
any rule keeps it:

  10     the last 10 snapshots
  24h    the newest snapshot of each of the last 24 hours that have one
  7d     the same for days; 4w for weeks, 12mo for months (in --time-zone)

A schedule deletes only scheduled snapshots, and never the latest one.

A volume has at most one schedule. A new schedule replaces the old one, and its
rules also apply to the old schedule's snapshots. If they would delete snapshots
that are currently kept, the command lists them and changes nothing, unless
--delete-snapshots is given.

With --backup, each snapshot is also backed up to a repository. --keep-backups
has the retention rules of these backups, and defaults to --keep. As with
snapshots, rules that would delete backups need --delete-backups. A new schedule
takes over --backup and --keep-backups from the old one, unless you specify
other values or --no-backup. To change only these settings, omit --every and
--keep.

Weekly snapshots are taken on Monday, or on the weekday in --at, and monthly
ones on the first day of the month. To cover future volumes too, see
"ashlar volume snapshot default-schedule".`

func snapshotSchedule() *cobra.Command {
	q := &metav1.SetScheduleRequest{}
	every := ""
	off := false
	c := newCommand("schedule [VOLUME[,VOLUME...]]", "Set or list snapshot schedules and their retention", cobra.MaximumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) (err error) {
			if len(args) > 0 {
				if q.Volumes, err = parseVolumes(args[0]); err != nil {
					return err
				}
			}
			backups := q.GetBackupRepository()+q.GetKeepBackups() != "" || q.GetDeleteBackups()
			switch set := every+q.GetKeep()+q.GetTimeOfDay()+q.GetTimeZone() != "" || q.GetDeleteSnapshots() || backups || q.GetNoBackups(); {
			case !set && !off:
				return listSchedules(ctx, inv, q.GetVolumes())
			case len(args) == 0:
				return errors.New("VOLUME is missing: ashlar volume snapshot schedule VOLUME[,VOLUME...] --every 1h --keep 24h,7d")
			case off && set:
				return errors.New("--off cannot be combined with --every, --keep, --at, --time-zone, --delete-snapshots or the flags for backups")
			case off:
				return removeSchedule(ctx, inv, q)
			case backups && q.GetNoBackups():
				return errors.New("--no-backup cannot be combined with --backup, --keep-backups or --delete-backups")
			case every+q.GetKeep()+q.GetTimeOfDay()+q.GetTimeZone() == "" && (backups || q.GetNoBackups()):
				return setScheduleBackups(ctx, inv, q)
			case every == "" || q.GetKeep() == "":
				return errors.New("a schedule needs both --every and --keep, such as --every 1h --keep 24h,7d")
			}
			if q.EverySeconds, q.EveryMonths, err = adminapi.ParseEvery(every); err != nil {
				return fmt.Errorf("--every %w", err)
			}
			return setSchedule(ctx, inv, q)
		})
	c.Long = scheduleHelp
	c.Example = "  ashlar volume snapshot schedule db,db-log --every 1h --keep 24h,7d,4w\n  ashlar volume snapshot schedule db,db-log --off\n" +
		"  ashlar volume snapshot schedule db --every 1h --keep 24h --backup offsite --keep-backups 30d,12mo\n" +
		"  ashlar volume snapshot schedule"
	addScheduleFlags(c, q, &every)
	c.Flags().BoolVar(&off, "off", false, "remove the volumes from their schedules and keep their snapshots and backups")
	setDefaultTimeout(c, snapshotTimeout)
	return c
}

// addScheduleFlags adds the flags for the times, the rules and the backups of a schedule.
func addScheduleFlags(c *cobra.Command, q *metav1.SetScheduleRequest, every *string) {
	c.Flags().StringVar(every, "every", "", "take a snapshot every `DURATION`, such as 15m, 1h, 1d, 1w or 1mo")
	c.Flags().StringVar(&q.TimeOfDay, "at", "", "time of day as `HH:MM` if --every is in days, weeks or months; for weeks also \"Sat 02:00\" (default 00:00)")
	c.Flags().StringVar(&q.TimeZone, "time-zone", "", "time `ZONE` of the snapshots and of the days in --keep, such as America/Los_Angeles (default UTC)")
	c.Flags().Var(ListFlag(&q.Keep), "keep", "retention `RULES`, such as 24h,7d,4w")
	c.Flags().BoolVar(&q.DeleteSnapshots, "delete-snapshots", false, "allow the new rules to delete scheduled snapshots that are currently kept")
	c.Flags().StringVar(&q.BackupRepository, "backup", "", "also back up each snapshot to `REPOSITORY`")
	c.Flags().Var(ListFlag(&q.KeepBackups), "keep-backups", "retention `RULES` for the backups, such as 30d,12mo (default: those of --keep)")
	c.Flags().BoolVar(&q.DeleteBackups, "delete-backups", false, "allow the new rules to delete scheduled backups that are currently kept")
	c.Flags().BoolVar(&q.NoBackups, "no-backup", false, "stop the backups of the current schedule, and keep the existing ones")
}

func removeSchedule(ctx context.Context, inv *invocation, q *metav1.SetScheduleRequest) error {
	r, err := inv.Admin.SetSchedule(ctx, q)
	if err != nil {
		return err
	}
	for _, note := range r.GetNotes() {
		inv.noteSchedule(note)
	}
	if inv.JSON {
		if len(r.GetSchedules()) == 0 { // an empty list could not say whether anything has changed
			r.Schedules = []*metav1.Schedule{{Volumes: q.GetVolumes()}}
		}
		return printSchedules(inv, r)
	}
	result := "no schedule takes snapshots of %s any more; the snapshots stay\n"
	if len(r.GetDefaults()) > 0 {
		result = "the own schedule of %s is removed, so default schedules apply: see ashlar volume snapshot default-schedule\n"
	}
	_, err = fmt.Fprintf(inv.Out, result, strings.Join(q.GetVolumes(), ","))
	return err
}

// setScheduleBackups changes only the backup settings of an existing schedule.
func setScheduleBackups(ctx context.Context, inv *invocation, q *metav1.SetScheduleRequest) error {
	r, err := inv.Admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
	if err != nil {
		return err
	}
	first := q.GetVolumes()[0]
	at := slices.IndexFunc(r.GetSchedules(), func(c *metav1.Schedule) bool { return slices.Contains(c.GetVolumes(), first) })
	if at < 0 {
		return fmt.Errorf("%s has no schedule yet: also specify --every and --keep, such as --every 1h --keep 24h", first)
	}
	old := r.GetSchedules()[at]
	if !slices.Equal(slices.Sorted(slices.Values(old.GetVolumes())), slices.Sorted(slices.Values(q.GetVolumes()))) {
		return fmt.Errorf("the schedule of %s is for %s: name exactly these volumes, or specify --every and --keep for a new schedule", first, strings.Join(old.GetVolumes(), ","))
	}
	keepTimes(q, old)
	return setSchedule(ctx, inv, q)
}

// keepTimes copies the times and the snapshot rules of a schedule to a request.
func keepTimes(q *metav1.SetScheduleRequest, old *metav1.Schedule) {
	q.EverySeconds = old.GetEverySeconds()
	q.EveryMonths = old.GetEveryMonths()
	q.Keep = old.GetKeep()
	q.TimeOfDay = old.GetTimeOfDay()
	q.TimeZone = old.GetTimeZone()
	if q.GetEveryMonths() != 0 {
		q.EverySeconds = 0
	}
}

// setSchedule sets a schedule and reports what it replaces and deletes.
func setSchedule(ctx context.Context, inv *invocation, q *metav1.SetScheduleRequest) error {
	before, err := inv.Admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
	if err != nil {
		return err
	}
	r, err := inv.Admin.SetSchedule(ctx, q)
	if err != nil {
		return err
	}
	if changed, known := inv.outcome(); changed || !known {
		for _, old := range before.GetSchedules() {
			noteReplaced(inv, old, q.GetVolumes())
		}
	}
	noteExpiring(inv, r)
	return printSchedules(inv, r)
}

// noteExpiring lists the snapshots and backups that a new schedule will delete.
func noteExpiring(inv *invocation, r *metav1.ListSchedulesReply) {
	if names := r.GetExpiring(); len(names) > 0 {
		inv.Err.Note("The schedule will delete these snapshots (%d):\n  %s", len(names), strings.Join(names, "\n  "))
	}
	if ids := r.GetExpiringBackups(); len(ids) > 0 {
		inv.Err.Note("The schedule will delete these backups (%d):\n  %s", len(ids), strings.Join(ids, "\n  "))
	}
}

// noteReplaced reports which of the volumes have left an old schedule, and which volumes remain in it.
func noteReplaced(inv *invocation, old *metav1.Schedule, volumes []string) {
	var left, stay []string
	for _, v := range old.GetVolumes() {
		if slices.Contains(volumes, v) {
			left = append(left, v)
		} else {
			stay = append(stay, v)
		}
	}
	if len(left) == 0 {
		return
	}
	inv.Err.Note("This replaces the schedule of %s (every %s, keep %s).", strings.Join(left, ","), adminapi.ScheduleText(old), old.GetKeep())
	if len(stay) > 0 {
		inv.Err.Note("The old schedule continues for %s, whose snapshots are no longer taken together with %s.", strings.Join(stay, ","), strings.Join(left, ","))
	}
}

// listSchedules prints the schedules that include any of the volumes, or all schedules if volumes is empty.
func listSchedules(ctx context.Context, inv *invocation, volumes []string) error {
	for _, v := range volumes { // a misspelled name must not look like a volume without a schedule
		if _, err := inv.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: v}); err != nil {
			return err
		}
	}
	r, err := inv.Admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
	if err != nil {
		return err
	}
	r.Schedules = slices.DeleteFunc(r.GetSchedules(), func(c *metav1.Schedule) bool {
		return len(volumes) > 0 && !slices.ContainsFunc(c.GetVolumes(), func(v string) bool { return slices.Contains(volumes, v) })
	})
	return printSchedules(inv, r)
}

// scheduleTime formats Unix milliseconds in the time zone of a schedule, which may be empty.
func scheduleTime(unixMs int64, zone string) string {
	if unixMs == 0 {
		return "-"
	}
	location, err := time.LoadLocation(zone)
	if err != nil {
		location = time.UTC
	}
	return time.UnixMilli(unixMs).In(location).Format(time.DateTime + " MST")
}

func printSchedules(inv *invocation, r *metav1.ListSchedulesReply) error {
	out := []scheduleOut{}
	for _, c := range r.GetSchedules() {
		out = append(out, newScheduleOut(c, r))
	}
	return inv.Print(out, func(w io.Writer) {
		backups := slices.ContainsFunc(out, func(c scheduleOut) bool { return c.BackupRepository != "" })
		row := func(cells ...any) {
			if !backups {
				cells = slices.Delete(cells, 3, 5)
			}
			writeRow(w, cells...)
		}
		row("VOLUMES", "EVERY", "KEEP", "BACKUP", "KEEP BACKUPS", "LAST", "NEXT", "ERROR")
		for i, c := range out {
			keepBackups := "-"
			if c.BackupRepository != "" {
				keepBackups = cmp.Or(c.KeepBackups, c.Keep)
			}
			next := scheduleTime(c.NextUnixMs, c.TimeZone)
			problem := c.Error
			if c.Paused != "" {
				next = "paused"
				problem = c.Paused
			}
			volumes := strings.Join(c.Volumes, ",")
			if c.Selector != nil {
				volumes += " (default)"
			}
			row(volumes, adminapi.ScheduleText(r.GetSchedules()[i]), c.Keep, format.OrDash(c.BackupRepository), keepBackups,
				scheduleTime(c.LastUnixMs, c.TimeZone), next, format.OrDash(problem))
		}
	})
}

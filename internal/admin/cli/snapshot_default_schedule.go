package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
)

// selectorOut is the selector of a default schedule in JSON. Both fields are empty for all volumes.
type selectorOut struct {
	Labels string `json:"labels"`
	Pool   string `json:"pool"`
}

var newSelectorOut = converter[*metav1.VolumeSelector, *selectorOut]()

const defaultScheduleHelp = `Schedule snapshots and backups of all volumes, or of those with certain labels
or in a pool, including future ones. Without flags, list the default schedules.

A default schedule applies to each selected volume that has no schedule of its
own. If several select a volume, the one with the most conditions applies, and
among equals the oldest. The label ashlar.dev/default-schedule=off exempts a
volume. The volumes run one by one, up to 15 minutes after the scheduled time.

The existing volumes get their first snapshot immediately. A later one waits for
a scheduled time at which it is an hour old, or one interval if that is shorter.
A short-lived test copy is therefore not backed up.

A volume that no default schedule selects any more, after a move or a change of
its labels, keeps its schedule. --off ends the schedules of the selected volumes,
unless another default schedule selects them.

The times and rules are those of "ashlar volume snapshot schedule". To change
only the backup settings, omit --every and --keep. A change that would delete
snapshots or backups that are currently kept needs --delete-snapshots or
--delete-backups. A volume that is selected later, and would lose some, keeps
its previous schedule until you repeat the command with these flags.`

// defaultScheduleFlags are the flags of "volume snapshot default-schedule".
type defaultScheduleFlags struct {
	q        *metav1.SetScheduleRequest
	every    string
	all, off bool
}

func snapshotDefaultSchedule() *cobra.Command {
	q := &metav1.SetScheduleRequest{Selector: &metav1.VolumeSelector{}}
	flags := &defaultScheduleFlags{q: q}
	c := newCommand("default-schedule", "Set or list the schedules of volumes without one of their own", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error { return flags.run(ctx, inv) })
	c.Long = defaultScheduleHelp
	c.Example = "  ashlar volume snapshot default-schedule --all --every 1d --keep 7d --backup offsite\n" +
		"  ashlar volume snapshot default-schedule --selector tier=gold --every 1h --keep 24h --backup offsite\n" +
		"  ashlar volume snapshot default-schedule --selector tier=gold --off"
	f := c.Flags()
	f.BoolVar(&flags.all, "all", false, "select all volumes")
	f.VarP(ListFlag(&q.Selector.Labels), "selector", "l", "select the volumes whose labels meet all `TERMS`: KEY=VALUE, KEY!=VALUE, KEY or !KEY")
	f.StringVar(&q.Selector.Pool, "pool", "", "select the volumes in the pool `NAME`")
	addScheduleFlags(c, q, &flags.every)
	f.BoolVar(&flags.off, "off", false, "remove the default schedule, and keep the snapshots and backups")
	setDefaultTimeout(c, snapshotTimeout)
	return c
}

func (f *defaultScheduleFlags) run(ctx context.Context, inv *invocation) error {
	q := f.q
	terms, err := labels.ParseSelector(q.GetSelector().GetLabels())
	if err != nil {
		return err
	}
	q.Selector.Labels = terms.String()
	narrowed := q.GetSelector().GetLabels()+q.GetSelector().GetPool() != ""
	timed := f.every+q.GetKeep()+q.GetTimeOfDay()+q.GetTimeZone() != ""
	backups := q.GetBackupRepository()+q.GetKeepBackups() != ""
	changes := timed || backups || f.off || q.GetNoBackups() || q.GetDeleteSnapshots() || q.GetDeleteBackups()
	switch {
	case f.all && narrowed:
		return errors.New("--all cannot be combined with --selector or --pool")
	case changes && !f.all && !narrowed:
		return errors.New("select the volumes with --all, --selector or --pool")
	case f.off && (timed || backups || q.GetNoBackups()):
		return errors.New("--off cannot be combined with --every, --keep, --at, --time-zone, --backup, --keep-backups or --no-backup")
	case backups && q.GetNoBackups():
		return errors.New("--no-backup cannot be combined with --backup or --keep-backups")
	case timed && (f.every == "" || q.GetKeep() == ""):
		return errors.New("a schedule needs both --every and --keep, such as --every 1h --keep 24h,7d")
	}
	r, err := inv.Admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
	if err != nil {
		return err
	}
	if f.all || narrowed {
		r.Defaults = slices.DeleteFunc(r.GetDefaults(), func(c *metav1.Schedule) bool {
			return *newSelectorOut(c.GetSelector()) != *newSelectorOut(q.GetSelector())
		})
	}
	switch {
	case !changes:
		return printDefaultSchedules(inv, r)
	case timed:
		if q.EverySeconds, q.EveryMonths, err = adminapi.ParseEvery(f.every); err != nil {
			return fmt.Errorf("--every %w", err)
		}
	case f.off:
	case len(r.GetDefaults()) == 0:
		return fmt.Errorf("there is no default schedule for %s yet: also specify --every and --keep, such as --every 1d --keep 7d", adminapi.SelectorText(q.GetSelector()))
	default:
		keepTimes(q, r.GetDefaults()[0])
	}
	return f.set(ctx, inv)
}

func (f *defaultScheduleFlags) set(ctx context.Context, inv *invocation) error {
	r, err := inv.Admin.SetSchedule(ctx, f.q)
	if err != nil {
		return err
	}
	noteExpiring(inv, r)
	for _, note := range r.GetNotes() {
		inv.noteSchedule(note)
	}
	if f.off { // an empty list could not say whether anything has changed
		r.Defaults = []*metav1.Schedule{{Selector: f.q.GetSelector()}}
	}
	if !f.off || inv.JSON {
		return printDefaultSchedules(inv, r)
	}
	_, err = fmt.Fprintf(inv.Out, "the default schedule for %s is removed; the snapshots and backups stay\n", adminapi.SelectorText(f.q.GetSelector()))
	return err
}

// noteSchedule prints what the metaserver says about the schedules of volumes, if anything.
func (inv *invocation) noteSchedule(note string) {
	if note != "" {
		inv.Err.Note("%s", note)
	}
}

func printDefaultSchedules(inv *invocation, r *metav1.ListSchedulesReply) error {
	out := []scheduleOut{}
	for _, c := range r.GetDefaults() {
		out = append(out, newScheduleOut(c, r))
	}
	return inv.Print(out, func(w io.Writer) {
		writeRow(w, "FOR", "VOLUMES", "EVERY", "KEEP", "BACKUP", "KEEP BACKUPS", "ERROR")
		for _, c := range r.GetDefaults() {
			writeRow(w, adminapi.SelectorText(c.GetSelector()), len(c.GetVolumes()), adminapi.ScheduleText(c), c.GetKeep(),
				format.OrDash(c.GetBackupRepository()), format.OrDash(c.GetKeepBackups()), format.OrDash(c.GetError()))
		}
	})
}

package cli

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// asOfHelp explains --as-of.
const asOfHelp = `With --as-of, the repository is read as it was just before TIME: later backups
are ignored, and so are later deletions if the bucket has kept the objects.
TIME is local, as in "2026-12-27 10:30", has a zone, as in 2026-12-27T09:30:00Z,
or says how long ago, as in 12h or 7d.`

// timeFlag is a time in the past, in Unix milliseconds. It is 0 unless the flag is given.
type timeFlag int64

func (f *timeFlag) Set(text string) error {
	t, err := parsePastTime(text, time.Now())
	if err == nil {
		*f = timeFlag(t.UnixMilli())
	}
	return err
}

func (f *timeFlag) String() string {
	if *f == 0 {
		return ""
	}
	return time.UnixMilli(int64(*f)).Format(time.RFC3339)
}

func (f *timeFlag) Type() string { return "time" }

func addAsOfFlag(c *cobra.Command, unixMs *int64) {
	c.Flags().Var((*timeFlag)(unixMs), "as-of", "read the repository as it was just before `TIME`, such as \"2026-12-27 10:30\" or 12h")
	c.Long += "\n\n" + asOfHelp
}

// asOfFlag returns the value of a command's --as-of.
func asOfFlag(c *cobra.Command) int64 {
	if f, ok := c.Flag("as-of").Value.(*timeFlag); ok {
		return int64(*f)
	}
	return 0
}

// parsePastTime parses a time, or a duration before now, and rounds it down to a second.
func parsePastTime(text string, now time.Time) (time.Time, error) {
	t, ok := parseTime(strings.TrimSpace(text), now)
	switch {
	case !ok || t.Unix() <= 0:
		return t, errors.New(`expected a time such as "2026-12-27 10:30" or 2026-12-27T09:30:00Z, or how long ago, such as 12h or 7d`)
	case t.After(now):
		return t, errors.New("that is in the future: it is now " + zonedTime(now))
	}
	return t.Truncate(time.Second), nil
}

func parseTime(text string, now time.Time) (time.Time, bool) {
	if ago, err := format.ParseDuration(text); err == nil {
		return now.Add(-ago), true
	}
	zone := now.Location()
	if rest, ok := strings.CutSuffix(text, " UTC"); ok {
		text = rest
		zone = time.UTC
	}
	for _, clock := range []string{"", " 15:04", " 15:04:05", "T15:04", "T15:04:05"} {
		for _, offset := range []string{"", "Z07:00", " Z07:00"} {
			if t, err := time.ParseInLocation(time.DateOnly+clock+offset, text, zone); err == nil {
				return t, true
			}
		}
	}
	return time.Time{}, false
}

// zonedTime formats a time with its zone, in a form that parseTime accepts.
func zonedTime(t time.Time) string {
	if _, offset := t.Zone(); offset == 0 {
		return t.Format(time.DateTime) + " UTC"
	}
	return t.Format(time.DateTime + " -07:00")
}

// noteAsOf says how --as-of was understood, if it was given.
func (inv *invocation) noteAsOf(unixMs int64, notes []string) {
	if unixMs == 0 {
		return
	}
	inv.Err.Note("Ignoring what has happened since %s.", zonedTime(time.UnixMilli(unixMs)))
	for _, text := range notes {
		inv.Err.Note("%s", text)
	}
}

// pinBackup replaces the selector of a restore with a time by one that names the backup.
func (inv *invocation) pinBackup(ctx context.Context, q *metav1.RestoreBackupRequest) error {
	if q.GetAsOfUnixMs() == 0 {
		return nil
	}
	r, err := callWithTimeout(ctx, inv, inv.Admin.ShowBackup, &metav1.ShowBackupRequest{Backup: q.GetBackup(), AsOfUnixMs: q.GetAsOfUnixMs()})
	switch {
	case err != nil:
		return err
	case len(r.GetBackups()) == 0:
		return errors.New("there is no such backup: see ashlar backup list")
	}
	inv.noteAsOf(q.GetAsOfUnixMs(), r.GetNotes())
	b := r.GetBackups()[0]
	exact := &metav1.BackupSelector{Repository: b.GetRepository(), Cluster: b.GetRef().GetCluster(), Id: b.GetRef().GetId()}
	if q.GetBackup().GetVolume() != "" {
		exact.Volume = b.GetVolume()
	}
	q.Backup = exact
	inv.Err.Note("Backup %s was taken %s.", exact.GetId(), zonedTime(time.UnixMilli(b.GetTakenUnixMs())))
	if exact.GetVolume() != "" && len(groupOf(b)) > 1 {
		inv.Err.Note("It is a group of %s. To restore all of them from the same instant, name only its id.", format.List(groupOf(b)))
	}
	return nil
}

// openAsOf is openDirectly for the state just before a time, unless that is 0.
func openAsOf(ctx context.Context, inv *invocation, b bucket.Bucket, key repository.Key, unixMs int64) (*repository.Repository, error) {
	if unixMs == 0 {
		return openDirectly(ctx, inv, b, key)
	}
	past, err := repository.NewPast(ctx, b, time.UnixMilli(unixMs))
	if err != nil {
		return nil, err
	}
	r, err := openDirectly(ctx, inv, past, key)
	if err == nil {
		inv.noteAsOf(unixMs, r.Notes())
	}
	return r, err
}

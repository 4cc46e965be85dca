package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/verb"
)

// scheduleOut is a schedule in JSON.
type scheduleOut struct {
	Volumes      []string `json:"volumes"`
	EverySeconds uint64   `json:"every_seconds"`
	Keep         string   `json:"keep"`
	LastUnixMs   int64    `json:"last_unix_ms"`
	NextUnixMs   int64    `json:"next_unix_ms"`
	Error        string   `json:"error"`
}

const scheduleHelp = `Take snapshots of volumes together at fixed times, and delete the old ones. Without flags: list the schedules.

--keep has rules with commas. A snapshot stays if any rule keeps it:

  10     the last 10 snapshots
  24h    the newest snapshot of each of the last 24 hours that have one
  7d     the same for days; 4w for weeks, 12mo for months (UTC)

A schedule deletes only snapshots that a schedule has taken, and never the last one. A volume has one schedule at most.`

func schedule() *cobra.Command {
	var every, keep string
	off := false
	c := verb.New("schedule [VOLUME[,VOLUME...]]", "Take snapshots at fixed times and delete the old ones, or list the schedules", cobra.MaximumNArgs(1),
		func(ctx context.Context, s *verb.Session, args []string) (err error) {
			q := &metav1.SetScheduleRequest{Keep: keep}
			if len(args) > 0 {
				if q.Volumes, err = volumesOf(args[0]); err != nil {
					return err
				}
			}
			switch {
			case every+keep == "" && !off:
				return listSchedules(ctx, s, q.GetVolumes())
			case len(args) == 0:
				return errors.New("VOLUME is missing: ashlar volume snapshot schedule VOLUME[,VOLUME...] --every 1h --keep 24h,7d")
			case off && every+keep != "":
				return errors.New("--off ends a schedule: give it without --every and --keep")
			case !off && (every == "" || keep == ""):
				return errors.New("a schedule needs both --every and --keep, such as --every 1h --keep 24h,7d")
			case !off:
				span, err := verb.Span("every", every)
				if err != nil {
					return err
				}
				q.EverySeconds = uint64(span / time.Second)
			}
			r, err := s.Admin.SetSchedule(ctx, q)
			if err != nil {
				return err
			}
			if off && !s.JSON {
				_, err := fmt.Fprintf(s.Out, "no schedule takes snapshots of %s any more; the snapshots stay\n", args[0])
				return err
			}
			return printSchedules(s, r.GetSchedules())
		})
	c.Long = scheduleHelp
	c.Flags().StringVar(&every, "every", "", "`TIME` between two snapshots, such as 15m, 1h or 1d")
	c.Flags().StringVar(&keep, "keep", "", "`RULES` for the snapshots that stay, such as 24h,7d,4w")
	c.Flags().BoolVar(&off, "off", false, "take the volumes out of their schedules; their snapshots stay")
	verb.DefaultTimeout(c, createTimeout)
	return c
}

// listSchedules prints the schedules that have one of the volumes, or all.
func listSchedules(ctx context.Context, s *verb.Session, volumes []string) error {
	for _, v := range volumes { // a name that is misspelt must not look like a volume without a schedule
		if _, err := s.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: v}); err != nil {
			return err
		}
	}
	r, err := s.Admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
	if err != nil {
		return err
	}
	return printSchedules(s, slices.DeleteFunc(r.GetSchedules(), func(c *metav1.Schedule) bool {
		return len(volumes) > 0 && !slices.ContainsFunc(c.GetVolumes(), func(v string) bool { return slices.Contains(volumes, v) })
	}))
}

func printSchedules(s *verb.Session, all []*metav1.Schedule) error {
	out := []scheduleOut{}
	for _, c := range all {
		out = append(out, scheduleOut{c.GetVolumes(), c.GetEverySeconds(), c.GetKeep(), c.GetLastUnixMs(), c.GetNextUnixMs(), c.GetError()})
	}
	return s.Print(out, func(w io.Writer) {
		verb.Row(w, "VOLUMES", "EVERY", "KEEP", "LAST", "NEXT", "ERROR")
		for _, c := range out {
			verb.Row(w, strings.Join(c.Volumes, ","), verb.SpanText(c.EverySeconds), c.Keep, clock(c.LastUnixMs), clock(c.NextUnixMs), verb.Dash(c.Error))
		}
	})
}

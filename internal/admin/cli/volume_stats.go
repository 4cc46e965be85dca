package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// statsOut holds the statistics of a volume, gateway or disk over the last 2 s, in JSON.
type statsOut struct {
	ID   uint64 `json:"id"`
	Name string `json:"name"`
	// Reported is false for a daemon that has sent no statistics recently.
	Reported              bool    `json:"reported"`
	ReadsPerSecond        float64 `json:"reads_per_second"`
	WritesPerSecond       float64 `json:"writes_per_second"`
	ReadBytesPerSecond    float64 `json:"read_bytes_per_second"`
	WrittenBytesPerSecond float64 `json:"written_bytes_per_second"`
	P50Us                 uint64  `json:"p50_us"`
	P99Us                 uint64  `json:"p99_us"`
	Waiting               uint64  `json:"waiting"`
	HeldMsPerSecond       float64 `json:"held_ms_per_second"`
	// Limit is set for a volume with an I/O limit or a weight. Limited is the fraction of the time in which the limit was
	// reached. It is set for a volume with a limit, and for each gateway's part of it.
	Limit   *limitOut `json:"limit,omitempty"`
	Limited *float64  `json:"limited,omitempty"`
}

// newStatsOut converts rows of statistics. If they are the gateways' parts of one volume, limit is its limit.
func newStatsOut(all []*metav1.NamedFigures, limit *metav1.VolumeLimit) []statsOut {
	out := []statsOut{}
	for _, n := range all {
		f := n.GetFigures()
		var limited *float64
		if adminapi.Limited(cmp.Or(n.GetLimit(), limit)) {
			limited = new(f.GetLimited())
		}
		out = append(out, statsOut{
			n.GetId(), n.GetName(), f != nil, f.GetReadsPerSecond(), f.GetWritesPerSecond(), f.GetReadBytesPerSecond(), f.GetWrittenBytesPerSecond(),
			f.GetP50Us(), f.GetP99Us(), f.GetWaiting(), f.GetHeldMsPerSecond(), newLimitOut(n.GetLimit()), limited,
		})
	}
	return out
}

// writeStats writes a table of up to most rows. kind is the heading of the first column. The columns about limits
// appear only if a row has one.
func writeStats(w io.Writer, kind string, all []statsOut, most int) {
	heads := []any{kind, "R/s", "W/s", "R MB/s", "W MB/s", "P50", "P99", "WAITING", "HELD ms/s"}
	shown := all[:min(len(all), most)]
	if slices.ContainsFunc(shown, func(f statsOut) bool { return f.Limit != nil }) {
		heads = append(heads, "AT LIMIT", "LIMIT")
	} else if slices.ContainsFunc(shown, func(f statsOut) bool { return f.Limited != nil }) {
		heads = append(heads, "AT LIMIT")
	}
	writeRow(w, heads...)
	for _, f := range shown {
		name := f.Name
		held := format.Count(f.HeldMsPerSecond)
		if kind == "DISK" {
			name = fmt.Sprintf("%d %s", f.ID, f.Name)
			held = "-"
		}
		if !f.Reported {
			writeRow(w, append([]any{name}, slices.Repeat([]any{"-"}, len(heads)-1)...)...)
			continue
		}
		limited := "-"
		if f.Limited != nil {
			limited = adminapi.LimitedText(*f.Limited)
		}
		cells := []any{
			name, format.Count(f.ReadsPerSecond), format.Count(f.WritesPerSecond), format.Megabytes(f.ReadBytesPerSecond), format.Megabytes(f.WrittenBytesPerSecond),
			format.Latency(float64(f.P50Us)), format.Latency(float64(f.P99Us)), f.Waiting, held, limited, f.Limit,
		}
		writeRow(w, cells[:len(heads)]...)
	}
	writeStatsRest(w, len(all)-most)
}

// writeStatsRest says how many rows were left out, if any.
func writeStatsRest(w io.Writer, rows int) {
	if rows > 0 {
		writeRow(w, fmt.Sprintf("and %d more", rows), "", "", "", "", "", "", "", "")
	}
}

// writeStatsGap writes a blank line that keeps the columns of two tables aligned.
func writeStatsGap(w io.Writer) { writeRow(w, "", "", "", "", "", "", "", "", "") }

// volumeStatsOut is one volume in JSON, with each gateway's share.
type volumeStatsOut struct {
	statsOut
	Gateways []statsOut `json:"gateways"`
}

// volumeStats returns the command "volume stats".
func volumeStats() *cobra.Command {
	c := newCommand("stats [VOLUME]", "Show the IOPS, throughput and latency of volumes", cobra.MaximumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			q := &metav1.ShowFiguresRequest{}
			if len(args) > 0 {
				q.Volume = args[0]
			}
			r, err := inv.Admin.ShowFigures(ctx, q)
			if err != nil {
				return err
			}
			volumes := newStatsOut(r.GetVolumes(), nil)
			if len(args) == 0 || len(volumes) != 1 {
				return inv.Print(volumes, func(w io.Writer) {
					writeStats(w, "VOLUME", volumes, len(volumes))
					if len(volumes) == 0 {
						fmt.Fprintln(w, "no volume had an operation in the last 2 s")
					}
				})
			}
			o := volumeStatsOut{volumes[0], newStatsOut(r.GetGateways(), r.GetVolumes()[0].GetLimit())}
			return inv.Print(o, func(w io.Writer) {
				writeStats(w, "VOLUME", volumes, 1)
				writeStatsGap(w)
				writeStats(w, "THROUGH", o.Gateways, len(o.Gateways))
			})
		})
	c.Long = c.Short + `.

The statistics cover the last 2 seconds. Without VOLUME, all volumes in use are
shown.`
	c.Example = "  ashlar volume stats\n  ashlar volume stats vm-1"
	return c
}

package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
)

// median is the middle one of the values, or the mean of the two in the middle.
func median(v []float64) float64 {
	if len(v) == 0 {
		return 0
	}
	v = slices.Sorted(slices.Values(v))
	m := len(v) / 2
	if len(v)%2 == 1 {
		return v[m]
	}
	return (v[m-1] + v[m]) / 2
}

// series are the results of one workload on one target.
type series []result

func seriesOf(all []result, workload, target string) series {
	return slices.DeleteFunc(slices.Clone(all), func(r result) bool { return r.Workload != workload || r.Target != target })
}

// median returns the median of one figure.
func (s series) median(figure func(result) float64) float64 {
	var v []float64
	for _, r := range s {
		v = append(v, figure(r))
	}
	return median(v)
}

// The figures of a result.
func iops(r result) float64          { return r.IOPS }
func mbps(r result) float64          { return r.MBps }
func p50(r result) float64           { return r.P50Micros }
func p99(r result) float64           { return r.P99Micros }
func cpu(r result) float64           { return r.CPUMicros }
func generator(r result) float64     { return r.OwnMicros }
func eviction(r result) float64      { return r.EvictionMicros }
func amplification(r result) float64 { return r.Amplification }
func neighbourMBps(r result) float64 { return r.NeighbourMBps }

// retries returns the sum over all rounds, or "-" if the target does not tell.
func (s series) retries() string {
	total := 0.0
	for _, r := range s {
		if r.Retries == nil {
			return "-"
		}
		total += *r.Retries
	}
	return fmt.Sprintf("%.0f", total)
}

// fromDevice returns the median share of the bytes that came from the device, or "-" if it is unknown.
func (s series) fromDevice() string {
	if slices.ContainsFunc(s, func(r result) bool { return r.FromDevice == nil }) {
		return "-"
	}
	return fmt.Sprintf("%.0f %%", 100*s.median(func(r result) float64 { return *r.FromDevice }))
}

// optional formats a number that only some workloads have.
func optional(v float64) string {
	if v == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f", v)
}

// ratio formats a / b.
func ratio(a, b float64) string {
	if b == 0 {
		return "-"
	}
	return optional(a / b)
}

// table prints the medians of the rounds, the ratios between the targets, and the effect of each condition.
func table(w io.Writer, opt options, all []result) error {
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintf(tw, "\nmedian of %d rounds, %v each; CPU is that of all the target's processes\n\n", opt.rounds, opt.seconds)
	fmt.Fprintln(tw, "workload\ttarget\tIOPS\tMB/s\tp50 µs\tp99 µs\tCPU µs/IO\twritten ×\tfrom device\tretries\tgenerator µs/IO\tof it eviction\tby role\t")
	for _, wl := range opt.workloads {
		for _, name := range opt.targets {
			if s := seriesOf(all, wl.name, name); len(s) > 0 {
				fmt.Fprintf(tw, "%s\t%s\t%.0f\t%.1f\t%.0f\t%.0f\t%.1f\t%s\t%s\t%s\t%.1f\t%s\t%s\t\n", wl.name, name,
					s.median(iops), s.median(mbps), s.median(p50), s.median(p99), s.median(cpu),
					optional(s.median(amplification)), s.fromDevice(), s.retries(), s.median(generator), optional(s.median(eviction)), roles(s))
			}
		}
	}
	for _, pair := range comparisons(opt) {
		fmt.Fprintf(tw, "\n%s divided by %s\n\nworkload\tIOPS\tp50\tp99\tCPU\t\n", pair[0], pair[1])
		for _, wl := range opt.workloads {
			if a, b := seriesOf(all, wl.name, pair[0]), seriesOf(all, wl.name, pair[1]); len(a) > 0 && len(b) > 0 {
				fmt.Fprintf(tw, "%s\t%s\t\n", wl.name, ratios(a, b))
			}
		}
	}
	conditionTable(tw, opt, all)
	return tw.Flush()
}

// comparisons returns the pairs of targets whose ratios are printed.
func comparisons(opt options) (pairs [][2]string) {
	add := func(a, b string) {
		// Beside the shared volume, the ratio would compare the storage, not the engines.
		if a != b && slices.Contains(opt.targets, b) && onSharedVolume(a) == onSharedVolume(b) {
			pairs = append(pairs, [2]string{a, b})
		}
	}
	for _, name := range opt.targets {
		if !opt.onSmallDisks() {
			add(opt.targets[0], name)
			continue
		}
		base, state := splitState(name)
		add(name, base)
		add(name, "other"+state)
	}
	return pairs
}

// ratios formats the ratios of IOPS, p50, p99 and CPU time as cells.
func ratios(a, b series) string {
	var cells []string
	for _, figure := range []func(result) float64{iops, p50, p99, cpu} {
		cells = append(cells, ratio(a.median(figure), b.median(figure)))
	}
	return strings.Join(cells, "\t")
}

// conditionTable compares each workload that has a baseline with it, on the same target.
func conditionTable(w io.Writer, opt options, all []result) {
	head := "\nconditions divided by their baselines\n\nworkload\tbaseline\ttarget\tIOPS\tp50\tp99\tCPU\tneighbour's MB/s\t\n"
	for _, wl := range opt.workloads {
		for _, name := range opt.targets {
			s, base := seriesOf(all, wl.name, name), seriesOf(all, wl.baseline, name)
			if len(s) == 0 || len(base) == 0 {
				continue
			}
			alone := seriesOf(all, neighbourLoad.name, name)
			fmt.Fprintf(w, "%s%s\t%s\t%s\t%s\t%s\t\n", head, wl.name, wl.baseline, name, ratios(s, base),
				ratio(s.median(neighbourMBps), alone.median(mbps)))
			head = ""
		}
	}
}

// roles prints the CPU of each role when there is more than one.
func roles(rs series) string {
	if len(rs) == 0 || len(rs[0].RoleMicros) < 2 {
		return ""
	}
	var names []string
	for role := range rs[0].RoleMicros {
		names = append(names, role)
	}
	slices.Sort(names)
	var out []string
	for _, role := range names {
		if v := rs.median(func(r result) float64 { return r.RoleMicros[role] }); v >= 1 {
			out = append(out, fmt.Sprintf("%s %.0f", role, v))
		}
	}
	return strings.Join(out, ", ")
}

// engineTitles are the column heads of markdownTable.
var engineTitles = map[string]string{
	"ram": "ashlar, memory", "tgt-ram": "tgt, memory", "gotgt": "gotgt, memory", "gateway": "ashlar, volume", "gotgt-volume": "gotgt, volume",
}

// markdownTable prints the medians of the rounds for the manual, with a column for each target.
func markdownTable(w io.Writer, opt options, all []result) {
	head := []string{"workload"}
	for _, name := range opt.targets {
		head = append(head, cmp.Or(engineTitles[name], name))
	}
	fmt.Fprintf(w, "\n| %s |\n|%s\n", strings.Join(head, " | "), strings.Repeat("---|", len(head)))
	for _, wl := range opt.workloads {
		cells := []string{wl.title()}
		for _, name := range opt.targets {
			cells = append(cells, markdownCell(wl, seriesOf(all, wl.name, name)))
		}
		fmt.Fprintf(w, "| %s |\n", strings.Join(cells, " | "))
	}
}

// markdownCell formats the rate and the CPU time per request.
func markdownCell(wl workload, s series) string {
	switch {
	case len(s) == 0:
		return "no result"
	case wl.random:
		return fmt.Sprintf("%.0f IOPS, %.1f µs", s.median(iops), s.median(cpu))
	}
	return fmt.Sprintf("%.0f MB/s, %.0f µs", s.median(mbps), s.median(cpu))
}

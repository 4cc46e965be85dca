package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// table collects the samples of commands that move the same amount of data.
type table struct {
	mib int
	all map[string][]sample
}

func newTable(mib int) *table { return &table{mib: mib, all: map[string][]sample{}} }

func (t *table) add(row string, m sample) {
	t.all[row] = append(t.all[row], m)
}

// values returns a value of each sample, in ascending order.
func values(samples []sample, of func(sample) float64) (out []float64) {
	for _, m := range samples {
		out = append(out, of(m))
	}
	slices.Sort(out)
	return out
}

func median(samples []sample, of func(sample) float64) float64 {
	all := values(samples, of)
	return (all[(len(all)-1)/2] + all[len(all)/2]) / 2
}

func (t *table) rate(m sample) float64 { return float64(t.mib) / m.took.Seconds() }

// print prints the rows in alphabetical order.
func (t *table) print() {
	fmt.Printf("| | MiB/s | lowest, highest | CPU s/GiB: %s | total |\n|---|%s\n", strings.Join(processes, " | "), strings.Repeat("--:|", len(processes)+3))
	for _, row := range slices.Sorted(maps.Keys(t.all)) {
		rates := values(t.all[row], t.rate)
		total := 0.0
		fmt.Printf("| %s | %.0f | %.0f, %.0f |", row, median(t.all[row], t.rate), rates[0], rates[len(rates)-1])
		for _, name := range processes {
			cpu := median(t.all[row], func(m sample) float64 { return m.cpu[name].Seconds() * 1024 / float64(t.mib) })
			total += cpu
			fmt.Printf(" %.1f |", cpu)
		}
		fmt.Printf(" %.1f |\n", total)
	}
	fmt.Println()
}

// printRatio prints how much faster one row is than another, if that exists.
func (t *table) printRatio(row, other string) {
	if t.all[other] != nil {
		fmt.Printf("%s: %.2f times the rate of %s\n", row, median(t.all[row], t.rate)/median(t.all[other], t.rate), other)
	}
}

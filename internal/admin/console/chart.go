package console

import (
	"fmt"
	"math"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// The size of a chart in SVG units, and the minimum number of steps that it shows.
const (
	chartWidth, chartHeight = 600, 100
	stepsMin                = 30
)

// chart plots two series over time.
type chart struct {
	Title string
	// Top is the value at the upper edge, Span the time that the chart covers, and Half half of Span.
	Top, Span, Half string
	Lines           [2]chartLine
}

// chartLine is one series of a chart.
type chartLine struct {
	Name, Now, Peak string
	// Path and Area are SVG path data.
	Path, Area string
}

// newCharts returns the charts for operations, bytes and latencies.
func newCharts(points []*point, step time.Duration) []chart {
	return []chart{
		newChart("IOPS", points, step, axis{label: format.Count, floor: 10}, statReads, "read", "write"),
		newChart("Throughput", points, step, rateAxis, statReadBytes, "read", "write"),
		newChart("Latency", points, step, axis{label: format.Latency, floor: 1e3}, statP50, "p50", "p99"),
	}
}

// newLoadCharts returns the charts for the CPUs, the memory and the network of a machine.
func newLoadCharts(points []*point, step time.Duration, latest *metav1.MachineLoad) []chart {
	share := axis{label: func(n float64) string { return fmt.Sprintf("%.0f\u00a0%%", n) }, floor: 100}
	memory := axis{label: func(n float64) string { return sizeText(uint64(n)) }, floor: float64(max(latest.GetMemoryBytes(), 1))}
	return []chart{
		newChart(fmt.Sprintf("CPU (%s)", format.Counted(latest.GetCpus(), "thread")), points, step, share, loadBusy, "busy", "I/O wait"),
		newChart("Memory", points, step, memory, loadMemory, "used", "swap"),
		newChart("Network", points, step, rateAxis, loadReceived, "received", "sent"),
	}
}

// axis is the vertical axis of a chart.
type axis struct {
	label func(float64) string
	// floor is its upper end, unless a value is higher.
	floor float64
}

var rateAxis = axis{label: func(n float64) string { return format.Megabytes(n) + " MB/s" }, floor: 1e6}

// newChart plots the values at indexes first and first+1 of each point.
func newChart(title string, points []*point, step time.Duration, vertical axis, first int, names ...string) chart {
	label := vertical.label
	var peaks [2]float64
	for _, p := range points {
		if p != nil {
			peaks = [2]float64{max(peaks[0], float64(p[first])), max(peaks[1], float64(p[first+1]))}
		}
	}
	highest := vertical.floor
	if peak := max(peaks[0], peaks[1]); peak > highest {
		highest = roundUp(peak)
	}
	steps := max(len(points)-1, stepsMin)
	c := chart{Title: title, Top: label(highest), Span: format.Duration(time.Duration(steps) * step), Half: format.Duration(time.Duration(steps) * step / 2)}
	for i := range c.Lines {
		l := chartLine{Name: names[i], Now: "-", Peak: label(peaks[i])}
		if n := len(points); n > 0 && points[n-1] != nil {
			l.Now = label(float64(points[n-1][first+i]))
		}
		var path, area, run strings.Builder
		from := 0.0
		for k, p := range points {
			if p == nil {
				continue
			}
			x := chartWidth * (1 - float64(len(points)-1-k)/float64(steps))
			y := chartHeight * (1 - float64(p[first+i])/highest)
			if run.Len() == 0 {
				from = x
			}
			fmt.Fprintf(&run, "%.1f,%.1f ", x, y)
			if k == len(points)-1 || points[k+1] == nil {
				fmt.Fprintf(&path, "M%sh0", run.String())
				fmt.Fprintf(&area, "M%.1f,%d %sV%[2]dZ", from, chartHeight, run.String())
				run.Reset()
			}
		}
		l.Path, l.Area = path.String(), area.String()
		c.Lines[i] = l
	}
	return c
}

// roundUp returns the smallest round number that is at least v.
func roundUp(v float64) float64 {
	power := math.Pow(10, math.Floor(math.Log10(v)))
	for _, f := range []float64{1, 1.5, 2, 3, 4, 6, 8} {
		if v <= f*power {
			return f * power
		}
	}
	return 10 * power
}

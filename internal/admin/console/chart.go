package console

import (
	"fmt"
	"math"
	"strings"
	"time"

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
	bytes := func(n float64) string { return format.Megabytes(n) + " MB/s" }
	return []chart{
		newChart("IOPS", points, step, format.Count, 10, statReads, "read", "write"),
		newChart("Throughput", points, step, bytes, 1e6, statReadBytes, "read", "write"),
		newChart("Latency", points, step, format.Latency, 1e3, statP50, "p50", "p99"),
	}
}

// newChart plots the values at indexes first and first+1 of each point. The vertical axis extends at least to floor.
func newChart(title string, points []*point, step time.Duration, label func(float64) string, floor float64, first int, names ...string) chart {
	var peaks [2]float64
	for _, p := range points {
		if p != nil {
			peaks = [2]float64{max(peaks[0], float64(p[first])), max(peaks[1], float64(p[first+1]))}
		}
	}
	highest := roundUp(max(floor, peaks[0], peaks[1]))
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

package console

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// sampleEvery is the time between two samples.
const sampleEvery = 2 * time.Second

// timeRange is the time that a chart covers.
type timeRange int

// The time ranges.
const (
	lastMinutes timeRange = iota
	lastDay
)

// timeRanges has the length of a step and the number of steps for each timeRange.
var timeRanges = [...]struct {
	step  time.Duration
	steps int
}{lastMinutes: {sampleEvery, 300}, lastDay: {2 * time.Minute, 720}}

// Step returns the time between two points.
func (r timeRange) Step() time.Duration { return timeRanges[r].step }

const (
	// historyVolumesMax limits the number of volumes that have a history.
	historyVolumesMax = 2000
	// activityWeight is the weight of a sample in the moving average that decides which volumes have a history. The
	// average spans about 10 minutes.
	activityWeight = 1.0 / 300
)

// seriesKey names a series of I/O statistics. Kind is "cluster", "volume", "gateway" or "disk".
type seriesKey struct {
	Kind string
	ID   uint64
}

// Indexes into a point. Rates are per second, averaged over a step. Latencies are in µs, and are the maximum of a
// step.
const (
	statReads = iota
	statWrites
	statReadBytes
	statWrittenBytes
	statP50
	statP99
	statCount
)

// Indexes into a point of a machine's load. All values are averaged over a step.
const (
	loadBusy = iota
	loadIOWait
	loadMemory
	loadSwap
	loadReceived
	loadSent
)

// point is one step of a series.
type point [statCount]float32

// ring holds the latest steps of a series. Skipped steps are zero.
type ring[T any] struct {
	slots []T
	last  int
}

// at returns the slot of a step, which must not precede the latest step.
func (r *ring[T]) at(step, steps int) *T {
	if r.slots == nil {
		r.slots = make([]T, steps)
	}
	for s := max(r.last+1, step-steps+1); s <= step; s++ {
		r.slots[s%steps] = *new(T)
	}
	r.last = step
	return &r.slots[step%steps]
}

func (r *ring[T]) get(step int) (v T) {
	if step < 0 || step > r.last || step <= r.last-len(r.slots) {
		return v
	}
	return r.slots[step%len(r.slots)]
}

type series struct {
	points [len(timeRanges)]ring[point]
	// busy is the moving average of IOPS.
	busy float64
	seen time.Time
}

// loadSeries is the load of a machine.
type loadSeries struct {
	steps [len(timeRanges)]ring[loadSum]
	// last is the latest sample, and seen its time.
	last *metav1.MachineLoad
	seen time.Time
}

// loadSum is the sum of the samples in a step. A machine that does not report has none, which is a gap and not an idle time.
type loadSum struct {
	sum     point
	samples float32
}

// statsHistory keeps the statistics of a cluster in memory: 10 minutes in steps of 2 s, and a day in steps of 2 minutes. It
// covers all machines, gateways and disks, and the 2,000 busiest volumes. A series takes 24 KiB, or 28 KiB for a machine. It
// does not read the clock.
//
// It is safe for concurrent use. The zero value is empty.
type statsHistory struct {
	mu     sync.Mutex
	began  time.Time
	series map[seriesKey]*series
	// loads has the machines by id.
	loads map[string]*loadSeries
	// samples counts the samples in each step. A step without samples is a gap.
	samples [len(timeRanges)]ring[int]
}

// step returns the step that contains now. Samples arrive in the middle of the steps of lastMinutes, so a small delay
// leaves no gap.
func (h *statsHistory) step(r timeRange, now time.Time) int {
	return int((now.Sub(h.began) + sampleEvery/2) / timeRanges[r].step)
}

// Add records a sample.
func (h *statsHistory) Add(f *metav1.ShowFiguresReply, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.series == nil {
		h.began = now
		h.series = map[seriesKey]*series{}
		h.loads = map[string]*loadSeries{}
	}
	for r := range timeRanges {
		*h.samples[r].at(h.step(timeRange(r), now), timeRanges[r].steps)++
	}
	h.add(seriesKey{Kind: "cluster"}, f.GetTotal(), now)
	for _, g := range f.GetGateways() {
		h.add(seriesKey{"gateway", g.GetId()}, g.GetFigures(), now)
	}
	for _, d := range f.GetDisks() {
		h.add(seriesKey{"disk", d.GetId()}, d.GetFigures(), now)
	}
	h.addVolumes(f.GetVolumes(), now)
	maps.DeleteFunc(h.series, func(_ seriesKey, s *series) bool { return now.Sub(s.seen) > 24*time.Hour })
	for _, m := range f.GetMachines() {
		h.addLoad(m.GetId(), m.GetLoad(), now)
	}
	maps.DeleteFunc(h.loads, func(_ string, s *loadSeries) bool { return now.Sub(s.seen) > 24*time.Hour })
}

func (h *statsHistory) addLoad(machine string, l *metav1.MachineLoad, now time.Time) {
	s := cmp.Or(h.loads[machine], &loadSeries{})
	h.loads[machine] = s
	s.last, s.seen = l, now
	sample := point{
		loadBusy: float32(l.GetCpuBusyPercent()), loadIOWait: float32(l.GetCpuIoWaitPercent()),
		loadMemory: float32(l.GetMemoryUsedBytes()), loadSwap: float32(l.GetSwapUsedBytes()),
		loadReceived: float32(l.GetReceivedBytesPerSecond()), loadSent: float32(l.GetSentBytesPerSecond()),
	}
	for r := range timeRanges {
		step := s.steps[r].at(h.step(timeRange(r), now), timeRanges[r].steps)
		step.samples++
		for i, value := range sample {
			step.sum[i] += value
		}
	}
}

// addVolumes records the volumes, which are ordered busiest first. When the history is full, a volume evicts a less
// active one.
func (h *statsHistory) addVolumes(all []*metav1.NamedFigures, now time.Time) {
	var kept []seriesKey
	for k, s := range h.series {
		if k.Kind == "volume" {
			kept = append(kept, k)
			s.busy *= (1 - activityWeight)
		}
	}
	slices.SortFunc(kept, func(a, b seriesKey) int { return cmp.Compare(h.series[a].busy, h.series[b].busy) })
	room := historyVolumesMax - len(kept)
	for _, v := range all {
		k := seriesKey{"volume", v.GetId()}
		busy := v.GetFigures().GetReadsPerSecond() + v.GetFigures().GetWritesPerSecond()
		switch {
		case h.series[k] != nil:
			h.add(k, v.GetFigures(), now).busy += busy * activityWeight
			continue
		case room > 0:
			room--
		case len(kept) > 0 && busy > 2*h.series[kept[0]].busy:
			delete(h.series, kept[0])
			kept = kept[1:]
		default:
			continue
		}
		h.add(k, v.GetFigures(), now).busy = busy
	}
}

func (h *statsHistory) add(k seriesKey, f *metav1.Figures, now time.Time) *series {
	s := h.series[k]
	if s == nil {
		s = &series{}
		h.series[k] = s
	}
	s.seen = now
	for r := range timeRanges {
		p := s.points[r].at(h.step(timeRange(r), now), timeRanges[r].steps)
		p[statReads], p[statWrites] = p[statReads]+float32(f.GetReadsPerSecond()), p[statWrites]+float32(f.GetWritesPerSecond())
		p[statReadBytes], p[statWrittenBytes] = p[statReadBytes]+float32(f.GetReadBytesPerSecond()), p[statWrittenBytes]+float32(f.GetWrittenBytesPerSecond())
		p[statP50], p[statP99] = max(p[statP50], float32(f.GetP50Us())), max(p[statP99], float32(f.GetP99Us()))
	}
	return s
}

// span returns the first and the last step of a time range.
func (h *statsHistory) span(r timeRange, now time.Time) (first, last int) {
	last = h.step(r, now)
	if h.samples[r].get(last) == 0 { // its sample is still to come
		last--
	}
	return max(last-timeRanges[r].steps+1, 0), last
}

// Load is Series for a machine. It also returns the latest sample, which is nil if the machine has had none for a day.
func (h *statsHistory) Load(machine string, r timeRange, now time.Time) (out []*point, latest *metav1.MachineLoad) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.loads[machine]
	if s == nil {
		return nil, nil
	}
	for step, last := h.span(r, now); step <= last; step++ {
		p := s.steps[r].get(step)
		if p.samples == 0 {
			out = append(out, nil)
			continue
		}
		for i := range p.sum {
			p.sum[i] /= p.samples
		}
		out = append(out, &p.sum)
	}
	return out, s.last
}

// Series returns the points of a time range, oldest first, starting no earlier than the first sample. A gap is nil.
func (h *statsHistory) Series(k seriesKey, r timeRange, now time.Time) (out []*point) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.series == nil {
		return nil
	}
	s := cmp.Or(h.series[k], &series{})
	for step, last := h.span(r, now); step <= last; step++ {
		n := h.samples[r].get(step)
		p := s.points[r].get(step)
		if n == 0 {
			out = append(out, nil)
			continue
		}
		for v := statReads; v < statP50; v++ {
			p[v] /= float32(n)
		}
		out = append(out, &p)
	}
	return out
}

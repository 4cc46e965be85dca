package inventory

import (
	"fmt"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
)

// fleet has the supervisors of 30 machines. Each reports once a second, with the results that the previous reply asked for.
type fleet struct {
	links
	t         *testing.T
	now       time.Time
	addresses map[string]string
	asked     map[string][]*metav1.ProbeTarget
	boots     int
}

func newFleet(t *testing.T) *fleet {
	h := &fleet{t: t, now: time.Unix(1e9, 0), addresses: map[string]string{}, asked: map[string][]*metav1.ProbeTarget{}}
	for i := range 30 {
		h.addresses[fmt.Sprint("m", i)] = fmt.Sprintf("10.0.0.%d:7400", i)
	}
	h.run(3, probe.Works, "", nil)
	return h
}

// run lets some seconds pass, in which all probes of m7 have one result. The reports of the machine mute do not arrive.
func (h *fleet) run(seconds int, result probe.Result, mute string, eachSecond func()) {
	for range seconds {
		for from := range h.addresses {
			h.now = h.now.Add(time.Second / time.Duration(len(h.addresses)))
			report := &metav1.ReportMachineRequest{}
			if from == "m7" {
				report.Run = fmt.Sprint(h.boots)
			}
			for _, target := range h.asked[from] {
				r := &metav1.ProbeResult{Machine: target.GetMachine(), Result: string(probe.Works)}
				if target.GetMachine() == "m7" {
					r.Result = string(result)
				}
				report.Probes = append(report.Probes, r)
			}
			h.asked[from] = nil
			if from != mute {
				h.asked[from] = h.exchange(from, report, h.addresses, h.now)
			}
			if n := len(h.asked[from]); n > routineMax+urgentMax {
				h.t.Fatalf("%s is asked for %d probes", from, n)
			}
		}
		if eachSecond != nil {
			eachSecond()
		}
	}
}

func (h *fleet) expect(count int, result probe.Result) {
	h.t.Helper()
	faults := h.faults(h.now)
	if len(faults) != count {
		h.t.Fatalf("%d faults, want %d: %v", len(faults), count, faults)
	}
	for _, f := range faults {
		if f.To != "m7" || f.Result != result {
			h.t.Fatalf("the fault is %+v, want %s", f, result)
		}
	}
}

func TestFaultNeedsNoReportOfItsMachine(t *testing.T) {
	h := newFleet(t)
	h.run(20, probe.SmallOnly, "m7", nil)
	h.expect(29, probe.SmallOnly)
	h.run(5, probe.Works, "", nil)
	h.expect(0, "")
}

func TestSilenceCountsOnlyWithSignsOfLife(t *testing.T) {
	h := newFleet(t)
	none := func() { h.expect(0, "") }
	for range relapsesMax {
		h.run(12, probe.Silent, "m7", none)
		h.boots++
		h.run(3, probe.Works, "", none)
	}
	h.run(60, probe.Silent, "", nil)
	h.expect(29, probe.Silent)
}

func TestFlappingLinkStaysFaulty(t *testing.T) {
	h := newFleet(t)
	flap := func(eachSecond func()) {
		h.run(8, probe.Silent, "m7", eachSecond)
		h.run(8, probe.Works, "", eachSecond)
	}
	for range relapsesMax + 2 {
		flap(nil)
	}
	flap(func() { h.expect(29, probe.Slow) })
	h.run(int(reliableAfter/time.Second), probe.Works, "", nil)
	h.expect(0, "")
}

func TestLossyLinkStaysFaulty(t *testing.T) {
	var l link
	now := time.Unix(1e9, 0)
	for i, result := range []probe.Result{probe.Slow, probe.Slow, probe.Slow, probe.Works, probe.Silent, probe.Works} {
		now = now.Add(2 * time.Second)
		l.record(probe.Outcome{Result: result}, now, now)
		if got := l.fault(now); (got == probe.Slow) != (i >= relapsesMax-1) {
			t.Errorf("the fault after result %d is %q", i, got)
		}
	}
}

package fills

import (
	"slices"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const testSize = 1 << 30

// passRig has one fill, and three workers of which the first is on a witness.
type passRig struct {
	m       *Manager
	f       *fill
	s       *source
	workers []jobs.Listener
	now     time.Time
}

func newPassRig() *passRig {
	r := &passRig{m: &Manager{}, f: &fill{number: 7}, now: time.Unix(1e9, 0), workers: []jobs.Listener{
		{Name: "a", Address: "a:1", Up: true, OnWitness: true}, {Name: "b", Address: "b:1", Up: true}, {Name: "c", Address: "c:1", Up: true},
	}}
	r.s = &source{spec: &metav1.FillSpec{}, v: &catalog.VolumeRecord{ID: 1}}
	r.s.v.Clone.Origin = snapshots.Origin{Size: testSize, Number: 7, Fill: &snapshots.Fill{Done: 4096}}
	r.m.mu.fills = map[layout.VolumeID]*fill{1: r.f}
	r.m.mu.reporters = map[string]reporter{}
	r.run(time.Second, nil)
	return r
}

// run lets time pass, while the workers that are up report each second. report may be nil.
func (r *passRig) run(length time.Duration, report *metav1.FillProgress) {
	for range length / time.Second {
		r.now = r.now.Add(time.Second)
		for _, w := range r.workers {
			if w.Up {
				r.m.mu.reporters[w.Name] = reporter{r.m.mu.reporters[w.Name].run, r.now}
			}
		}
		if report != nil {
			r.f.take(report, r.now)
		}
		r.m.assignLocked(r.f, r.s, r.workers, r.now)
	}
}

// trouble returns what the status shows of it.
func (r *passRig) trouble() string {
	s := r.f.status(r.s, r.workers, r.now)
	return s.Stalled + s.Paused
}

func TestPassStaysWithSlowWorker(t *testing.T) {
	t.Parallel()
	r := newPassRig()
	first := r.f.pass
	if first.worker != "b" || first.from != 4096 {
		t.Fatalf("the pass is %+v", first)
	}
	for range 10 {
		r.run(time.Minute, &metav1.FillProgress{Total: testSize})
		r.run(3*time.Second, &metav1.FillProgress{Trouble: "a timeout", SourceTrouble: true})
		if r.f.pass.id != first.id || r.trouble() != "" {
			t.Fatalf("the pass is %+v, and the trouble %q", r.f.pass, r.trouble())
		}
	}
	if got := addresses(r.workers, "c", 1); !slices.Equal(got, []string{"c:1", "b:1", "a:1"}) {
		t.Errorf("gateways ask %v", got)
	}
}

func TestPassMovesOn(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		event   func(*passRig)
		worker  string
		trouble string
	}{
		"down": {func(r *passRig) { r.workers[1].Up = false }, "c", ""},
		"restarted": {func(r *passRig) {
			r.m.mu.reporters["b"] = reporter{run: 2}
		}, "c", ""},
		"no source": {func(r *passRig) {
			r.run(handOverAfter+time.Second, &metav1.FillProgress{Trouble: "not mounted", SourceTrouble: true})
		}, "c", "not mounted"},
		"unreadable": {func(r *passRig) {
			r.run(repeatAfter+time.Second, &metav1.FillProgress{Ended: true, UnreadableBytes: 4096})
		}, "b", ""},
	} {
		r := newPassRig()
		first := r.f.pass.id
		c.event(r)
		r.run(time.Second, &metav1.FillProgress{})
		if r.f.pass.id <= first || r.f.pass.worker != c.worker || r.trouble() != c.trouble {
			t.Errorf("%s: the pass is %+v, and the trouble %q", name, r.f.pass, r.trouble())
		}
	}
}

func TestTimeLeft(t *testing.T) {
	t.Parallel()
	r := newPassRig()
	for done := range uint64(100) {
		r.run(time.Second, &metav1.FillProgress{Done: done << 20, Total: 300 << 20})
	}
	if left := r.f.status(r.s, r.workers, r.now).Left; left.Round(time.Second) != 201*time.Second {
		t.Errorf("%v are left", left)
	}
}

// TestFinished lists the reports after which unfilled blocks become zeroes.
func TestFinished(t *testing.T) {
	t.Parallel()
	for i, c := range []struct {
		report          *metav1.FillProgress
		plain, zeroLost bool
	}{
		{&metav1.FillProgress{Ended: true, Complete: testSize}, true, true},
		{&metav1.FillProgress{Ended: true, Complete: 4096, UnreadableBytes: 4096}, false, true},
		{&metav1.FillProgress{Ended: true, Complete: 4096, UnreadableBytes: 4096, Trouble: "away"}, false, false},
		{&metav1.FillProgress{Ended: true, Complete: testSize, Changed: "written"}, false, false},
		{&metav1.FillProgress{Complete: testSize}, false, false},
		{&metav1.FillProgress{}, false, false},
	} {
		for zeroLost, want := range map[bool]bool{false: c.plain, true: c.zeroLost} {
			if got := finished(&snapshots.Origin{Size: testSize, Fill: &snapshots.Fill{ZeroLost: zeroLost}}, c.report); got != want {
				t.Errorf("case %d with ZeroLost %t: finished is %t", i, zeroLost, got)
			}
		}
	}
}

package upgrade

import (
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestModel mixes failures with commands. The world checks the invariants, and the same command must finish in the end.
func TestModel(t *testing.T) {
	first, _ := strconv.ParseUint(os.Getenv("SIM_SEED"), 10, 64)
	seeds := uint64(1000)
	restarts := 0
	if testing.Short() {
		seeds = 40
	}
	for seed := first; seed < first+seeds; seed++ {
		w := newWorld(t, seed, 1+int(seed%5))
		w.loss = int(seed % 3 * 10)
		w.install(v2)
		for range 80 {
			w.disturb()
			w.run(w.rnd.IntN(4 * second))
		}
		restarts += len(w.restarted)
		w.loss = 0
		w.install(v2)
		for _, b := range w.boxes {
			if b.running == crashes { // with two of them, the cluster cannot restart either
				w.powerOff(b)
			}
			w.powerOn(b)
		}
		w.run(40 * second)
		w.begin(v2)
		w.ends(Done, "")
	}
	if restarts < int(seeds) {
		t.Errorf("only %d restarts under faults", restarts)
	}
}

// disturb makes one random thing happen.
func (w *world) disturb() {
	b := w.anyBox()
	switch w.rnd.IntN(40) {
	case 0:
		w.powerOff(b)
	case 1:
		w.crash(b)
	case 2, 3, 4:
		w.failover(b)
	case 5, 6:
		_ = w.command(pause(w.record))
	case 7, 8:
		_ = w.command(resume(w.record))
	case 9, 10:
		_ = w.command(cancel(w.record, 1))
	case 11, 12, 13:
		w.install([]string{v1, v2, v1, v2, v1, v2, crashes, refused}[w.rnd.IntN(8)])
	case 14:
		w.note("restore")
		w.stored = []byte("{}")
		w.failover(b)
	case 15:
		if len(w.boxes) < 6 && w.chance(20) {
			w.join(b.installed)
		}
	case 16, 17, 18, 19, 20, 21:
		for _, b := range w.boxes {
			w.powerOn(b)
		}
	case 22, 23, 24, 25, 26, 27, 28, 29:
		_ = w.start(w.chance(30))
	}
}

// TestFaultAtEachStep needs no administrator: each of these faults only delays the upgrade.
func TestFaultAtEachStep(t *testing.T) {
	faults := map[string]func(*world, *box){
		"failover":   func(w *world, b *box) { w.failover(b) },
		"crash":      (*world).crash,
		"lost reply": func(_ *world, b *box) { b.reply = nil },
		"reboot":     func(w *world, b *box) { w.powerOff(b); w.run(10 * second); w.powerOn(b) },
	}
	stride := 1
	if testing.Short() {
		stride = 7
	}
	for name, fault := range faults {
		for at, over := 0, false; !over; at += stride {
			for machine := range 3 {
				w := newWorld(t, 1, 3)
				w.begin(v2)
				w.run(at)
				over = w.record.State == Done
				w.note("%s", name)
				fault(w, w.boxes[machine])
				w.ends(Done, "")
			}
		}
	}
}

func TestOrderOfMachines(t *testing.T) {
	w := newWorld(t, 1, 4)
	w.failover(w.boxes[1])
	w.begin(v2)
	w.ends(Done, "")
	w.hasRestarted("m1 m3 m4 m2")
	before := w.record
	w.begin(v2)
	if w.record != before {
		t.Error("a repeated start has changed the record")
	}
}

func TestStopsForMissingMachine(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.begin(v2)
	w.reaches(w.boxes[1])
	w.powerOff(w.boxes[1])
	w.ends(Stopped, "After 30s without progress, machine m2 is not reporting.")
	if err := w.start(true); err == nil || !strings.Contains(err.Error(), "ashlar machine remove m2") {
		t.Errorf("a start without m2: %v", err)
	}
	w.powerOn(w.boxes[1])
	w.run(100 * second)
	w.hasRestarted("m2")
	_ = w.command(resume(w.record))
	w.ends(Done, "")
	w.hasRestarted("m3 m1")
}

func TestRemovedMachineIsSkipped(t *testing.T) {
	w := newWorld(t, 1, 4)
	w.begin(v2)
	w.reaches(w.boxes[3])
	w.powerOff(w.boxes[3])
	w.boxes = w.boxes[:3]
	w.ends(Done, "")
}

// TestWayBack: the broken machine goes first, although it is not the first in the usual order.
func TestWayBack(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.begin(crashes)
	w.ends(Stopped, "Machine m2 failed while switching to crashes: it does not work.")
	w.hasRestarted("m2")
	_ = w.command(resume(w.record))
	w.ends(Stopped, "On machine m2, chunkserver 1 keeps failing: panic.")
	w.failover(w.boxes[1])
	w.begin(v2)
	w.ends(Done, "")
	if w.restarted[0] != "m2" {
		t.Errorf("the order was %q", w.restarted)
	}
}

func TestRefusedHandover(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.begin(refused)
	w.ends(Stopped, "Machine m2 failed")
	w.begin(v1)
	w.ends(Done, "")
	w.hasRestarted("")
}

func TestPauseAndCancel(t *testing.T) {
	w := newWorld(t, 1, 4)
	w.begin(v2)
	w.reaches(w.boxes[1])
	_ = w.command(pause(w.record))
	w.ends(Paused, "")
	w.run(100 * second)
	w.hasRestarted("m2")
	_ = w.command(resume(w.record))
	w.reaches(w.boxes[2])
	_ = w.command(cancel(w.record, 1))
	if why, _ := Unfinished(w.record, w.cluster()); why == "" {
		t.Error("the feature level may rise while m3 restarts")
	}
	w.ends(Canceled, "")
	w.run(100 * second)
	w.hasRestarted("m3")
	if _, err := resume(w.record); err == nil {
		t.Error("a canceled upgrade was resumed")
	}
}

func TestJoinInTheMiddle(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.begin(v2)
	w.reaches(w.boxes[1])
	w.join(v2)
	old := w.join(v1)
	w.ends(Stopped, "Machine m5 has version 1 installed.")
	old.installed = v2
	w.run(2 * second)
	_ = w.command(resume(w.record))
	w.ends(Done, "")
	w.hasRestarted("m2 m3 m5 m1")
}

func TestPauseMustBeAccepted(t *testing.T) {
	w := newWorld(t, 1, 2)
	w.install(v2)
	w.run(2 * second)
	if err := w.start(false); err == nil || !strings.Contains(err.Error(), "--accept-pause") {
		t.Fatalf("the start: %v", err)
	}
	w.begin(v2)
	if err := w.start(false); err != nil {
		t.Errorf("a repeated start: %v", err)
	}
	w.ends(Done, "")
	w.hasRestarted("m2 m1")
}

// TestWaits: what ends by itself has no timeout, and neither has a machine that makes progress.
func TestWaits(t *testing.T) {
	for name, c := range map[string]struct {
		phase   string
		change  func(c *Cluster, minute int)
		problem string
	}{
		"rebuild":     {change: func(c *Cluster, _ int) { c.Risks = risks(Risk{Text: "A rebuild.", Temporary: true}) }},
		"maintenance": {change: func(c *Cluster, _ int) { c.Machines[2].Maintenance, c.Machines[2].Reporting = true, false }},
		"dead disk":   {change: func(c *Cluster, _ int) { c.Risks = risks(Risk{Temporary: true}, Risk{Text: "A dead disk."}) }, problem: "A dead disk."},
		"new pool":    {change: func(c *Cluster, _ int) { c.Risks = risks(Risk{Text: "One replica.", Inherent: true}) }, problem: "One replica."},
		"slow": {CatchingUp, func(c *Cluster, minute int) {
			c.Machines[1].Unready = "behind"
			c.Machines[1].Left = 100 - minute
		}, ""},
		"stuck": {CatchingUp, func(c *Cluster, minute int) {
			c.Machines[1].Unready = "behind"
			c.Machines[1].Left = 5 + minute%2
		}, "m2 is not back in service: behind."},
		"one large replica": {CatchingUp, func(c *Cluster, _ int) {
			c.Machines[1].Unready = "behind"
			c.Machines[1].Advanced = c.Now
		}, ""},
		"stalls later": {CatchingUp, func(c *Cluster, minute int) {
			c.Machines[1].Unready = "behind"
			c.Machines[1].Advanced = time.Unix(int64(min(minute, 30))*60, 0)
		}, "m2 is not back in service: behind."},
		"rebuild after the order": {Restarting, func(c *Cluster, _ int) {
			c.Machines[1].Installed.Pending = true
			c.Machines[1].Order = &metav1.OrderStatus{Id: "earlier"}
			c.Risks = risks(Risk{Text: "A rebuild.", Temporary: true})
		}, ""},
		"exits":         {CatchingUp, func(c *Cluster, minute int) { c.Machines[1].Restarts = uint32(1 + minute) }, "m2 is not back in service"},
		"unknown phase": {"future", func(*Cluster, int) {}, ""},
	} {
		r := &Record{State: Running, Version: v2, Phase: c.phase}
		d := Decision{}
		if c.phase != "" {
			r.Machine = "m2"
		}
		for minute := 0; minute < 60 && d.Record == nil && d.Order == nil; minute++ {
			cluster := installed(v2)
			cluster.Now = time.Unix(int64(minute)*60, 0)
			cluster.Machines[1].Installed.Pending = c.phase == ""
			c.change(cluster, minute)
			d = Step(r, cluster, d.Timers)
		}
		if d.Order != nil || (d.Record == nil) != (c.problem == "") || d.Record != nil && !strings.Contains(d.Record.Problem, c.problem) {
			t.Errorf("%s: %+v", name, d.Record)
		}
	}
}

// TestOrderIsCheckedAgain: the machine of the active metaserver fails between the storing of an order and its delivery.
func TestOrderIsCheckedAgain(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.begin(v2)
	w.until("the stored order", w.busy)
	w.powerOff(w.boxes[0])
	w.run(20 * second)
	w.hasRestarted("")
	w.powerOn(w.boxes[0])
	w.ends(Done, "")
}

// TestOrderOutlivesItsUpgrade: a machine that may be receiving an order stays first in the next upgrade.
func TestOrderOutlivesItsUpgrade(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.begin(v2)
	w.until("the stored order", w.busy)
	_ = w.command(cancel(w.record, 1))
	w.active = w.boxes[1]
	if err := w.start(false); err != nil {
		t.Fatal(err)
	}
	w.until("the next order", w.busy)
	if w.record.Machine != "m2" {
		t.Errorf("%s is next", w.record.Machine)
	}
}

func (w *world) busy() bool { return w.record.Busy() }

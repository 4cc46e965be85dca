package clock

import (
	"testing"
	"time"
)

// machine is one whose processes are frozen for a while before and after it sleeps.
type machine struct{ running, asleep time.Duration }

func (m *machine) clock() *Clock {
	return start(func() time.Duration { return m.running }, func() time.Duration { return m.asleep })
}

func (m *machine) now() time.Duration { return m.running + m.asleep + 1 }

func (m *machine) sleep(d time.Duration) {
	m.running += 2 * fresh
	m.asleep += d
}

// TestSleep: the clock is right when the machine goes on, however long it slept and whenever the clock was looked at before.
func TestSleep(t *testing.T) {
	m := &machine{running: time.Hour, asleep: time.Minute}
	c := m.clock()
	for _, d := range []time.Duration{10 * time.Second, time.Millisecond, 24 * time.Hour, 0, 100 * time.Millisecond} {
		for range 3 {
			m.running += fresh / 2
			if got := c.Now(); got != m.now() {
				t.Fatalf("it is %v, the clock says %v", m.now(), got)
			}
		}
		m.sleep(d)
		if got := c.Now(); got != m.now() {
			t.Errorf("after %v of sleep it is %v, the clock says %v", d, m.now(), got)
		}
	}
}

// TestSleepWhileLooking: the machine sleeps before the kernel is asked, or after it answered. What the clock says then was so during the
// look, and the next look is right.
func TestSleepWhileLooking(t *testing.T) {
	const d = 10 * time.Second
	for _, late := range []bool{false, true} {
		m := &machine{running: time.Hour}
		slept := false
		c := start(func() time.Duration { return m.running }, func() time.Duration {
			before := m.asleep
			if !slept {
				slept = true
				m.sleep(d)
			}
			if late {
				return before
			}
			return m.asleep
		})
		began := m.now()
		if got := c.Now(); got < began || got > m.now() {
			t.Errorf("late %v: it was %v to %v, the clock says %v", late, began, m.now(), got)
		}
		if got := c.Now(); got != m.now() {
			t.Errorf("late %v: it is %v, the clock says %v", late, m.now(), got)
		}
	}
}

// TestAskedSeldom: the kernel is not asked for each look.
func TestAskedSeldom(t *testing.T) {
	var running time.Duration
	asked := 0
	c := start(func() time.Duration { return running }, func() time.Duration { asked++; return 0 })
	for range 100 {
		running += fresh / 10
		c.Now()
	}
	if asked < 10 || asked > 11 {
		t.Errorf("asked %d times in %v", asked, running)
	}
}

// TestSystem: the clock goes as Go's does while the machine runs, and never back.
func TestSystem(t *testing.T) {
	began := time.Now()
	c := New()
	first := c.Now()
	for last, start := first, time.Now(); time.Since(start) < 5*fresh; {
		now := c.Now()
		if now < last {
			t.Fatalf("%v after %v", now, last)
		}
		last = now
	}
	if got, most := c.Now()-first, time.Since(began)+fresh; got < 4*fresh || got > most {
		t.Errorf("at most %v have passed, the clock says %v", most, got)
	}
}

func BenchmarkNow(b *testing.B) {
	c := New()
	for b.Loop() {
		c.Now()
	}
}

package throttle

import (
	"testing"
	"time"
)

const ms = time.Millisecond

// TestRest: it rests only for requests that came in lately, as long as the step asks for and the caller allows.
func TestRest(t *testing.T) {
	r := New(4)
	now := time.Unix(1000, 0)
	for i, x := range []struct {
		after, took, most time.Duration
		requests          uint64
		want              time.Duration
	}{
		{0, 10 * ms, time.Second, 7, 40 * ms},
		{50 * ms, 10 * ms, time.Second, 7, 40 * ms},
		{time.Second, 10 * ms, time.Second, 7, 0},
		{10 * ms, 10 * ms, time.Second, 8, 40 * ms},
		{50 * ms, 10 * ms, 15 * ms, 9, 15 * ms},
		{50 * ms, 10 * ms, -5 * ms, 10, 0},
		{time.Hour, 10 * ms, time.Second, 10, 0},
	} {
		now = now.Add(x.after)
		if got := r.Pause(now, x.took, x.most, x.requests); got != x.want {
			t.Errorf("%d: %v, want %v", i, got, x.want)
		}
	}
}

// TestTogether: however many do the work, it has its part of the time and not much more.
func TestTogether(t *testing.T) {
	for _, workers := range []int{1, 2, 8} {
		r := New(4)
		start := time.Unix(1000, 0)
		end := start.Add(10 * time.Second)
		next := make([]time.Time, workers)
		for i := range next {
			next[i] = start
		}
		var worked time.Duration
		for requests := uint64(0); ; requests++ {
			w := 0
			for i := range next {
				if next[i].Before(next[w]) {
					w = i
				}
			}
			now := next[w].Add(10 * ms)
			if now.After(end) {
				break
			}
			worked += 10 * ms
			next[w] = now.Add(r.Pause(now, 10*ms, time.Second, requests+1))
		}
		if worked < 1900*ms || worked > 2600*ms {
			t.Errorf("%d workers have worked for %v of 10 s", workers, worked)
		}
	}
}

// TestMost: who may not rest for long does not wait for those who may.
func TestMost(t *testing.T) {
	r := New(9)
	now := time.Unix(1000, 0)
	if got := r.Pause(now, 10*ms, time.Second, 1); got != 90*ms {
		t.Errorf("the first rests for %v", got)
	}
	if got := r.Pause(now, 10*ms, 20*ms, 2); got != 20*ms {
		t.Errorf("the second rests for %v", got)
	}
}

// TestLasts: bytes at a rate.
func TestLasts(t *testing.T) {
	if got := TransferTime(1<<20, 4<<20); got != 250*ms {
		t.Error(got)
	}
}

package raftnode

import (
	"slices"
	"testing"
	"time"
)

// TestWindowFollowsRate: 100 copysets have about a period's worth of entries on a link, and never leave it idle.
func TestWindowFollowsRate(t *testing.T) {
	const message = 1 << 20
	for rate, want := range map[int64]int{1: 2, 20: 12, 1000: 32} { // in messages
		w := &window{least: 2 * message, most: 32 * message}
		var link []*logRead
		now := time.Hour
		for range 100 {
			if r := new(logRead); w.acquire(r, message, now) {
				link = append(link, r)
			}
		}
		if len(link) != 2 {
			t.Fatalf("%d messages before the first acknowledgement", len(link))
		}

		for range 300 {
			now += time.Second / time.Duration(rate)
			link = append(link[1:], w.release(link[0], true, now)...)
			if w.acquire(new(logRead), message, now) || len(link) == 0 {
				t.Fatal("a read has jumped the queue, or the link is idle")
			}
		}
		if len(link) < want || len(link) > want+1 {
			t.Errorf("%d messages a second: %d are on the link", rate, len(link))
		}
	}
}

// TestWindowOrder: the most urgent read comes first, and among equal ones the oldest. One that was withdrawn never does.
func TestWindowOrder(t *testing.T) {
	w := &window{least: 1, most: 1}
	var reads []*logRead
	for _, u := range []urgency{awaitedFollower, spareFollower, neededFollower, awaitedFollower, neededFollower, awaitedFollower} {
		r := new(logRead)
		r.urgency.Store(int32(u))
		w.acquire(r, 1, 1)
		reads = append(reads, r)
	}
	w.release(reads[5], false, 1)

	var order []int
	for next := w.release(reads[0], false, 1); len(next) > 0; next = w.release(next[0], false, 1) {
		order = append(order, slices.Index(reads, next[0]))
	}
	if !slices.Equal(order, []int{3, 2, 4, 1}) || w.mu.used != 0 {
		t.Errorf("the order is %v, and %d bytes are left", order, w.mu.used)
	}
}

// TestWindowExemptsOneHost: a full window admits one read for which a host waits, and the next one when that has ended.
func TestWindowExemptsOneHost(t *testing.T) {
	w := &window{least: 1, most: 1}
	stuck, first, second := new(logRead), new(logRead), new(logRead)
	w.acquire(stuck, 1, 1)
	w.acquire(first, 1, 1)
	if len(w.setUrgency(first, neededFollower, 1)) > 0 || !slices.Equal(w.setUrgency(first, awaitedFollower, 1), []*logRead{first}) {
		t.Error("the first read was not admitted when a host began to wait")
	}
	second.urgency.Store(int32(awaitedFollower))
	if w.acquire(second, 1, 1) || !slices.Equal(w.release(first, true, 1), []*logRead{second}) {
		t.Error("the second read has not followed the first")
	}
}

// TestWindowResize: a message that turns out short leaves the rest of its share to others, before it is acknowledged.
func TestWindowResize(t *testing.T) {
	w := &window{least: 100, most: 100}
	short, next := new(logRead), new(logRead)
	if !w.acquire(short, 100, 1) || w.acquire(next, 100, 1) || !slices.Equal(w.resize(short, 1, 1), []*logRead{next}) {
		t.Error("the next read still waits")
	}
}

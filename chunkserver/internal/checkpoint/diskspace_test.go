package checkpoint

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// TestDiskSpace plays what is seen of a disk with a reserve of 100 and a margin of 50.
func TestDiskSpace(t *testing.T) {
	var d DiskSpace
	if d.Verdict() != DiskOpen {
		t.Error("a disk that nobody has looked at is not open")
	}
	const second = time.Second
	for i, step := range []struct {
		now           time.Duration
		free, pending int64
		verdict       Verdict
		reclaim       bool
	}{
		{0 * second, 1000, 500, DiskOpen, false},
		{1 * second, 150, 0, DiskOpen, false},
		{2 * second, 149, 0, DiskLow, true}, // it may be for a moment
		{3 * second, 149, 0, DiskLow, false},
		{4 * second, 149, 0, DiskFull, false},
		{5 * second, 100, 49, DiskFull, false}, // not enough to be of use
		{6 * second, 100, 50, DiskLow, true},
		{6*second + 200*time.Millisecond, 100, 50, DiskLow, false},
		{6*second + 500*time.Millisecond, 120, 30, DiskLow, true},
		{7 * second, 150, 0, DiskOpen, false},
		{8 * second, 100, 80, DiskLow, true},
		{9 * second, 100, 80, DiskLow, true},
		{10 * second, 100, 80, DiskFull, false}, // something keeps it
		{11 * second, 100, 80, DiskFull, false},
		{19 * second, 100, 80, DiskFull, true},
		{20 * second, 100, 90, DiskLow, true}, // more was deleted
		{22 * second, 100, 90, DiskFull, false},
		{23 * second, 190, 0, DiskOpen, false},
	} {
		usage := blockstore.Usage{Free: step.free, PendingFree: step.pending, Reserve: 100}
		_, got, low := d.Poll(step.now, func() blockstore.Usage { return usage }, 50)
		if got != step.reclaim || d.Verdict() != step.verdict || low != (step.verdict != DiskOpen) {
			t.Errorf("step %d, at %v: verdict %d, reclaim %t, want %d, %t", i, step.now, d.Verdict(), got, step.verdict, step.reclaim)
		}
	}
}

// TestDiskSpaceSpent: writes wait as soon as more was written than there was room for, and go on when a look finds room.
func TestDiskSpaceSpent(t *testing.T) {
	var d DiskSpace
	if d.Spend(1<<40) || d.Verdict() != DiskOpen {
		t.Error("nothing is known of the disk, and it is not open")
	}
	u := blockstore.Usage{Free: 1000, Reserve: 100}
	look := func() { d.Poll(0, func() blockstore.Usage { return u }, 50) }
	spend := func(waits ...bool) {
		t.Helper()
		for i, want := range waits {
			if got := d.Spend(425); got != want || (d.Verdict() == DiskLow) != (i >= len(waits)-2) {
				t.Errorf("%d bytes: %t, verdict %d", (i+1)*425, got, d.Verdict())
			}
		}
	}
	look()
	spend(false, false, true, false)
	look() // what was written was given back in the meantime
	spend(false, false, true, false)
	d.Poll(0, func() blockstore.Usage {
		d.Spend(425) // nobody knows whether this is in u
		return u
	}, 50)
	spend(false, true, false)
	u.Free = 149
	look()
	if d.Spend(1) || d.Verdict() != DiskLow {
		t.Error("a look is asked for although writes wait already")
	}
}

package diskspace

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// TestDisk feeds a sequence of samples to a disk with a reserve of 100 and a margin of 50, which always has space for overwrites.
func TestDisk(t *testing.T) {
	var d Disk
	if d.Verdict() != Open {
		t.Error("a disk that nobody has looked at is not open")
	}
	const second = time.Second
	for i, step := range []struct {
		now           time.Duration
		free, pending int64
		verdict       Verdict
		reclaim       bool
	}{
		{0 * second, 1000, 500, Open, false},
		{1 * second, 150, 0, Open, false},
		{2 * second, 149, 0, Low, true}, // the shortage may be brief
		{3 * second, 149, 0, Low, false},
		{4 * second, 149, 0, Full, false},
		{5 * second, 130, 19, Full, false}, // too little is reclaimable
		{6 * second, 130, 20, Low, true},
		{6*second + 200*time.Millisecond, 130, 20, Low, false},
		{6*second + 500*time.Millisecond, 140, 10, Low, true},
		{7 * second, 150, 0, Open, false},
		{8 * second, 130, 50, Low, true},
		{9 * second, 130, 50, Low, true},
		{10 * second, 130, 50, Full, false}, // the reclaimable space is pinned
		{11 * second, 130, 50, Full, false},
		{19 * second, 130, 50, Full, true},
		{20 * second, 130, 60, Low, true}, // more was deleted
		{22 * second, 130, 60, Full, false},
		{23 * second, 190, 0, Open, false},
	} {
		usage := blockstore.Usage{Free: step.free, PendingFree: step.pending, Reserve: 100}
		_, got, low := d.Poll(step.now, func() Sample { return Sample{Usage: usage} }, 50)
		if got != step.reclaim || d.Verdict() != step.verdict || low != (step.verdict != Open) {
			t.Errorf("step %d, at %v: verdict %d, reclaim %t, want %d, %t", i, step.now, d.Verdict(), got, step.verdict, step.reclaim)
		}
	}
}

// TestDiskSpent: writes wait as soon as the accepted bytes exceed the free space, and resume when a poll finds space.
func TestDiskSpent(t *testing.T) {
	var d Disk
	if d.Spend(1<<40) || d.Verdict() != Open {
		t.Error("nothing is known of the disk, and it is not open")
	}
	u := blockstore.Usage{Free: 1000, Reserve: 100}
	look := func() { d.Poll(0, func() Sample { return Sample{Usage: u} }, 50) }
	spend := func(waits ...bool) {
		t.Helper()
		for i, want := range waits {
			if got := d.Spend(425); got != want || (d.Verdict() == Low) != (i >= len(waits)-2) {
				t.Errorf("%d bytes: %t, verdict %d", (i+1)*425, got, d.Verdict())
			}
		}
	}
	look()
	spend(false, false, true, false)
	look() // the written data has been freed in the meantime
	spend(false, false, true, false)
	d.Poll(0, func() Sample {
		d.Spend(425) // it is unknown whether u includes this
		return Sample{Usage: u}
	}, 50)
	spend(false, true, false)
	u.Free = 149
	look()
	if d.Spend(1) || d.Verdict() != Low {
		t.Error("a look is asked for although writes wait already")
	}
}

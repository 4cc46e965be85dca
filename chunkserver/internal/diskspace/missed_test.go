package diskspace

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// TestMissedEntriesLeaveSpace: a disk that has taken all the missed entries that fit still accepts overwrites. Its report
// says whether a checkpoint would make space for more.
func TestMissedEntriesLeaveSpace(t *testing.T) {
	const margin, entry = 8000, 100
	for _, overwrites := range []bool{false, true} {
		var d Disk
		u := blockstore.Usage{Free: 3 * margin}
		poll := func() Verdict {
			d.Poll(0, func() Sample { return Sample{Usage: u} }, margin)
			var s Shares
			s.Note(2, d.Report(1), time.Second)
			return s.Missed(2)
		}
		if v := poll(); v != Open {
			t.Errorf("a disk with space has the verdict %v", v)
		}
		for ; d.FitsMissed(entry); d.Spend(entry) {
			u.Free -= entry
			if overwrites {
				u.PendingFree += entry
			}
		}

		want := map[bool]Verdict{false: Full, true: Low}[overwrites]
		if v := poll(); v != want || u.Free != margin*3/8 || d.OverwriteVerdict() != Open || d.Report(1).Margin.Overwrites <= 0 {
			t.Errorf("with %d bytes free and %d pending: %v, %+v", u.Free, u.PendingFree, v, d.Report(1))
		}
	}
}

// TestGrowthWaitsForCatchUp: growth waits longer if missed entries have filled the disk, because a deletion may follow them.
func TestGrowthWaitsForCatchUp(t *testing.T) {
	const margin = 8000
	for missed, want := range map[int64]time.Duration{10: reclaimWait, margin + 10: WaitMax} {
		var d Disk
		poll := func(now time.Duration, free int64) {
			d.Poll(now, func() Sample { return Sample{Usage: blockstore.Usage{Free: free}} }, margin)
		}
		poll(0, 2*margin)
		d.FitsMissed(missed)
		now := time.Duration(0)
		for poll(now, margin/2); d.Verdict() != Full && now < time.Minute; poll(now, margin/2) {
			now += time.Second
		}
		if now != want {
			t.Errorf("after %d missed bytes, growth has waited for %v", missed, now)
		}
	}
}

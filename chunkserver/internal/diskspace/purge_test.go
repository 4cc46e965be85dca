package diskspace

import (
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// retry repeats one write of the first leader for a time. It returns the last verdict, and whether a purge was asked for.
func (d *fullDisk) retry(w Write, lasts time.Duration) (v Verdict, asked bool) {
	w.Exact = true
	for end := d.now + lasts; d.now < end && v != Full; d.poll(pollEvery) {
		v, _ = d.leaders[0].Take(d.now, members, &w)
		asked = asked || slices.Equal(d.leaders[0].AwaitingPurge(d.now), []layout.ChunkserverID{2})
	}
	return v, asked
}

// TestWritesWaitForPurge: only a host's write that would fail asks for a purge, however long the disk has been full. It
// waits for that, but not for ever.
func TestWritesWaitForPurge(t *testing.T) {
	growth := Write{Bytes: 128 * mib, Growth: 128 * mib}
	for _, c := range []struct {
		name     string
		possible bool
		write    Write
		lasts    time.Duration
		want     Verdict
		asks     bool
	}{
		{"growth", true, growth, WaitMax, Low, true},
		{"growth for too long", true, growth, WaitMax + time.Second, Full, true},
		{"no trash", false, growth, time.Second, Full, false},
		{"a job", true, Write{Kind: Bulk, Bytes: mib, Growth: mib}, time.Second, Full, false},
		{"an overwrite", true, Write{Bytes: 4096}, time.Second, Open, false},
		{"an allowance", true, Write{Bytes: 4096, Growth: 4096}, time.Second, Open, false},
	} {
		d := newFullDisk(t, testMargin-1)
		d.SetPurgePossible(c.possible)
		d.poll(time.Hour)
		if v, asked := d.retry(c.write, c.lasts); v != c.want || asked != c.asks {
			t.Errorf("%s: verdict %d, and a purge is asked for: %v", c.name, v, asked)
		}
		if disks := d.leaders[0].AwaitingPurge(d.now + awaitedFor); disks != nil {
			t.Errorf("%s: after the last retry, writes wait for %v", c.name, disks)
		}
	}
}

// TestShortWaitAsksForNoPurge: a write that waits for a checkpoint or a catch-up asks only when half of its time is over.
func TestShortWaitAsksForNoPurge(t *testing.T) {
	d := newFullDisk(t, 3*testMargin)
	d.SetPurgePossible(true)
	d.usage.Free = testMargin - 1
	d.FitsMissed(4 * testMargin)
	d.poll(pollEvery)
	growth := Write{Bytes: 128 * mib, Growth: 128 * mib}
	if v, asked := d.retry(growth, WaitMax/2); v != Low || asked {
		t.Errorf("at first: verdict %d, and a purge is asked for: %v", v, asked)
	}
	if v, asked := d.retry(growth, time.Second); v != Low || !asked {
		t.Errorf("later: verdict %d, and a purge is asked for: %v", v, asked)
	}
}

// TestDoomedWriteAsksForNoPurge: another disk rejects the write in any case.
func TestDoomedWriteAsksForNoPurge(t *testing.T) {
	var s Shares
	s.Note(2, Report{Verdict: Full, PurgePossible: true}, time.Hour)
	s.Note(3, Report{Verdict: Full}, time.Hour)
	if v, _ := s.Take(0, members, &Write{Bytes: mib, Growth: mib, Exact: true}); v != Full || s.AwaitingPurge(0) != nil {
		t.Errorf("verdict %d, and writes wait for %v", v, s.AwaitingPurge(0))
	}
}

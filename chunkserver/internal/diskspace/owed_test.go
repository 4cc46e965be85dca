package diskspace

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// TestOwedSpaceStopsOnlyGrowth: a disk whose free space is all owed rejects growth, and admits overwrites at full speed.
func TestOwedSpaceStopsOnlyGrowth(t *testing.T) {
	const free = 100 * testMargin
	for owed, want := range map[int64]Verdict{0: Open, free - 3*testMargin/2: Open, free - testMargin/2: Full} {
		var d Disk
		for now := time.Duration(0); now <= 2*reclaimWait; now += pollEvery {
			d.Poll(now, func() Sample { return Sample{Usage: blockstore.Usage{Free: free}, Owed: owed} }, testMargin)
		}
		var s Shares
		s.Note(2, d.Report(1), time.Hour)
		if got, _ := s.Take(0, members, &Write{Bytes: mib, Growth: mib, Exact: true}); got != want {
			t.Errorf("with %d bytes owed, growth gets %d instead of %d", owed, got, want)
		}
		for i := range 10 * testMargin / mib {
			if got, _ := s.Take(0, members, &Write{Bytes: mib, Exact: true, Reserved: true}); got != Open {
				t.Fatalf("with %d bytes owed, write %d of a reserved volume gets %d", owed, i, got)
			}
		}
	}
}

// TestReservedWritePassesOverMinority: an exhausted disk stops a reserved volume only together with most others.
func TestReservedWritePassesOverMinority(t *testing.T) {
	three := &copyset.Members{Conf: &raftpb.ConfState{Voters: []uint64{10, 20, 30}}, Chunkservers: members.Chunkservers}
	var s Shares
	expect := func(what string, reserved bool, want Verdict) {
		t.Helper()
		if got, _ := s.Take(0, three, &Write{Bytes: mib, Exact: true, Reserved: reserved}); got != want {
			t.Errorf("%s: verdict %d, want %d", what, got, want)
		}
	}
	s.Note(1, Report{Verdict: Full, Margin: Margin{Verdict: Low}}, time.Hour)
	expect("a disk that waits for a checkpoint", true, Low)

	exhausted := Report{Verdict: Full, Margin: Margin{Verdict: Full}}
	s.Note(1, exhausted, time.Hour)
	expect("one exhausted disk", true, Open)
	expect("the overwrite of a thin volume", false, Full)
	s.Note(2, exhausted, time.Hour)
	expect("two exhausted disks", true, Full)
}

// TestStarved: overwrites starve only if checkpoints do not return their space.
func TestStarved(t *testing.T) {
	for _, pinned := range []bool{false, true} {
		d := newFullDisk(t, testMargin-1)
		d.pinned = pinned
		starved := false
		for range WaitMax / 2 / pollEvery {
			d.overwrite()
			d.poll(pollEvery)
			starved = starved || d.Starved()
		}
		if starved != pinned {
			t.Errorf("with pinned space: %t; starved: %t", pinned, starved)
		}
	}
}

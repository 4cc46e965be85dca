package diskspace

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// members has voters on chunkservers 1 to 3, and a learner on 4.
var members = &copyset.Members{
	Conf:         &raftpb.ConfState{Voters: []uint64{10, 20}, VotersOutgoing: []uint64{10, 30}, Learners: []uint64{40}},
	Chunkservers: map[layout.PeerID]layout.ChunkserverID{10: 1, 20: 2, 30: 3, 40: 4},
}

// TestShares: the worst voter decides, until its report is replaced or expires.
func TestShares(t *testing.T) {
	var s Shares
	take := func(what string, want ...Verdict) {
		t.Helper()
		for i, w := range want {
			if got, _ := s.Take(0, members, &Write{Bytes: 60, Growth: 60}); got != w {
				t.Errorf("%s, write %d: verdict %d, want %d", what, i, got, w)
			}
		}
	}
	take("no reports", Open)
	s.Note(4, Report{Verdict: Full}, 9)
	s.Note(5, Report{Verdict: Full}, 9)
	take("a learner and a stranger", Open)
	s.Note(2, Report{Share: 100}, 9)
	s.Note(3, Report{Verdict: Low}, 9)
	take("an outgoing voter reclaims space", Low, Low)
	s.Note(3, Report{}, 9)
	take("rejected writes took nothing from the share", Open, Open, Low)
	s.Note(3, Report{Verdict: Full}, 5)
	s.Expire(4)
	take("a full voter", Full)
	s.Expire(5)
	take("it has died", Low)
	s.Expire(9)
	take("all have expired", Open)
	if s.limited.Load() {
		t.Error("writes still take the lock")
	}
}

// TestReport: the shares add up to half of the space that is left.
func TestReport(t *testing.T) {
	var d Disk
	poll := func(free, queued int64) {
		d.Poll(time.Second, func() Sample {
			return Sample{Usage: blockstore.Usage{Free: free, Reserve: 100}, Queued: queued, Unapplied: queued}
		}, 50)
	}
	check := func(want Report) {
		t.Helper()
		if got := d.Report(4); got != want {
			t.Errorf("%+v, want %+v", got, want)
		}
	}
	poll(1<<40, 0)
	check(Report{})
	poll(1050, 100)
	check(Report{Share: 100, Bulk: BulkShare{Verdict: Low, Growth: 100}})
	d.Spend(798)
	check(Report{Share: 1, Margin: Margin{Verdict: Low, Overwrites: 5, Locks: 12, VolumeGrowth: 6}, Bulk: BulkShare{Verdict: Low, Growth: 1}})
	d.Spend(3)
	check(Report{Verdict: Low, Margin: Margin{Verdict: Low, Overwrites: 5, Locks: 11, VolumeGrowth: 6}, Bulk: BulkShare{Verdict: Low}})
	if d.Stalled(pollAgeMax) || !d.Stalled(2*time.Second+pollAgeMax) {
		t.Error("a disk must count as stalled once its last poll is old")
	}
}

// TestOverdraw: a follower uses the margin, and then a bounded overdraft that is renewed once its entries are applied.
func TestOverdraw(t *testing.T) {
	var d Disk
	accepted := func(free int64, overdrawn bool) (total int64) {
		d.Poll(0, func() Sample { return Sample{Usage: blockstore.Usage{Free: free, Reserve: 100}, Overdrawn: overdrawn} }, 50)
		for ; total < 1000 && (d.Fits(10) || d.Overdraw(10, 30)); total += 10 {
			d.Spend(10)
		}
		return total
	}
	if got := [...]int64{accepted(140, false), accepted(100, false), accepted(100, true)}; got != [...]int64{70, 30, 0} {
		t.Errorf("accepted %v bytes", got)
	}
	d.Poll(0, func() Sample { return Sample{} }, 50)
	if !d.Overdraw(99, 30) || d.Overdraw(1, 30) {
		t.Error("exactly one entry larger than the overdraft must be accepted")
	}
}

func BenchmarkTake(b *testing.B) {
	for name, r := range map[string]Report{"plenty": {}, "nearly full": {Share: 1 << 62}} {
		b.Run(name, func(b *testing.B) {
			var s Shares
			s.Note(2, r, 1)
			for b.Loop() {
				s.Take(0, members, &Write{Bytes: 4096, Growth: 4096})
			}
		})
	}
}

package placement

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

func TestWhyGone(t *testing.T) {
	const (
		recoverAfter = 10 * time.Minute
		overdue      = recoverAfter + 1
	)
	up := &Server{Up: true}
	planned := &Server{Down: overdue, Expected: true}
	own, foreign := &ReplicaReport{Peer: 1}, &ReplicaReport{Peer: 9}
	stalled := func(d time.Duration) *Server { return &Server{Up: true, DiskError: "stalled", Disk: Disk{Stalled: d}} }
	for _, c := range []struct {
		name string
		// disk is that of the voter. second is the disk of another voter, if there is one.
		disk, second                                  *Server
		report                                        *ReplicaReport
		missing, failing                              time.Duration
		live, unseen, founding, leader, neverRecovers bool
		want                                          goneReason
	}{
		{name: "live", disk: up, live: true, report: own, failing: failingMax},
		{name: "unknown chunkserver", want: goneUnknownDisk},
		{name: "successor", disk: &Server{Successor: 4, Expected: true}, want: goneSucceeded},

		{name: "down", disk: &Server{Down: recoverAfter}},
		{name: "down for too long", disk: &Server{Down: overdue}, want: goneDown},
		{name: "down without recover-after", disk: &Server{Down: overdue, DiskError: "EIO"}, neverRecovers: true},
		{name: "being mounted again", disk: &Server{Down: failingMax, DiskError: "EIO"}},
		{name: "not mounted again", disk: &Server{Down: failingMax + 1, DiskError: "EIO"}, want: goneDown},
		{name: "planned", disk: planned},
		{name: "planned twice", disk: planned, second: planned},
		{name: "planned, and another is down", disk: planned, second: &Server{Down: time.Second}},
		{name: "planned, and another is lost", disk: planned, second: &Server{Down: overdue}, want: goneSecondLoss},
		{name: "planned a moment ago, and another is lost", disk: &Server{Down: time.Second, Expected: true}, second: &Server{Down: overdue}},

		{name: "failed disk", disk: &Server{Up: true, DiskError: "EIO"}, live: true, want: goneDiskFailed},
		{name: "stalled disk", disk: stalled(failingMax - 1), missing: missingMax},
		{name: "disk stalled for too long", disk: stalled(failingMax), want: goneDiskFailed},

		{name: "not reported", disk: up, missing: missingMax - 1},
		{name: "not reported for too long", disk: up, missing: missingMax, want: goneMissing},
		{name: "being created", disk: up, unseen: true, founding: true, missing: missingMax},
		{name: "never created", disk: up, unseen: true, want: goneNeverCreated},
		{name: "another peer, no leader", disk: up, report: foreign, failing: failingMax},
		{name: "another peer for too long", disk: up, report: foreign, missing: missingMax, want: goneMissing},
		{name: "another peer, and a leader", disk: up, report: foreign, leader: true, want: goneOtherPeer},
		{name: "failing", disk: up, report: own, leader: true, failing: failingMax - 1},
		{name: "failing for too long", disk: up, report: own, failing: failingMax, want: goneFailed},
		{name: "out of space", disk: up, report: &ReplicaReport{Peer: 1, OutOfSpace: true}, failing: outOfSpaceMax, want: goneFailed},
	} {
		l := &loads{c: &Cluster{}}
		if !c.neverRecovers {
			l.c.Limits.RecoverAfter = recoverAfter
		}
		v := voter{Peer: Peer{ID: 1, Chunkserver: 1, Seen: !c.unseen}, live: c.live}
		if c.disk != nil {
			v.disk = &diskLoad{Server: c.disk}
		}
		s := &setLoad{voters: []voter{v}, CopysetState: &CopysetState{
			Record:  &Copyset{Founded: !c.founding, ConfVersion: 2, FoundingVersion: 1},
			Reports: map[layout.ChunkserverID]*ReplicaReport{1: c.report},
			Missing: map[layout.ChunkserverID]time.Duration{1: c.missing},
			Failing: map[layout.ChunkserverID]time.Duration{1: c.failing},
		}}
		if c.second != nil {
			s.voters = append(s.voters, voter{Peer: Peer{ID: 2, Chunkserver: 2, Seen: true}, disk: &diskLoad{Server: c.second}})
		}
		if c.leader {
			s.Leader = &ReplicaReport{}
		}
		if got := l.whyGone(s, v); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

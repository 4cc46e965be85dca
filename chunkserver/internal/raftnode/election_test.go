package raftnode

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// TestLateVoteExtendsNextElection: the delay of a vote counts even if the next election has begun. Older votes do not.
func TestLateVoteExtendsNextElection(t *testing.T) {
	for term, waits := range map[uint64]bool{1: false, 2: true, 3: true} {
		var b ballot
		for n := range uint64(3) {
			b.vote(n+1, time.Duration(n)*time.Second)
		}
		b.receive(&raftpb.Message{Term: new(term)}, 5*time.Second)
		b.vote(4, 5*time.Second)
		if got := b.withholdsTick(false, 10*time.Second); got != waits {
			t.Errorf("after a late vote of term %d, the peer waits: %v", term, got)
		}
	}
}

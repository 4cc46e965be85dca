package raftnode

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

func doubtMessage(t raftpb.MessageType, term, logTerm, index uint64) *raftpb.Message {
	return &raftpb.Message{Type: t.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: &term, LogTerm: &logTerm, Index: &index}
}

// TestDoubt: nothing passes before all have answered this start, and then only what no forgotten vote or entry speaks against.
func TestDoubt(t *testing.T) {
	d := newDirCheck(7)
	voters := []layout.PeerID{2, 3}
	asked := d.Ask(1, voters)
	if len(asked) != 2 {
		t.Fatalf("asked %v", asked)
	}
	first := dirCheckResponse(asked[0], position{Term: 6, LogTerm: 3, Last: 90})
	if first.GetFrom() != 2 || first.GetTo() != 1 {
		t.Errorf("the answer goes from %d to %d", first.GetFrom(), first.GetTo())
	}
	d.Answered(first)
	d.Answered(dirCheckResponse(newDirCheck(6).Ask(1, voters)[1], position{Term: 9}))
	if len(d.Ask(1, voters)) != 1 || d.Known() {
		t.Error("an answer to an earlier start counts")
	}
	beat := doubtMessage(raftpb.MsgHeartbeat, 9, 0, 0)
	if d.Accepts(beat) || d.Sends(doubtMessage(raftpb.MsgPreVote, 9, 9, 9), position{9, 9, 99}) {
		t.Error("it takes part before all have answered")
	}
	d.Answered(dirCheckResponse(asked[1], position{Term: 5, LogTerm: 4, Last: 80}))
	if len(d.Ask(1, voters)) != 0 || !d.Known() {
		t.Fatal("all have answered")
	}
	for _, c := range []struct {
		what string
		m    *raftpb.Message
		want bool
	}{
		{"a vote in a term that it may have voted in", doubtMessage(raftpb.MsgVote, 6, 4, 80), false},
		{"a vote for the furthest log", doubtMessage(raftpb.MsgVote, 7, 4, 80), true},
		{"a vote for a log that is longer and older", doubtMessage(raftpb.MsgVote, 7, 3, 95), false},
		{"the same before the vote", doubtMessage(raftpb.MsgPreVote, 7, 3, 95), false},
		{"a leader that was replaced", doubtMessage(raftpb.MsgApp, 5, 4, 80), false},
		{"the leader", doubtMessage(raftpb.MsgApp, 6, 4, 80), true},
		{"an image of a leader that was replaced", doubtMessage(raftpb.MsgSnap, 5, 0, 0), false},
		{"an answer", doubtMessage(raftpb.MsgAppResp, 1, 0, 0), true},
	} {
		if got := d.Accepts(c.m); got != c.want {
			t.Errorf("%s: %v", c.what, got)
		}
	}
	vote := doubtMessage(raftpb.MsgVote, 7, 0, 0)
	before := doubtMessage(raftpb.MsgPreVote, 6, 0, 0)
	far := position{LogTerm: 4, Last: 80}
	if !d.Sends(vote, far) || d.Sends(vote, position{LogTerm: 4, Last: 79}) || d.Sends(doubtMessage(raftpb.MsgVote, 6, 0, 0), far) ||
		!d.Sends(before, far) || d.Sends(before, position{LogTerm: 3, Last: 99}) || !d.Sends(beat, position{}) {
		t.Error("what it asks for")
	}
	var none *dirCheck
	if !none.Accepts(vote) || !none.Sends(vote, position{}) || !none.Known() || none.Ask(1, voters) != nil {
		t.Error("a peer without a doubt")
	}
}

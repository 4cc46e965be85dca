package copyset

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestPair follows the state through takeovers, confirmations and other changes. It is in the encoding only once it is set.
func TestPair(t *testing.T) {
	s := New(&Members{
		Version: 1, Conf: &raftpb.ConfState{Voters: []uint64{10, 20}}, Chunkservers: map[layout.PeerID]layout.ChunkserverID{10: 1, 20: 2},
	}, 1, 1)
	change := func(version uint64, p layout.PeerID, k Kind) *raftpb.ConfChangeV2 {
		return (&Change{Replaces: version, Changes: []MemberChange{{Peer: p, Chunkserver: 3, Kind: k}}}).Raft()
	}
	for i, step := range []struct {
		cc      *raftpb.ConfChangeV2
		version uint64
		voters  []uint64
		want    Pair
	}{
		{(&Confirmation{Version: 2, Token: 7}).Raft(), 1, []uint64{10, 20}, Pair{}},
		{(&Confirmation{Version: 1, Token: 7}).Raft(), 1, []uint64{10, 20}, Pair{Active: true, Confirmed: 7}},
		{(&Confirmation{Version: 1}).Raft(), 1, []uint64{10, 20}, Pair{Active: true, Confirmed: 7}},
		{(&Takeover{Number: 4, Peer: 20, Chunkserver: 2}).Raft(), 2, []uint64{20}, Pair{Active: true, Takeover: 4, AloneSince: 5}},
		{change(2, 30, AddLearner), 3, []uint64{20}, Pair{Active: true, Takeover: 4, AloneSince: 5}},
		{change(3, 10, Promote), 4, []uint64{10, 20}, Pair{Active: true, Takeover: 4}},
		{(&Confirmation{Version: 4, Token: 8}).Raft(), 4, []uint64{10, 20}, Pair{Active: true, Takeover: 4, Confirmed: 8}},
		{change(4, 30, Promote), 5, []uint64{10, 20, 30}, Pair{Takeover: 4}},
		{(&Confirmation{Version: 5, Token: 9}).Raft(), 5, []uint64{10, 20, 30}, Pair{Takeover: 4}},
		{(&Salvage{Number: 1, Peer: 10, Chunkserver: 1}).Raft(), 6, []uint64{10}, Pair{Takeover: 4}},
	} {
		index := uint64(i + 2)
		if _, err := s.ApplyChange(index, index, step.cc); err != nil {
			t.Fatal(err)
		}
		b := s.Marshal()
		if flagged := b[0]&blobPair != 0; flagged != (step.want != Pair{}) {
			t.Fatalf("step %d: version %#x", i, b[0])
		}
		var err error
		if s, err = Unmarshal(b); err != nil || !bytes.Equal(s.Marshal(), b) {
			t.Fatalf("step %d: the encoding changed: %v", i, err)
		}
		if m := s.Members(); m.Pair != step.want || m.Version != step.version || !slices.Equal(m.Conf.GetVoters(), step.voters) {
			t.Fatalf("step %d: %+v", i, m)
		}
		if salvaged := s.View().Salvaged(); (salvaged != Salvaged{}) != (SalvageOf(step.cc) != nil) {
			t.Fatalf("step %d: %+v", i, salvaged)
		}
	}
}

// TestPairStopsOlderReleases: a release that knows only ordinary changes must not skip these.
func TestPairStopsOlderReleases(t *testing.T) {
	for _, cc := range []*raftpb.ConfChangeV2{(&Takeover{Number: 1, Peer: 10}).Raft(), (&Confirmation{Version: 1, Token: 1}).Raft()} {
		if _, err := decodeChange(cc.GetContext()); cc.LeaveJoint() || !errors.Is(err, ErrVersion) {
			t.Errorf("%v: %v", cc, err)
		}
	}
}

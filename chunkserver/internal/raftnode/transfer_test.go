package raftnode

import (
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

func TestSuccessor(t *testing.T) {
	all := []follower{{Peer: 1, Reachable: true, Match: 100}, {Peer: 2, Match: 100}, {Peer: 3, Reachable: true, Match: 100 - LagMax - 1}}
	all = append(all, follower{Peer: 5, Reachable: true, Impaired: true, Match: 100})
	for _, c := range []struct {
		to     layout.PeerID
		commit uint64
		want   string // of the error, empty for none
	}{
		{1, 100, ""},
		{1, 100 + LagMax, ""},
		{1, 90, ""}, // it has more than is committed
		{1, 101 + LagMax, "peer 1 cannot become leader yet: it is 65 entries behind"},
		{2, 100, "peer 2 cannot become leader: it has not responded recently"},
		{3, 100, "peer 3 cannot become leader yet: it is 65 entries behind"},
		{5, 100, "peer 5 cannot become leader yet: the link to it was slow or broken"},
		{4, 100, "peer 4 cannot become leader"},
	} {
		err := checkSuccessor(all, c.to, c.commit)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("peer %d at commit %d: %v, want %q", c.to, c.commit, err, c.want)
		}
	}
}

func TestBestSuccessor(t *testing.T) {
	for _, c := range []struct {
		what        string
		all         []follower
		tried, want layout.PeerID
	}{
		{"nobody", nil, 0, 0},
		{"nobody there", []follower{{Peer: 1, Match: 9}}, 0, 0},
		{"most of the log", []follower{{Peer: 1, Reachable: true, Match: 7, Answered: 1}, {Peer: 2, Reachable: true, Match: 6, Answered: 2}}, 0, 1},
		{"who is there", []follower{{Peer: 1, Match: 7}, {Peer: 2, Reachable: true, Match: 6}}, 0, 2},
		{"answered last", []follower{{Peer: 1, Reachable: true, Match: 7, Answered: 3}, {Peer: 2, Reachable: true, Match: 7, Answered: 2}}, 0, 1},
		{"another one than before", []follower{{Peer: 1, Reachable: true, Match: 7}, {Peer: 2, Reachable: true, Match: 6}}, 1, 2},
		{"another one, which comes first", []follower{{Peer: 2, Reachable: true, Match: 6}, {Peer: 1, Reachable: true, Match: 7}}, 1, 2},
		{"a good link", []follower{{Peer: 1, Reachable: true, Impaired: true, Match: 7}, {Peer: 2, Reachable: true, Match: 6}}, 0, 2},
		{"an impaired link, after a failure", []follower{{Peer: 1, Reachable: true, Impaired: true, Match: 7}, {Peer: 2, Reachable: true, Match: 7}}, 2, 1},
		{"the same when there is no other", []follower{{Peer: 1, Reachable: true, Match: 7}, {Peer: 2, Match: 7}}, 1, 1},
	} {
		if got := bestSuccessor(c.all, c.tried); got != c.want {
			t.Errorf("%s: peer %d, want %d", c.what, got, c.want)
		}
	}
}

package chunkclient

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

func TestIsolationNeedsAMajority(t *testing.T) {
	type links = map[layout.ChunkserverID]impairment
	wasLate, late := impairment{quality: linkquality.Recovering}, impairment{quality: linkquality.Late}
	down, off := impairment{quality: linkquality.Down}, impairment{quality: linkquality.Down, lasting: true}
	copysets := map[layout.CopysetID][]layout.ChunkserverID{1: {1, 2, 3}, 2: {1, 2, 4}}
	for _, c := range []struct {
		name  string
		links links
		want  linkquality.Level
	}{
		{"one machine is down", links{2: down}, linkquality.Good},
		{"half of the copysets", links{2: down, 3: down}, linkquality.Good},
		{"one is down, and one was late", links{1: wasLate, 2: down}, linkquality.Recovering},
		{"one is down, and one is late", links{1: late, 2: down}, linkquality.Late},
		{"one is off, and one is late", links{1: late, 2: off}, linkquality.Good},
		{"all others are silent", links{2: off, 3: off, 4: down}, linkquality.Down},
	} {
		if got := isolationOf(copysets, c.links, false); got != c.want {
			t.Errorf("%s: the quality is %v, want %v", c.name, got, c.want)
		}
	}
}

// TestTwoVoters: losing one of two voters does not isolate a client, because the other may take over. Afterwards only the survivor
// counts, and gets the next request.
func TestTwoVoters(t *testing.T) {
	type members = map[layout.CopysetID][]layout.ChunkserverID
	before, after := members{1: {1, 2}}, members{1: {2}}
	down := func(cs layout.ChunkserverID) map[layout.ChunkserverID]impairment {
		return map[layout.ChunkserverID]impairment{cs: {quality: linkquality.Down}}
	}
	if isolationOf(before, down(1), false) != linkquality.Good || isolationOf(after, down(1), true) != linkquality.Good {
		t.Error("isolated by the replica that has failed")
	}
	if isolationOf(after, down(2), false) != linkquality.Down {
		t.Error("not isolated without the survivor")
	}
	if isolationOf(before, down(2), true) != linkquality.Down {
		t.Error("not isolated, although a takeover would go unnoticed")
	}
	partly := members{1: {2}, 2: {1, 2}, 3: {1, 2}}
	if isolationOf(partly, down(2), false) != linkquality.Down || isolationOf(partly, down(1), false) != linkquality.Good {
		t.Error("the first takeover does not decide which side is isolated")
	}

	r := NewRouter(Options{})
	defer r.Close()
	r.SetDirectory(Directory{Members: before})
	r.setLeader(1, 0, 1)
	r.SetDirectory(Directory{Members: after})
	if _, cs, _ := r.route(1, 0, false); cs != 2 {
		t.Errorf("the request goes to chunkserver %d", cs)
	}
}

// TestLinkTests: the tests send little however often they are requested, and reveal idle links that lose large packets.
func TestLinkTests(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := newSite(t)
		testFor := func(seconds int) linkquality.Level {
			for range 4 * seconds {
				s.router.TestLinks()
				time.Sleep(250 * time.Millisecond)
			}
			return s.router.Isolation()
		}
		s.client.Port().SetRate(100 * simnet.Mbit)
		quality := testFor(20)
		if sent, _ := s.client.Port().Bytes(); sent > 1<<20 || quality != linkquality.Good {
			t.Errorf("the tests have sent %d bytes, and the quality is %v", sent, quality)
		}

		simnet.Current().Impair(func(from, _ *simnet.Node) bool { return from == s.client }, simnet.LargePackets, 1)
		if quality := testFor(7); quality < linkquality.Late {
			t.Errorf("the quality is %v", quality)
		}
	})
}

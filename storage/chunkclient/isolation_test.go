package chunkclient

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

func TestIsolationNeedsAMajority(t *testing.T) {
	type links = map[layout.ChunkserverID]linkquality.Level
	copysets := map[layout.CopysetID][]layout.ChunkserverID{1: {1, 2, 3}, 2: {1, 2, 4}}
	for _, c := range []struct {
		name  string
		links links
		want  linkquality.Level
	}{
		{"one machine is off", links{2: linkquality.Down}, linkquality.Good},
		{"half of the copysets", links{2: linkquality.Down, 3: linkquality.Down}, linkquality.Good},
		{"one is off, and one was late", links{1: linkquality.Recovering, 2: linkquality.Down}, linkquality.Recovering},
		{"one is off, and one is late", links{1: linkquality.Late, 2: linkquality.Down}, linkquality.Late},
		{"all others are silent", links{2: linkquality.Down, 3: linkquality.Down, 4: linkquality.Down}, linkquality.Down},
	} {
		if got := isolationOf(copysets, c.links); got != c.want {
			t.Errorf("%s: the quality is %v, want %v", c.name, got, c.want)
		}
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

package scenario

import (
	"fmt"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// This file has events after which the leader of two voters stays.

// TestTwoReplicasLeaderOutlastsFlapping: the link is down for 0.7 s in every 1.7 s.
func TestTwoReplicasLeaderOutlastsFlapping(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		terms := (&limitedRack{rack: r.rack}).terms
		time.Sleep(30 * time.Second) // the leaders are balanced
		before := terms()
		r.a.ImpairLink(r.b, simnet.FlapFast)
		time.Sleep(time.Minute)
		r.Heal()
		r.pausedAtMost(2*time.Second, "flapping")
		if n := terms() - before; n != 0 {
			t.Errorf("%d terms have begun", n)
		}
		r.nothingIsLost()
	})
}

// TestTwoReplicasReturnsAreUnnoticed: no learner is promoted before it serves, although its log is complete.
func TestTwoReplicasReturnsAreUnnoticed(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t, "metaserver.copysets-per-chunkserver=24")
		for n := range 20 {
			absent := r.Chunkservers[n%2]
			absent.Stop()
			time.Sleep(15*time.Second + time.Duration(n)*170*time.Millisecond)
			r.longestPause("away")
			restart(absent)
			r.awaitBothCurrent()
			r.pausedAtMost(unnoticed, fmt.Sprint("return ", n+1))
		}
		r.nothingIsLost()
	})
}

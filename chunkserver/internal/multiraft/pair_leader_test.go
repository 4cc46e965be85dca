package multiraft

import (
	"testing"
	"testing/synctest"
	"time"
)

// pairSilence is how long the leader of two voters stays without hearing from the other.
const pairSilence = 5 * time.Second

// TestPairLeaderOutlastsSilence: it serves nothing meanwhile, and a write that has waited completes in the same term.
func TestPairLeaderOutlastsSilence(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, leader, follower := newPair(t, func(*Config) {})
		c.retry(c.command(0, 1))
		term := c.group(leader).Report().Term

		c.net.isolate(follower, true)
		w := make(waiter, 1)
		write := c.command(0, 2)
		c.group(leader).Propose(&write, w)
		time.Sleep(pairSilence - time.Second)
		if _, r := c.read(leader, 0); served(r) || len(w) > 0 {
			t.Fatalf("without the other voter, a read has got %+v, and the write %d replies", r, len(w))
		}
		c.net.isolate(follower, false)
		if r := <-w; !served(r) || c.group(leader).Report().Term != term {
			t.Fatalf("%+v in %+v", r, c.group(leader).Report())
		}

		c.net.isolate(follower, true)
		time.Sleep(pairSilence + 3*electionTimeout)
		if c.group(leader).Leading() {
			t.Error("it still leads, although the other may have taken over")
		}
	})
}

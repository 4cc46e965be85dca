package raftsnap

import (
	"errors"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestRetries: each failure in a row doubles the pause up to a bound, a success ends that, and peers do not wait for each other.
func TestRetries(t *testing.T) {
	var r Retries
	failed := errors.New("failed")
	due := func(now time.Duration) (peers []layout.PeerID) {
		r.Due(now, func(p layout.PeerID) { peers = append(peers, p) })
		return peers
	}
	now := time.Hour
	fail := func() (pause time.Duration) {
		r.Ended(1, now, failed)
		for began := now; len(due(now)) == 0; now += 100 * time.Millisecond {
			pause = now - began
			if pause > time.Minute {
				t.Fatal("never")
			}
		}
		if got := due(now + time.Hour); got != nil {
			t.Errorf("told twice: %v", got)
		}
		return pause + 100*time.Millisecond
	}
	for _, want := range []time.Duration{2, 4, 8, 16, 32, 64, 100, 100} {
		if got := fail(); got != want*100*time.Millisecond {
			t.Errorf("pause %v, want %v", got, want*100*time.Millisecond)
		}
	}
	r.Ended(2, now, failed)
	if got := due(now + pauseMin); len(got) != 1 || got[0] != 2 {
		t.Errorf("another peer: %v", got)
	}
	r.Ended(1, now, nil)
	if got := fail(); got != pauseMin {
		t.Errorf("after a success: %v", got)
	}
	r.Ended(1, now, failed)
	r.Forget()
	if got := due(now + time.Hour); got != nil {
		t.Errorf("forgotten: %v", got)
	}
}

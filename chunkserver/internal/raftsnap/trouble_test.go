package raftsnap

import (
	"errors"
	"testing"
	"time"
)

// TestTrouble: an error is reported as long as raft retries, but does not carry over to a later raft snapshot.
func TestTrouble(t *testing.T) {
	var now time.Duration
	o := NewSender(nil, func() time.Duration { return now }, time.Second).Outgoing(nil, nil)
	refused := errors.New("refused")
	o.record(now, refused)
	o.Want()
	now += time.Hour
	if queued, err := o.Trouble(); !queued || !errors.Is(err, refused) {
		t.Errorf("while the retry is queued: %v, %v", queued, err)
	}
	o.cancel()
	o.Want()
	if queued, err := o.Trouble(); !queued || err != nil {
		t.Errorf("a later raft snapshot: %v, %v", queued, err)
	}
}

package heartbeat

import (
	"errors"
	"slices"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// TestUpgrade: each new level of the cluster is passed on until that succeeds. An older metaserver reports none.
func TestUpgrade(t *testing.T) {
	b, m, _, _ := newBeat(t)
	var got []level.Level
	b.cfg.Upgrade = func(l level.Level) error {
		got = append(got, l)
		if len(got) == 2 {
			return errors.New("no space")
		}
		return nil
	}
	for i, l := range []uint32{0, 4, 4, 5, 5, 5, 4} {
		m.reply = &metav1.ChunkserverHeartbeatReply{Level: l}
		if _, err := b.beat(); (err != nil) != (i == 3) {
			t.Errorf("heartbeat %d: %v", i, err)
		}
	}
	if want := []level.Level{4, 5, 5}; !slices.Equal(got, want) {
		t.Errorf("upgraded to %v, want %v", got, want)
	}
}

package topology

import (
	"testing"
	"time"
)

func TestSkew(t *testing.T) {
	now := time.Unix(1000, 0)
	var s clockSkew
	for i, c := range []struct {
		told time.Duration
		want time.Duration
	}{
		{-4 * time.Second, 0}, // late on its way
		{2 * time.Millisecond, 0},
		{time.Millisecond, time.Millisecond},
		{time.Hour, time.Millisecond},
		{time.Hour, time.Millisecond},
		{time.Hour + time.Second, time.Hour},
	} {
		now = now.Add(time.Second)
		s.add(now.Add(c.told), now)
		if got := s.value(); got != c.want {
			t.Errorf("after %d heartbeats: %v, want %v", i+1, got, c.want)
		}
	}
	s.add(time.Time{}, now)
	if got := s.value(); got != 0 {
		t.Errorf("a heartbeat without a time: %v", got)
	}
}

// A heartbeat is retried while the metaserver's term is paused. Its time is old by then, but the node's clock is right.
func TestSkewOfRetriedHeartbeat(t *testing.T) {
	sent := time.Unix(1000, 0)
	var s clockSkew
	for retry := range 5 {
		s.add(sent, sent.Add(4*time.Second+time.Duration(retry)*50*time.Millisecond))
	}
	if got := s.value(); got != 0 {
		t.Errorf("the skew is %v", got)
	}
}

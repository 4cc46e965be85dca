package heartbeat

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestStepped: heartbeats are frequent for a while after a step of a move, and then return to the metaserver's interval.
func TestStepped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i, err := OpenIdentity(vfstest.NewMem(), "d")
		if err != nil {
			t.Fatal(err)
		}
		m := &fakeMeta{cluster: [16]byte{9}, reply: &metav1.ChunkserverHeartbeatReply{IntervalMs: 1000}}
		if err := Register(t.Context(), m, i, config(), 100); err != nil {
			t.Fatal(err)
		}
		b := New(m, &fakeHost{}, i, config())
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = b.Run(ctx) }()
		expect := func(when string, period time.Duration, least, most int) {
			count := func() int { m.mu.Lock(); defer m.mu.Unlock(); return len(m.beats) }
			before := count()
			time.Sleep(period)
			if n := count() - before; n < least || n > most {
				t.Errorf("%s: %d heartbeats in %v", when, n, period)
			}
		}
		expect("before", 5500*time.Millisecond, 5, 7)
		b.Stepped()
		expect("after a step", movingFor, 19, 21)
		expect("later", 5*time.Second, 4, 6)
		b.execute(ctx, []*metav1.Order{{Copyset: 5, Do: &metav1.Order_Create{Create: &metav1.CreatePeer{Peer: 52, Join: true}}}})
		expect("after a join", movingFor, 19, 21)
	})
}

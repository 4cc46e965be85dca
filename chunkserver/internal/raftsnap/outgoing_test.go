package raftsnap

import (
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

func at(index uint64) *raftpb.SnapshotMetadata { return &raftpb.SnapshotMetadata{Index: &index} }

// snap is raft's message to a peer with the image of an index.
func snap(to, index uint64) *raftpb.Message {
	return &raftpb.Message{To: &to, Snapshot: &raftpb.Snapshot{Metadata: at(index)}}
}

// TestOutgoing: one image at a time is made, and its message finds it, for as long as somebody waits for it.
func TestOutgoing(t *testing.T) {
	var o Outgoing
	if o.take() != nil || !o.order(5) || o.order(7) {
		t.Error("taken before it is there, or ordered twice")
	}
	if !o.wanted(7) || o.order(8) || o.wanted(9) || !o.order(10) {
		t.Error("the order does not last as long as raft asks")
	}
	o.cancel()
	if !o.order(11) {
		t.Error("no other image can be ordered after one that was not made")
	}
	for name, x := range map[string]struct {
		then func()
		want *raftpb.Message
		wait time.Duration
	}{
		"claimed":               {func() { o.Claim(snap(3, 21), 4) }, snap(3, 21), 0},
		"another one's message": {func() { o.Claim(snap(3, 20), 4) }, nil, time.Second},
		"not wanted any more":   {func() {}, nil, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				clock := sched.NewClock(nil)
				image := o.add(at(21))
				if o.take().GetIndex() != 21 || o.take() != nil {
					t.Error("raft does not get it once")
				}
				o.Drop() // too late
				x.then()
				m, to := o.await(t.Context(), clock, image, time.Second)
				if m.GetTo() != x.want.GetTo() || (to == 4) != (x.want != nil) || clock.Now() > x.wait+time.Millisecond {
					t.Errorf("%v to chunkserver %d after %v", m, to, clock.Now())
				}
				if o.Claim(snap(3, 21), 4) || !o.order(0) {
					t.Error("it is still there, or no other can be ordered")
				}
				o.end(image, 0, false)
			})
		})
	}
	image := o.add(at(22))
	o.Drop()
	if m, _ := o.await(t.Context(), sched.NewClock(nil), image, time.Hour); m != nil || o.take() != nil {
		t.Error("it was not dropped")
	}
}

// TestKeep: the log behind an image stays until the peer that got it has that too, or does not come closer to its end.
func TestKeep(t *testing.T) {
	var o Outgoing
	clock := sched.NewClock(nil)
	image := o.add(at(100))
	if got := o.Keep(90, 0, 90, nil); got != 90 {
		t.Errorf("before the image the log is cut up to %d, not 90", got)
	}
	o.Claim(snap(3, 100), 4)
	o.await(t.Context(), clock, image, time.Hour)
	const placed = time.Hour
	for i, x := range []struct {
		after       time.Duration // since it is in place; <0: it is not
		commit, has uint64
		want        uint64
	}{
		{-time.Minute, 5000, 7, 100},
		{0, 100, 7, 100}, // the leader has not heard of it
		{gainEvery - 1, 6000, 600, 600},
		{gainEvery, 7000, 700, 700}, // it lacks 6300
		{2*gainEvery - 1, 9000, 701, 701},
		{2 * gainEvery, 9000, 2701, 2701}, // 6299
		{3 * gainEvery, 9000, 9000, 9999}, // it had all
		{3 * gainEvery, 9000, 100, 9999},
	} {
		if i == 1 {
			o.end(image, placed, true)
		}
		if got := o.Keep(9999, placed+x.after, x.commit, map[layout.PeerID]uint64{3: x.has}); got != x.want {
			t.Errorf("%d: the log is cut up to %d, not %d", i, got, x.want)
		}
	}
	for name, match := range map[string]map[layout.PeerID]uint64{
		"falls behind": {3: 200}, "was removed": {4: 9000}, "has another leader": nil,
	} {
		image := o.add(at(100))
		o.Claim(snap(3, 100), 4)
		o.await(t.Context(), clock, image, time.Hour)
		o.end(image, 0, true)
		o.Keep(1000, gainEvery, 1000, map[layout.PeerID]uint64{3: 199})
		if got := o.Keep(1001, 2*gainEvery, 1001, match); got != 1001 {
			t.Errorf("the peer %s, and the log is cut up to %d only", name, got)
		}
	}
	image = o.add(at(100))
	o.end(image, 0, false)
	if o.Keep(1000, 0, 1000, nil) != 1000 {
		t.Error("the log is kept for an image that failed")
	}
}

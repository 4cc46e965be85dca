package content

import (
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// TestFreeQueue: blocks wait for the readers and the holds of their own owner that may have them, and for no others.
func TestFreeQueue(t *testing.T) {
	var q FreeQueue
	a, b := &Content{}, &Content{}
	var got []extent.Addr
	check := func(when string, want ...extent.Addr) {
		t.Helper()
		got = nil
		q.Run(func(f *Freed) {
			for _, r := range append(f.Overwritten, f.Discarded...) {
				got = append(got, r.Start)
			}
			f.Overwritten, f.Discarded = nil, nil
		})
		if !slices.Equal(got, want) {
			t.Errorf("%s: released %v, want %v", when, got, want)
		}
	}
	free := func(o *Content, seq uint64, at extent.Addr) {
		q.add(Freed{owner: o, seq: seq, epoch: o.epoch, Overwritten: []extent.Run{{Start: at, N: 1}}})
	}
	q.add(Freed{owner: a}) // nothing
	check("nothing was freed")
	h := q.hold(a, 5, func() {})
	free(a, 4, 10)
	free(a, 5, 11)
	free(b, 9, 12)
	check("a hold has what its own and later checkpoints free", 10, 12)
	slot := a.pin()
	free(a, 6, 13)
	if !q.Release(h) || q.Release(h) {
		t.Error("a hold ends once")
	}
	check("a reader has what was freed when it had begun", 11)
	a.Unpin(slot)
	q.add(Freed{owner: a, Discarded: []extent.Run{{Start: 20, N: 3}}})
	check("in the end", 13, 20)
	check("once only")
	ended := 0
	var h2 *Hold
	h2 = q.hold(b, 1, func() { ended++; q.Release(h2) })
	q.CloseHolds()
	q.CloseHolds()
	if ended != 1 {
		t.Errorf("ended %d times", ended)
	}
}

package auth

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestRemovalSteps: a machine runs while etcd needs it, and keeps its record until its chunkservers are given up, whichever
// metaserver takes each step.
func TestRemovalSteps(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		id := b.Find("b").ID
		needed := true
		failure := errors.New("etcd is full")
		b.must(errors.Join(b.Bind(t.Context(), 7, id), b.Bind(t.Context(), 8, b.Find("a").ID)))
		var released []layout.ChunkserverID
		o := b.o
		o.Needed = func(string) bool { return needed }
		o.Release = func(_ context.Context, _ string, ids []layout.ChunkserverID) error {
			released = ids
			return failure
		}
		b.term(o)
		b.must(b.Removals.RemoveMachine(t.Context(), "b", func(*Machine) error { return nil }))
		b.term(o)
		for range 3 {
			if b.report(0, "b") || released != nil {
				t.Fatal("the machine is stopped while etcd needs it")
			}
			b.now = b.now.Add(leaveTime)
		}
		needed = false
		if !b.report(0, "b") || released != nil {
			t.Fatal("the daemons get no time to stop")
		}
		b.now = b.now.Add(leaveTime)
		if err := b.Removals.step(t.Context()); !errors.Is(err, failure) || b.Find("b") == nil {
			t.Fatalf("the machine is gone before its chunkservers are given up: %v", err)
		}
		failure, released = nil, nil
		b.term(o)
		b.must(b.Removals.step(t.Context()))
		if !slices.Equal(released, []layout.ChunkserverID{7}) || b.Find("b") != nil || !b.State().HasRemoved(id) {
			t.Errorf("released %v, the machine is %v", released, b.Find("b"))
		}
	})
}

package volumes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// watchedNode is a metaserver whose responses the test can replace.
type watchedNode struct {
	fakeNode
	asked atomic.Int64 // requests to confirm a cached epoch
	// answer,, if set, responds to requests that confirm the epoch had. If deaf is set, other requests get no response.
	answer func(ctx context.Context, had layout.Epoch) (volume.Attachment, error)
	deaf   bool
}

// Attach implements volume.Attacher.
func (n *watchedNode) Attach(ctx context.Context, id layout.VolumeID, initiator string, had, seen layout.Epoch) (volume.Attachment, error) {
	if had != 0 {
		n.asked.Add(1)
		if n.answer != nil {
			return n.answer(ctx, had)
		}
	} else if n.deaf {
		<-ctx.Done()
		return volume.Attachment{}, ctx.Err()
	}
	return n.fakeNode.Attach(ctx, id, initiator, had, seen)
}

const testHost = "iqn.a"

// twoGateways returns the backends of two gateways that share one store.
func twoGateways(t *testing.T) (f *fakeStore, node *watchedNode, one, two *backends) {
	t.Helper()
	f = newFakeStore()
	node = &watchedNode{fakeNode: fakeNode{f, 1}}
	one, two = backendsOf(t, f, node), backendsOf(t, f, fakeNode{f, 2})
	return f, node, one, two
}

// stay opens a session of testHost, writes once, and closes it.
func stay(bs *backends) error {
	m := bs.open(testVolume, testHost)
	defer bs.Release(m)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	return m.Write(ctx, make([]byte, 512), 0)
}

// TestReturn: a host logs in to a gateway again. If it has used another gateway since, its first command gets a new epoch and no
// request is rejected. Otherwise it continues with its epoch and sequence numbers.
func TestReturn(t *testing.T) {
	for _, c := range []struct {
		name string
		away bool
		want layout.Fence
		seq  layout.Seq
	}{
		{"stayed", false, layout.Fence{Epoch: 1, Generation: 1}, 2},
		{"was at another gateway", true, layout.Fence{Epoch: 3}, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			f, node, one, two := twoGateways(t)
			must(t, stay(one))
			if c.away {
				must(t, stay(two))
			}
			m := one.open(testVolume, testHost)
			var wg sync.WaitGroup
			for range 8 {
				wg.Go(func() {
					if err := m.Read(context.Background(), make([]byte, 512), 0); err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
			must(t, m.Write(context.Background(), make([]byte, 512), 0))
			if last := f.last(); last.Fence != c.want || last.Seq != c.seq {
				t.Errorf("writes under %v as number %d, want %v and %d", last.Fence, last.Seq, c.want, c.seq)
			}
			again := one.open(testVolume, testHost) // a second, concurrent session
			must(t, again.Write(context.Background(), make([]byte, 512), 0))
			if n := node.asked.Load(); n != 1 {
				t.Errorf("asked %d times", n)
			}
			if last := f.last(); again != m || last.Fence != c.want {
				t.Errorf("the second session writes under %v, want %v", last.Fence, c.want)
			}
		})
	}
}

// TestReturnWithoutMetaserver: a returning host waits only briefly for an unresponsive metaserver, and then uses its cached epoch.
// If that is rejected because the path has moved, the gateway issues the next epoch itself.
func TestReturnWithoutMetaserver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, away := range []bool{false, true} {
			f, node, one, two := twoGateways(t)
			node.answer = func(ctx context.Context, _ layout.Epoch) (volume.Attachment, error) {
				select {
				case <-ctx.Done():
					return volume.Attachment{}, ctx.Err()
				case <-time.After(20 * time.Millisecond):
					return volume.Attachment{}, context.DeadlineExceeded
				}
			}
			must(t, stay(one))
			if away {
				must(t, stay(two))
				node.deaf = true
			}
			m := one.open(testVolume, testHost)
			impatient, cancel := context.WithCancel(context.Background())
			answer := node.answer
			node.answer = func(ctx context.Context, _ layout.Epoch) (volume.Attachment, error) {
				cancel() // while the command waits for the metaserver
				<-ctx.Done()
				return volume.Attachment{}, ctx.Err()
			}
			if err := m.Write(impatient, make([]byte, 512), 0); !errors.Is(err, context.Canceled) {
				t.Errorf("a command that was given up: %v", err)
			}
			node.answer = answer
			results := make(chan error, 4)
			for range cap(results) {
				go func() { results <- m.Write(context.Background(), make([]byte, 512), 0) }()
			}
			want := layout.Fence{Epoch: 1, Generation: 1}
			if away {
				want = layout.Fence{Epoch: layout.Epoch(1).Above(2)}
			}
			for range cap(results) {
				must(t, <-results)
			}
			if last := f.last(); last.Fence != want || node.asked.Load() != 2 {
				t.Errorf("away %v: %v, asked %d times", away, last.Fence, node.asked.Load())
			}
		}
	})
}

// TestFirstUseWithoutMetaserver: a host that is logged in at two gateways can switch to the unused one while no metaserver responds,
// even after a new login there.
func TestFirstUseWithoutMetaserver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, node, one, two := twoGateways(t)
		idle := one.open(testVolume, testHost)
		must(t, stay(two))
		synctest.Wait()
		node.deaf = true
		one.Release(idle)
		must(t, stay(one))
		if last := f.last(); last.Fence.Epoch < layout.Early(0) {
			t.Errorf("the write has epoch %d, which the metaserver may issue", last.Fence.Epoch)
		}
	})
}

// TestAnswerForAnEndedSession: a session does not trust the metaserver's response to an earlier session, because the path may have
// moved in between.
func TestAnswerForAnEndedSession(t *testing.T) {
	for _, away := range []bool{false, true} {
		f, node, one, two := twoGateways(t)
		must(t, stay(one))
		want := layout.Epoch(3)
		if away {
			must(t, stay(two))
			want = 5
		}
		m := one.open(testVolume, testHost)
		node.answer = func(ctx context.Context, had layout.Epoch) (volume.Attachment, error) {
			a, err := node.fakeNode.Attach(ctx, testVolume, testHost, had, had)
			node.answer = nil
			one.Release(m)
			must(t, stay(two))
			one.open(testVolume, testHost)
			return a, err
		}
		must(t, m.Write(context.Background(), make([]byte, 512), 0))
		if last := f.last(); last.Fence.Epoch != want || node.asked.Load() != 2 {
			t.Errorf("away %v: %v, asked %d times", away, last.Fence, node.asked.Load())
		}
	}
}

// TestForgottenInitiator: the metaserver may forget an initiator and give it a new ID, so an epoch with the same number is not
// necessarily the cached one.
func TestForgottenInitiator(t *testing.T) {
	f, node, one, _ := twoGateways(t)
	must(t, stay(one))
	f.mu.Lock()
	f.hosts[testHost] = &fakeHost{id: 77}
	f.byID[77] = f.hosts[testHost]
	f.mu.Unlock()
	must(t, stay(one))
	if last := f.last(); last.Initiator != 77 || last.Fence.Epoch != 2 || last.Seq != 2 {
		t.Errorf("writes as %d under %v, number %d", last.Initiator, last.Fence, last.Seq)
	}
	if node.asked.Load() != 1 {
		t.Errorf("asked %d times", node.asked.Load())
	}
}

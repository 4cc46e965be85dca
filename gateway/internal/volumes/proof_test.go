package volumes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// asked is a liveness check that passes when the test allows it.
type asked struct {
	come   chan struct{} // receives a value for each waiting command
	answer chan struct{} // closed when the initiator has responded
}

// Await implements volume.Proof.
func (p *asked) Await(ctx context.Context) error {
	p.come <- struct{}{}
	select {
	case <-p.answer:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// proofs returns the liveness checks that the backends of bs create, in order. After free, new checks pass immediately.
func proofs(bs *backends) (made chan *asked, free func()) {
	made = make(chan *asked, 8)
	var freed atomic.Bool
	bs.newProof = func() volume.Proof {
		if freed.Load() {
			return wanted{}
		}
		p := &asked{make(chan struct{}, 64), make(chan struct{})}
		made <- p
		return p
	}
	return made, func() { freed.Store(true) }
}

// served returns the number of requests that the store has received.
func (f *fakeStore) served() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.requests)
}

// TestProofOfEachCommand: every kind of access waits for a liveness check that follows the issue of its epoch. A canceled command
// never reaches the store.
func TestProofOfEachCommand(t *testing.T) {
	block := make([]byte, 4096)
	for name, access := range map[string]func(m *volumeBackend, ctx context.Context) error{
		"read":  func(m *volumeBackend, ctx context.Context) error { return m.Read(ctx, block, 0) },
		"write": func(m *volumeBackend, ctx context.Context) error { return m.Write(ctx, block, 0) },
		"unmap": func(m *volumeBackend, ctx context.Context) error { return m.Unmap(ctx, 0, 4096) },
		"compare and write": func(m *volumeBackend, ctx context.Context) error {
			_, err := m.CompareAndWrite(ctx, 0, block, block)
			return err
		},
		"allocation": func(m *volumeBackend, ctx context.Context) error {
			_, err := m.Allocation(ctx, 0, 4096)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFakeStore()
			bs := testBackends(t, f)
			made, free := proofs(bs)
			m := bs.open(testVolume, testHost)
			given, giveUp := context.WithCancel(t.Context())
			results := make(chan error, 2)
			go func() { results <- access(m, given) }()
			p := <-made
			<-p.come
			f.mu.Lock()
			if h := f.hosts[testHost]; h == nil || h.epoch != 1 {
				t.Error("asked before there was an epoch")
			}
			f.mu.Unlock()
			giveUp()
			if err := <-results; !errors.Is(err, context.Canceled) {
				t.Errorf("given up: %v", err)
			}
			go func() { results <- access(m, t.Context()) }()
			<-p.come
			if n := f.served(); n != 0 {
				t.Errorf("%d requests before the answer", n)
			}
			free()
			close(p.answer)
			if err := <-results; name != "allocation" && err != nil { // the fake store does not report allocation
				t.Error(err)
			}
			if n := f.served(); n == 0 {
				t.Error("no request")
			}
		})
	}
}

// TestProofOfEachEpoch: each new epoch needs new liveness checks, whether it starts with the first command, after it was superseded
// between sessions, or after a copyset rejected a command. An epoch that continues needs none.
func TestProofOfEachEpoch(t *testing.T) {
	_, _, one, two := twoGateways(t)
	made, _ := proofs(one)
	begins := func(when string, do func() error) {
		t.Helper()
		done := make(chan error, 1)
		go func() { done <- do() }()
		for n := 0; ; n++ {
			select {
			case p := <-made:
				<-p.come
				close(p.answer)
				continue
			case err := <-done:
				if err != nil {
					t.Fatalf("%s: %v", when, err)
				}
			}
			if n != 2 { // one for the epoch, and one after the copyset has confirmed it
				t.Errorf("%s: %d proofs", when, n)
			}
			return
		}
	}
	begins("at first", func() error { return stay(one) })
	must(t, stay(one)) // confirmed
	must(t, stay(two))
	begins("overtaken", func() error { return stay(one) })
	m := one.open(testVolume, testHost)
	must(t, m.Write(t.Context(), make([]byte, 512), 0))
	must(t, stay(two))
	begins("refused", func() error { return m.Write(t.Context(), make([]byte, 512), 0) })
	if len(made) != 0 {
		t.Errorf("%d proofs more", len(made))
	}
}

// TestWakesUp: a gateway resumes after hanging since the login. Its socket holds writes of a host that has moved to another gateway
// and no longer replies to pings. The writes are not served, and the host's I/O at the other gateway is unaffected.
func TestWakesUp(t *testing.T) {
	f, _, one, two := twoGateways(t)
	made, _ := proofs(one)
	moved := two.open(testVolume, testHost)
	must(t, moved.Write(t.Context(), make([]byte, 512), 0))
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	m := one.open(testVolume, testHost)
	for range 4 {
		wg.Go(func() {
			if err := m.Write(ctx, make([]byte, 512), 0); !errors.Is(err, context.Canceled) {
				t.Errorf("a stale write: %v", err)
			}
		})
	}
	p := <-made
	for range 4 {
		<-p.come
	}
	must(t, moved.Write(t.Context(), make([]byte, 512), 0))
	cancel() // the gateway notices that the connection is closed
	wg.Wait()
	must(t, moved.Write(t.Context(), make([]byte, 512), 0))
	if last := f.last(); f.served() != 3 || last.Fence.Epoch != 1 || two.moves.total.Load() != 0 {
		t.Errorf("%d requests, the last under %v, %d moves", f.served(), last.Fence, two.moves.total.Load())
	}
}

// TestNobodyToAsk: an access that belongs to no session's command has no liveness check, and therefore fails without reaching the
// store.
func TestNobodyToAsk(t *testing.T) {
	f := newFakeStore()
	bs := testBackends(t, f)
	bs.newProof = newBackends(nil, nil, 1).newProof
	if err := bs.open(testVolume, testHost).Write(t.Context(), make([]byte, 512), 0); !errors.Is(err, backend.ErrNoCommand) {
		t.Errorf("%v", err)
	}
	if n := f.served(); n != 0 {
		t.Errorf("%d requests", n)
	}
}

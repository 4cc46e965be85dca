package heartbeat

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// stuckDisk is a file system on which everything but reads blocks while held is set.
type stuckDisk struct {
	vfs.FS
	held    atomic.Bool
	release chan struct{}
}

func newStuckDisk() *stuckDisk {
	d := &stuckDisk{release: make(chan struct{})}
	d.FS = vfstest.NewFault(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		if d.held.Load() && op.Kind != vfstest.OpReadAt {
			<-d.release
		}
		return vfstest.Fault{}
	})
	return d
}

// last returns the number of heartbeats received, and the latest one.
func (m *fakeMeta) last() (int, *metav1.ChunkserverHeartbeatRequest) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.beats), m.beats[len(m.beats)-1]
}

// TestStuckDisk: while the disk is stalled, heartbeats continue and report the stall, and leaders are transferred. Orders that have
// to be stored first wait until the disk responds again.
func TestStuckDisk(t *testing.T) {
	disk := newStuckDisk()
	i, err := OpenIdentity(disk, "d")
	if err != nil {
		t.Fatal(err)
	}
	m := &fakeMeta{cluster: [16]byte{9}}
	h := &fakeHost{}
	if err := Register(t.Context(), m, i, config(), 100); err != nil {
		t.Fatal(err)
	}
	if _, err := i.raise(5); err != nil {
		t.Fatal(err)
	}
	c := config()
	logs, seen := observer.New(zap.InfoLevel)
	c.Logger = zap.New(logs)
	m.reply = &metav1.ChunkserverHeartbeatReply{ElectionRevision: 5, IntervalMs: 1, Orders: []*metav1.Order{
		{Copyset: 2, Do: &metav1.Order_Create{Create: &metav1.CreatePeer{Peer: 21, Join: true}}},
		{Copyset: 4, Do: &metav1.Order_Transfer{Transfer: &metav1.TransferLeader{Peer: 41}}},
	}}
	disk.held.Store(true)
	b := New(m, h, i, c)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- b.Run(ctx) }()
	testenv.Eventually(t, "five heartbeats", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return len(m.beats) >= 5 })
	testenv.Eventually(t, "the order to move a leader", func() bool {
		return len(seen.FilterField(zap.Uint64("copyset", 4)).All()) > 0 // the fake host has no such copyset
	})
	m.mu.Lock()
	m.reply = &metav1.ChunkserverHeartbeatReply{ElectionRevision: 6, IntervalMs: 1, Orders: m.reply.GetOrders()}
	m.mu.Unlock()
	n, last := m.last()
	testenv.Eventually(t, "five more", func() bool { now, _ := m.last(); return now >= n+5 })
	h.mu.Lock()
	if len(h.joined) != 0 || last.GetElectionRevision() != 5 || last.GetDisk().GetStalledMs() != 3000 {
		t.Errorf("joined %v before the disk answered, %v", h.joined, last)
	}
	h.mu.Unlock()
	disk.held.Store(false)
	close(disk.release)
	testenv.Eventually(t, "the orders of the new election", func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		_, last := m.last()
		return len(h.joined) > 0 && last.GetElectionRevision() == 6
	})
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// TestGeneration: the generation increases only after a metaserver has responded. It is stored before it is reported, and survives a
// restart.
func TestGeneration(t *testing.T) {
	b, m, _, fs := newBeat(t)
	first := b.id.Generation()
	if err := Register(t.Context(), m, b.id, config(), 100); err != nil {
		t.Fatal(err)
	}
	m.beatErr = status.Error(codes.Unavailable, "no metaserver")
	if _, err := b.beat(); err == nil || b.id.Generation() != first || first != m.register[0].GetGeneration() {
		t.Errorf("generation %d without an answer (%v), registered with %d", b.id.Generation(), err, m.register[0].GetGeneration())
	}
	m.beatErr = nil
	m.reply = &metav1.ChunkserverHeartbeatReply{ElectionRevision: 1}
	for range 3 {
		if _, err := b.beat(); err != nil {
			t.Fatal(err)
		}
	}
	if _, last := m.last(); last.GetGeneration() != first+1 || b.id.Generation() != first+1 {
		t.Errorf("generation %d, told %d, want %d", b.id.Generation(), last.GetGeneration(), first+1)
	}
	b.id.generation.raised.Store(new(time.Now().Add(-generationEvery)))
	if _, err := b.beat(); err != nil || b.id.Generation() != first+2 {
		t.Errorf("after a while: %d, %v", b.id.Generation(), err)
	}
	again, err := OpenIdentity(fs, "d")
	if err != nil || again.Generation() != first+2 {
		t.Errorf("opened again: %d, %v", again.Generation(), err)
	}
}

// TestRefusedWhileServing: a stale copy that started without a metaserver stops when one rejects it.
func TestRefusedWhileServing(t *testing.T) {
	for _, at := range []string{"heartbeat", "registration"} {
		b, m, _, _ := newBeat(t)
		m.beatErr = status.Error(codes.PermissionDenied, "an older copy")
		if at == "registration" {
			m.beatErr = status.Error(codes.NotFound, "register first")
			b.meta = refusing{m, codes.PermissionDenied}
		}
		err := b.Run(t.Context())
		if !errors.As(err, new(*RefusedError)) || !strings.Contains(err.Error(), "rejected by the metaserver") {
			t.Errorf("%s: %v", at, err)
		}
	}
}

// TestOrdersThatComeAgain: the result of an order is reported early, but a repeated order does not keep speeding up the heartbeats.
// A rejected order waits for the next regular heartbeat.
func TestOrdersThatComeAgain(t *testing.T) {
	for _, c := range []struct {
		what           string
		order          *metav1.Order
		fewest, atMost int
	}{
		{"refused", &metav1.Order{Copyset: 4, Do: &metav1.Order_Transfer{Transfer: &metav1.TransferLeader{Peer: 41}}}, 1, 3},
		{"done", &metav1.Order{Copyset: 5, Do: &metav1.Order_Remove{Remove: &metav1.RemoveReplica{Peer: 50}}}, 4, 11},
	} {
		synctest.Test(t, func(t *testing.T) {
			b, m, _, _ := newBeat(t)
			m.reply = &metav1.ChunkserverHeartbeatReply{IntervalMs: 200, Orders: []*metav1.Order{c.order}}
			ctx, cancel := context.WithTimeout(t.Context(), 10*intervalMin)
			if err := b.Run(ctx); err != nil {
				t.Error(err)
			}
			cancel()
			if n, _ := m.last(); n < c.fewest || n > c.atMost {
				t.Errorf("%s: %d heartbeats in %v", c.what, n, 10*intervalMin)
			}
		})
	}
}

//go:build e2e

package hosts

import (
	"bytes"
	"context"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// TestPreemptedWritesDoNotLand stops the gateway of a host that writes, has its reservation preempted through another
// gateway, and writes there. The commands that the stopped gateway has in flight, or receives after it resumes, change nothing.
func TestPreemptedWritesDoNotLand(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2})
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
	defer cancel()
	const keyA, keyB, block, blocks = 0xA, 0xB, 4096, 64
	a := e2e.DemoSession(ctx, t, cl, cl.Portals[0], "preempted")
	b := e2e.DemoSession(ctx, t, cl, cl.Portals[1], "preempting")
	_, length, err := a.Capacity(ctx)
	e2e.Must(t, err)
	at := func(i int) uint64 { return uint64(i * block / length) }
	e2e.Must(t, e2e.ReserveOut(ctx, a, e2e.PRRegister, 0, 0, keyA))
	e2e.Must(t, e2e.ReserveOut(ctx, b, e2e.PRRegister, 0, 0, keyB))
	e2e.Must(t, e2e.ReserveOut(ctx, a, e2e.PRReserve, e2e.PRRegistrantsOnly, keyA, 0))
	c := e2e.DemoSession(ctx, t, cl, cl.Portals[1], "stranger")
	if err := c.Write(ctx, 0, length, make([]byte, block)); !e2e.Conflicted(err) {
		t.Errorf("a host that is not registered writes through the other gateway: %v", err)
	}

	// Eight writers of host a, each over its own blocks, until they are told to stop or refused.
	writing, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	var mu sync.Mutex
	refused, written := 0, 0
	for w := range 8 {
		wg.Go(func() {
			data := bytes.Repeat([]byte{0xA0 | byte(w)}, block)
			for i := w; writing.Err() == nil; i = (i + 8) % blocks {
				err := a.Write(ctx, at(i), length, data)
				mu.Lock()
				if err == nil {
					written++
				} else if !initiator.Retryable(err) {
					refused++
				}
				mu.Unlock()
				if err != nil && !initiator.Retryable(err) {
					return
				}
			}
		})
	}
	e2e.Eventually(t, "the first host writes", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return written >= blocks
	})
	e2e.Must(t, cl.Signal("gateway-1", syscall.SIGSTOP))
	defer cl.Signal("gateway-1", syscall.SIGCONT) //nolint:errcheck // it resumes below
	start := time.Now()
	e2e.Must(t, e2e.ReserveOut(ctx, b, e2e.PRPreemptAndAbort, e2e.PRRegistrantsOnly, keyB, keyA))
	t.Logf("PREEMPT AND ABORT answered after %v", time.Since(start).Round(time.Millisecond))
	if keys := e2e.ReservationKeys(ctx, t, b); len(keys) != 1 || keys[0] != keyB {
		t.Errorf("registered after the preemption: %X", keys)
	}
	mine := bytes.Repeat([]byte{0xBB}, block*blocks)
	e2e.Must(t, b.Write(ctx, 0, length, mine))
	e2e.Must(t, cl.Signal("gateway-1", syscall.SIGCONT))
	time.Sleep(3 * time.Second)
	got := make([]byte, len(mine))
	e2e.Must(t, b.Read(ctx, 0, length, got))
	for i := range blocks {
		if p := got[i*block : (i+1)*block]; !bytes.Equal(p, mine[:block]) {
			t.Errorf("block %d holds %#x: a write of the preempted host landed", i, p[0])
		}
	}
	mu.Lock()
	t.Logf("%d writes before, %d writers refused", written, refused)
	mu.Unlock()
	stop()
	// The aborted commands get no status; a new session of the host finds itself unregistered.
	again := e2e.DemoSession(ctx, t, cl, cl.Portals[0], "preempted-too")
	if err := again.Write(ctx, 0, length, make([]byte, block)); !e2e.Conflicted(err) {
		t.Errorf("after the preemption: %v", err)
	}
	a.Close()
}

// TestReservationsSurvive kills every daemon: registrations and the reservation are still there, and still hold.
func TestReservationsSurvive(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{})
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	ctx, cancel := context.WithTimeout(t.Context(), 120*time.Second)
	defer cancel()
	a := e2e.DemoSession(ctx, t, cl, cl.Portals[0], "holder")
	e2e.Must(t, e2e.ReserveOut(ctx, a, e2e.PRRegister, 0, 0, 0xA))
	e2e.Must(t, e2e.ReserveOut(ctx, a, e2e.PRReserve, 3, 0xA, 0))
	e2e.Must(t, cl.KillAll())
	e2e.Must(t, cl.Restart(ctx))
	e2e.AwaitHealthy(t, cl, 60*time.Second)
	again := e2e.DemoSession(ctx, t, cl, cl.Portals[0], "holder")
	other := e2e.DemoSession(ctx, t, cl, cl.Portals[0], "other")
	if keys := e2e.ReservationKeys(ctx, t, other); len(keys) != 1 || keys[0] != 0xA {
		t.Errorf("keys after the restart: %X", keys)
	}
	block := make([]byte, 4096)
	if err := other.Read(ctx, 0, 512, block); !e2e.Conflicted(err) {
		t.Errorf("another host reads: %v", err)
	}
	e2e.Must(t, again.Write(ctx, 0, 512, block))
}

//go:build e2e

package machines

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

// host writes to a volume and verifies what it reads. When its session ends, it continues at the next portal.
type host struct {
	t      *testing.T
	client *load.Client
	load   *load.Load
	// stop ends the load, and waits for it.
	stop func()
}

// hostBlocks is the size of the region that a host uses: four chunks.
const hostBlocks = 64 << 20 / load.BlockLen

// attach starts a host on LUN 0 of a target, which must be empty and admit the initiator without CHAP.
func attach(t *testing.T, name, target string, portals ...string) *host {
	t.Helper()
	return attachWith(t, initiator.Config{Target: target, Name: name}, portals...)
}

// attachWith is attach for a host that may have a CHAP secret.
func attachWith(t *testing.T, login initiator.Config, portals ...string) *host {
	t.Helper()
	h := &host{t: t, client: load.NewClient(login, portals...)}
	h.client.SetTimeout(10 * time.Second) // a machine without power does not close its connections
	h.load = load.New(h.client, load.Config{Blocks: hostBlocks, Depth: 4, MaxBlocks: 32, ReadPct: 30, UnmapPct: 2, Seed: 1, Pause: 10 * time.Millisecond})
	h.start()
	t.Cleanup(func() { h.stop(); h.client.Close() })
	return h
}

func (h *host) start() {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { h.load.RunUntilCut(ctx); close(done) }()
	h.stop = func() { cancel(); <-done }
}

// awaitIO waits until the host has completed further operations.
func (h *host) awaitIO() {
	h.t.Helper()
	want := h.load.Done() + 100
	eventually(h.t, "I/O of the host", func() error {
		if done := h.load.Done(); done < want {
			return fmt.Errorf("%d of %d operations", done, want)
		}
		return nil
	})
}

// verify reads the whole region, and fails the test if the host has seen a SCSI error or wrong data. The load continues.
func (h *host) verify(after string) {
	h.t.Helper()
	h.awaitIO()
	h.stop()
	ctx, cancel := context.WithTimeout(context.Background(), hangGuard)
	defer cancel()
	e2e.Must(h.t, h.load.Verify(ctx))
	r := h.load.Report()
	h.t.Logf("%s: %s", after, &r)
	if len(r.Errors) > 0 || len(r.Violations) > 0 {
		h.t.Fatalf("%s: errors %q, wrong data %q", after, r.Errors, r.Violations)
	}
	h.start()
}

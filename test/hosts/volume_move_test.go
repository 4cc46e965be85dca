//go:build e2e

package hosts

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

// moveVolume moves a volume within its pool, and waits for the end.
func moveVolume(ctx context.Context, cl *cluster.Cluster, name string) error {
	ctx, cancel := context.WithTimeout(ctx, e2e.MoveMax)
	defer cancel()
	out, err := cl.AdminUntil(ctx, "volume", "move", name, "--wait")
	if err == nil && !strings.Contains(string(out), "has moved") {
		return fmt.Errorf("the move of %s printed %q", name, out)
	}
	return err
}

// moveAt returns a reader of the guest's console. It moves the unit's volume at a step of basic.sh. Call wait after the guest
// has ended.
func moveAt(t *testing.T, u e2e.Unit, step string) (reader func(line string), wait func()) {
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	var last string
	var mu sync.Mutex
	return func(line string) {
		mu.Lock()
		defer mu.Unlock()
		if strings.HasPrefix(line, "--- [") {
			last = line
		}
		if u.Cluster == nil || !strings.HasSuffix(line, "] "+step) {
			return
		}
		wg.Go(func() {
			if err := moveVolume(t.Context(), u.Cluster, u.Volume); err != nil {
				t.Error(err)
			}
			mu.Lock()
			defer mu.Unlock()
			t.Logf("the move has ended in the step %s", last)
		})
	}, wg.Wait
}

// awaitMoreIO waits until the gateway has served each host again.
func (h *attachedHosts) awaitMoreIO() {
	h.t.Helper()
	for name, id := range h.volumes {
		served := func() float64 { return h.g.Metric("volume_operations_total", fmt.Sprintf(`volume="%d"`, id)) }
		before := served()
		e2e.Eventually(h.t, "more I/O of "+name, func() bool { return h.t.Failed() || served() >= before+50 })
	}
}

// TestVolumeMoveHosts moves volumes again and again, while Linux, QEMU and the tests' own initiator each write and verify over a
// single path with their default timeouts. None sees an error, and none logs in again. The last one measures the pause,
// because the VM is emulated.
func TestVolumeMoveHosts(t *testing.T) {
	in := e2e.NewInstallation(t, "")
	cl := e2e.StartCluster(t, cluster.Options{})
	h := &attachedHosts{t: t, cl: cl, g: in.FirstGateway(cl), volumes: map[string]int{}}
	h.linux(h.unit("linux"))
	h.qemu(h.unit("qemu"))
	own := e2e.StartLoadOn(t, e2e.Client(h.unit("own"), "own"), e2e.MixedLoad)
	h.awaitIO()
	sockets, sessions := connections(t, cl.Portals[0]), h.sessions()
	failed := h.g.Metric("failed_commands_total", "") // the unit attentions of the logins
	own.Check("before the moves", 0)

	var pauses []time.Duration
	for round := range e2e.Number(t, "E2E_ROUNDS", 10) {
		for name := range h.volumes {
			e2e.Must(t, moveVolume(t.Context(), cl, name))
			if round == 0 { // later moves have a snapshot to copy
				e2e.Admin(t, cl, "volume", "snapshot", "create", name, "--name", "first")
			}
		}
		h.awaitMoreIO()
		pauses = append(pauses, own.Undisturbed(fmt.Sprint("round ", round+1), e2e.SwitchPause))
		if t.Failed() {
			t.FailNow()
		}
	}
	slices.Sort(pauses)
	t.Logf("the slowest command of a round took %v in the median, and at most %v", pauses[len(pauses)/2], slices.Max(pauses))
	if now := connections(t, cl.Portals[0]); !slices.Equal(now, sockets) {
		t.Errorf("the connections were %q, and are %q", sockets, now)
	}
	if now := h.sessions(); now != sessions {
		t.Errorf("the sessions were %s, and are %s", sessions, now)
	}
	if n := h.g.Metric("failed_commands_total", ""); n > failed {
		t.Errorf("%v failed commands, and %v before the first move", n, failed)
	}
	for _, stop := range h.stops {
		stop()
	}
	own.Stop()
	own.Verify("after the moves")
}

// TestVolumeMoveLocks: each COMPARE AND WRITE takes effect once, although the switch of a move interrupts some.
func TestVolumeMoveLocks(t *testing.T) {
	e2e.SkipForeign(t)
	u := newUnit(t, "64MiB")
	stop := e2e.StartLocks(t, u, u.Portal)
	for range e2e.Number(t, "E2E_ROUNDS", 30) {
		e2e.Must(t, moveVolume(t.Context(), u.Cluster, u.Volume))
	}
	stop()
}

// TestVolumeMoveOutrun: a host that writes faster than the move copies is slowed, so that the move ends. Its limit is then gone.
func TestVolumeMoveOutrun(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{})
	e2e.Admin(t, cl, "pool", "set", "default", "--backup-share", "10")
	for mib := 64; !outrun(t, cl, mib); mib *= 2 {
		if mib >= 1024 {
			t.Fatal("the host was never slowed")
		}
	}
}

// outrun moves a new volume that a host keeps overwriting. It reports whether the host was slowed. A fast machine needs a
// larger volume for that, because it copies a small one in a short round.
func outrun(t *testing.T, cl *cluster.Cluster, mib int) (slowed bool) {
	u := e2e.NamedUnit(t, cl, fmt.Sprint("busy-", mib))
	if mib > 64 {
		e2e.Admin(t, cl, "volume", "resize", u.Volume, "--size", fmt.Sprint(mib, "MiB"))
	}
	r := e2e.StartLoadOn(t, e2e.Client(u, "busy"), load.Config{Blocks: uint64(mib) << 20 / load.BlockLen, Depth: 16, MaxBlocks: 64})
	r.Flow(int64(8 * mib)) // about the size of the volume
	r.Check("before the move", 0)
	m := e2e.FollowMoves(t, u)
	m.Start()
	slowed = m.Until((*metav1.VolumeMove).GetSlowed).GetMove().GetSlowed()
	v := m.Finish()
	t.Logf("slowed: %t; %v", slowed, v.GetMove())
	if limit := m.Exported(v.GetId()).GetLimit(); limit != nil || v.GetLimit() != nil || v.GetMove().GetSlowed() {
		t.Errorf("after the move, the gateways get the limit %v of %v", limit, v)
	}
	r.Undisturbed("the move", 0)
	r.Stop()
	r.Verify("after the move")
	return slowed
}

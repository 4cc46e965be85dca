//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
	"github.com/ashlar-storage/ashlar/scripts/e2e/load"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

const (
	// switchPause is the longest pause at the end of a move that the manual allows.
	switchPause = 2 * time.Second
	// moveMax bounds the move of a small volume on a busy machine.
	moveMax = 3 * time.Minute
)

// lockBlocks is the number of blocks at the start of a volume that startLocks uses.
const lockBlocks = 256

// besideLocks is the load mixed for the rest of a namedUnit.
func besideLocks() load.Config {
	cfg := mixed
	cfg.Base, cfg.Blocks = lockBlocks, mixed.Blocks-lockBlocks
	return cfg
}

// moveVolume moves a volume within its pool, and waits for the end.
func moveVolume(ctx context.Context, cl *cluster.Cluster, name string) error {
	ctx, cancel := context.WithTimeout(ctx, moveMax)
	defer cancel()
	out, err := cl.AdminUntil(ctx, "volume", "move", name, "--wait")
	if err == nil && !strings.Contains(string(out), "has moved") {
		return fmt.Errorf("the move of %s printed %q", name, out)
	}
	return err
}

// moveAt returns a reader of the guest's console. It moves the unit's volume at a step of basic.sh. Call wait after the guest
// has ended.
func moveAt(t *testing.T, u unit, step string) (reader func(line string), wait func()) {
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
		if u.cl == nil || !strings.HasSuffix(line, "] "+step) {
			return
		}
		wg.Go(func() {
			if err := moveVolume(t.Context(), u.cl, u.volume); err != nil {
				t.Error(err)
			}
			mu.Lock()
			defer mu.Unlock()
			t.Logf("the move has ended in the step %s", last)
		})
	}, wg.Wait
}

// moving follows the moves of a volume through the API, which is quicker than a command.
type moving struct {
	t      *testing.T
	meta   *metaclient.Client
	volume string
}

func newMoving(t *testing.T, u unit) moving {
	t.Helper()
	meta, err := metaclient.Dial(u.cl.Meta, metaclient.Options{})
	must(t, err)
	t.Cleanup(func() { must(t, meta.Close()) })
	return moving{t, meta, u.volume}
}

func (m moving) start() {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), moveMax)
	defer cancel()
	_, err := m.meta.Admin().MoveVolume(ctx, &metav1.MoveVolumeRequest{Name: m.volume})
	must(m.t, err)
}

// until waits until the running move meets a condition, or is done. It returns the volume.
func (m moving) until(reached func(*metav1.VolumeMove) bool) *metav1.Volume {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), moveMax)
	defer cancel()
	for last := (*metav1.VolumeMove)(nil); ; time.Sleep(10 * time.Millisecond) {
		v, err := m.meta.Admin().ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: m.volume})
		if err != nil {
			m.t.Fatalf("%v; the move was %v", err, last)
		}
		last = v.GetMove()
		if last.GetState() == metav1.MoveState_MOVE_STATE_DONE {
			return v
		}
		if last.GetState() != metav1.MoveState_MOVE_STATE_RUNNING {
			m.t.Fatalf("the move is %v", last)
		}
		if reached(last) {
			return v
		}
	}
}

// finish waits until the move is done, and returns the volume.
func (m moving) finish() *metav1.Volume {
	m.t.Helper()
	return m.until(func(*metav1.VolumeMove) bool { return false })
}

// startLocks has three hosts use a unit through one portal as VMFS does, but much faster. Each renews its heartbeat with
// COMPARE AND WRITE, and competes for a counter. stop checks that each of these commands took effect once, and that no host
// has logged in again.
func startLocks(t *testing.T, u unit, portal string) (stop func()) {
	t.Helper()
	cfg := load.HypervisorsConfig{Target: u.target, Portals: []string{portal}, Datastores: 1, Every: 30 * time.Millisecond}
	for i := range 3 {
		cfg.Hosts = append(cfg.Hosts, fmt.Sprint("iqn.2026-11.dev.ashlar.test:locks-", i))
	}
	hosts := load.NewHypervisors(cfg)
	t.Cleanup(hosts.Close)
	eventually(t, "the logins", func() bool { return hosts.Logins() == int64(len(cfg.Hosts)) })
	must(t, hosts.Start(t.Context()))
	round := func() {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), verifyMax)
		defer cancel()
		must(t, hosts.AwaitRound(ctx))
	}
	round()
	return func() {
		t.Helper()
		round()
		must(t, hosts.Stop(t.Context()))
		t.Logf("at most %v between two heartbeats", hosts.Pause().Round(time.Millisecond))
		if n := hosts.Logins(); n != int64(len(cfg.Hosts)) {
			t.Errorf("%d logins of %d hosts", n, len(cfg.Hosts))
		}
	}
}

// undisturbed is check for a phase in which no command may be retried either, and no session lost. It returns the longest
// latency.
func (r *loaded) undisturbed(phase string, limit time.Duration) time.Duration {
	r.t.Helper()
	r.flow(50)
	report := r.check(phase, limit)
	if report.Unknown+report.Busy+r.client.Reconnects() > 0 {
		r.t.Errorf("%s: the host has noticed it", phase)
	}
	return report.Latency.Max()
}

// awaitMoreIO waits until the gateway has served each host again.
func (h *attachedHosts) awaitMoreIO() {
	h.t.Helper()
	for name, id := range h.volumes {
		served := func() float64 { return h.g.metric("volume_operations_total", fmt.Sprintf(`volume="%d"`, id)) }
		before := served()
		eventually(h.t, "more I/O of "+name, func() bool { return h.t.Failed() || served() >= before+50 })
	}
}

// TestVolumeMoveHosts moves volumes again and again, while Linux, QEMU and the tests' own initiator each write and verify over a
// single path with their default timeouts. None sees an error, and none logs in again. The last one measures the pause,
// because the VM is emulated. With -short, there are fewer moves, and TestVM covers Linux.
func TestVolumeMoveHosts(t *testing.T) {
	in := newInstallation(t, "")
	cl := startCluster(t, cluster.Options{})
	h := &attachedHosts{t: t, cl: cl, g: in.firstGateway(cl), volumes: map[string]int{}}
	if !testing.Short() {
		h.linux(h.unit("linux"))
	}
	h.qemu(h.unit("qemu"))
	own := startLoadOn(t, client(h.unit("own"), "own"), mixed)
	h.awaitIO()
	sockets, sessions := connections(t, cl.Portals[0]), h.sessions()
	failed := h.g.metric("failed_commands_total", "") // the unit attentions of the logins
	own.check("before the moves", 0)

	var pauses []time.Duration
	for round := range number(t, "E2E_ROUNDS", sized(2, 10)) {
		for name := range h.volumes {
			must(t, moveVolume(t.Context(), cl, name))
			if round == 0 { // later moves have a snapshot to copy
				admin(t, cl, "volume", "snapshot", "create", name, "--name", "first")
			}
		}
		h.awaitMoreIO()
		pauses = append(pauses, own.undisturbed(fmt.Sprint("round ", round+1), switchPause))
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
	if n := h.g.metric("failed_commands_total", ""); n > failed {
		t.Errorf("%v failed commands, and %v before the first move", n, failed)
	}
	for _, stop := range h.stops {
		stop()
	}
	own.stop()
	own.verify("after the moves")
}

// TestVolumeMoveLocks: each COMPARE AND WRITE takes effect once, although the switch of a move interrupts some.
func TestVolumeMoveLocks(t *testing.T) {
	skipForeign(t)
	u := newUnit(t, "64MiB")
	stop := startLocks(t, u, u.portal)
	for range number(t, "E2E_ROUNDS", sized(3, 30)) {
		must(t, moveVolume(t.Context(), u.cl, u.volume))
	}
	stop()
}

// TestVolumeMoveOutrun: a host that writes faster than the move copies is slowed, so that the move ends. Its limit is then gone.
func TestVolumeMoveOutrun(t *testing.T) {
	cl := startCluster(t, cluster.Options{})
	admin(t, cl, "pool", "set", "default", "--backup-share", "10")
	for mib := 64; !outrun(t, cl, mib); mib *= 2 {
		if mib >= 1024 {
			t.Fatal("the host was never slowed")
		}
	}
}

// outrun moves a new volume that a host keeps overwriting. It reports whether the host was slowed. A fast machine needs a
// larger volume for that, because it copies a small one in a short round.
func outrun(t *testing.T, cl *cluster.Cluster, mib int) (slowed bool) {
	u := namedUnit(t, cl, fmt.Sprint("busy-", mib))
	if mib > 64 {
		admin(t, cl, "volume", "resize", u.volume, "--size", fmt.Sprint(mib, "MiB"))
	}
	r := startLoadOn(t, client(u, "busy"), load.Config{Blocks: uint64(mib) << 20 / load.BlockLen, Depth: 16, MaxBlocks: 64})
	r.flow(int64(8 * mib)) // about the size of the volume
	r.check("before the move", 0)
	m := newMoving(t, u)
	m.start()
	slowed = m.until((*metav1.VolumeMove).GetSlowed).GetMove().GetSlowed()
	v := m.finish()
	t.Logf("slowed: %t; %v", slowed, v.GetMove())
	if limit := m.exported(v.GetId()).GetLimit(); limit != nil || v.GetLimit() != nil || v.GetMove().GetSlowed() {
		t.Errorf("after the move, the gateways get the limit %v of %v", limit, v)
	}
	r.undisturbed("the move", 0)
	r.stop()
	r.verify("after the move")
	return slowed
}

// exported returns what the gateways are told of a volume, once that includes the end of its first move.
func (m moving) exported(id uint64) (v *metav1.Volume) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), toolMax)
	defer cancel()
	found := errors.New("found")
	err := m.meta.WatchExports(ctx, 1, func(e *metav1.Exports) error {
		for _, v = range e.GetVolumes() {
			if v.GetId() == id && v.GetCopyId() != 0 {
				return found
			}
		}
		return nil
	})
	if !errors.Is(err, found) {
		m.t.Fatalf("the exports lack the new copy: %v", err)
	}
	return v
}

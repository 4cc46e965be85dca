//go:build e2e

package faults

import (
	"bytes"
	"context"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

// lockBlocks is the number of blocks at the start of a volume that e2e.StartLocks uses.
const lockBlocks = 256

// besideLocks is e2e.MixedLoad for the rest of an e2e.NamedUnit.
func besideLocks() load.Config {
	cfg := e2e.MixedLoad
	cfg.Base, cfg.Blocks = lockBlocks, e2e.MixedLoad.Blocks-lockBlocks
	return cfg
}

// TestFaultVolumeMove moves a volume while gateway-1 is stopped, while the active metaserver is killed, and while gateway-2
// hands over. Hosts write, verify and take locks through gateway-2, and see neither an error nor the end of a session.
func TestFaultVolumeMove(t *testing.T) {
	in := e2e.NewInstallation(t, "")
	cl := e2e.StartCluster(t, cluster.Options{Metaservers: 2, Gateways: 2, Env: in.Env()})
	e2e.AwaitHealthy(t, cl, time.Minute)
	first := e2e.NamedUnit(t, cl, "moving")
	second := first
	second.Portal = cl.Portals[1]
	m := e2e.FollowMoves(t, second)
	stopLocks := e2e.StartLocks(t, second, second.Portal)
	r := e2e.StartLoadOn(t, e2e.Client(second, "load"), besideLocks())
	r.Flow(500)
	r.Check("before the moves", 0)
	g, err := cl.Gateway(t.Context(), "gateway-2")
	e2e.Must(t, err)

	for round := range e2e.Number(t, "E2E_ROUNDS", 5) {
		movePastStoppedGateway(t, m, first, second, byte(2*round+1))
		r.Undisturbed("a stopped gateway", e2e.SwitchPause)

		movePastKilledMetaserver(t, m, cl)
		r.Undisturbed("a killed metaserver", takeOver) // hosts wait for the next one if it dies during the switch
		e2e.AwaitHealthy(t, cl, time.Minute)

		stop := e2e.Upgradable{Installation: in, Gateway: g}.Repeat(t)
		m.Start()
		m.Finish()
		t.Logf("%d handovers during the move", stop())
		r.Undisturbed("handovers", e2e.SwitchPause+e2e.PauseLimit)
	}
	stopLocks()
	r.Stop()
	r.Verify("after the moves")
}

// movePastStoppedGateway starts a move while the gateway of stale is stopped. The move must wait for it. A read and a write wait
// in its socket when it continues. Both must be in the new copy. The blocks get the values n and n+1.
func movePastStoppedGateway(t *testing.T, m e2e.Moves, stale, other e2e.Unit, n byte) {
	ctx, cancel := context.WithTimeout(t.Context(), e2e.MoveMax)
	defer cancel()
	const read, written = (lockBlocks - 2) * load.BlockLen / 512, (lockBlocks - 1) * load.BlockLen / 512
	old, fresh := bytes.Repeat([]byte{n}, load.BlockLen), bytes.Repeat([]byte{n + 1}, load.BlockLen)
	a, b := stale.Login(t, "stale"), other.Login(t, "other")
	defer a.Close()
	defer b.Close()
	e2e.Must(t, e2e.Retry(func() error { return a.Write(ctx, read, 512, old) }))
	e2e.Must(t, a.Write(ctx, written, 512, old))

	hang(t, stale.Cluster)
	m.Start()
	waiting := m.Until(func(move *metav1.VolumeMove) bool { return strings.Contains(move.GetError(), "gateway gateway-1") }).GetMove()
	if waiting.GetState() != metav1.MoveState_MOVE_STATE_RUNNING {
		t.Fatalf("the move has not waited for the stopped gateway: %v", waiting)
	}
	e2e.Must(t, e2e.Retry(func() error { return b.Write(ctx, read, 512, fresh) }))
	got := make([]byte, load.BlockLen)
	done := make(chan error, 2)
	go func() { done <- e2e.Retry(func() error { return a.Read(ctx, read, 512, got) }) }()
	go func() { done <- e2e.Retry(func() error { return a.Write(ctx, written, 512, fresh) }) }()
	time.Sleep(100 * time.Millisecond) // the gateway stays stopped until they are sent
	e2e.Must(t, stale.Cluster.Signal("gateway-1", syscall.SIGCONT))
	e2e.Must(t, <-done)
	e2e.Must(t, <-done)
	if !bytes.Equal(got, fresh) {
		t.Errorf("the stopped gateway has read %d, want %d", got[0], fresh[0])
	}
	m.Finish()
	e2e.Must(t, b.Read(ctx, written, 512, got))
	if !bytes.Equal(got, fresh) {
		t.Errorf("the stopped gateway has written %d, and the other reads %d", fresh[0], got[0])
	}
}

// movePastKilledMetaserver kills the active metaserver once a move has made progress. The other one must finish the move.
func movePastKilledMetaserver(t *testing.T, m e2e.Moves, cl *cluster.Cluster) {
	e2e.Eventually(t, "a move that outlasts the kill", func() bool {
		victim := metaserver(active(t, cl, takeOver))
		m.Start()
		before := m.Until(func(move *metav1.VolumeMove) bool { return move.GetDone() > 0 }).GetMove()
		e2e.Must(t, cl.Kill(victim))
		killed := time.Now()
		e2e.Must(t, cl.StartRole(t.Context(), victim))
		after := m.Finish().GetMove()
		if after.GetId() != before.GetId() {
			t.Fatalf("the move was %v, and is %v", before, after)
		}
		return after.GetEndedUnixMs() > killed.UnixMilli()
	})
}

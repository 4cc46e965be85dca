//go:build e2e

package e2e

import (
	"bytes"
	"context"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
	"github.com/ashlar-storage/ashlar/scripts/e2e/load"
)

// TestFaultVolumeMove moves a volume while gateway-1 is stopped, while the active metaserver is killed, and while gateway-2
// hands over. Hosts write, verify and take locks through gateway-2, and see neither an error nor the end of a session.
func TestFaultVolumeMove(t *testing.T) {
	in := newInstallation(t, "")
	cl := startCluster(t, cluster.Options{Metaservers: 2, Gateways: 2, Env: in.env()})
	awaitHealthy(t, cl, time.Minute)
	first := namedUnit(t, cl, "moving")
	second := first
	second.portal = cl.Portals[1]
	m := newMoving(t, second)
	stopLocks := startLocks(t, second, second.portal)
	r := startLoadOn(t, client(second, "load"), besideLocks())
	r.flow(500)
	r.check("before the moves", 0)
	g, err := cl.Gateway(t.Context(), "gateway-2")
	must(t, err)

	for round := range number(t, "E2E_ROUNDS", sized(1, 5)) {
		m.pastStoppedGateway(first, second, byte(2*round+1))
		r.undisturbed("a stopped gateway", switchPause)

		m.pastKilledMetaserver(cl)
		r.undisturbed("a killed metaserver", takeOver) // hosts wait for the next one if it dies during the switch
		awaitHealthy(t, cl, time.Minute)

		stop := upgradable{in, g}.repeat(t)
		m.start()
		m.finish()
		t.Logf("%d handovers during the move", stop())
		r.undisturbed("handovers", switchPause+pauseLimit)
	}
	stopLocks()
	r.stop()
	r.verify("after the moves")
}

// pastStoppedGateway starts a move while the gateway of stale is stopped. The move must wait for it. A read and a write wait
// in its socket when it continues. Both must be in the new copy. The blocks get the values n and n+1.
func (m moving) pastStoppedGateway(stale, other unit, n byte) {
	t := m.t
	ctx, cancel := context.WithTimeout(t.Context(), moveMax)
	defer cancel()
	const read, written = (lockBlocks - 2) * load.BlockLen / 512, (lockBlocks - 1) * load.BlockLen / 512
	old, fresh := bytes.Repeat([]byte{n}, load.BlockLen), bytes.Repeat([]byte{n + 1}, load.BlockLen)
	a, b := stale.session(t, "stale"), other.session(t, "other")
	defer a.Close()
	defer b.Close()
	must(t, again(func() error { return a.Write(ctx, read, 512, old) }))
	must(t, a.Write(ctx, written, 512, old))

	hang(t, stale.cl)
	m.start()
	waiting := m.until(func(move *metav1.VolumeMove) bool { return strings.Contains(move.GetError(), "gateway gateway-1") }).GetMove()
	if waiting.GetState() != metav1.MoveState_MOVE_STATE_RUNNING {
		t.Fatalf("the move has not waited for the stopped gateway: %v", waiting)
	}
	must(t, again(func() error { return b.Write(ctx, read, 512, fresh) }))
	got := make([]byte, load.BlockLen)
	done := make(chan error, 2)
	go func() { done <- again(func() error { return a.Read(ctx, read, 512, got) }) }()
	go func() { done <- again(func() error { return a.Write(ctx, written, 512, fresh) }) }()
	time.Sleep(100 * time.Millisecond) // the gateway stays stopped until they are sent
	must(t, stale.cl.Signal("gateway-1", syscall.SIGCONT))
	must(t, <-done)
	must(t, <-done)
	if !bytes.Equal(got, fresh) {
		t.Errorf("the stopped gateway has read %d, want %d", got[0], fresh[0])
	}
	m.finish()
	must(t, b.Read(ctx, written, 512, got))
	if !bytes.Equal(got, fresh) {
		t.Errorf("the stopped gateway has written %d, and the other reads %d", fresh[0], got[0])
	}
}

// pastKilledMetaserver kills the active metaserver once a move has made progress. The other one must finish the move.
func (m moving) pastKilledMetaserver(cl *cluster.Cluster) {
	t := m.t
	eventually(t, "a move that outlasts the kill", func() bool {
		victim := metaserver(active(t, cl, takeOver))
		m.start()
		before := m.until(func(move *metav1.VolumeMove) bool { return move.GetDone() > 0 }).GetMove()
		must(t, cl.Kill(victim))
		killed := time.Now()
		must(t, cl.StartRole(t.Context(), victim))
		after := m.finish().GetMove()
		if after.GetId() != before.GetId() {
			t.Fatalf("the move was %v, and is %v", before, after)
		}
		return after.GetEndedUnixMs() > killed.UnixMilli()
	})
}

package metaserver_test

import (
	"slices"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver"
)

// left returns how many copysets have a peer on a chunkserver.
func left(t *testing.T, admin metav1.AdminClient, id uint64) int {
	t.Helper()
	n := 0
	for _, c := range must(admin.ListCopysets(t.Context(), &metav1.ListCopysetsRequest{}))(t).GetCopysets() {
		if slices.ContainsFunc(c.GetPeers(), func(p *metav1.Peer) bool { return p.GetChunkserver() == id }) {
			n++
		}
	}
	return n
}

// TestReplacementThatHangs loses a chunkserver as replicas are about to move there. The status says so, and the replacements
// go elsewhere at once: one when it is asked for again, the others when the lost chunkserver is drained.
func TestReplacementThatHangs(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := threeZones(t, func(m *metaserver.Config) { m.Balance = false })
		admin := c.Admin
		ctx := t.Context()
		another := func() uint64 {
			id := c.addDisk(1)
			eventually(t, "it is up", func() bool {
				r := must(admin.ShowChunkserver(ctx, &metav1.ShowChunkserverRequest{Id: id}))(t)
				return r.GetChunkserver().GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_UP
			})
			return id
		}
		four := another()
		c.Chunkservers[3].Kill() // it counts as up for a while
		must(admin.DrainChunkserver(ctx, &metav1.DrainChunkserverRequest{Id: 1}))(t)
		eventually(t, "the status names it", func() bool {
			return tells(t, admin, "), which is down, is due to get replicas") && tells(t, admin, "Bring disk 4 back")
		})
		five := another()
		var moving []*metav1.Copyset
		for _, c := range must(admin.ListCopysets(ctx, &metav1.ListCopysetsRequest{}))(t).GetCopysets() {
			if c.GetOperation().GetNewChunkserver() == four {
				moving = append(moving, c)
			}
		}
		if len(moving) < 2 {
			t.Fatalf("%d copysets move to the lost chunkserver, want some", len(moving))
		}
		ask := &metav1.ReplacePeerRequest{Copyset: moving[0].GetId(), Peer: moving[0].GetOperation().GetOldPeer()}
		op := must(admin.ReplacePeer(ctx, ask))(t).GetOperation()
		if op.GetNewChunkserver() != five || op.GetOldPeer() != ask.GetPeer() {
			t.Errorf("asked again: %v", op)
		}
		if again := must(admin.ReplacePeer(ctx, ask))(t).GetOperation(); again != nil && again.GetNewPeer() != op.GetNewPeer() {
			t.Errorf("asked once more: %v, before %v", again, op)
		}
		eventually(t, "the peer is replaced", func() bool {
			return hasPeer(must(admin.ShowCopyset(ctx, &metav1.ShowCopysetRequest{Id: ask.GetCopyset()}))(t), op.GetNewPeer())
		})
		if left(t, admin, 1) == 0 {
			t.Fatal("nothing hangs any more: the test does not show what the drain does")
		}
		must(admin.DrainChunkserver(ctx, &metav1.DrainChunkserverRequest{Id: four}))(t)
		eventually(t, "both drains end", func() bool { return left(t, admin, 1)+left(t, admin, four) == 0 })
	})
}

// TestChunkserverWithoutItsDirectory starts a chunkserver with an empty directory in the place of another one. What that had is
// replaced at once, long before recover-after, and then nothing is wrong.
func TestChunkserverWithoutItsDirectory(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := threeZones(t)
		admin := c.Admin
		c.CreateVolume("v", 1<<30)
		verify := c.write("v", 64<<10)
		c.Chunkservers[1].LoseDisk()
		c.Chunkservers[1].Start()
		const next = 4
		eventually(t, "the new one has what the old one had", func() bool { return left(t, admin, 2) == 0 && left(t, admin, next) >= 4 })
		eventually(t, "nothing is wrong", func() bool {
			return must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t).GetHealthy()
		})
		verify()
	})
}

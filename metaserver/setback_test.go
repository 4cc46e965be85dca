package metaserver_test

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// recordsOf returns the records of a cluster without the election.
func recordsOf(t *testing.T) map[string]string {
	t.Helper()
	out := map[string]string{}
	for _, kv := range must(etcdClient(t).Get(t.Context(), prefix, clientv3.WithPrefix()))(t).Kvs {
		if !strings.Contains(string(kv.Key), "/election/") {
			out[string(kv.Key)] = string(kv.Value)
		}
	}
	return out
}

// setBack makes the records of a cluster those of an earlier time, as a restore of etcd with --bump-revision does. No metaserver runs.
func setBack(t *testing.T, to map[string]string) {
	t.Helper()
	c := etcdClient(t)
	for key := range recordsOf(t) {
		if _, stays := to[key]; !stays {
			must(c.Delete(t.Context(), key))(t)
		}
	}
	for key, value := range to {
		must(c.Put(t.Context(), key, value))(t)
	}
}

// TestTwoEtcds: a metaserver that finds its records old again and again stands back, because others of the cluster use another etcd. What a
// chunkserver of another cluster has seen ends no term.
func TestTwoEtcds(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		cfg := testConfig()
		d := start(t, cfg, metaserver.Options{})
		node := dial(t, d.address).Node()
		ctx := t.Context()
		uuid := append(make([]byte, 15), 1)
		reg := must(node.RegisterChunkserver(ctx, &metav1.RegisterChunkserverRequest{Uuid: uuid, Address: "a:1", Level: known}))(t)
		beat := &metav1.ChunkserverHeartbeatRequest{Level: known, Id: reg.GetId(), ClusterId: reg.GetClusterId()}
		mark := must(node.ChunkserverHeartbeat(ctx, beat))(t).GetHistory()
		term := func(n uint64) []byte { return binary.LittleEndian.AppendUint64(slices.Clone(mark[:16]), n) }
		foreign := append(append([]byte("another cluster "), mark[16:32]...), term(1 << 40)[16:]...)
		must(node.ChunkserverHeartbeat(ctx, &metav1.ChunkserverHeartbeatRequest{Level: known, Id: reg.GetId(), ClusterId: reg.GetClusterId(), History: foreign}))(t)
		_, err := node.ChunkserverHeartbeat(ctx, &metav1.ChunkserverHeartbeatRequest{Id: reg.GetId(), ClusterId: []byte("another cluster "), ElectionRevision: 1 << 34})
		wantCode(t, err, codes.FailedPrecondition, "belongs to cluster")
		if !d.Active() {
			t.Error("the term has ended")
		}
		for range 20 {
			var text string
			eventually(t, "the metaserver answers, or stands back", func() bool {
				attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
				defer cancel()
				r, err := node.ChunkserverHeartbeat(attempt, beat)
				if err == nil { // then the metaserver of the other etcd is active
					last := binary.LittleEndian.Uint64(r.GetHistory()[16:])
					beat.History = append(term(last+1), make([]byte, 16)...)
					return true
				}
				_, text = statusOf(t, d.address)
				return strings.Contains(text, "two etcds seem to be in use")
			})
			if text != "" {
				return
			}
		}
		t.Error("the metaserver was active 20 times")
	})
}

// TestGatewayRevealsSetBack: if no chunkserver has reported yet, a gateway that a copyset has refused shows that the
// metadata is old.
func TestGatewayRevealsSetBack(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newBoundVolume(oneDisk(t))
		old := b.bind("a", false).GetBinding()
		before := recordsOf(t)
		b.unbind("a")
		refused := &metav1.Refused{Volume: b.id, AccessGeneration: b.show().GetAccessGeneration()}
		b.gateway.Stop()
		b.Chunkservers[0].Stop()
		b.meta.Stop()
		setBack(t, before)
		b.start()
		if got := b.show().GetAccessGeneration(); got >= refused.GetAccessGeneration() {
			t.Fatalf("the old metadata has access generation %d", got)
		}
		beat := &metav1.GatewayHeartbeatRequest{Level: known, Id: b.gateway.id, Refused: []*metav1.Refused{refused}}
		eventually(t, "the volume's hosts wait", func() bool {
			_, err := b.Client.Node().GatewayHeartbeat(t.Context(), beat)
			return err == nil && b.show().GetState() == metav1.VolumeState_VOLUME_STATE_RECONCILING
		})
		b.Chunkservers[0].Start()
		eventually(t, "the reconciliation", func() bool { return !b.show().GetReconciling() })
		b.refused(old, "has ended")
	})
}

// setBackUnnoticed sets the metadata of twoDisks back to before a change that only the first disk has seen. That disk
// stays down for a while. It returns when the disk is back, and the metaserver has noticed.
func (c *cluster) setBackUnnoticed(old map[string]string, change func()) {
	c.t.Helper()
	witness, other := c.Chunkservers[0], c.Chunkservers[1]
	other.Stop()
	change()
	time.Sleep(12 * time.Second) // a chunkserver stores its mark every 10 s
	witness.Stop()

	c.meta.Stop()
	setBack(c.t, old)
	other.Start()
	c.start()
	time.Sleep(30 * time.Second)

	witness.Start()
	eventually(c.t, "the recovery", func() bool { return strings.Contains(c.meta.Log(), "raising ids and fencing numbers") })
}

// TestTrashWaitsForItsCopysets: a volume expires in the trash of older metadata, but it was undeleted since.
func TestTrashWaitsForItsCopysets(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := twoDisks(t)
		c.meta.Config.TrashKeep = 15 * time.Second
		c.restart()
		c.CreateVolume("v", 1<<30)
		verify := c.write("v", 1<<20)
		must(c.Admin.DeleteVolume(t.Context(), &metav1.DeleteVolumeRequest{Name: "v"}))(t)
		undelete := func() { must(c.Admin.UndeleteVolume(t.Context(), &metav1.UndeleteVolumeRequest{Volume: "v"}))(t) }

		c.Gateways[0].Stop()
		c.setBackUnnoticed(recordsOf(t), undelete)
		c.Gateways[0].Start()

		eventually(t, "the volume has left the trash", func() bool { return len(deletedVolumes(t, c.Admin)) == 0 })
		verify()
	})
}

// TestInterruptedSnapshotWaitsForItsCopysets: older metadata has a write barrier in progress, which has succeeded since.
func TestInterruptedSnapshotWaitsForItsCopysets(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := twoDisks(t)
		c.CreateVolume("v", 1<<30)
		must(c.Admin.CreateSnapshot(t.Context(), &metav1.CreateSnapshotRequest{Volumes: []string{"v"}, Name: "s"}))(t)
		old := recordsOf(t)
		for key, value := range old {
			if strings.HasPrefix(key, prefix+"snapshot/") {
				var r snapshots.Record
				must(r, metastore.Decode([]byte(value), &r))(t)
				r.State = snapshots.Cutting
				old[key] = string(must(metastore.Encode(r))(t))
			}
		}

		c.setBackUnnoticed(old, func() {
			must(c.Admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: "iqn.2026-11.com.example:t"}))(t)
		})

		eventually(t, "the snapshot is ready", func() bool {
			all := must(c.Admin.ListSnapshots(t.Context(), &metav1.ListSnapshotsRequest{}))(t).GetSnapshots()
			return len(all) == 1 && all[0].GetState() == metav1.SnapshotState_SNAPSHOT_STATE_READY
		})
	})
}

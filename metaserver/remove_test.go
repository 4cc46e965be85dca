package metaserver_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// TestRemoveChunkserver: a chunkserver is removed when it is down and empty, and not before. Then nothing tells of it, and its
// directory does not come back.
func TestRemoveChunkserver(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := threeZones(t)
		admin := c.Admin
		ctx := t.Context()
		uuid := chunkserverUUID(t, 2)
		remove := func(id uint64) error {
			_, err := admin.RemoveChunkserver(ctx, &metav1.RemoveChunkserverRequest{Id: id})
			return err
		}
		wantCode(t, remove(9), codes.NotFound, "there is no chunkserver 9")
		wantCode(t, remove(2), codes.FailedPrecondition, "is up")
		c.Chunkservers[1].Kill()
		eventually(t, "it is down", func() bool {
			r := must(admin.ShowChunkserver(ctx, &metav1.ShowChunkserverRequest{Id: 2}))(t)
			return r.GetChunkserver().GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN
		})
		wantCode(t, remove(2), codes.FailedPrecondition, "drain it first: ashlar disk remove 2")
		must(admin.DrainChunkserver(ctx, &metav1.DrainChunkserverRequest{Id: 2}))(t)
		wantCode(t, remove(2), codes.FailedPrecondition, "wait until it is drained")
		four := c.addDisk(2)
		eventually(t, "it is empty, and nothing is wrong", func() bool {
			st := must(admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{}))(t)
			return left(t, admin, 2) == 0 && st.GetHealthy() && strings.Contains(strings.Join(st.GetNotes(), " "), "(ashlar disk remove 2)")
		})
		if err := remove(2); err != nil {
			t.Fatal(err)
		}

		st := must(admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{}))(t)
		if len(st.GetChunkservers()) != 3 || !hasThreeDisks(st) {
			t.Errorf("%d chunkservers with %d bytes in the status", len(st.GetChunkservers()), st.GetCapacity())
		}
		c.Chunkservers[3].Stop()
		beat := must(c.Client.Node().ChunkserverHeartbeat(ctx, &metav1.ChunkserverHeartbeatRequest{Level: known, Id: four, Capacity: 1 << 40}))(t)
		if n := len(beat.GetAddresses()); n != 3 {
			t.Errorf("chunkservers are told of %d addresses", n)
		}
		back := &metav1.RegisterChunkserverRequest{Level: known, Id: 2, Uuid: uuid, Address: "10.0.0.2:7500", Zone: "zone-2"}
		_, err := c.Client.Node().ChunkserverHeartbeat(ctx, &metav1.ChunkserverHeartbeatRequest{Level: known, Id: 2})
		wantCode(t, err, codes.NotFound, "register first")
		_, err = c.Client.Node().RegisterChunkserver(ctx, back)
		wantCode(t, err, codes.PermissionDenied, "start it with an empty directory")
		if five := c.addDisk(2); five != 5 {
			t.Errorf("the next one is chunkserver %d", five)
		}

		c.restart()
		_, err = c.Client.Node().RegisterChunkserver(ctx, back)
		wantCode(t, err, codes.PermissionDenied, "start it with an empty directory")
	})
}

// chunkserverUUID returns the stored UUID of a chunkserver.
func chunkserverUUID(t *testing.T, id uint64) []byte {
	t.Helper()
	var record topology.ChunkserverRecord
	must(0, json.Unmarshal([]byte(tableOf(t, "chunkserver")[fmt.Sprintf("%016x", id)]), &record))(t)
	return record.UUID[:]
}

// hasThreeDisks reports whether the capacity of the cluster is that of three disks, less their reserves and raft logs.
func hasThreeDisks(st *metav1.ClusterStatusReply) bool {
	return st.GetCapacity() > 2*diskSize && st.GetCapacity() <= 3*diskSize
}

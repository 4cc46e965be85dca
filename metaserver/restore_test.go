package metaserver_test

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
)

// save returns a backup, and its description.
func save(t *testing.T, admin metav1.AdminClient) ([]byte, *metav1.BackupFile) {
	t.Helper()
	var b bytes.Buffer
	stream := must(admin.Backup(t.Context(), &metav1.BackupRequest{}))(t)
	for {
		m := must(stream.Recv())(t)
		if m.GetFile() != nil {
			return b.Bytes(), m.GetFile()
		}
		b.Write(m.GetData())
	}
}

// restore hands a file to one metaserver, and returns its last answer.
func restore(ctx context.Context, admin metav1.AdminClient, file []byte, older bool) (last *metav1.RestoreReply, err error) {
	stream, err := admin.Restore(ctx)
	for err == nil && len(file) > 0 {
		n := min(len(file), 1000)
		err = stream.Send(&metav1.RestoreRequest{Data: file[:n], Older: older})
		file = file[n:]
	}
	if err == nil {
		err = stream.CloseSend()
	}
	if err != nil && !errors.Is(err, io.EOF) { // Recv tells why it ended
		return nil, err
	}
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return last, nil
		}
		if err != nil {
			return last, err
		}
		last = m
	}
}

// listed returns what an administrator is shown of volumes, targets and copysets.
func listed(t *testing.T, admin metav1.AdminClient) string {
	t.Helper()
	volumes := must(admin.ListVolumes(t.Context(), &metav1.ListVolumesRequest{}))(t)
	for _, v := range volumes.GetVolumes() {
		v.Attachments = nil
		v.AccessGeneration = 0
		v.Allocated = 0
		v.AllocatedUnknown = false
		v.Stalled = ""
		v.Degraded = false
		v.Reconciling = false
	}
	targets := must(admin.ListTargets(t.Context(), &metav1.ListTargetsRequest{}))(t)
	copysets := must(admin.ListCopysets(t.Context(), &metav1.ListCopysetsRequest{}))(t)
	out := ""
	for _, c := range copysets.GetCopysets() {
		out += fmt.Sprintln("copyset", c.GetId(), len(c.GetPeers()))
	}
	for _, m := range []proto.Message{volumes, targets} {
		out += strings.ReplaceAll(protojson.Format(m), "  ", " ") // protojson varies its spaces
	}
	return out
}

// attachRestoreHost moves the path of restoreHost to the volume.
func (c *cluster) attachRestoreHost(v *metav1.Volume) *metav1.AttachReply {
	t := c.t
	t.Helper()
	node := c.Client.Node()
	g := must(node.RegisterGateway(t.Context(), &metav1.RegisterGatewayRequest{Level: known, Name: "gw"}))(t)
	return must(node.Attach(t.Context(), &metav1.AttachRequest{Gateway: g.GetId(), Volume: v.GetId(), Initiator: restoreHost}))(t)
}

const restoreHost = "iqn.2026-11.com.example:host"

// lossy starts a cluster with a volume that restoreHost has attached.
func lossy(t *testing.T) (*cluster, *metav1.Volume) {
	t.Helper()
	c := oneDisk(t)
	admin := c.Admin
	ctx := t.Context()
	v := c.CreateVolume("v", 4<<30)
	const iqn = "iqn.2026-11.com.example:t"
	must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
	must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Lun: 3, Volume: "v"}))(t)
	must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{
		Iqn: iqn, Initiator: &metav1.Initiator{Name: restoreHost, ChapUser: "u", ChapSecret: "123456789012"},
	}))(t)
	c.attachRestoreHost(v)
	awaitRemembered(t, c.meta)
	return c, v
}

// awaitBlocked waits until the metaserver gives a reason for not being active that contains text.
func (c *cluster) awaitBlocked(text string) {
	c.t.Helper()
	c.Await("the reason "+text, time.Minute, func() error {
		if _, why := statusOf(c.t, c.meta.Address); !strings.Contains(why, text) {
			return fmt.Errorf("the response is %q", why)
		}
		return nil
	})
}

// TestRestore loses all of etcd and restores a backup: everything is listed as before, and hosts can attach.
func TestRestore(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, v := lossy(t)
		admin := c.Admin
		before := listed(t, admin)
		file, info := save(t, admin)
		if info.GetRecords() < 8 || info.GetCluster() != "main" {
			t.Errorf("%v", info)
		}
		_, err := restore(t.Context(), c.Admin, file, false)
		wantCode(t, err, codes.FailedPrecondition, "still has its metadata")

		loseEtcd(c.Etcd)
		if _, err := restore(t.Context(), admin, file[:9], false); err == nil || strings.Contains(err.Error(), "still has its metadata") {
			t.Errorf("just after the loss: %v", err)
		}
		c.awaitBlocked("ashlar recover")
		for name, bad := range map[string][]byte{"truncated": file[:len(file)/2], "not a metadata backup": []byte("something")} {
			_, err := restore(t.Context(), admin, bad, false)
			wantCode(t, err, codes.InvalidArgument, name)
		}
		last := must(restore(t.Context(), admin, file, false))(t)
		if last.GetFile().GetClusterId() != info.GetClusterId() {
			t.Errorf("%v", last)
		}
		eventually(t, "the metaserver is active", c.meta.Active)
		if after := listed(t, admin); after != before {
			t.Errorf("before:\n%s\nafter:\n%s", before, after)
		}
		if a := c.attachRestoreHost(v); a.GetEpoch() == 0 {
			t.Errorf("%v", a)
		}
	})
}

// longer adds 5,000 records to a file, so that its restore takes a while.
func longer(t *testing.T, file []byte) []byte {
	t.Helper()
	var b bytes.Buffer
	r := must(metabackup.NewReader(bytes.NewReader(file)))(t)
	w := must(metabackup.NewWriter(&b, r.Header()))(t)
	for i := range 5_000 {
		if err := w.Add(metabackup.Record{Table: "padding", Key: fmt.Sprint(i), Value: []byte("{}")}); err != nil {
			t.Fatal(err)
		}
	}
	for {
		rec, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err = errors.Join(err, w.Add(rec)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// TestRestoreCutOff ends a restore half way: nobody serves before it was begun again and came to its end.
func TestRestoreCutOff(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := lossy(t)
		admin := c.Admin
		before := listed(t, admin)
		file, _ := save(t, admin)
		long := longer(t, file)
		loseEtcd(c.Etcd)
		c.awaitBlocked("ashlar recover")
		etcd := etcdClient(t)
		c.Etcd.SetWriteDelay(100 * time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := restore(ctx, admin, long, false)
		c.Etcd.SetWriteDelay(0)
		if err == nil || len(tableOf(t, "padding")) == 0 {
			t.Fatalf("the restore was not cut off: %v", err)
		}
		if r := must(etcd.Get(t.Context(), prefix+"cluster/id"))(t); len(r.Kvs) != 0 {
			t.Fatal("the cluster has its id")
		}
		// A metaserver that knows no cluster founds none.
		c.meta.WipeDir()
		c.meta.Start()
		c.awaitBlocked("was interrupted")
		must(restore(t.Context(), admin, file, false))(t)
		eventually(t, "the metaserver is active", c.meta.Active)
		if after := listed(t, admin); after != before {
			t.Errorf("before:\n%s\nafter:\n%s", before, after)
		}
		if r := must(etcd.Get(t.Context(), prefix+"padding/", clientv3.WithPrefix(), clientv3.WithCountOnly()))(t); r.Count != 0 {
			t.Errorf("%d records of the first attempt are left", r.Count)
		}
	})
}

// TestRestoreOverNothing: metaservers that have lost their directories too found a cluster before anybody can restore one. A restore takes its
// place, and all of them belong to the restored one then.
func TestRestoreOverNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := lossy(t)
		before := listed(t, c.Admin)
		file, info := save(t, c.Admin)
		c.meta.WipeDir()
		loseEtcd(c.Etcd)
		c.start()
		awaitRemembered(t, c.meta)
		awaitRemembered(t, c.AddMetaserver(c.AddMachine()))
		old := must(hex.DecodeString(info.GetClusterId()))(t)
		_, err := c.Client.Node().ChunkserverHeartbeat(t.Context(), &metav1.ChunkserverHeartbeatRequest{Id: 1, ClusterId: old, Level: known})
		wantCode(t, err, codes.FailedPrecondition, "belongs to cluster") // not one with which a chunkserver ends
		eventually(t, "the status says what to do", func() bool {
			st, _ := statusOf(t, c.meta.Address)
			return strings.Contains(strings.Join(st.GetProblems(), "\n"), "disks of cluster "+info.GetClusterId())
		})
		must(restore(t.Context(), c.Client.Admin(), file, false))(t)
		admin := c.Dial(nil).Admin()
		if after := listed(t, admin); after != before {
			t.Errorf("before:\n%s\nafter:\n%s", before, after)
		}
		c.Active().Stop()
		if err := c.Chunkservers[0].Ready(); err != nil {
			t.Errorf("the chunkserver: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		st := must(admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{}))(t)
		if st.GetClusterId() != info.GetClusterId() {
			t.Errorf("cluster %s", st.GetClusterId())
		}
	})
}

// awaitRemembered waits until a metaserver has stored the id of its cluster.
func awaitRemembered(t *testing.T, m *testcluster.Metaserver) {
	t.Helper()
	eventually(t, m.Name+" remembers the cluster", func() bool {
		_, err := os.Stat(filepath.Join(m.Config.Dir, "cluster-main"))
		return err == nil
	})
}

package metaserver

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
	"github.com/ashlar-storage/ashlar/internal/testcluster/testetcd"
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
		v.Attachments, v.AccessGeneration, v.Allocated, v.Stalled = nil, 0, 0, ""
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

// attach registers a gateway and attaches a host to the volume through it.
func attach(t *testing.T, d *daemon, volume uint64, host string) *metav1.AttachReply {
	t.Helper()
	node := dial(t, d.address).Node()
	g := must(node.RegisterGateway(t.Context(), &metav1.RegisterGatewayRequest{Level: known, Name: "gw"}))(t)
	return must(node.Attach(t.Context(), &metav1.AttachRequest{Gateway: g.GetId(), Volume: volume, Initiator: host}))(t)
}

const restoreHost = "iqn.2026-11.com.example:host"

// lossy is a cluster whose etcd can be lost. It makes no automatic backup during a test: the metadata changes in the
// background, and the metaserver refuses to restore a file if it has a newer one.
func lossy(t *testing.T, name string) (*daemon, Config, *metav1.Volume) {
	t.Helper()
	return lossyWithCopies(t, name, time.Hour)
}

// lossyWithCopies is lossy with an automatic backup at the given delay after each change.
func lossyWithCopies(t *testing.T, name string, delay time.Duration) (*daemon, Config, *metav1.Volume) {
	t.Helper()
	cfg := testConfig(name)
	cfg.Dir, cfg.SealKeyFile = t.TempDir(), filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(cfg.SealKeyFile, []byte(strings.Repeat("a1", 32)), 0o600); err != nil {
		t.Fatal(err)
	}
	w := newWorld(t, nil)
	d := start(t, cfg, Options{Raiser: w, CopyAfter: delay})
	w.client = dial(t, d.address)
	for i := range byte(3) {
		w.add(i+1, string('a'+rune(i)))
	}
	admin, ctx := w.client.Admin(), t.Context()
	eventually(t, "copysets with leaders", func() bool { return serving(t, admin) >= 4 })
	v := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 4 << 30}))(t)
	const iqn = "iqn.2026-11.com.example:t"
	must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
	must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Lun: 3, Volume: "v"}))(t)
	must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{
		Iqn: iqn, Initiator: &metav1.Initiator{Name: restoreHost, ChapUser: "u", ChapSecret: "123456789012"},
	}))(t)
	attach(t, d, v.GetId(), restoreHost)
	for id := range w.servers {
		w.down(id)
	}
	eventually(t, "the cluster is remembered", remembers(cfg))
	return d, cfg, v
}

func remembers(cfg Config) func() bool {
	return func() bool { id, err := readCluster(cfg.clusterFile()); return err == nil && id != [16]byte{} }
}

// TestRestore loses all of etcd and restores a backup: everything is listed as before, and hosts can attach.
func TestRestore(t *testing.T) {
	virtual(t, func(t *testing.T, etcd *testetcd.Etcd) {
		d, _, v := lossy(t, "restored")
		admin := dial(t, d.address).Admin()
		before := listed(t, admin)
		file, info := save(t, admin)
		if info.GetRecords() < 8 || info.GetCluster() != "restored" {
			t.Errorf("%v", info)
		}
		_, err := restore(t.Context(), dial(t, d.address).Admin(), file, false)
		wantCode(t, err, codes.FailedPrecondition, "still has its metadata")

		loseEtcd(etcd)
		only := dial(t, d.address).Admin()
		if _, err := restore(t.Context(), only, file[:9], false); err == nil || strings.Contains(err.Error(), "still has its metadata") {
			t.Errorf("just after the loss: %v", err)
		}
		eventually(t, "the metaserver says what to do", func() bool {
			_, text := statusOf(t, d.address)
			return strings.Contains(text, "ashlar cluster restore FILE")
		})
		for name, bad := range map[string][]byte{"truncated": file[:len(file)/2], "not a cluster backup": []byte("something")} {
			_, err := restore(t.Context(), only, bad, false)
			wantCode(t, err, codes.InvalidArgument, name)
		}
		last := must(restore(t.Context(), only, file, false))(t)
		if last.GetFile().GetClusterId() != info.GetClusterId() {
			t.Errorf("%v", last)
		}
		eventually(t, "the metaserver is active", d.Active)
		if after := listed(t, admin); after != before {
			t.Errorf("before:\n%s\nafter:\n%s", before, after)
		}
		if a := attach(t, d, v.GetId(), restoreHost); a.GetEpoch() == 0 {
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
	virtual(t, func(t *testing.T, etcd *testetcd.Etcd) {
		d, cfg, _ := lossy(t, "cutoff")
		admin := dial(t, d.address).Admin()
		before := listed(t, admin)
		file, _ := save(t, admin)
		long := longer(t, file)
		loseEtcd(etcd)
		only := dial(t, d.address).Admin()
		eventually(t, "the metaserver stands back", func() bool { return d.why() != "" })
		c := etcdClient(t)
		etcd.SetWriteDelay(100 * time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := restore(ctx, only, long, false)
		etcd.SetWriteDelay(0)
		if err == nil || len(tableOf(t, "cutoff", "padding")) == 0 {
			t.Fatalf("the restore was not cut off: %v", err)
		}
		if r := must(c.Get(t.Context(), "/ashlar/cutoff/cluster/id"))(t); len(r.Kvs) != 0 {
			t.Fatal("the cluster has its id")
		}
		// A metaserver that knows no cluster founds none.
		cfg.Dir = t.TempDir()
		d.stop2(t)
		fresh := start(t, cfg, Options{Raiser: &world{}})
		eventually(t, "a metaserver that knows no cluster stands back", func() bool { return strings.Contains(fresh.why(), "was interrupted") })
		must(restore(t.Context(), dial(t, fresh.address).Admin(), file, false))(t)
		eventually(t, "the metaserver is active", fresh.Active)
		if after := listed(t, dial(t, fresh.address).Admin()); after != before {
			t.Errorf("before:\n%s\nafter:\n%s", before, after)
		}
		if r := must(c.Get(t.Context(), "/ashlar/cutoff/padding/", clientv3.WithPrefix(), clientv3.WithCountOnly()))(t); r.Count != 0 {
			t.Errorf("%d records of the first attempt are left", r.Count)
		}
	})
}

// TestRestoreOverNothing: metaservers that have lost their directories too found a cluster before anybody can restore one. A restore takes its
// place, and all of them belong to the restored one then.
func TestRestoreOverNothing(t *testing.T) {
	virtual(t, func(t *testing.T, etcd *testetcd.Etcd) {
		d, cfg, _ := lossy(t, "nothing")
		before := listed(t, dial(t, d.address).Admin())
		file, info := save(t, dial(t, d.address).Admin())
		d.stop2(t)
		loseEtcd(etcd)
		var all []*daemon
		for range 2 {
			cfg.Dir = t.TempDir()
			all = append(all, start(t, cfg, Options{Raiser: &world{}}))
			eventually(t, "the new cluster is remembered", remembers(cfg))
		}
		old := must(hex.DecodeString(info.GetClusterId()))(t)
		_, err := dial(t, all[0].address).Node().ChunkserverHeartbeat(t.Context(), &metav1.ChunkserverHeartbeatRequest{Id: 1, ClusterId: old, Level: known})
		wantCode(t, err, codes.FailedPrecondition, "belongs to cluster") // not one with which a chunkserver ends
		eventually(t, "the status says what to do", func() bool {
			st, _ := statusOf(t, all[0].address)
			return strings.Contains(strings.Join(st.GetProblems(), "\n"), "chunkservers of cluster "+info.GetClusterId())
		})
		must(restore(t.Context(), dial(t, all[0].address).Admin(), file, false))(t)
		admin := dial(t, all[0].address, all[1].address).Admin()
		if after := listed(t, admin); after != before {
			t.Errorf("before:\n%s\nafter:\n%s", before, after)
		}
		if all[0].Active() {
			all[0].stop2(t)
		} else {
			all[1].stop2(t)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		st := must(admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{}))(t)
		if st.GetClusterId() != info.GetClusterId() {
			t.Errorf("cluster %s", st.GetClusterId())
		}
	})
}

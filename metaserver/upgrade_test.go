package metaserver_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
)

// atOldestLevel stores the records of an empty cluster at level.Oldest.
func atOldestLevel(t *testing.T) {
	t.Helper()
	c := etcdClient(t)
	for key, value := range map[string]string{"format": fmt.Sprint(known - 1), "txn": "0"} {
		must(c.Put(t.Context(), prefix+key, value))(t)
	}
}

// formatOf returns the level on record.
func formatOf(t *testing.T) string {
	t.Helper()
	r := must(etcdClient(t).Get(t.Context(), prefix+"format"))(t)
	if len(r.Kvs) == 0 {
		return ""
	}
	return string(r.Kvs[0].Value)
}

// tableOf returns the keys of a table with their records.
func tableOf(t *testing.T, table string) map[string]string {
	t.Helper()
	keys := prefix + table + "/"
	r := must(etcdClient(t).Get(t.Context(), keys, clientv3.WithPrefix()))(t)
	out := map[string]string{}
	for _, kv := range r.Kvs {
		out[strings.TrimPrefix(string(kv.Key), keys)] = string(kv.Value[1:])
	}
	return out
}

// TestUpgrade: a cluster at level 8 stays there until it is told otherwise, which is refused while an older daemon is about. After that
// older ones are refused.
func TestUpgrade(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		c := oneDisk(t, beforeUpgrade(t))
		c.AddMetaserver(c.AddMachine())
		admin, node := c.Admin, c.Client.Node()
		upgrade := c.addOlder()
		gateway := must(node.RegisterGateway(ctx, &metav1.RegisterGatewayRequest{Level: known - 1, Name: "g", Portals: []string{"10.0.0.1:3260"}}))(t).GetId()
		status := func() *metav1.UpgradeStatusReply {
			return must(admin.UpgradeStatus(ctx, &metav1.UpgradeStatusRequest{}))(t)
		}
		has := func(list []string, text string) bool { return strings.Contains(strings.Join(list, "\n"), text) }

		eventually(t, "the metaserver tells of older daemons", func() bool {
			return has(status().GetObstacles(), "Chunkserver 2 (10.0.0.99:7500) runs an older release")
		})
		_, err := admin.FinishUpgrade(ctx, &metav1.FinishUpgradeRequest{})
		wantCode(t, err, codes.FailedPrecondition, "Gateway g (10.0.0.1:3260) runs an older release")
		wantCode(t, err, codes.FailedPrecondition, "Install the new release for chunkserver 2")
		if s := status(); s.GetLevel() != 8 || s.GetNewest() != known || len(s.GetDaemons()) != 5 {
			t.Errorf("%v", s)
		}

		upgrade()
		must(node.GatewayHeartbeat(ctx, &metav1.GatewayHeartbeatRequest{Id: gateway, Level: known}))(t)
		eventually(t, "nothing is in the way", func() bool { return len(status().GetObstacles()) == 0 })
		if s := status(); !strings.Contains(s.GetNext(), "ashlar cluster upgrade finish") || formatOf(t) != "8" {
			t.Errorf("%v, format %s", s, formatOf(t))
		}
		told := func() uint32 {
			return must(node.ChunkserverHeartbeat(ctx, &metav1.ChunkserverHeartbeatRequest{Level: known, Id: 2, Capacity: 1 << 40}))(t).GetLevel()
		}
		if l := told(); l != 8 {
			t.Errorf("before the upgrade a chunkserver is told level %d", l)
		}
		must(must(node.WatchExports(ctx, &metav1.WatchExportsRequest{Gateway: gateway, Level: 8}))(t).Recv())(t)
		for range 2 { // the second time nothing is left to do
			if s := must(admin.FinishUpgrade(ctx, &metav1.FinishUpgradeRequest{}))(t); s.GetLevel() != known || s.GetNext() != "Nothing is left to do." {
				t.Errorf("%v", s)
			}
		}
		if f := formatOf(t); f != "9" {
			t.Errorf("format %s", f)
		}
		if l := told(); l != known {
			t.Errorf("after the upgrade a chunkserver is told level %d", l)
		}

		const sentence = "The cluster is at level 9, which cannot be lowered. Install the release that the metaservers run, and restart it"
		_, err = node.RegisterChunkserver(ctx, &metav1.RegisterChunkserverRequest{Uuid: append(make([]byte, 15), 9), Address: "127.0.0.1:9", Version: "0.0.9", Level: 8})
		wantCode(t, err, codes.InvalidArgument, "the chunkserver at 127.0.0.1:9 runs a release that is too old (version 0.0.9, feature level 8). "+sentence)
		_, err = node.ChunkserverHeartbeat(ctx, &metav1.ChunkserverHeartbeatRequest{Id: 2, Level: 8})
		wantCode(t, err, codes.PermissionDenied, sentence) // its process ends
		_, err = node.RegisterGateway(ctx, &metav1.RegisterGatewayRequest{Name: "old", Level: 8})
		wantCode(t, err, codes.InvalidArgument, "gateway old runs a release that is too old")
		_, err = node.GatewayHeartbeat(ctx, &metav1.GatewayHeartbeatRequest{Id: gateway, Level: 8})
		wantCode(t, err, codes.NotFound, "gateway g runs a release that is too old")
		_, err = must(node.WatchExports(ctx, &metav1.WatchExportsRequest{Gateway: gateway, Level: 8}))(t).Recv()
		wantCode(t, err, codes.FailedPrecondition, "too old for feature level 9")
	})
}

// TestFinishListsDaemonsAsUp: the finish ends the term, and the next one answers.
func TestFinishListsDaemonsAsUp(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := threeZones(t, beforeUpgrade(t))
		c.CreateVolume("v", 1<<20)
		s := must(c.Admin.FinishUpgrade(t.Context(), &metav1.FinishUpgradeRequest{}))(t)
		if s.GetLevel() != known || len(s.GetDaemons()) < 4 {
			t.Fatalf("%v", s)
		}
		for _, d := range s.GetDaemons() {
			if !d.GetUp() {
				t.Errorf("%s %s is listed as down", d.GetKind(), d.GetName())
			}
		}
	})
}

// TestUpgradeDown: a chunkserver that is down counts while it has replicas, unless its level was heard.
func TestUpgradeDown(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		c := threeZones(t, beforeUpgrade(t))
		admin := c.Admin
		status := func() *metav1.UpgradeStatusReply {
			return must(admin.UpgradeStatus(ctx, &metav1.UpgradeStatusRequest{}))(t)
		}
		c.Chunkservers[2].Kill()
		eventually(t, "chunkserver 3 is down", func() bool {
			s := must(admin.ShowChunkserver(ctx, &metav1.ShowChunkserverRequest{Id: 3}))(t)
			return s.GetChunkserver().GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN
		})
		if s := status(); len(s.GetObstacles()) > 0 {
			t.Errorf("its level was heard: %v", s)
		}

		c.restart()
		eventually(t, "the next one has not heard it", func() bool {
			s, err := admin.UpgradeStatus(ctx, &metav1.UpgradeStatusRequest{})
			return err == nil && len(s.GetObstacles()) == 1 && strings.HasPrefix(s.GetObstacles()[0], "Chunkserver 3 (10.0.0.3:7500) is down and has replicas.")
		})
		_, err := admin.FinishUpgrade(ctx, &metav1.FinishUpgradeRequest{})
		wantCode(t, err, codes.FailedPrecondition, "Chunkserver 3 (10.0.0.3:7500) is down and has replicas. It may have an older release.")
	})
}

// TestNewClusterLevel: a cluster that begins now has the newest level.
func TestNewClusterLevel(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d := start(t, testConfig(), metaserver.Options{})
		s := must(dial(t, d.address).Admin().ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t)
		if s.GetLevel() != known || formatOf(t) != fmt.Sprint(known) {
			t.Errorf("level %d, format %s", s.GetLevel(), formatOf(t))
		}
	})
}

// entriesOf returns the names in a target's access list as the administrator sees it, and the CHAP users behind them.
func entriesOf(t *testing.T, admin metav1.AdminClient, iqn string) []string {
	t.Helper()
	var out []string
	for _, i := range must(admin.ShowTarget(t.Context(), &metav1.ShowTargetRequest{Iqn: iqn}))(t).GetInitiators() {
		out = append(out, strings.TrimSuffix(i.GetName()+" "+i.GetChapUser(), " "))
	}
	return out
}

// TestGrantRecords: each access entry is a record of its own, and a change writes no other one.
func TestGrantRecords(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		const iqn, host = "iqn.2026-12.com.example:t", "iqn.2026-12.com.example:host-"
		cfg := testConfig()
		cfg.SealKeyFile = filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(cfg.SealKeyFile, []byte(strings.Repeat("1", 64)), 0o600); err != nil {
			t.Fatal(err)
		}
		d := start(t, cfg, metaserver.Options{})
		eventually(t, "the first one is active", d.Active)
		admin := dial(t, d.address, start(t, cfg, metaserver.Options{}).address).Admin()
		allow := func(name, user string) {
			t.Helper()
			i := &metav1.Initiator{Name: host + name}
			if user != "" {
				i.ChapUser, i.ChapSecret = user, "secret-of-"+user
			}
			must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: i, ReplaceCredentials: i.GetChapUser() == ""}))(t)
		}
		check := func(when string, want ...string) {
			t.Helper()
			if got := entriesOf(t, admin, iqn); !slices.Equal(got, want) {
				t.Errorf("%s: %v, want %v", when, got, want)
			}
		}
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		allow("b", "")
		allow("a", "alice")

		check("at first", host+"a alice", host+"b")
		before := tableOf(t, "target")[iqn]
		if all := tableOf(t, "grant"); strings.Contains(before, host) || len(all) != 2 || !strings.Contains(all[iqn+"/"+host+"a"], "alice") {
			t.Errorf("the target's record is %s, and those of entries are %v", before, all)
		}
		revision := func() int64 {
			return must(etcdClient(t).Get(ctx, prefix+"target/"+iqn))(t).Kvs[0].ModRevision
		}
		written := revision()
		allow("c", "")
		allow("b", "bob")
		must(admin.DenyInitiator(ctx, &metav1.DenyInitiatorRequest{Iqn: iqn, Initiator: host + "a"}))(t)
		check("after changes", host+"b bob", host+"c")
		if r := revision(); r != written {
			t.Error("a change of entries wrote the target's record")
		}

		d.stop(t)
		check("under the next metaserver", host+"b bob", host+"c")
		must(admin.DeleteTarget(ctx, &metav1.DeleteTargetRequest{Iqn: iqn}))(t)
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		check("of a target made anew")
		if len(tableOf(t, "grant")) > 0 {
			t.Error("entries of a deleted target are left")
		}
	})
}

// TestFinishWhileTheActiveEnds: the active metaserver ends at any moment of a finish. The call is answered by the next one, and no entry is lost.
func TestFinishWhileTheActiveEnds(t *testing.T) {
	t.Parallel()
	const iqn = "iqn.2026-12.com.example:t"
	for _, after := range []time.Duration{0, 5 * time.Millisecond, 15 * time.Millisecond, 600 * time.Millisecond} {
		t.Run(after.String(), func(t *testing.T) {
			withEtcd(t, func(t *testing.T, etcd *testetcd.Etcd) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				atOldestLevel(t)
				var names, list []string
				for n := range 250 {
					name := fmt.Sprintf("iqn.2026-12.com.example:host-%03d", n)
					names, list = append(names, name), append(list, fmt.Sprintf(`{"name":%q}`, name))
				}
				record := fmt.Sprintf("\x01"+`{"iqn":%q,"grants":[%s]}`, iqn, strings.Join(list, ","))
				must(etcdClient(t).Put(ctx, prefix+"target/"+iqn, record))(t)
				first := start(t, testConfig(), metaserver.Options{})
				eventually(t, "the first one is active", first.Active)
				admin := dial(t, first.address, start(t, testConfig(), metaserver.Options{}).address).Admin()
				etcd.SetWriteDelay(10 * time.Millisecond)
				done := make(chan error, 1)
				go func() {
					_, err := admin.FinishUpgrade(ctx, &metav1.FinishUpgradeRequest{})
					done <- err
				}()
				time.Sleep(after) // any moment will do
				first.stop(t)
				if err := <-done; err != nil {
					t.Fatalf("ended after %v: %v", after, err)
				}
				if got := entriesOf(t, admin, iqn); !slices.Equal(got, names) || formatOf(t) != fmt.Sprint(known) || len(tableOf(t, "grant")) != len(names) {
					t.Errorf("ended after %v: %d entries, %d records, format %s", after, len(got), len(tableOf(t, "grant")), formatOf(t))
				}
			})
		})
	}
}

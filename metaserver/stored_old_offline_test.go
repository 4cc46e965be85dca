package metaserver_test

import (
	"context"
	"errors"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// startTooOld restarts the only metaserver on metadata that is marked as level 7.
func (c *cluster) startTooOld() {
	c.t.Helper()
	c.meta.Stop()
	must(etcdClient(c.t).Put(c.t.Context(), prefix+"format", "7"))(c.t)
	c.meta.Start()
	eventually(c.t, "the metaserver names the offline step", func() bool { return errors.Is(c.meta.Ready(), level.ErrTooOld) })
}

func finishOffline(t *testing.T, admin metav1.AdminClient) (*metav1.UpgradeStatusReply, error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	return admin.FinishOfflineUpgrade(ctx, &metav1.FinishUpgradeRequest{})
}

// TestOfflineUpgrade: a metaserver neither campaigns nor changes old metadata until the command, which can be repeated.
func TestOfflineUpgrade(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		c.CreateVolume("v", 1<<20)
		c.startTooOld()

		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		_, err := c.Admin.FinishUpgrade(ctx, &metav1.FinishUpgradeRequest{})
		wantCode(t, err, codes.DeadlineExceeded, "ashlar cluster upgrade finish --offline")
		if candidates := must(etcdClient(t).Get(t.Context(), prefix+"election/", clientv3.WithPrefix()))(t).Kvs; len(candidates) > 0 || formatOf(t) != "7" {
			t.Fatalf("before the command: format %s, candidates %v", formatOf(t), candidates)
		}

		for range 2 {
			if s := must(finishOffline(t, c.Admin))(t); s.GetLevel() != uint32(level.Oldest) || formatOf(t) != "8" {
				t.Fatalf("%v, format %s", s, formatOf(t))
			}
		}
		must(c.Admin.ShowVolume(t.Context(), &metav1.ShowVolumeRequest{Name: "v"}))(t)
		if left := must(etcdClient(t).Get(t.Context(), prefix+"hindered/", clientv3.WithPrefix()))(t).Kvs; len(left) > 0 || c.meta.Ready() != nil {
			t.Errorf("the metaserver still counts as blocked: %v, %v", left, c.meta.Ready())
		}
	})
}

// TestOfflineUpgradeBesideOldDaemons: the command changes nothing while an old metaserver, chunkserver or gateway is running.
func TestOfflineUpgradeBesideOldDaemons(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		c.startTooOld()
		refused := func(text string) {
			t.Helper()
			_, err := finishOffline(t, c.Admin)
			wantCode(t, err, codes.FailedPrecondition, text)
			if f := formatOf(t); f != "7" {
				t.Fatalf("format %s after a refusal", f)
			}
		}

		// This one supports level 8, but its term is at level 7.
		must(etcdClient(t).Put(t.Context(), prefix+"election/1", `{"name":"m9","address":"10.0.0.99:7400","level":8}`))(t)
		refused("a metaserver of an earlier release is running on m9")
		must(etcdClient(t).Delete(t.Context(), prefix+"election/1"))(t)
		time.Sleep(2 * time.Second)

		node := c.Dial(nil).Node()
		for role, call := range map[string]func(context.Context){
			"a chunkserver": func(ctx context.Context) {
				_, _ = node.ChunkserverHeartbeat(ctx, &metav1.ChunkserverHeartbeatRequest{Id: 1, Level: 7})
			},
			"a gateway": func(ctx context.Context) {
				_, _ = node.GatewayHeartbeat(ctx, &metav1.GatewayHeartbeatRequest{Id: 1})
			},
		} {
			ctx, stop := context.WithCancel(t.Context())
			stopped := make(chan struct{})
			go func() {
				defer close(stopped)
				call(ctx) // the client retries until it is stopped
			}()
			time.Sleep(time.Second)
			refused(role + " on ")
			stop()
			<-stopped
			time.Sleep(10 * time.Second)
		}
		must(finishOffline(t, c.Admin))(t)
	})
}

// TestOfflineUpgradeNeedsRoot: in a closed cluster, only the certificate of a metaserver's machine can raise the level.
func TestOfflineUpgradeNeedsRoot(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Chunkservers: 1})
		gateway := c.AddMachine(trust.Gateway)
		c.startTooOld()
		time.Sleep(10 * time.Second)
		for name, admin := range map[string]metav1.AdminClient{"anonymous": c.Dial(nil).Admin(), "a gateway": c.Dial(must(trust.Open(gateway.IdentityDir, trust.Gateway, nil))(t)).Admin()} {
			if _, err := finishOffline(t, admin); err == nil || formatOf(t) != "7" {
				t.Fatalf("%s: %v, format %s", name, err, formatOf(t))
			}
		}
		must(finishOffline(t, c.Admin))(t)
	})
}

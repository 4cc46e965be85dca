package metaserver_test

import (
	"math"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/metaserver"
)

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func wantCode(t *testing.T, err error, code codes.Code, text string) {
	t.Helper()
	if status.Code(err) != code || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %v with %q", err, code, text)
	}
}

// TestCluster goes the whole way: chunkservers, copysets, a volume, a target, exports, attaching, unmapping, deleting.
func TestCluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := threeZones(t, func(m *metaserver.Config) { m.LeaderMoves = 0 }) // exports name no leader during a transfer
		admin := c.Admin
		ctx := t.Context()
		if n := c.status().GetCopysets(); n != 4 {
			t.Errorf("%d copysets, want 4: one per round of the three zones", n)
		}
		v := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 4 << 30}))(t)
		if v.GetLogicalBlock() != 512 || v.GetNaa()[0]>>4 != 6 || len(v.GetNaa()) != 16 || len(v.GetRanges()[0].GetCopysets()) != 4 {
			t.Errorf("volume %v", v)
		}
		_, err := admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 4 << 30})
		wantCode(t, err, codes.AlreadyExists, `volume "v" already exists`)
		const iqn = "iqn.2026-11.com.example:t"
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: strings.ToUpper(iqn)}))(t)
		must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Lun: 3, Volume: "v"}))(t)
		g := c.addGateway()
		attach := &metav1.AttachRequest{Gateway: g.id, Volume: v.GetId(), Initiator: "iqn.1991-05.com.microsoft:H_1"}
		_, err = c.Client.Node().Attach(ctx, attach)
		wantCode(t, err, codes.FailedPrecondition, "allow it first")
		tg := must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{
			Name: attach.GetInitiator(), ChapUser: "u", ChapSecret: "0123456789ab", MutualUser: "m", MutualSecret: "ba9876543210",
		}}))(t)
		if i := tg.GetInitiators()[0]; i.GetChapSecret() != "" || i.GetMutualSecret() != "" || i.GetChapUser() != "u" {
			t.Errorf("the administrator sees %v", i)
		}
		e := g.exports()
		if i := e.GetTargets()[0].GetInitiators()[0]; i.GetChapSecret() != "0123456789ab" || i.GetMutualSecret() != "ba9876543210" {
			t.Errorf("gateways get %v", i)
		}
		if len(e.GetCopysets()) != 4 || len(e.GetCopysets()[0].GetPeers()) != 3 || e.GetCopysets()[0].GetLeader() == 0 ||
			len(e.GetChunkservers()) != 3 || e.GetVolumes()[0].GetId() != v.GetId() {
			t.Errorf("exports %v", e)
		}
		one := must(c.Client.Node().Attach(ctx, attach))(t)
		two := must(c.Client.Node().Attach(ctx, attach))(t)
		if two.GetEpoch() != one.GetEpoch()+1 || two.GetInitiatorId() != one.GetInitiatorId() || two.GetAccessGeneration() != 1 {
			t.Errorf("attached as %v, then %v", one, two)
		}
		keepsEpoch(t, c, attach, one.GetEpoch(), two.GetEpoch())
		_, err = admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v"})
		wantCode(t, err, codes.FailedPrecondition, "unmap it first (ashlar target unmap ")
		must(admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: iqn, Lun: 3}))(t)
		if got := c.enforced(v); got != 2 {
			t.Errorf("when the unmapping is answered, a copyset enforces access generation %d", got)
		}
		v = must(admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: "v"}))(t)
		if v.GetAccessGeneration() != 2 || len(v.GetAttachments()) != 0 {
			t.Errorf("after unmapping: %v", v)
		}
		c.write("v", 4*4096)
		eventually(t, "the volume has data", func() bool {
			v = must(admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: "v"}))(t)
			return v.GetAllocated() == 4*4096
		})
		must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v", Now: true}))(t)
		eventually(t, "the record is gone", func() bool {
			return len(must(admin.ListVolumes(ctx, &metav1.ListVolumesRequest{}))(t).GetVolumes()) == 0
		})
		st := c.status()
		if !st.GetHealthy() || len(st.GetNotes()) != 1 {
			t.Errorf("status %v", st)
		}
	})
}

// keepsEpoch asks as a gateway that had an epoch: the owner with the last one keeps it, everybody else gets a new one. So does who has
// seen a later one, and what it gets is above that.
func keepsEpoch(t *testing.T, cl *cluster, q *metav1.AttachRequest, old, last uint64) {
	t.Helper()
	other := cl.addGateway().id
	node := cl.Client.Node()
	const round = 1 << 36
	for _, c := range []struct{ gateway, had, seen, want uint64 }{
		{q.GetGateway(), last, last, last},
		{q.GetGateway(), old, last, last + 1},
		{q.GetGateway(), last + 1, last + 1, last + 1},
		{other, last + 1, 0, last + 2},
		{q.GetGateway(), last + 1, 0, last + 3},
		{q.GetGateway(), last + 3, 2*round + last, 2*round + last + 4},
		{other, 0, round + last, 2*round + last + 5},
		{other, 3*round + last + 5, 3*round + last + 5, 3*round + last + 6},
	} {
		a := must(node.Attach(t.Context(), &metav1.AttachRequest{
			Gateway: c.gateway, Volume: q.GetVolume(), Initiator: q.GetInitiator(), Had: c.had, Seen: c.seen,
		}))(t)
		if a.GetEpoch() != c.want {
			t.Errorf("gateway %d that had epoch %d and had seen %d got %d, want %d", c.gateway, c.had, c.seen, a.GetEpoch(), c.want)
		}
	}
	if a, err := node.Attach(t.Context(), &metav1.AttachRequest{
		Gateway: other, Volume: q.GetVolume(), Initiator: q.GetInitiator(), Seen: math.MaxUint64,
	}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("after the last epoch that there can be: %v, %v", a, err)
	}
}

// TestSecretsAtRest looks for secrets in what etcd holds.
func TestSecretsAtRest(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Open: true})
		admin := c.Admin
		const iqn, secret = "iqn.2026-11.com.example:s", "find-me-if-can"
		must(admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(admin.AllowInitiator(t.Context(), &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{
			Name: "iqn.2026-11.com.example:i", ChapUser: "user", ChapSecret: secret,
		}}))(t)
		r := must(etcdClient(t).Get(t.Context(), prefix, clientv3.WithPrefix()))(t)
		found := false
		for _, kv := range r.Kvs {
			found = found || strings.Contains(string(kv.Value), "user")
			if strings.Contains(string(kv.Value), secret) {
				t.Errorf("%s holds the secret", kv.Key)
			}
		}
		if !found {
			t.Error("the entry is not in etcd: the test looks in the wrong place")
		}
	})
}

// TestReplacePeer replaces a peer on its own chunkserver, for there is no other, then drains onto a fourth one.
func TestReplacePeer(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := threeZones(t)
		admin := c.Admin
		ctx := t.Context()
		c.CreateVolume("v", 1<<30)
		verify := c.write("v", 64<<10)
		set := c.withLeader(1)
		var peer *metav1.Peer
		for _, p := range set.GetPeers() {
			if p.GetChunkserver() == set.GetLeader() {
				peer = p
			}
		}
		var r *metav1.Copyset
		eventually(t, "the replacement begins", func() bool { // refused while the others have not been heard lately
			var err error
			r, err = admin.ReplacePeer(ctx, &metav1.ReplacePeerRequest{Copyset: 1, Peer: peer.GetId()})
			return err == nil
		})
		if r.GetOperation().GetNewChunkserver() != peer.GetChunkserver() {
			t.Errorf("operation %v: with three chunkservers only its own can take the peer", r.GetOperation())
		}
		done := func(id uint64) *metav1.Copyset {
			var set *metav1.Copyset
			eventually(t, "the replacement ends", func() bool {
				set = must(admin.ShowCopyset(ctx, &metav1.ShowCopysetRequest{Id: id}))(t)
				return set.GetOperation() == nil
			})
			return set
		}
		set = done(1)
		if len(set.GetPeers()) != 3 || hasPeer(set, peer.GetId()) || !hasPeer(set, r.GetOperation().GetNewPeer()) {
			t.Errorf("after the replacement: %v", set)
		}
		four := c.addDisk(1)
		must(admin.DrainChunkserver(ctx, &metav1.DrainChunkserverRequest{Id: 1}))(t)
		eventually(t, "the drain ends", func() bool {
			r := must(admin.ShowChunkserver(ctx, &metav1.ShowChunkserverRequest{Id: 1}))(t)
			return len(r.GetCopysets()) == 0
		})
		eventually(t, "the replicas are given back", func() bool { return replicasOn(t, c.Chunkservers[0]) == 0 })
		if l := must(admin.ShowChunkserver(ctx, &metav1.ShowChunkserverRequest{Id: four}))(t); len(l.GetCopysets()) < 4 {
			t.Errorf("chunkserver %d has %d copysets, want those of the drained one", four, len(l.GetCopysets()))
		}
		verify()
	})
}

func hasPeer(c *metav1.Copyset, id uint64) bool {
	for _, p := range c.GetPeers() {
		if p.GetId() == id {
			return true
		}
	}
	return false
}

// TestRefusing: the status names a gateway that has reached a limit, and says which.
func TestRefusing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Open: true})
		admin := c.Admin
		node := c.Client.Node()
		ctx := t.Context()
		r := must(node.RegisterGateway(ctx, &metav1.RegisterGatewayRequest{Level: known, Name: "g", Portals: []string{"127.0.0.1:3260"}}))(t)
		for _, why := range []string{"4096 sessions", ""} {
			must(node.GatewayHeartbeat(ctx, &metav1.GatewayHeartbeatRequest{Level: known, Id: r.GetId(), Refusing: why}))(t)
			if got := tells(t, admin, "Gateway g refuses hosts because it has reached a limit: 4096 sessions."); got != (why != "") {
				t.Errorf("with %q the status has the problem: %v", why, got)
			}
		}
	})
}

// TestStatus takes two of three chunkservers away and reads what is said about it.
func TestStatus(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := threeZones(t)
		admin := c.Admin
		must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "wait", Size: 1 << 30}))(t)
		c.Chunkservers[0].Kill()
		c.Chunkservers[1].Kill()
		var st *metav1.ClusterStatusReply
		eventually(t, "the status says that quorums are gone", func() bool {
			st = must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t)
			return st.GetCopysetsWithoutQuorum() == 4
		})
		all := strings.Join(st.GetProblems(), "\n")
		for _, want := range []string{
			"Disk 1 (10.0.0.1:7500", ") is down, last seen", "Start the daemons of disk 1",
			"4 copysets (1, 2, 3, 4), without quorum", "I/O to part of volume wait is stalled. Copyset",
		} {
			if !strings.Contains(all, want) {
				t.Errorf("no %q in\n%s", want, all)
			}
		}
	})
}

// TestDeleteWithoutQuorum deletes a volume of which one copyset does not answer; the deletion ends under the next
// metaserver.
func TestDeleteWithoutQuorum(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := twoDisks(t)
		admin := c.Admin
		must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		c.silence(2)
		begin := time.Now()
		must(admin.DeleteVolume(t.Context(), &metav1.DeleteVolumeRequest{Name: "v", Now: true}))(t)
		if took := time.Since(begin); took > 4*time.Second {
			t.Errorf("deleting waited %v", took)
		}
		must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		c.meta.Stop()
		c.Heal()
		c.start()
		eventually(t, "only the new volume is left", func() bool {
			l := must(admin.ListVolumes(t.Context(), &metav1.ListVolumesRequest{}))(t).GetVolumes()
			return len(l) == 1 && l[0].GetState() == metav1.VolumeState_VOLUME_STATE_ACTIVE
		})
	})
}

// TestRotationAndRedirect follows an old secret and a redirect to the gateways and out again.
func TestRotationAndRedirect(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Open: true})
		admin := c.Admin
		ctx := t.Context()
		const iqn, host = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:host"
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		g := c.addGateway()
		allow := func(old string) *metav1.Target {
			return must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{
				Name: host, ChapUser: "u", ChapSecret: "0123456789ab", ChapOldSecret: old,
			}}))(t)
		}
		if i := allow("0123456789cd").GetInitiators()[0]; i.GetChapOldSecret() != "" || !i.GetChapRotating() {
			t.Errorf("the administrator sees %v", i)
		}
		if i := g.exports().GetTargets()[0].GetInitiators()[0]; i.GetChapSecret() != "0123456789ab" || i.GetChapOldSecret() != "0123456789cd" {
			t.Errorf("gateways get %v", i)
		}
		if i := allow("").GetInitiators()[0]; i.GetChapRotating() {
			t.Errorf("the administrator sees %v", i)
		}
		if i := g.exports().GetTargets()[0].GetInitiators()[0]; i.GetChapOldSecret() != "" {
			t.Error("gateways still get the old secret")
		}
		to := &metav1.Redirect{Gateway: g.Name, Address: "10.0.0.2:3260", Permanent: true}
		for range 2 { // the second changes nothing
			tg := must(admin.RedirectTarget(ctx, &metav1.RedirectTargetRequest{Iqn: iqn, Redirect: to}))(t)
			if r := tg.GetRedirects(); len(r) != 1 || r[0].GetAddress() != to.GetAddress() || !r[0].GetPermanent() || r[0].GetGateway() != g.Name {
				t.Errorf("redirects %v", r)
			}
		}
		if r := g.exports().GetTargets()[0].GetRedirects(); len(r) != 1 || r[0].GetAddress() != to.GetAddress() {
			t.Errorf("gateways get %v", r)
		}
		tg := must(admin.RedirectTarget(ctx, &metav1.RedirectTargetRequest{Iqn: iqn, Redirect: &metav1.Redirect{Gateway: g.Name}}))(t)
		if len(tg.GetRedirects()) != 0 {
			t.Errorf("redirects %v", tg.GetRedirects())
		}
	})
}

// replicasOn counts the replicas that a chunkserver has, by its own metrics.
func replicasOn(t *testing.T, s *testcluster.Chunkserver) float64 {
	t.Helper()
	for _, f := range must(s.Metrics().Gather())(t) {
		if f.GetName() == "ashlar_chunkserver_copysets" {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	t.Fatal("the chunkserver has no metric of its replicas")
	return 0
}

package metaserver_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// TestGrantsInterrupted: a metaserver that ended while it gave access entries records of their own has lost none and made none twice.
func TestGrantsInterrupted(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		const iqn = "iqn.2026-12.com.example:t"
		atOldestLevel(t)
		c := etcdClient(t)
		put := func(key, record string) {
			must(c.Put(t.Context(), prefix+key, "\x01"+record))(t)
		}
		var names, list []string
		for i := range 250 {
			name := fmt.Sprintf("iqn.2026-12.com.example:host-%03d", i)
			names, list = append(names, name), append(list, fmt.Sprintf(`{"name":%q}`, name))
			if i < 100 {
				put("grant/"+iqn+"/"+name, fmt.Sprintf(`{"target":%q,"name":%q}`, iqn, name))
			}
		}
		put("target/"+iqn, fmt.Sprintf(`{"iqn":%q,"grants":[%s]}`, iqn, strings.Join(list, ",")))
		admin := dial(t, start(t, testConfig(), metaserver.Options{}).address).Admin()
		if got := entriesOf(t, admin, iqn); !slices.Equal(got, names) {
			t.Errorf("%d entries: %v", len(got), got)
		}
		if r := tableOf(t, "target")[iqn]; len(tableOf(t, "grant")) != len(names) || strings.Contains(r, "host") {
			t.Errorf("%d records of entries, and the target's is %s", len(tableOf(t, "grant")), r)
		}
	})
}

// TestProductIDs: new volumes share a product, and those whose old record has none keep their own.
func TestProductIDs(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx := t.Context()
		c := oneDisk(t)
		c.CreateVolume("old", 1<<20)
		c.meta.Stop()
		for key, record := range recordsOf(t) {
			if strings.HasPrefix(key, prefix+"volume/") {
				must(etcdClient(t).Put(ctx, key, strings.Replace(record, `,"product":"VOLUME"`, "", 1)))(t)
			}
		}
		c.start()
		must(c.Admin.CreateSnapshot(ctx, &metav1.CreateSnapshotRequest{Volumes: []string{"old"}, Name: "s"}))(t)
		c.CreateVolume("new", 1<<20)
		must(c.Admin.CloneVolume(ctx, &metav1.CloneVolumeRequest{Volume: "old", Snapshot: "s", Name: "clone"}))(t)
		must(c.Admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "old", WithSnapshots: true}))(t)
		must(c.Admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: "old"}))(t)
		for name, want := range map[string]string{"old": "00000001 VOL", "new": "VOLUME", "clone": "VOLUME"} {
			if got := must(c.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: name}))(t).GetProductId(); got != want {
				t.Errorf("volume %s has the product %q, want %q", name, got, want)
			}
		}
	})
}

// TestOverlapOfEarlierRelease: such users keep working and can be renewed, and the status lists them until one is narrowed.
func TestOverlapOfEarlierRelease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTenancy(t)
		ctx := t.Context()
		wide := c.user(&metav1.CreateUserRequest{Name: "wide", Role: "viewer", Prefix: "w-"})
		c.meta.Stop()
		stored := must(etcdClient(t).Get(ctx, prefix+"user/wide"))(t).Kvs[0].Value
		var record map[string]any
		if err := json.Unmarshal(stored[1:], &record); err != nil {
			t.Fatal(err)
		}
		record["prefix"] = "t"
		must(etcdClient(t).Put(ctx, prefix+"user/wide", string(stored[:1])+string(must(json.Marshal(record))(t))))(t)
		c.start()

		listed := func() bool {
			return strings.Contains(strings.Join(c.status().GetNotes(), " "), "tenant (t-) and wide (t)")
		}
		must(wide.Admin().ListVolumes(ctx, &metav1.ListVolumesRequest{}))(t)
		c.user(&metav1.CreateUserRequest{Name: "wide", Role: "viewer", Replace: true})
		must(c.root.Trust().SetQuota(ctx, &metav1.SetQuotaRequest{Name: "tenant", Quota: 1 << 30}))(t)
		_, err := c.root.Trust().CreateUser(ctx, &metav1.CreateUserRequest{Name: "wide", Role: "operator", Replace: true})
		wantCode(t, err, codes.FailedPrecondition, "overlaps with")
		if !listed() {
			t.Errorf("the pair is not listed: %v", c.status().GetNotes())
		}
		c.user(&metav1.CreateUserRequest{Name: "wide", Role: "viewer", Prefix: "tw-", Replace: true})
		if listed() {
			t.Error("the pair is still listed")
		}
	})
}

// TestReservationsOfTheReleaseBefore: reservations that were stored without targets protect the same hosts.
func TestReservationsOfTheReleaseBefore(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const iqn, a, b = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:a", "iqn.2026-11.com.example:b"
		c := oneDisk(t)
		admin := c.Admin
		ctx := t.Context()
		v := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: "*"}}))(t)
		must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}))(t)
		gw := c.addGateway()
		c.meta.Stop()
		must(etcdClient(t).Put(ctx, prefix+"reservation/0000000000000001", recordBefore))(t)
		c.start()
		node := c.Client.Node()

		number := byte(100)
		do := func(target, initiator string, action reservation.Action, key, service uint64, status reservation.Status) *metav1.VolumeReservations {
			t.Helper()
			number++
			r := must(node.Reserve(ctx, &metav1.ReserveRequest{
				Gateway: gw.id, Volume: v.GetId(), Request: append(make([]byte, 15), number), Action: uint32(action), Type: 1, Key: key, ServiceKey: service,
				Nexus: &metav1.Nexus{Initiator: initiator, Isid: []byte{0, 2, 61, 0, 0, 1}, Port: 1, Target: target},
			}))(t)
			if r.GetStatus() != uint32(status) {
				t.Errorf("%s through %q, action %d: status %d, want %d", initiator, target, action, r.GetStatus(), status)
			}
			return r.GetReservations()
		}
		do(iqn, b, reservation.Reserve, 2, 0, reservation.Conflict)
		do("", b, reservation.Reserve, 2, 0, reservation.Conflict)
		do("", a, reservation.Reserve, 1, 0, reservation.Good)
		now := do(iqn, a, reservation.Register, 1, 7, reservation.Good)
		if h := now.GetHolder(); h.GetTarget() != iqn || h.GetInitiator() != a || len(now.GetRegistrations()) != 2 {
			t.Errorf("registered anew: %v", now)
		}
		do("", a, reservation.Release, 7, 0, reservation.Good)
		now = do(iqn+"2", a, reservation.Register, 0, 8, reservation.Good)
		if len(now.GetRegistrations()) != 3 {
			t.Errorf("registered through another target: %v", now)
		}
		repeated := must(node.Reserve(ctx, &metav1.ReserveRequest{
			Gateway: gw.id, Volume: v.GetId(), Request: append(make([]byte, 15), 4), Action: uint32(reservation.Preempt), Type: 1, Key: 1, ServiceKey: 2,
			Nexus: &metav1.Nexus{Initiator: a, Isid: []byte{0, 2, 61, 0, 0, 1}, Port: 1},
		}))(t)
		if repeated.GetStatus() != 0 {
			t.Errorf("a request that the release before carried out is answered %d when it is repeated", repeated.GetStatus())
		}
	})
}

package metaserver_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
)

// raiseIQN is the target of these tests, requestMax the largest request of an etcd with its defaults, in bytes.
const (
	raiseIQN   = "iqn.2026-11.com.example:raise"
	requestMax = 3 << 19
)

// initiatorName is the i-th initiator of a target of these tests.
func initiatorName(i int) string { return fmt.Sprintf("iqn.2026-11.com.example:host%d", i) }

// withTarget starts a metaserver on the records of a target with LUNs that some initiators may use. Their volumes are copies of one, which f
// may change.
func withTarget(t *testing.T, luns, initiators int, f func(volume map[string]any)) *cluster {
	t.Helper()
	c := oneDisk(t)
	admin := c.Admin
	must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
	must(admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: raiseIQN}))(t)
	c.meta.Stop()
	etcd := etcdClient(t)
	table := prefix + "volume/"
	edit(t, "volume", func(rec map[string]any) {
		for id := 2; id <= luns; id++ {
			rec["id"], rec["name"], rec["serial"] = id, fmt.Sprint("v", id), fmt.Sprintf("%016x", id)
			f(rec)
			must(etcd.Put(t.Context(), table+fmt.Sprintf("%016x", id), "\x01"+string(must(json.Marshal(rec))(t))))(t)
		}
		rec["id"], rec["name"] = 1, "v"
		f(rec)
	})
	edit(t, "ids", func(rec map[string]any) {
		if rec["initiator"] != nil {
			rec["volume"] = luns + 1
		}
	})
	edit(t, "target", func(rec map[string]any) {
		var mapped, grants []any
		for i := range luns {
			mapped = append(mapped, map[string]any{"lun": i, "volume": i + 1})
		}
		for i := range initiators {
			grants = append(grants, map[string]any{"name": initiatorName(i)})
		}
		rec["luns"], rec["grants"] = mapped, grants
	})
	c.start()
	return c
}

// stored returns the records of a table by their keys.
func stored(t *testing.T, table string) map[string]map[string]any {
	t.Helper()
	out := map[string]map[string]any{}
	r := must(etcdClient(t).Get(t.Context(), prefix+table+"/", clientv3.WithPrefix()))(t)
	for _, kv := range r.Kvs {
		d := json.NewDecoder(bytes.NewReader(kv.Value[1:]))
		d.UseNumber()
		rec := map[string]any{}
		if err := d.Decode(&rec); err != nil {
			t.Fatal(err)
		}
		out[string(kv.Key)] = rec
	}
	return out
}

// edit changes the records of a table as another release could have written them. No metaserver runs.
func edit(t *testing.T, table string, f func(map[string]any)) {
	t.Helper()
	for key, rec := range stored(t, table) {
		f(rec)
		must(etcdClient(t).Put(t.Context(), key, "\x01"+string(must(json.Marshal(rec))(t))))(t)
	}
}

// denied asks for an initiator to be denied.
func denied(t *testing.T, admin metav1.AdminClient, i int) {
	t.Helper()
	if _, err := admin.DenyInitiator(t.Context(), &metav1.DenyInitiatorRequest{Iqn: raiseIQN, Initiator: initiatorName(i)}); err != nil {
		t.Error(err)
	}
}

// TestDenyLargeVolumes denies an initiator of a target whose volumes have records as if they had grown often: etcd does not take them in one
// transaction.
func TestDenyLargeVolumes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const luns = 82
		c := withTarget(t, luns, 1, func(v map[string]any) { v["request"] = strings.Repeat("r", 30_000) })
		sameTerm := watchTerm(t)
		denied(t, onlyTo(t, c.meta.Address), 0)
		for _, v := range c.awaitEnforced(luns) {
			if v.GetAccessGeneration() != 2 {
				t.Errorf("volume %s has access generation %d", v.GetName(), v.GetAccessGeneration())
			}
		}
		sameTerm()
	})
}

// TestDenyAtOnce denies several initiators of a target with many LUNs at once. All volumes are raised, and nothing is left on the target's
// list, for which a target is not deleted.
func TestDenyAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const luns, initiators = 84, 4
		c := withTarget(t, luns, initiators, func(map[string]any) {})
		admin := onlyTo(t, c.meta.Address)
		var wg sync.WaitGroup
		for i := range initiators {
			wg.Go(func() { denied(t, admin, i) })
		}
		wg.Wait()
		eventually(t, "the list is empty", func() bool {
			return stored(t, "target")[prefix+"target/"+raiseIQN]["raise"] == nil
		})
		c.awaitEnforced(luns)
	})
}

// TestRaiseThatFails has a volume on a target's list whose record etcd takes, but not with the next access generation. The status says so.
func TestRaiseThatFails(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := withTarget(t, 1, 1, func(v map[string]any) {
			v["request"] = ""
			v["request"] = strings.Repeat("r", requestMax-100-len(must(json.Marshal(v))(t)))
		})
		c.meta.Stop()
		edit(t, "target", func(rec map[string]any) { rec["raise"] = []any{1, 1} })
		c.start()
		sameTerm := watchTerm(t)
		admin := c.Admin
		eventually(t, "the status tells", func() bool {
			return tells(t, admin, "Access to volumes of target "+raiseIQN+" was revoked, but not all disks can be notified: the change is too large for etcd")
		})
		sameTerm()
	})
}

// tells tells whether the cluster's status has a problem with a text.
func tells(t *testing.T, admin metav1.AdminClient, text string) bool {
	t.Helper()
	r := must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t)
	return strings.Contains(strings.Join(r.GetProblems(), "\n"), text)
}

// TestNoSpace has etcd refuse everything for want of space. Whoever asks for a change is told what to do, and so is who looks at the cluster.
// The term goes on, and changes are made again when there is space.
func TestNoSpace(t *testing.T) {
	withEtcd(t, func(t *testing.T, etcd *testetcd.Etcd) {
		d := start(t, testConfig(), metaserver.Options{})
		eventually(t, "it is active", d.Active)
		sameTerm := watchTerm(t)
		admin := onlyTo(t, d.address)
		must(admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: raiseIQN}))(t)
		setNoSpace(t, etcd, pb.AlarmRequest_ACTIVATE)
		_, err := admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: raiseIQN + "2"})
		wantCode(t, err, codes.ResourceExhausted, "etcd is full and refuses every change")
		eventually(t, "the status tells", func() bool { return tells(t, admin, "The metadata store is full") })
		setNoSpace(t, etcd, pb.AlarmRequest_DEACTIVATE)
		must(admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: raiseIQN + "2"}))(t)
		sameTerm()
	})
}

// awaitEnforced waits until the copysets enforce the access generations of all volumes, and returns the volumes.
func (c *cluster) awaitEnforced(count int) []*metav1.Volume {
	c.t.Helper()
	eventually(c.t, "no copyset is pending", func() bool { return !strings.Contains(records(c.t), `"pending"`) })
	all := must(c.Admin.ListVolumes(c.t.Context(), &metav1.ListVolumesRequest{}))(c.t).GetVolumes()
	if len(all) != count {
		c.t.Fatalf("%d volumes", len(all))
	}
	for _, v := range all {
		if got := c.enforced(v); got < 2 || got != v.GetAccessGeneration() {
			c.t.Errorf("volume %s has access generation %d, and its copysets %d", v.GetName(), v.GetAccessGeneration(), got)
		}
	}
	return all
}

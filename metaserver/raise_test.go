package metaserver

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testcluster/testetcd"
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
func withTarget(t *testing.T, name string, luns, initiators int, f func(volume map[string]any)) (*daemon, *world, metav1.AdminClient) {
	t.Helper()
	d, w, admin := cluster(t, name)
	must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
	must(admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: raiseIQN}))(t)
	d.stop2(t)
	c, table := etcdClient(t), "/ashlar/"+name+"/volume/"
	edit(t, name, "volume", func(rec map[string]any) {
		for id := 2; id <= luns; id++ {
			rec["id"], rec["name"], rec["serial"] = id, fmt.Sprint("v", id), fmt.Sprintf("%016x", id)
			f(rec)
			must(c.Put(t.Context(), table+fmt.Sprintf("%016x", id), "\x01"+string(must(json.Marshal(rec))(t))))(t)
		}
		rec["id"], rec["name"] = 1, "v"
		f(rec)
	})
	edit(t, name, "ids", func(rec map[string]any) {
		if rec["initiator"] != nil {
			rec["volume"] = luns + 1
		}
	})
	edit(t, name, "target", func(rec map[string]any) {
		var mapped, grants []any
		for i := range luns {
			mapped = append(mapped, map[string]any{"lun": i, "volume": i + 1})
		}
		for i := range initiators {
			grants = append(grants, map[string]any{"name": initiatorName(i)})
		}
		rec["luns"], rec["grants"] = mapped, grants
	})
	d = start(t, testConfig(name), Options{Raiser: w, Version: "1"})
	eventually(t, "the next metaserver is active", d.Active)
	return d, w, onlyTo(t, d.address)
}

// stored returns the records of a table by their keys.
func stored(t *testing.T, cluster, table string) map[string]map[string]any {
	t.Helper()
	out := map[string]map[string]any{}
	r := must(etcdClient(t).Get(t.Context(), "/ashlar/"+cluster+"/"+table+"/", clientv3.WithPrefix()))(t)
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
func edit(t *testing.T, cluster, table string, f func(map[string]any)) {
	t.Helper()
	for key, rec := range stored(t, cluster, table) {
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

// sameTerm fails the test if the term that began at a time has ended.
func (d *daemon) sameTerm(t *testing.T, began time.Time) {
	t.Helper()
	if now := d.term(); now == nil || !now.Began.Equal(began) {
		t.Error("the term has ended")
	}
}

// TestDenyLargeVolumes denies an initiator of a target whose volumes have records as if they had grown often: etcd does not take them in one
// transaction.
func TestDenyLargeVolumes(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		const luns = 82
		d, w, admin := withTarget(t, "large", luns, 1, func(v map[string]any) { v["request"] = strings.Repeat("r", 30_000) })
		began := d.term().Began
		denied(t, admin, 0)
		eventually(t, "all copysets are told", func() bool { return w.told() == luns })
		d.sameTerm(t, began)
		for _, v := range must(admin.ListVolumes(t.Context(), &metav1.ListVolumesRequest{}))(t).GetVolumes() {
			if v.GetAccessGeneration() != 2 {
				t.Errorf("volume %s has access generation %d", v.GetName(), v.GetAccessGeneration())
			}
		}
	})
}

// told counts the volumes with a copyset that was told something.
func (w *world) told() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.raised)
}

// TestDenyAtOnce denies several initiators of a target with many LUNs at once. All volumes are raised, and nothing is left on the target's
// list, for which a target is not deleted.
func TestDenyAtOnce(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		const luns, initiators = 84, 4
		_, w, admin := withTarget(t, "at-once", luns, initiators, func(map[string]any) {})
		var wg sync.WaitGroup
		for i := range initiators {
			wg.Go(func() { denied(t, admin, i) })
		}
		wg.Wait()
		eventually(t, "all copysets are told", func() bool { return w.told() == luns })
		eventually(t, "the list is empty", func() bool {
			return stored(t, "at-once", "target")["/ashlar/at-once/target/"+raiseIQN]["raise"] == nil
		})
	})
}

// TestRaiseThatFails has a volume on a target's list whose record etcd takes, but not with the next access generation. The status says so.
func TestRaiseThatFails(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, w, _ := withTarget(t, "fails", 1, 1, func(v map[string]any) {
			v["request"] = ""
			v["request"] = strings.Repeat("r", requestMax-100-len(must(json.Marshal(v))(t)))
		})
		d.stop2(t)
		edit(t, "fails", "target", func(rec map[string]any) { rec["raise"] = []any{1, 1} })
		d = start(t, testConfig("fails"), Options{Raiser: w, Version: "1"})
		eventually(t, "the next metaserver is active", d.Active)
		began, admin := d.term().Began, onlyTo(t, d.address)
		eventually(t, "the status tells", func() bool {
			return tells(t, admin, "Access to volumes of target "+raiseIQN+" was revoked, but not all copysets can be notified: the change is too large for etcd")
		})
		d.sameTerm(t, began)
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
	virtual(t, func(t *testing.T, etcd *testetcd.Etcd) {
		d := start(t, testConfig("space"), Options{})
		eventually(t, "it is active", d.Active)
		began, admin := d.term().Began, onlyTo(t, d.address)
		must(admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: raiseIQN}))(t)
		setNoSpace(t, etcd, pb.AlarmRequest_ACTIVATE)
		_, err := admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: raiseIQN + "2"})
		wantCode(t, err, codes.ResourceExhausted, "etcd is full and refuses every change")
		eventually(t, "the status tells", func() bool { return tells(t, admin, "Etcd is full and refuses every change") })
		setNoSpace(t, etcd, pb.AlarmRequest_DEACTIVATE)
		must(admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: raiseIQN + "2"}))(t)
		d.sameTerm(t, began)
	})
}

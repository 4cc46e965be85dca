package metaserver_test

import (
	"bytes"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// deletedVolumes lists the trash.
func deletedVolumes(t *testing.T, admin metav1.AdminClient) []*metav1.Volume {
	t.Helper()
	return must(admin.ListVolumes(t.Context(), &metav1.ListVolumesRequest{Deleted: true}))(t).GetVolumes()
}

// TestUndelete: a volume that was deleted comes back with its identity, its reservations and what is remembered of its initiators, and until then
// nobody gets at it.
func TestUndelete(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const iqn, host = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:host"
		c := oneDisk(t)
		admin := c.Admin
		ctx := t.Context()
		v := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: host}}))(t)
		must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}))(t)
		gw := c.addGateway()
		port := c.status().GetGateways()[0].GetRelativePort()
		node := c.Client.Node()
		attach := func() (*metav1.AttachReply, error) {
			return node.Attach(ctx, &metav1.AttachRequest{Gateway: gw.id, Volume: v.GetId(), Initiator: host})
		}
		first := must(attach())(t)
		reserve := &metav1.ReserveRequest{
			Gateway: gw.id, Volume: v.GetId(), Nexus: &metav1.Nexus{Initiator: host, Isid: make([]byte, 6), Port: port},
			ServiceKey: 7, Request: make([]byte, 16),
		}
		must(c.Client.Node().Reserve(ctx, reserve))(t)
		_, err := admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v"})
		wantCode(t, err, codes.FailedPrecondition, "unmap it first")
		must(admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: iqn}))(t)
		before := must(admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: "v"}))(t)
		r := must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v"}))(t)
		if left := time.Until(time.UnixMilli(r.GetUntilUnixMs())); r.GetId() != v.GetId() || left < 23*time.Hour || left > 24*time.Hour {
			t.Errorf("the answer is %v, %v from now", r, left)
		}
		if low := c.enforced(v); low <= before.GetAccessGeneration() || c.purged(v) {
			t.Errorf("a copyset takes writes with access generation %d, the volume had %d", low, before.GetAccessGeneration())
		}

		nobody := func() {
			t.Helper()
			_, err := attach()
			wantCode(t, err, codes.NotFound, "there is no volume")
			_, err = node.Reserve(ctx, reserve)
			wantCode(t, err, codes.NotFound, "there is no volume")
			_, err = admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"})
			wantCode(t, err, codes.NotFound, `there is no volume "v"`)
			_, err = admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: "v"})
			wantCode(t, err, codes.NotFound, `there is no volume "v"`)
			if st := must(admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{}))(t); st.GetVolumes() != 0 || st.GetProvisioned() != 0 || st.GetDeletedVolumes() != 1 {
				t.Errorf("the status counts %d volumes with %d bytes, and %d deleted ones", st.GetVolumes(), st.GetProvisioned(), st.GetDeletedVolumes())
			}
			if l := must(admin.ListVolumes(ctx, &metav1.ListVolumesRequest{}))(t).GetVolumes(); len(l) != 0 {
				t.Errorf("the list has %v", l)
			}
			l := deletedVolumes(t, admin)
			if len(l) != 1 || l[0].GetName() != "v" || l[0].GetState() != metav1.VolumeState_VOLUME_STATE_DELETED || l[0].GetDeletedUnixMs() == 0 {
				t.Errorf("deleted volumes: %v", l)
			}
		}
		nobody()
		c.restart()
		nobody()

		// The name is free.
		other := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		_, err = admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: "v"})
		wantCode(t, err, codes.AlreadyExists, "--as NAME")
		_, err = admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: "none"})
		wantCode(t, err, codes.NotFound, `volume "none" is not in the trash`)
		back := must(admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: "v", NewName: "old"}))(t)
		if back.GetId() != v.GetId() || string(back.GetNaa()) != string(v.GetNaa()) || back.GetSerial() != v.GetSerial() || back.GetSize() != v.GetSize() ||
			back.GetName() != "old" || back.GetState() != metav1.VolumeState_VOLUME_STATE_ACTIVE || other.GetId() == v.GetId() {
			t.Errorf("%v came back as %v", v, back)
		}
		if len(deletedVolumes(t, admin)) != 0 {
			t.Error("a volume that came back is still in the trash")
		}
		must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "old"}))(t)
		again := must(attach())(t)
		if again.GetInitiatorId() != first.GetInitiatorId() || again.GetEpoch() <= first.GetEpoch() || again.GetAccessGeneration() < c.enforced(v) {
			t.Errorf("attached as %v after %v", again, first)
		}
		state := must(node.ShowReservations(ctx, &metav1.ShowReservationsRequest{Volume: v.GetId(), Initiator: host}))(t)
		if l := state.GetRegistrations(); len(l) != 1 || l[0].GetKey() != 7 {
			t.Errorf("the reservations are %v", state)
		}
	})
}

// TestDeleteRepeated repeats deletions and an undeletion whose answers were lost, also after others have changed the same volumes.
func TestDeleteRepeated(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		admin := c.Admin
		create := func(name string) *metav1.Volume {
			return must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: name, Size: 1 << 30}))(t)
		}
		named := func(name string) context.Context {
			return metadata.AppendToOutgoingContext(t.Context(), metaclient.RequestKey, name)
		}
		first := onlyTo(t, c.meta.Address)
		v := create("v")
		del := &metav1.DeleteVolumeRequest{Name: "v"}
		one := must(first.DeleteVolume(named("del"), del))(t)
		create("v")
		two := must(first.DeleteVolume(named("del"), del))(t)
		if one.GetId() != v.GetId() || two.GetId() != one.GetId() || two.GetUntilUnixMs() == 0 {
			t.Errorf("the answer was %v, and repeated %v", one, two)
		}
		if l := must(admin.ListVolumes(t.Context(), &metav1.ListVolumesRequest{}))(t).GetVolumes(); len(l) != 1 {
			t.Errorf("the repetition has deleted another volume: %v", l)
		}
		undel := &metav1.UndeleteVolumeRequest{Volume: "v", NewName: "w"}
		for range 2 {
			if got := must(first.UndeleteVolume(named("undel"), undel))(t); got.GetId() != v.GetId() || got.GetName() != "w" {
				t.Errorf("%v came back", got)
			}
		}
		must(admin.DeleteVolume(t.Context(), &metav1.DeleteVolumeRequest{Name: "w"}))(t)
		_, err := first.UndeleteVolume(named("undel"), undel)
		if status.Code(err) == codes.OK || len(deletedVolumes(t, admin)) != 1 {
			t.Errorf("a volume that was deleted again came back: %v", err)
		}
		purge := &metav1.DeleteVolumeRequest{Deleted: strconv.FormatUint(v.GetId(), 10)}
		for range 2 {
			must(first.DeleteVolume(named("purge"), purge))(t)
		}
		if l := deletedVolumes(t, admin); len(l) != 0 {
			t.Errorf("%v are in the trash", l)
		}
	})
}

// TestTrashWaitsForHeartbeats: etcd may have been restored with its own tools, which only chunkservers can show. So a new
// metaserver purges nothing before it has heard from them.
func TestTrashWaitsForHeartbeats(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		admin := c.Admin
		v := must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		c.meta.Config.TrashKeep = time.Millisecond
		c.Chunkservers[0].Stop()
		c.restart()
		must(admin.DeleteVolume(t.Context(), &metav1.DeleteVolumeRequest{Name: "v"}))(t)
		time.Sleep(10 * time.Second) // the trash is checked every second
		if l := deletedVolumes(t, admin); len(l) != 1 {
			t.Errorf("without a heartbeat the trash has %v", l)
		}
		c.Chunkservers[0].Start()
		eventually(t, "the volume goes", func() bool { return c.purged(v) })
	})
}

// TestTrashEnds: a deleted volume stays for its time, over a change of the active metaserver, and then all of it goes.
func TestTrashEnds(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const keep = 10 * time.Second
		c := oneDisk(t, func(m *metaserver.Config) { m.TrashKeep = keep })
		admin := c.Admin
		v := must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		began := time.Now()
		must(admin.DeleteVolume(t.Context(), &metav1.DeleteVolumeRequest{Name: "v"}))(t)
		c.restart()
		eventually(t, "the volume goes", func() bool { return c.purged(v) })
		if took := time.Since(began); took < keep {
			t.Errorf("the volume went after %v", took)
		}
		left := func(table string) int64 {
			return must(etcdClient(t).Get(t.Context(), prefix+table+"/", clientv3.WithPrefix(), clientv3.WithCountOnly()))(t).Count
		}
		eventually(t, "nothing of the volume is on record", func() bool { return left("volume") == 0 && left("trash") == 1 }) // the clock stays
		if l := deletedVolumes(t, admin); len(l) != 0 {
			t.Errorf("%v are in the trash", l)
		}
	})
}

// TestFullDiskEmptiesTrash: a full disk alone purges nothing. For a host's write the oldest deleted volumes go for good, as many as
// are needed, and none of those without data there.
func TestFullDiskEmptiesTrash(t *testing.T) {
	testenv.Slow(t)
	simulate(t, func(t *testing.T) {
		const kept, each = 32 << 20, 4 << 20
		c := oneDisk(t)
		disk := c.Chunkservers[0]
		disk.Kill()
		disk.Config.Capacity = 64 << 20 // for a small margin
		disk.Config.Reserve = 8 << 20
		disk.Start()
		c.CreateVolume("stays", 1<<30)
		c.write("stays", kept)
		volumes := map[string]*metav1.Volume{}
		for _, name := range []string{"empty", "a", "b", "c", "d"} {
			volumes[name] = c.CreateVolume(name, 1<<30)
			if name != "empty" {
				c.write(name, each)
			}
			must(c.Admin.DeleteVolume(t.Context(), &metav1.DeleteVolumeRequest{Name: name}))(t)
		}
		st := c.AwaitStatus("the size of the trash", time.Minute, func(st *metav1.ClusterStatusReply) bool { return st.GetDeletedBytes() == 4*each })
		if notes := strings.Join(st.GetNotes(), " "); !strings.Contains(notes, "Deleted volumes hold 16.0 MiB") {
			t.Errorf("the notes are %s", notes)
		}
		c.CreateVolume("rest", 1<<30)
		c.write("rest", int(c.status().GetCapacity())-kept-4*each-256<<10)
		time.Sleep(time.Minute)
		if got := namesListed(t, c.Admin, &metav1.ListVolumesRequest{Deleted: true}); got != "empty a b c d" {
			t.Errorf("without a write, the trash has %s", got)
		}
		c.CreateVolume("new", 1<<30)
		host := c.Attach("new")
		for at := int64(0); !c.purged(volumes["a"]); at += 256 << 10 {
			must(host.WriteAt(bytes.Repeat([]byte{1}, 256<<10), at))(t)
		}
		time.Sleep(5 * time.Second)
		if got := namesListed(t, c.Admin, &metav1.ListVolumesRequest{Deleted: true}); got != "empty b c d" {
			t.Errorf("in the trash are %s, with %d of %d bytes used", got, c.status().GetUsed(), c.status().GetCapacity())
		}
	})
}

// TestTrashRestored: etcd is set back to when a volume was in the trash. It leaves the trash again, with an access generation
// that no copyset has passed.
func TestTrashRestored(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const iqn = "iqn.2026-11.com.example:t"
		c := oneDisk(t)
		admin := c.Admin
		ctx := t.Context()
		v := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v"}))(t)
		old := recordsOf(t)
		must(admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: "v"}))(t)
		for range 5 {
			must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}))(t)
			must(admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: iqn}))(t)
		}
		seen := c.enforced(v)
		c.meta.Stop()
		old[prefix+"history/unsettled"] = string(must(metastore.Encode(metabackup.PendingRecovery{Cause: "a restore"}))(t))
		setBack(t, old)
		c.start()
		eventually(t, "the volume has left the trash", func() bool { return len(deletedVolumes(t, admin)) == 0 })
		back := must(admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: "v"}))(t)
		if got := back.GetAccessGeneration(); got <= seen {
			t.Errorf("the volume came back with access generation %d, the copysets were at %d", got, seen)
		}
		eventually(t, "the copysets are told", func() bool { return c.enforced(v) == back.GetAccessGeneration() })
	})
}

// model is what a user expects of volumes: names of those that are there, ids and names of those that were deleted, oldest first.
type model struct {
	live    map[string]uint64
	deleted []*metav1.Volume
	serials map[uint64]string
}

// TestTrashRandomly deletes, brings back and purges volumes by chance, under one metaserver after the other, and finds each where it has to be.
func TestTrashRandomly(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	for _, keep := range []time.Duration{24 * time.Hour, 0} {
		t.Run(keep.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				seed := rand.Uint64()
				t.Logf("seed %d", seed)
				r := rand.New(rand.NewPCG(seed, 0))
				c := oneDisk(t, func(m *metaserver.Config) { m.TrashKeep = keep })
				admin := c.Admin
				m := &model{live: map[string]uint64{}, serials: map[uint64]string{}}
				for i := range 300 {
					if i%100 == 99 {
						c.restart()
					}
					time.Sleep(time.Millisecond) // the trash is ordered by time
					m.step(t, r, admin, keep > 0)
					if i%10 == 9 {
						m.check(t, c)
					}
				}
			})
		})
	}
}

// step makes one change by chance.
func (m *model) step(t *testing.T, r *rand.Rand, admin metav1.AdminClient, keeps bool) {
	t.Helper()
	ctx := t.Context()
	name, other := string('a'+rune(r.IntN(4))), string('a'+rune(r.IntN(4)))
	id, there := m.live[name]
	var which *metav1.Volume
	at := -1
	if len(m.deleted) > 0 {
		at = r.IntN(len(m.deleted))
		which = m.deleted[at]
	}
	expect := func(err error, want codes.Code) bool {
		t.Helper()
		if status.Code(err) != want {
			t.Fatalf("volume %q: %v, want %v", name, err, want)
		}
		return err == nil
	}
	missing := map[bool]codes.Code{true: codes.OK, false: codes.NotFound}[there]
	switch op := r.IntN(8); {
	case op < 3:
		v, err := admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: name, Size: 1 << 30})
		if expect(err, map[bool]codes.Code{true: codes.AlreadyExists, false: codes.OK}[there]) {
			m.live[name], m.serials[v.GetId()] = v.GetId(), v.GetSerial()
		}
	case op < 5:
		now := r.IntN(3) == 0
		reply, err := admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: name, Now: now})
		if !expect(err, missing) {
			return
		}
		delete(m.live, name)
		if kept := reply.GetUntilUnixMs() != 0; kept != (keeps && !now) {
			t.Fatalf("the volume can come back: %v", kept)
		}
		if keeps && !now {
			m.deleted = append(m.deleted, &metav1.Volume{Id: id, Name: name})
		}
	case op == 5:
		_, err := admin.RenameVolume(ctx, &metav1.RenameVolumeRequest{Name: name, NewName: other})
		if _, taken := m.live[other]; there && taken && name != other {
			expect(err, codes.AlreadyExists)
		} else if expect(err, missing) {
			delete(m.live, name)
			m.live[other] = id
		}
	case which == nil:
		_, err := admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: name})
		expect(err, codes.NotFound)
	case op == 6:
		_, err := admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: strconv.FormatUint(which.GetId(), 10), NewName: name})
		if expect(err, map[bool]codes.Code{true: codes.AlreadyExists, false: codes.OK}[there]) {
			m.live[name] = which.GetId()
			m.deleted = slices.Delete(m.deleted, at, at+1)
		}
	default:
		_, err := admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Deleted: strconv.FormatUint(which.GetId(), 10)})
		expect(err, codes.OK)
		m.deleted = slices.Delete(m.deleted, at, at+1)
	}
}

// check compares the cluster with the model, and looks that no copyset takes anything for a deleted volume.
func (m *model) check(t *testing.T, c *cluster) {
	t.Helper()
	live := map[string]uint64{}
	for _, v := range must(c.Admin.ListVolumes(t.Context(), &metav1.ListVolumesRequest{}))(t).GetVolumes() {
		if v.GetState() == metav1.VolumeState_VOLUME_STATE_DELETING {
			continue
		}
		live[v.GetName()] = v.GetId()
		if c.purged(v) || m.serials[v.GetId()] != v.GetSerial() {
			t.Errorf("volume %v has lost its data or its serial number", v)
		}
	}
	if !maps.Equal(live, m.live) {
		t.Fatalf("there are the volumes %v, want %v", live, m.live)
	}
	got := deletedVolumes(t, c.Admin)
	if !slices.EqualFunc(got, m.deleted, func(a, b *metav1.Volume) bool { return a.GetId() == b.GetId() && a.GetName() == b.GetName() }) {
		t.Fatalf("deleted volumes %v, want %v", got, m.deleted)
	}
	for _, v := range got {
		eventually(t, "all copysets have the access generation of a deleted volume", func() bool {
			return c.enforced(v) == v.GetAccessGeneration()
		})
		if v.GetAccessGeneration() == uint64(layout.DeletedAccess) || m.serials[v.GetId()] != v.GetSerial() {
			t.Errorf("the deleted volume %v has lost its data or its serial number", v)
		}
	}
}

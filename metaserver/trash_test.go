package metaserver

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testcluster/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// store is a world whose copysets know access generations and hold data.
type store struct {
	*world
	mu     sync.Mutex
	access map[layout.VolumeID]map[layout.CopysetID]layout.AccessGeneration
	held   map[layout.VolumeID]map[layout.CopysetID]uint64
	disk   uint64 // capacity of each disk, 0: that of the world
}

func (s *store) RaiseAccess(ctx context.Context, c layout.CopysetID, v layout.VolumeID, gen layout.AccessGeneration) (layout.AccessGeneration, error) {
	if _, err := s.world.RaiseAccess(ctx, c, v, gen); err != nil {
		return 0, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.access[v] == nil {
		s.access[v] = map[layout.CopysetID]layout.AccessGeneration{}
	}
	s.access[v][c] = max(s.access[v][c], gen)
	return s.access[v][c], nil
}

func (s *store) DeleteVolume(ctx context.Context, c layout.CopysetID, v layout.VolumeID) error {
	_, err := s.RaiseAccess(ctx, c, v, layout.DeletedAccess)
	return err
}

// lowest returns the lowest access generation in the copysets of a volume.
func (s *store) lowest(v *metav1.Volume) layout.AccessGeneration {
	s.mu.Lock()
	defer s.mu.Unlock()
	low := layout.DeletedAccess
	for _, c := range v.GetRanges()[0].GetCopysets() {
		low = min(low, s.access[layout.VolumeID(v.GetId())][layout.CopysetID(c)])
	}
	return low
}

// write has a volume hold so many bytes, spread over its copysets.
func (s *store) write(v *metav1.Volume, bytes uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	in := v.GetRanges()[0].GetCopysets()
	held := map[layout.CopysetID]uint64{}
	for i, c := range in {
		held[layout.CopysetID(c)] = bytes / uint64(len(in))
		if i == 0 {
			held[layout.CopysetID(c)] += bytes % uint64(len(in))
		}
	}
	s.held[layout.VolumeID(v.GetId())] = held
}

// tell puts the space into a heartbeat.
func (s *store) tell(q *metav1.ChunkserverHeartbeatRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.disk == 0 {
		return
	}
	q.Capacity, q.Used = s.disk, 0
	for _, c := range q.GetCopysets() {
		c.Usage = nil
		for _, v := range slices.Sorted(maps.Keys(s.held)) {
			id := layout.CopysetID(c.GetCopyset())
			bytes := s.held[v][id]
			if bytes == 0 || s.access[v][id] == layout.DeletedAccess {
				continue
			}
			q.Used += bytes
			if c.GetLeader() {
				c.Usage = append(c.Usage, &metav1.VolumeUsage{Volume: uint64(v), Allocated: bytes})
			}
		}
	}
}

// trashCluster is cluster with a store.
func trashCluster(t *testing.T, cfg Config) (*daemon, *store, metav1.AdminClient) {
	t.Helper()
	s := &store{world: newWorld(t, nil), access: map[layout.VolumeID]map[layout.CopysetID]layout.AccessGeneration{}, held: map[layout.VolumeID]map[layout.CopysetID]uint64{}}
	s.alter = s.tell
	d := start(t, cfg, Options{Raiser: s})
	s.client = dial(t, d.address)
	for i := range byte(3) {
		s.add(i+1, string('a'+rune(i)))
	}
	admin := s.client.Admin()
	eventually(t, "copysets with leaders", func() bool { return serving(t, admin) >= 4 })
	return d, s, admin
}

// succeed starts the next metaserver, ends the one before, and returns a client that knows both.
func (s *store) succeed(t *testing.T, d *daemon, cfg Config) (*daemon, metav1.AdminClient) {
	t.Helper()
	next := start(t, cfg, Options{Raiser: s})
	eventually(t, "the next metaserver stands by", func() bool { return next.Ready() == nil })
	d.stop2(t)
	eventually(t, "the next metaserver is active", next.Active)
	return next, dial(t, next.address).Admin()
}

// deletedVolumes lists the trash.
func deletedVolumes(t *testing.T, admin metav1.AdminClient) []*metav1.Volume {
	t.Helper()
	return must(admin.ListVolumes(t.Context(), &metav1.ListVolumesRequest{Deleted: true}))(t).GetVolumes()
}

// TestUndelete: a volume that was deleted comes back with its identity, its reservations and what is remembered of its initiators, and until then
// nobody gets at it.
func TestUndelete(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		const iqn, host = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:host"
		cfg := testConfig("undelete")
		d, s, admin := trashCluster(t, cfg)
		ctx := t.Context()
		v := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: host}}))(t)
		must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}))(t)
		gw := newGateway(t, s.client, "gw")
		port := must(s.client.Node().RegisterGateway(ctx, &metav1.RegisterGatewayRequest{Name: "gw", Level: known}))(t).GetRelativePort()
		attach := func(node metav1.NodeClient) (*metav1.AttachReply, error) {
			return node.Attach(ctx, &metav1.AttachRequest{Gateway: gw.id, Volume: v.GetId(), Initiator: host})
		}
		first := must(attach(s.client.Node()))(t)
		reserve := &metav1.ReserveRequest{
			Gateway: gw.id, Volume: v.GetId(), Nexus: &metav1.Nexus{Initiator: host, Isid: make([]byte, 6), Port: port},
			ServiceKey: 7, Request: make([]byte, 16),
		}
		must(s.client.Node().Reserve(ctx, reserve))(t)
		_, err := admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v"})
		wantCode(t, err, codes.FailedPrecondition, "unmap it first")
		must(admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: iqn}))(t)
		before := must(admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: "v"}))(t)
		r := must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v"}))(t)
		if left := time.Until(time.UnixMilli(r.GetUntilUnixMs())); r.GetId() != v.GetId() || left < 23*time.Hour || left > 24*time.Hour {
			t.Errorf("the answer is %v, %v from now", r, left)
		}
		if low := s.lowest(v); low <= layout.AccessGeneration(before.GetAccessGeneration()) || low == layout.DeletedAccess {
			t.Errorf("a copyset takes writes with access generation %d, the volume had %d", low, before.GetAccessGeneration())
		}

		nobody := func(admin metav1.AdminClient, node metav1.NodeClient) {
			t.Helper()
			_, err := attach(node)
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
		nobody(admin, s.client.Node())
		d, admin = s.succeed(t, d, cfg)
		client := dial(t, d.address)
		nobody(admin, client.Node())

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
		again := must(attach(client.Node()))(t)
		if again.GetInitiatorId() != first.GetInitiatorId() || again.GetEpoch() <= first.GetEpoch() || layout.AccessGeneration(again.GetAccessGeneration()) < s.lowest(v) {
			t.Errorf("attached as %v after %v", again, first)
		}
		state := must(client.Node().ShowReservations(ctx, &metav1.ShowReservationsRequest{Volume: v.GetId(), Initiator: host}))(t)
		if l := state.GetRegistrations(); len(l) != 1 || l[0].GetKey() != 7 {
			t.Errorf("the reservations are %v", state)
		}
	})
}

// TestDeleteRepeated repeats deletions and an undeletion whose answers were lost, also after others have changed the same volumes.
func TestDeleteRepeated(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		_, _, admin := trashCluster(t, testConfig("delete-repeated"))
		create := func(name string) *metav1.Volume {
			return must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: name, Size: 1 << 30}))(t)
		}
		named := func(name string) context.Context {
			return metadata.AppendToOutgoingContext(t.Context(), metaclient.RequestKey, name)
		}
		first := onlyTo(t, daemonOf(t, admin))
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

// daemonOf returns the address of the active metaserver.
func daemonOf(t *testing.T, admin metav1.AdminClient) string {
	t.Helper()
	return must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t).GetMetaservers()[0].GetAddress()
}

// follow sends the heartbeats of the chunkservers to another metaserver.
func (s *store) follow(t *testing.T, d *daemon) {
	for id := range s.servers {
		s.down(id)
	}
	s.client = dial(t, d.address)
	for _, server := range s.servers {
		s.run(server)
	}
}

// TestTrashWaitsForHeartbeats: etcd may have been restored with its own tools, which only chunkservers can show. So a new
// metaserver purges nothing before it has heard from them.
func TestTrashWaitsForHeartbeats(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		cfg := testConfig("trash-waits")
		d, s, admin := trashCluster(t, cfg)
		v := must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		cfg.TrashKeep = time.Millisecond
		next, admin := s.succeed(t, d, cfg)
		must(admin.DeleteVolume(t.Context(), &metav1.DeleteVolumeRequest{Name: "v"}))(t)
		time.Sleep(2500 * time.Millisecond) // the trash is checked every second
		if l := deletedVolumes(t, admin); len(l) != 1 {
			t.Errorf("without a heartbeat the trash has %v", l)
		}
		s.follow(t, next)
		eventually(t, "the volume goes", func() bool { return s.lowest(v) == layout.DeletedAccess })
	})
}

// TestTrashEnds: a deleted volume stays for its time, over a change of the active metaserver, and then all of it goes.
func TestTrashEnds(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		cfg := testConfig("trash-ends")
		cfg.TrashKeep = 20 * time.Second
		d, s, admin := trashCluster(t, cfg)
		v := must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		began := time.Now()
		must(admin.DeleteVolume(t.Context(), &metav1.DeleteVolumeRequest{Name: "v"}))(t)
		next, admin := s.succeed(t, d, cfg)
		s.follow(t, next)
		eventually(t, "the volume goes", func() bool { return s.lowest(v) == layout.DeletedAccess })
		if took := time.Since(began); took < cfg.TrashKeep {
			t.Errorf("the volume went after %v", took)
		}
		left := func(table string) int64 {
			return must(etcdClient(t).Get(t.Context(), "/ashlar/trash-ends/"+table+"/", clientv3.WithPrefix(), clientv3.WithCountOnly()))(t).Count
		}
		eventually(t, "nothing of the volume is on record", func() bool { return left("volume") == 0 && left("trash") == 1 }) // the clock stays
		if l := deletedVolumes(t, admin); len(l) != 0 {
			t.Errorf("%v are in the trash", l)
		}
	})
}

// TestFullDiskEmptiesTrash: on a disk beyond 85 % the oldest deleted volumes go for good, as many as are needed, and none of those without data there.
func TestFullDiskEmptiesTrash(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		const part = 1 << 30
		cfg := testConfig("full-disk")
		cfg.DownAfter = time.Second
		_, s, admin := trashCluster(t, cfg)
		s.mu.Lock()
		s.disk = 100 * part // all copysets are on each disk
		s.mu.Unlock()
		volumes := map[string]*metav1.Volume{}
		create := func(name string, parts uint64) {
			volumes[name] = must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: name, Size: 1 << 40}))(t)
			s.write(volumes[name], parts*part)
		}
		names := func() (out []string) {
			for _, v := range deletedVolumes(t, admin) {
				out = append(out, v.GetName())
			}
			return out
		}
		used := func(parts uint64) func() bool {
			return func() bool {
				for _, c := range must(admin.ListChunkservers(t.Context(), &metav1.ListChunkserversRequest{}))(t).GetChunkservers() {
					if c.GetUsed() != parts*part {
						return false
					}
				}
				return true
			}
		}
		create("stays", 30)
		for _, name := range []string{"empty", "a", "b", "c", "d"} {
			create(name, 10)
		}
		s.write(volumes["empty"], 0)
		for _, name := range []string{"empty", "a", "b", "c", "d"} {
			must(admin.DeleteVolume(t.Context(), &metav1.DeleteVolumeRequest{Name: name}))(t)
		}
		eventually(t, "the disks are 70 % full", used(70))
		if st := must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t); st.GetDeletedBytes() != 40*part || len(st.GetNotes()) != 2 {
			t.Errorf("the status tells of %d bytes: %q", st.GetDeletedBytes(), st.GetNotes())
		}
		create("grows", 28)
		eventually(t, "b goes", func() bool { return s.lowest(volumes["b"]) == layout.DeletedAccess })
		if got := names(); !slices.Equal(got, []string{"empty", "c", "d"}) {
			t.Errorf("in the trash are %v", got)
		}
		eventually(t, "the space of a and b is back", used(78))
	})
}

// TestTrashRestored: a volume that lies in the trash when etcd is set back comes back with an access generation that no copyset has passed.
func TestTrashRestored(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		const name, iqn = "trash-restored", "iqn.2026-11.com.example:t"
		cfg := testConfig(name)
		d, s, admin := trashCluster(t, cfg)
		ctx := t.Context()
		v := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v"}))(t)
		old := recordsOf(t, name)
		must(admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: "v"}))(t)
		for range 5 {
			must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}))(t)
			must(admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: iqn}))(t)
		}
		d.stop2(t)
		seen := s.lowest(v)
		old["/ashlar/"+name+"/history/unsettled"] = string(must(metastore.Encode(metabackup.PendingRecovery{Cause: "a restore"}))(t))
		setBack(t, name, old)
		d = startAt(t, cfg, Options{Raiser: s}, d.address)
		eventually(t, "the metaserver is active", d.Active)
		if l := deletedVolumes(t, admin); len(l) != 1 || l[0].GetId() != v.GetId() {
			t.Fatalf("deleted volumes: %v", l)
		}
		back := must(admin.UndeleteVolume(ctx, &metav1.UndeleteVolumeRequest{Volume: "v"}))(t)
		if got := layout.AccessGeneration(back.GetAccessGeneration()); got <= seen {
			t.Errorf("the volume came back with access generation %d, the copysets were at %d", got, seen)
		}
		eventually(t, "the copysets are told", func() bool { return uint64(s.lowest(v)) == back.GetAccessGeneration() })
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
	for _, keep := range []time.Duration{24 * time.Hour, 0} {
		t.Run(keep.String(), func(t *testing.T) {
			virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
				seed := rand.Uint64()
				t.Logf("seed %d", seed)
				r := rand.New(rand.NewPCG(seed, 0))
				cfg := testConfig(fmt.Sprintf("random-%d", keep))
				cfg.TrashKeep = keep
				d, s, admin := trashCluster(t, cfg)
				m := &model{live: map[string]uint64{}, serials: map[uint64]string{}}
				for i := range 300 {
					if i%100 == 99 {
						d, admin = s.succeed(t, d, cfg)
					}
					time.Sleep(time.Millisecond) // the trash is ordered by time
					m.step(t, r, admin, keep > 0)
					if i%10 == 9 {
						m.check(t, s, admin)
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
func (m *model) check(t *testing.T, s *store, admin metav1.AdminClient) {
	t.Helper()
	live := map[string]uint64{}
	for _, v := range must(admin.ListVolumes(t.Context(), &metav1.ListVolumesRequest{}))(t).GetVolumes() {
		if v.GetState() == metav1.VolumeState_VOLUME_STATE_DELETING {
			continue
		}
		live[v.GetName()] = v.GetId()
		if s.lowest(v) == layout.DeletedAccess || m.serials[v.GetId()] != v.GetSerial() {
			t.Errorf("volume %v has lost its data or its serial number", v)
		}
	}
	if !maps.Equal(live, m.live) {
		t.Fatalf("there are the volumes %v, want %v", live, m.live)
	}
	got := deletedVolumes(t, admin)
	if !slices.EqualFunc(got, m.deleted, func(a, b *metav1.Volume) bool { return a.GetId() == b.GetId() && a.GetName() == b.GetName() }) {
		t.Fatalf("deleted volumes %v, want %v", got, m.deleted)
	}
	for _, v := range got {
		eventually(t, "all copysets have the access generation of a deleted volume", func() bool {
			return s.lowest(v) == layout.AccessGeneration(v.GetAccessGeneration())
		})
		if v.GetAccessGeneration() == uint64(layout.DeletedAccess) || m.serials[v.GetId()] != v.GetSerial() {
			t.Errorf("the deleted volume %v has lost its data or its serial number", v)
		}
	}
}

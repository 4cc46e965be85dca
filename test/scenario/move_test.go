package scenario

import (
	"encoding/json"
	"fmt"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// addPool adds the pool "fast", with one replica on one disk of a capacity in MiB.
func (r *rack) addPool(capacity int64) *testcluster.Chunkserver {
	r.t.Helper()
	r.run("pool create fast --replicas 1")
	s := r.addDisk("fast", func(s *testcluster.Chunkserver) {
		s.Config.Pool = "fast"
		s.Config.Capacity = capacity * mib
		s.Config.Reserve = 8 * mib
	})
	r.script.Must("wait ashlar volume create probe --size 1MiB --pool fast")
	r.run("volume delete probe --now")
	r.healthy()
	return s
}

// awaitPoolData waits until the volumes and snapshots in a pool take some bytes, in all replicas together. It waits for
// both the disks and "cluster space" to say so.
func (r *rack) awaitPoolData(pool string, want int64) {
	r.t.Helper()
	r.Await("the space of pool "+pool, time.Minute, func() error {
		stored := uint64(0)
		for _, s := range r.status().GetChunkservers() {
			if s.GetPool() == pool {
				stored += s.GetSpace().GetContent() + s.GetSpace().GetVersions()
			}
		}
		var pools []poolSpace
		if err := json.Unmarshal([]byte(r.try("cluster space -o json --pool "+pool).Stdout), &pools); err != nil {
			return err
		}
		if int64(stored) != want || pools[0].data() != want {
			return fmt.Errorf("the disks have %d bytes, want %d:\n%s", stored, want, r.run("cluster space --pool %s", pool))
		}
		return nil
	})
}

func (r *rack) shown(volume string) *metav1.Volume {
	r.t.Helper()
	v, err := r.Admin.ShowVolume(r.t.Context(), &metav1.ShowVolumeRequest{Name: volume})
	must(r.t, err)
	return v
}

// settings returns what a move must not change about a volume.
func (r *rack) settings(volume string) map[string]any {
	r.t.Helper()
	var shown map[string]any
	r.decode("volume show "+volume, &shown)
	kept := map[string]any{}
	for _, key := range strings.Fields("id name size_bytes naa serial created_unix_ms snapshots mapped_to bindings labels limit reservation") {
		if shown[key] == nil {
			r.t.Fatalf("volume %s has no %s", volume, key)
		}
		kept[key] = shown[key]
	}
	kept["schedule"] = r.run("volume snapshot schedule %s -o json", volume)
	return kept
}

// TestMoveToAnotherPool moves a volume with snapshots and backups to another pool and back, and then deletes that pool.
func TestMoveToAnotherPool(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small")
		fast := r.addPool(1024)
		v := r.attach("golden", r.golden())
		first := v.take("first")
		v.write(0, mib)
		v.unmap(2*mib, mib)
		second := v.take("second")
		v.write(5*mib, mib)
		const data = 6*mib + 4096
		changes := v.diff("--from first --to second")
		r.run("repository add r $DIR/repository --key-file $DIR/key")
		v.run("backup create VOL --wait")
		r.awaitPoolData("default", 3*data)
		space := v.space()
		session := v.session()

		says(t, v.run("volume move VOL --pool fast --dry-run"), "would copy about 6.0MiB per replica, including 3 snapshots", "in pool fast")
		if m := r.shown("golden").GetMove(); m != nil {
			t.Errorf("a dry run has started %v", m)
		}
		for _, pool := range []string{"fast", "default"} {
			says(t, v.run("volume move VOL --wait --pool "+pool), "volume golden has moved to pool "+pool)
			says(t, v.run("volume show VOL | squeeze"), "Pool: "+pool, "Last move: finished")
			v.whole("moved to " + pool)
			v.exported("first", first)
			v.exported("second", second)
			if got := v.diff("--from first --to second"); got != changes {
				t.Errorf("in pool %s the changes are %s, want %s", pool, got, changes)
			}
			r.awaitPoolData("fast", map[string]int64{"fast": data}[pool])
			r.awaitPoolData("default", map[string]int64{"default": 3 * data}[pool])
			if got := v.space(); got != space {
				t.Errorf("in pool %s the snapshots use %s, want %s", pool, got, space)
			}
			r.healthy()
		}
		if v.session() != session {
			t.Error("the host had to log in again")
		}

		v.write(0, 4096)
		v.run("backup create VOL --wait")
		var last []struct {
			Parent   string
			Uploaded int `json:"uploaded_bytes"`
		}
		v.decode("backup show VOL@latest", &last)
		if last[0].Parent == "" || last[0].Uploaded > 2*mib {
			t.Errorf("the backup is not incremental: %+v", last)
		}
		v.run("backup restore VOL@latest --to restored --wait")
		r.attach("restored", v.want).whole("restored")

		fast.Stop()
		r.script.Must("wait ashlar pool delete fast --force")
		v.whole("without the other pool")
		r.healthy()
		r.compareAllReplicas()
	})
}

// TestMoveKeepsSettings: the volume and its hosts are the same afterwards, also for a reservation that fences one of them.
func TestMoveKeepsSettings(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := reservationRack(t)
		holder := r.node("holder", 0)
		other := r.node("other", 1)
		holder.send(prRegisterAndIgnore, prReserve)
		must(t, holder.write())
		r.run("volume label disk team=web")
		r.run("volume limit disk --iops 500")
		r.run("volume snapshot create disk --name s")
		r.run("volume snapshot schedule disk --every 1d --at 03:00 --keep 3")
		r.await("the first scheduled snapshot", func() bool { return r.shown("disk").GetSnapshots() == 2 })
		before := r.settings("disk")

		r.run("volume move disk --wait")
		if r.shown("disk").GetCopyId() == 0 {
			t.Error("the volume has not moved")
		}
		if after := r.settings("disk"); !reflect.DeepEqual(after, before) {
			t.Errorf("the settings were\n%v\nand are\n%v", before, after)
		}
		must(t, holder.write())
		if err := other.write(); !conflicts(err) {
			t.Errorf("a write of the host without a registration: %v", err)
		}
		r.run("volume snapshot create disk --name later")
		r.healthy()
	})
}

// TestMoveClones moves a template away from its clones, and then the clones.
func TestMoveClones(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const base = 4*mib + 4096
		r := newRack(t, threeDisks)
		r.addPool(1024)
		golden := r.attach("golden", r.golden())
		image := golden.take("v1")
		golden.run("volume clone VOL@v1 one")
		golden.run("volume clone VOL@v1 two")
		one := r.attach("one", image)
		two := r.attach("two", image)
		one.write(4*mib, mib)
		early := one.take("early")
		one.unmap(0, mib)

		golden.run("volume move VOL --pool fast --wait")
		golden.exported("v1", image)
		golden.write(0, mib)
		one.whole("after the move of its template")
		two.whole("after the move of its template")
		says(t, two.run("volume show VOL | squeeze"), "Pool: default", "Inherits from: golden@v1")
		r.awaitPoolData("default", 3*(base+mib))
		r.awaitPoolData("fast", base+mib)
		says(t, golden.run("volume clone VOL@v1 three | squeeze"), "Pool: fast")
		r.attach("three", image).whole("cloned after the move")

		one.run("volume move VOL --pool fast --wait")
		if b := r.shown("one").GetBase(); b != nil {
			t.Errorf("the moved clone inherits from %v", b)
		}
		one.whole("moved")
		one.exported("early", early)
		two.whole("after the move of its sibling")
		r.awaitPoolData("default", 3*base)
		r.awaitPoolData("fast", 2*(base+mib))

		two.run("volume move VOL --pool fast --wait")
		two.whole("moved")
		golden.whole("after the moves of its clones")
		r.awaitPoolData("default", 0)
		one.client.Close()
		one.run("volume rollback VOL --to early --attached")
		one.want = early
		one.whole("rolled back")
		r.healthy()
	})
}

// TestMoveRefusedAndCanceled: a move that does not fit does not start, and one that ends early leaves nothing behind.
func TestMoveRefusedAndCanceled(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		fast := r.addPool(32)
		big := r.volume("big", "64MiB")
		if !fill(t, big, 0, 40, 0) {
			t.Fatal("the data does not fit")
		}
		r.awaitPoolData("default", 3*40*mib)
		r.refused("volume move big --pool fast --dry-run", "fast")
		r.refused("volume move big --pool fast", "fast")
		r.refused("volume move big --pool none", `there is no pool "none"`)
		r.refused("volume move big --cancel", "big")
		r.unexport("big")
		r.run("volume delete big --now")

		v := r.attach("golden", r.golden())
		v.take("s")
		start := func() {
			fast.Disk.SetSyncDelay(time.Second)
			says(t, v.run("volume move VOL --pool fast"), "moving volume golden")
			r.await("a part of the copy", func() bool { return reported(r.status(), fast).GetSpace().GetContent() > 0 })
		}
		start()
		says(t, r.run("cluster tasks"), "volume-move", "volume golden")
		says(t, r.run("volume list"), "moving, ")
		v.refused("volume move VOL --pool default", "fast")
		r.refused("pool delete fast --force", "fast")
		says(t, v.run("volume move VOL --cancel"), "is canceled")
		fast.Disk.SetSyncDelay(0)
		r.awaitPoolData("fast", 0)
		says(t, v.run("volume show VOL | squeeze"), "Pool: default", "Last move: to pool fast, canceled")
		v.whole("after the cancel")

		start()
		r.unexport("golden")
		v.run("volume delete VOL --with-snapshots")
		fast.Disk.SetSyncDelay(0)
		r.awaitPoolData("fast", 0)
		v.run("volume undelete VOL")
		r.run("target map %s --lun 0 --volume golden", targetPrefix+"golden")
		v.whole("undeleted")
		r.healthy()
	})
}

// TestMoveUnderLoad moves a volume in the console, and again across a failover, while a host verifies its I/O.
func TestMoveUnderLoad(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, "metaservers=2")
		fast := r.addPool(1024)
		host := startLoad(t, r.volume("db", loadVolume))
		d := r.startConsole("127.0.0.1:7490")
		says(t, d.page("/move?name=db&pool=fast"), "The move will copy", "Move to pool fast")
		says(t, d.submit("/move?name=db&pool=fast", url.Values{"do": {"move"}}), "would have only 1 in pool fast", `name="confirmed"`)
		says(t, d.submit("/move?name=db&pool=fast", url.Values{"do": {"move"}, "confirmed": {"on"}}), "Move started")
		r.await("the end of the move", func() bool { return r.shown("db").GetPool() == "fast" })
		host.flow(50)
		host.check("in the other pool")

		r.run("volume snapshot create db --name s")
		for _, s := range r.Chunkservers {
			if s != fast {
				s.Disk.SetSyncDelay(30 * time.Millisecond)
			}
		}
		r.run("volume move db --pool default")
		started := r.shown("db").GetMove()
		r.Active().Kill()
		r.await("the end of the move", func() bool { return strings.Contains(r.try("volume show db").Stdout, "Last move") })
		if m := r.shown("db").GetMove(); m.GetId() != started.GetId() || m.GetState() != metav1.MoveState_MOVE_STATE_DONE {
			t.Errorf("the move %v has ended as %v", started, m)
		}
		host.flow(50)
		host.verify("back in its pool")
		r.awaitPoolData("fast", 0)
	})
}

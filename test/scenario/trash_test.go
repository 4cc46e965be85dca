package scenario

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

// deletedNames lists the volumes in the trash.
func (r *rack) deletedNames() string {
	r.t.Helper()
	return strings.Join(strings.Fields(r.run("volume list --deleted -o json | json *.name")), " ")
}

// TestTrash deletes a volume with data and brings it back: a host reads the same bytes from the same disk. Then it is
// deleted again, and makes room when the disks are full.
func TestTrash(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := smallRack(t, 48, 48, 48)
		const identity = "volume show db -o json | json naa serial"
		f := &filler{t: t, client: r.volume("db", "32MiB")}
		before := r.run(identity)
		if f.write(24) {
			t.Fatal("writes were refused on disks that are not full")
		}
		remove := func() {
			f.client.Close()
			r.unexport("db")
			r.run("volume delete db")
			if got := r.deletedNames(); got != "db" {
				t.Fatalf("in the trash: %s", got)
			}
		}
		remove()
		r.run("volume undelete db")
		if now := r.run(identity); now != before {
			t.Errorf("the volume was %s, and came back as %s", before, now)
		}
		r.run("target map %sdb --lun 0 --volume db", targetPrefix)
		f.verify()

		remove()
		all := &filler{t: t, client: r.volume("all", "1GiB")}
		all.fillUp()
		r.script.Must("wait %v ashlar volume list --deleted -o json | grep '^\\[\\]$'", roomMax)
		// Each disk has all copysets. The new volume gets its capacity, except for a third of the deleted volume.
		capacity := int64(r.status().GetChunkservers()[0].GetCapacity())
		all.insist(uint32(max(capacity-8*mib-all.written(), 0)/mib), roomMax)
		all.verify()
	})
}

// TestTrashHoldsBase: a fast host gets the space that only the trash holds, directly or through a base, without an
// error, although the metaservers stand still at the critical moment. A volume whose data a live clone needs stays.
func TestTrashHoldsBase(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := smallRack(t, 160, 160, 160)
		for name, size := range map[string]uint32{"needed": 8, "golden": 32, "gone": 32} {
			r.imported(name, size)
			r.run("volume snapshot create %s --name s", name)
			r.run("volume clone %s@s %[1]s-clone", name)
		}
		for _, line := range []string{"needed --with-snapshots", "golden-clone", "golden --with-snapshots", "gone-clone", "gone --with-snapshots --now"} {
			r.run("volume delete %s", line)
		}
		r.awaitSpace(map[string]int64{"trash": 64, "deleted-bases": 8})
		db := r.volume("db", "256MiB")
		fill(t, db, 0, 1, 0)
		for _, m := range r.Metaservers {
			m.Isolate()
		}
		const stall = 3 * time.Second // longer than a full disk waits without the trash
		resume := time.AfterFunc(stall, r.Heal)
		for at := range uint32(128) {
			began := time.Now()
			resume.Reset(stall)
			if !fill(t, db, at, 1, at*piecesPerMiB) {
				t.Fatalf("NO SPACE at %d MiB, after a wait of %v", at, time.Since(began))
			}
		}
		resume.Stop()
		r.Heal()
		r.awaitSpace(map[string]int64{"trash": 0, "deleted-bases": 8, "volumes": 128})
		if fill(t, db, 128, 128, 1000) {
			t.Fatal("the disks are not full")
		}
		if got := r.deletedNames(); got != "needed" {
			t.Errorf("in the trash: %v", got)
		}
		filled(t, db, 0, 128, 0)
		filled(t, r.export("needed-clone"), 0, 8, 0)
	})
}

// TestFastHostEmptiesTrash: a host with many writes in flight gets the space of many deleted volumes without an error, oldest first.
// The disks have been full for long when it starts, and later the active metaserver dies while it waits.
func TestFastHostEmptiesTrash(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		const volumes, each, depth = 20, 4, 8
		r := smallRack(t, 112, 112, 112)
		for i := range volumes {
			r.imported(fmt.Sprintf("old-%02d", i), each)
		}
		db := r.volume("db", "64MiB")
		(&filler{t: t, client: r.volume("bulk", "1GiB")}).fillUp()
		for i := range volumes {
			r.run("volume delete old-%02d", i)
		}
		time.Sleep(time.Minute)
		if got := r.deletedNames(); strings.Count(got, "old") != volumes {
			t.Fatalf("without a write, the trash has %s", got)
		}

		s := session(t, db)
		write := func(from, to uint32) {
			t.Helper()
			var g errgroup.Group
			g.SetLimit(depth)
			for p := from * piecesPerMiB; p < to*piecesPerMiB; p++ {
				g.Go(func() error {
					return again(t, func(ctx context.Context) error { return s.Write(ctx, uint64(p)*pieceLen/512, 512, piece(p)) })
				})
			}
			must(t, g.Wait())
		}
		write(0, 16)
		r.Active().Kill()
		write(16, 32)
		time.Sleep(10 * time.Second)
		if got := r.deletedNames(); !strings.HasSuffix(got, "old-16 old-17 old-18 old-19") || strings.Contains(got, "old-06") {
			t.Errorf("after 32 MiB, the trash has %s", got)
		}
		filled(t, db, 0, 32, 0)
	})
}

package scenario

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// poolSpace is a pool in the output of "cluster space".
type poolSpace struct {
	Free  int64 `json:"usable_free_bytes"`
	Total int64 `json:"total_bytes"`
	Rows  []struct {
		Kind  string
		Bytes int64
		Items []spaceItem
	}
}

type spaceItem struct {
	Name, Note string
	Frees      int64 `json:"frees_bytes"`
	Commands   []string
}

func (p poolSpace) row(kind string) (bytes int64, items []spaceItem) {
	for _, r := range p.Rows {
		if r.Kind == kind {
			return r.Bytes, r.Items
		}
	}
	return 0, nil
}

// data returns the space of the rows of volumes and snapshots.
func (p poolSpace) data() (sum int64) {
	for _, kind := range []string{"volumes", "snapshots", "deleted-bases", "trash"} {
		bytes, _ := p.row(kind)
		sum += bytes
	}
	return sum
}

// smallRack starts a cluster with a disk of each capacity in MiB, each in a zone of its own.
func smallRack(t *testing.T, capacities ...int64) *rack {
	return newRack(t, noDisks).withDisks(capacities...)
}

// withDisks adds the disks of smallRack.
func (r *rack) withDisks(capacities ...int64) *rack {
	for i, capacity := range capacities {
		r.addDisk(fmt.Sprint("zone-", i+1), func(s *testcluster.Chunkserver) {
			s.Config.Capacity = capacity * mib
			s.Config.Reserve = 8 * mib
		})
	}
	r.healthy()
	return r
}

// space returns the account of the only pool.
func (r *rack) space() poolSpace {
	r.t.Helper()
	var pools []poolSpace
	r.await("the report of the space", func() bool {
		return json.Unmarshal([]byte(r.try("cluster space -o json").Stdout), &pools) == nil && len(pools) == 1
	})
	return pools[0]
}

// awaitSpace waits until the rows have the given sizes, in MiB of one replica. It checks that all rows add up to the disks.
func (r *rack) awaitSpace(want map[string]int64) {
	r.t.Helper()
	var p poolSpace
	r.Await("the space", time.Minute, func() error {
		p = r.space()
		for kind, size := range want {
			if bytes, _ := p.row(kind); bytes != 3*size*mib {
				return fmt.Errorf("%s has %d bytes, want %d MiB per replica", kind, bytes, size)
			}
		}
		return nil
	})
	sum := int64(0)
	for _, row := range p.Rows {
		sum += row.Bytes
	}
	if sum != p.Total || sum != int64(len(r.Chunkservers))*diskSize {
		r.t.Errorf("the rows add up to %d bytes, and the total is %d:\n%s", sum, p.Total, r.run("cluster space"))
	}
}

// follow runs the commands of an item, and waits until the disks have gained what it says: frees MiB per replica.
func (r *rack) follow(kind, name string, frees int64) {
	r.t.Helper()
	var before poolSpace
	var item spaceItem
	r.Await("the item "+name, time.Minute, func() error {
		before = r.space()
		_, items := before.row(kind)
		at := slices.IndexFunc(items, func(i spaceItem) bool { return i.Name == name && i.Frees == 3*frees*mib })
		if at < 0 {
			return fmt.Errorf("it should free %d MiB per replica, but %s has %+v", frees, kind, items)
		}
		item = items[at]
		return nil
	})
	used := r.used()
	for _, command := range item.Commands {
		r.run("%s", strings.TrimPrefix(command, "ashlar "))
	}
	r.await(fmt.Sprintf("%q free %d MiB per replica", item.Commands, frees), func() bool {
		return max(before.data()-r.space().data()-item.Frees, item.Frees-(used-r.used())) <= item.Frees/10
	})
}

// used returns the space in use on all disks.
func (r *rack) used() (sum int64) {
	for _, c := range r.status().GetChunkservers() {
		sum += int64(c.GetUsed())
	}
	return sum
}

// imported creates a volume with size MiB of the pieces from 0 on.
func (r *rack) imported(name string, size uint32) {
	r.t.Helper()
	r.run("volume create %s --from %s", name, r.image(size))
}

// image returns a file with size MiB of the pieces from 0 on.
func (r *rack) image(size uint32) string {
	r.t.Helper()
	var image []byte
	for p := range size * mib / pieceLen {
		image = append(image, piece(p)...)
	}
	file := filepath.Join(r.t.TempDir(), "image")
	must(r.t, os.WriteFile(file, image, 0o600))
	return file
}

// available returns the space that LOG SENSE page 0Ch reports, in bytes.
func (r *rack) available(c *load.Client) (bytes int64) {
	t := r.t
	t.Helper()
	s := session(t, c)
	vpd, err := command(t, s, 64, 0x12, 1, 0xB2, 0, 64)
	must(t, err)
	r.await("the gateway reports free space", func() bool {
		page, err := command(t, s, 252, 0x4D, 0, 0x40|0x0C, 0, 0, 0, 0, 0, 252)
		if err == nil && len(page) >= 12 && page[5] == 1 {
			bytes = int64(binary.BigEndian.Uint32(page[8:])) * 512 << vpd[4]
		}
		return bytes > 0
	})
	return bytes
}

// TestUsableSpace: on disks of 1, 1 and 4 units, the status and the log page promise what hosts can really write.
func TestUsableSpace(t *testing.T) {
	long(t)
	t.Parallel()
	t.Run("capacity-bytes", func(t *testing.T) {
		scenario(t, func(t *testing.T) { fillPromised(t, smallRack(t, 128, 128, 512)) })
	})
	t.Run("file systems", func(t *testing.T) {
		scenario(t, func(t *testing.T) {
			r := newRack(t, noDisks, "chunkserver.capacity-bytes=1476395008")
			for i, units := range []int64{1, 1, 4} {
				r.addDisk(fmt.Sprint("zone-", i+1), ofSize(diskSize+(units-1)*224*mib))
			}
			r.healthy()
			fillPromised(t, r)
		})
	})
}

// fillPromised compares the usable free space of a rack with what a host can write.
func fillPromised(t *testing.T, r *rack) {
	f := &filler{t: t, client: r.volume("db", "1GiB")}
	var promised, page int64
	r.await("the raft logs have allocated their files, and the gateway knows", func() bool {
		p := r.space()
		logs, _ := p.row("logs")
		promised = p.Free
		page = r.available(f.client)
		return logs >= 3*5*8*mib && page <= promised // a segment and four spares on each disk
	})
	says(t, r.run("cluster status"), "Usable space:", "x provisioned")
	says(t, r.run("cluster space"), "Add disks to zones zone-1, zone-2.")
	f.fillUp()
	written := f.written()
	t.Logf("the status promised %d KiB, the log page %d KiB, and %d KiB were written", promised>>10, page>>10, written>>10)
	if max(promised, page) > written || promised < written*9/10 || page < promised-16*mib { // the page counts in units of a chunk
		t.Error("the promise is more than fits, or much less")
	}
	r.await("no usable space is left", func() bool { return r.space().Free == 0 })
	f.verify()
}

// TestRansomware: a host overwrites a volume that has a snapshot until the disks are full. The rollback works, and
// so do the remedies. Later the base of the rollback is freed on nearly full disks.
func TestRansomware(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := smallRack(t, 64, 64, 64)
		other := startLoad(t, r.volume("other", "1MiB"))
		db := r.volume("db", "256MiB")
		fill(t, db, 0, 20, 0)
		r.run("volume snapshot create db --name good")
		other.stop() // its writes would be refused
		if fill(t, db, 0, 256, 1000) {
			t.Fatal("the disks are not full")
		}
		r.awaitProblem("is full")
		says(t, r.run("cluster status"), "ashlar cluster space")
		r.run("volume snapshot create db --name new") // it takes no space
		r.run("volume snapshot delete db@new")
		db.Close()
		r.run("volume rollback db --to good --keep-as bad --attached")
		filled(t, db, 0, 20, 0)
		other.verify("full")
		var bad spaceItem
		r.await("the overwritten data is listed", func() bool {
			p := r.space()
			_, items := p.row("snapshots")
			if len(items) != 2 {
				return false
			}
			bad = items[0]
			return bad.Name == "db@bad" && items[1].Note == "base of db" && len(items[1].Commands) == 0
		})
		for _, command := range bad.Commands {
			r.run("%s", strings.TrimPrefix(command, "ashlar "))
		}
		r.healthy()

		other.start()
		r.run("volume snapshot delete db@good")
		if !fill(t, db, 0, 19, 2000) || !fill(t, db, 20, 8, 3000) {
			t.Fatal("the space of the deleted snapshot is not free")
		}
		r.AwaitStatus("the disks are above 85 %", time.Minute, func(s clusterStatus) bool { return !s.GetHealthy() })
		r.follow("deleted-bases", "db@good", 19)
		r.healthy()
		other.stop()
		filled(t, db, 0, 19, 2000)
		filled(t, db, 19, 1, 19*piecesPerMiB)
		filled(t, db, 20, 8, 3000)
		other.verify("healthy")
	})
}

// TestSpaceCommands: each command of "cluster space" frees what its row says.
func TestSpaceCommands(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := smallRack(t, 256, 256, 256)
		db := r.volume("db", "64MiB")
		fill(t, db, 0, 16, 0)
		r.run("volume snapshot create db --name a")
		r.run("volume snapshot create db --name b")
		fill(t, db, 0, 12, 100)
		r.run("volume snapshot create db --name c")
		fill(t, db, 0, 2, 200)
		for name, size := range map[string]uint32{"idle": 5, "old": 7, "golden": 10} {
			r.imported(name, size)
			r.run("volume snapshot create %s --name s", name)
		}
		r.run("volume clone golden@s vm")
		vm := r.export("vm")
		fill(t, vm, 0, 3, 300)
		r.run("volume snapshot create vm --name s")
		fill(t, vm, 3, 3, 400)
		r.run("volume delete old --with-snapshots")
		r.run("volume delete golden --with-snapshots")
		files := r.Chunkservers[0].Disk.Files()
		stray, err := files.Open(r.Chunkservers[0].Config.Dir+"/stray", vfs.CreateMissing)
		must(t, err)
		must(t, errors.Join(stray.Preallocate(0, 9*mib, false), stray.Close()))
		r.awaitSpace(map[string]int64{"volumes": 16 + 5 + 6, "snapshots": 14, "deleted-bases": 10, "trash": 7})
		r.await("the other file is listed", func() bool {
			other, _ := r.space().row("other-files")
			return other > 8*mib && other < 12*mib
		})
		r.follow("volumes", "idle", 5)
		r.follow("trash", "old", 7)
		r.follow("deleted-bases", "golden@s", 6)
		r.follow("snapshots", "3 snapshots of db", 14)
		r.awaitSpace(map[string]int64{"volumes": 16 + 10, "snapshots": 0, "deleted-bases": 0, "trash": 0})
		filled(t, vm, 3, 3, 400)
		filled(t, vm, 6, 4, 6*mib/pieceLen)
		filled(t, db, 2, 10, 100+2*mib/pieceLen)
		r.refused("cluster space --pool none", `there is no pool "none"`)
	})
}

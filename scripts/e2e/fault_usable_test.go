//go:build e2e

package e2e

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/scripts/e2e/initiator"
	"github.com/ashlar-storage/ashlar/scripts/e2e/load"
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

// smallRack starts a rack with a disk of each capacity in MiB, each in a zone of its own.
func smallRack(t *testing.T, capacities ...int64) *rack {
	r := newRack(t, "trash-keep: 24h")
	for i, c := range capacities {
		r.addDisk(fmt.Sprint("zone-", i+1), diskSize, fmt.Sprint("capacity-bytes: ", c*mib), fmt.Sprint("reserve-bytes: ", 8*mib))
	}
	r.healthy()
	return r
}

// space returns the account of the only pool.
func (r *rack) space() poolSpace {
	r.t.Helper()
	var pools []poolSpace
	r.await("the space is reported", func() bool {
		out, _ := r.command("m1", "cluster space -o json").Output()
		return json.Unmarshal(out, &pools) == nil && len(pools) == 1
	})
	return pools[0]
}

// awaitSpace waits until the rows have the given sizes, in MiB of one replica. It checks that all rows add up to the disks.
func (r *rack) awaitSpace(want map[string]int64) (p poolSpace) {
	r.t.Helper()
	for began, wrong := time.Now(), true; wrong; time.Sleep(100 * time.Millisecond) {
		p, wrong = r.space(), false
		for kind, size := range want {
			bytes, _ := p.row(kind)
			wrong = wrong || bytes != 3*size*mib
		}
		if wrong && elapsed(began) > time.Minute {
			r.t.Fatalf("want %v MiB per replica:\n%s", want, r.run("cluster space"))
		}
	}
	sum := int64(0)
	for _, row := range p.Rows {
		sum += row.Bytes
	}
	if sum != p.Total || sum != int64(len(r.disks))*diskSize {
		r.t.Errorf("the rows add up to %d bytes, and the total is %d:\n%s", sum, p.Total, r.run("cluster space"))
	}
	return p
}

// follow runs the commands of an item, and waits until the disks have gained what it says.
func (r *rack) follow(kind, name string, frees int64) {
	r.t.Helper()
	var before poolSpace
	var item spaceItem
	for began := time.Now(); item.Frees != 3*frees*mib; time.Sleep(100 * time.Millisecond) {
		before = r.space()
		_, items := before.row(kind)
		for _, i := range items {
			if i.Name == name {
				item = i
			}
		}
		if elapsed(began) > time.Minute {
			r.t.Fatalf("%q in %s should free %d MiB per replica:\n%s", name, kind, frees, r.run("cluster space"))
		}
	}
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
	for _, c := range r.status().Chunkservers {
		sum += int64(c.Used)
	}
	return sum
}

// fill writes size MiB from offset on, with the pieces from first on. It reports whether all of them fitted.
func fill(t *testing.T, c *load.Client, offset, size, first uint32) bool {
	t.Helper()
	const pieces = mib / pieceLen
	s, lb := newFiller(t, c).session()
	for p := range size * pieces {
		err := again(func() error {
			return s.Write(t.Context(), uint64(offset*pieces+p)*uint64(pieceLen/lb), lb, piece(first+p))
		})
		if isFull(err) {
			return false
		}
		must(t, err)
	}
	return true
}

// filled checks what fill has written.
func filled(t *testing.T, c *load.Client, offset, size, first uint32) {
	t.Helper()
	const pieces = mib / pieceLen
	s, lb := newFiller(t, c).session()
	got := make([]byte, pieceLen)
	for p := range size * pieces {
		must(t, again(func() error { return s.Read(t.Context(), uint64(offset*pieces+p)*uint64(pieceLen/lb), lb, got) }))
		if !bytes.Equal(got, piece(first+p)) {
			t.Fatalf("piece %d after %d MiB has wrong data", p, offset)
		}
	}
}

// imported creates a volume with size MiB of the pieces from 0 on.
func (r *rack) imported(name string, size uint32) {
	r.t.Helper()
	var image []byte
	for p := range size * mib / pieceLen {
		image = append(image, piece(p)...)
	}
	file := filepath.Join(r.t.TempDir(), "image")
	must(r.t, os.WriteFile(file, image, 0o600))
	r.run("volume create %s --from %s", name, file)
}

// available returns the space that LOG SENSE page 0Ch reports, in bytes.
func available(t *testing.T, f *filler) (bytes int64) {
	t.Helper()
	s, lb := f.session()
	vpd, err := command(t, s, 64, nil, 0x12, 1, 0xB2, 0, 64)
	must(t, err)
	eventually(t, "the gateway reports free space", func() bool {
		page, err := command(t, s, 252, nil, 0x4D, 0, 0x40|0x0C, 0, 0, 0, 0, 0, 252)
		if err == nil && len(page) >= 12 && page[5] == 1 {
			bytes = int64(binary.BigEndian.Uint32(page[8:])) * int64(lb) << vpd[4]
		}
		return bytes > 0
	})
	return bytes
}

// TestFaultUsableSpace: on disks of 1, 1 and 4 units, the status and the log page promise what hosts can really write.
func TestFaultUsableSpace(t *testing.T) {
	long(t)
	t.Run("capacity-bytes", func(t *testing.T) { fillPromised(t, smallRack(t, 128, 128, 512)) })
	t.Run("file systems", func(t *testing.T) {
		r := newRack(t)
		for i, units := range []int64{1, 1, 4} {
			r.addDisk(fmt.Sprint("zone-", i+1), diskSize+(units-1)*224*mib, "capacity-bytes: 1476395008")
		}
		r.healthy()
		fillPromised(t, r)
	})
}

// fillPromised compares the usable free space of a rack with what a host can write.
func fillPromised(t *testing.T, r *rack) {
	f := newFiller(t, r.volume("db", "1GiB"))
	var promised, page int64
	r.await("the raft logs have allocated their files, and the gateway knows", func() bool {
		p := r.space()
		logs, _ := p.row("logs")
		promised, page = p.Free, available(t, f)
		return logs >= 3*(256+64)*mib && page <= promised // log-bytes and a spare segment
	})
	says(t, r.run("cluster status"), "Usable space:", "x provisioned")
	says(t, r.run("cluster space"), "Add disks to zones zone-1, zone-2.")
	if !f.write(1 << 30 / pieceLen) {
		t.Fatal("1 GiB is written, and the disks are not full")
	}
	written := int64(len(f.held)) * pieceLen
	t.Logf("the status promised %d KiB, the log page %d KiB, and %d KiB were written", promised>>10, page>>10, written>>10)
	if max(promised, page) > written || promised < written*9/10 || page < promised-16*mib { // the page counts in units of a chunk
		t.Error("the promise is more than fits, or much less")
	}
	r.await("no usable space is left", func() bool { return r.space().Free == 0 })
	f.verify("full")
}

// TestFaultRansomware: a host overwrites a volume that has a snapshot until the disks are full. The rollback works, and
// so do the remedies. Later the base of the rollback is freed on full disks.
func TestFaultRansomware(t *testing.T) {
	r := smallRack(t, 128, 128, 128)
	other := startLoadOn(t, r.volume("other", "4MiB"), load.Config{Blocks: 4 * mib / load.BlockLen, Depth: 2, MaxBlocks: 8, ReadPct: 50, Pause: 5 * time.Millisecond})
	db := r.volume("db", "256MiB")
	other.flow(1000)
	fill(t, db, 0, 40, 0)
	r.run("volume snapshot create db --name good")
	other.stop() // its writes would be refused
	if fill(t, db, 0, 256, 1000) {
		t.Fatal("the disks are not full")
	}
	r.awaitStatus("the disks are full", time.Minute, func(s rackStatus) bool { return strings.Contains(fmt.Sprint(s.Problems), "is full") })
	says(t, r.run("cluster status"), "ashlar cluster space")
	r.refused("m1", "volume snapshot create db --name new", "more than 85 % full", "ashlar cluster space")
	db.Close()
	r.run("volume rollback db --to good --keep-as bad --attached")
	db = r.client("db")
	filled(t, db, 0, 40, 0)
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
	t.Logf("\n%s", r.run("cluster space"))
	for _, command := range bad.Commands {
		r.run("%s", strings.TrimPrefix(command, "ashlar "))
	}
	r.healthy()

	other.begin((*load.Load).Run)
	r.run("volume snapshot delete db@good")
	if !fill(t, db, 0, 38, 2000) || !fill(t, db, 40, 22, 3000) {
		t.Fatal("the space of the deleted snapshot is not free")
	}
	r.awaitStatus("the disks are above 85 %", time.Minute, func(s rackStatus) bool { return !s.Healthy })
	r.follow("deleted-bases", "db@good", 38)
	r.healthy()
	other.stop()
	filled(t, db, 0, 38, 2000)
	filled(t, db, 38, 2, 38*mib/pieceLen)
	filled(t, db, 40, 22, 3000)
	other.verify("healthy")
}

// client returns another client of an exported volume.
func (r *rack) client(name string) *load.Client {
	return load.NewClient(initiator.Config{Target: "iqn.2026-11.dev.ashlar.test:" + name, Name: "iqn.2026-11.dev.ashlar.test:load"}, r.daemons["g1/gateway"].listen)
}

// TestFaultTrashHoldsBase: a fast host gets the space that only the trash holds, directly or through a base, without an
// error, although the metaservers stand still at the critical moment. A volume whose data a live clone needs stays.
func TestFaultTrashHoldsBase(t *testing.T) {
	long(t)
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
	signal := func(s syscall.Signal) {
		for _, name := range []string{"m1/metaserver", "m2/metaserver"} {
			_ = r.daemons[name].cmd.Process.Signal(s) // the test fails later if it has ended
		}
	}
	signal(syscall.SIGSTOP)
	const stall = 3 * time.Second // longer than a full disk waits without the trash
	resume := time.AfterFunc(stall, func() { signal(syscall.SIGCONT) })
	defer func() { resume.Stop(); signal(syscall.SIGCONT) }()
	var longest time.Duration
	for at := range uint32(128) {
		began := time.Now()
		if resume.Reset(stall); !fill(t, db, at, 1, at*mib/pieceLen) {
			t.Fatalf("NO SPACE at %d MiB, after a wait of %v", at, time.Since(began))
		}
		longest = max(longest, time.Since(began))
	}
	signal(syscall.SIGCONT)
	t.Logf("the longest write took %v", longest.Round(time.Millisecond))
	r.awaitSpace(map[string]int64{"trash": 0, "deleted-bases": 8, "volumes": 128})
	if fill(t, db, 128, 128, 1000) {
		t.Fatal("the disks are not full")
	}
	if got := deletedNames(t, func(args ...string) string { return r.run("%s", strings.Join(args, " ")) }); fmt.Sprint(got) != "[needed]" {
		t.Errorf("in the trash: %v", got)
	}
	filled(t, db, 0, 128, 0)
	filled(t, r.export("needed-clone"), 0, 8, 0)
}

// TestFaultSpaceCommands: each command of "cluster space" frees what its row says.
func TestFaultSpaceCommands(t *testing.T) {
	long(t)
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
	must(t, os.WriteFile(filepath.Join(r.disks[0].dir, "stray"), make([]byte, 9*mib), 0o600))
	r.awaitSpace(map[string]int64{"volumes": 16 + 5 + 6, "snapshots": 14, "deleted-bases": 10, "trash": 7})
	r.await("the other file is listed", func() bool {
		other, _ := r.space().row("other-files")
		return other > 8*mib && other < 12*mib
	})
	t.Logf("\n%s", r.run("cluster space"))
	r.follow("volumes", "idle", 5)
	r.follow("trash", "old", 7)
	r.follow("deleted-bases", "golden@s", 6)
	r.follow("snapshots", "3 snapshots of db", 14)
	r.awaitSpace(map[string]int64{"volumes": 16 + 10, "snapshots": 0, "deleted-bases": 0, "trash": 0})
	filled(t, vm, 3, 3, 400)
	filled(t, vm, 6, 4, 6*mib/pieceLen)
	filled(t, db, 2, 10, 100+2*mib/pieceLen)
	r.refused("m1", "cluster space --pool none", `there is no pool "none"`)
}

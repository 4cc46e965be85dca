package setup

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// returned returns a disk of a machine. One named "up" is running, and "" is one that was removed.
func returned(path string, id uint64, owner string) returnedDisk {
	return returnedDisk{
		FoundDisk{Path: path, DirOwner: chunkserver.DirOwner{ID: layout.ChunkserverID(id)}},
		&metav1.KnownDisk{Chunkserver: id, Machine: owner, MachineDown: owner != "up" && owner != ""},
	}
}

func TestDisksNameTheMachine(t *testing.T) {
	a, b := returned("/dev/a", 1, "m1"), returned("/dev/b", 2, "m2")
	for _, c := range []struct {
		disks      returnedDisks
		host, want string
	}{
		{nil, "fresh", "fresh"},
		{returnedDisks{a}, "fresh", "m1"},
		{returnedDisks{a}, "m2", "m1"},
		{returnedDisks{returned("/dev/c", 3, "up"), returned("/dev/d", 4, "")}, "fresh", "fresh"},
		{returnedDisks{a, b}, "m2", "m2"},
		{returnedDisks{a, b}, "fresh", `with "--name m1 --disk /dev/a" or "--name m2 --disk /dev/b"`},
	} {
		got, err := c.disks.machineName(c.host)
		if err != nil && !strings.HasSuffix(err.Error(), c.want) || err == nil && got != c.want {
			t.Errorf("%v on %s: %q, %v, want %q", c.disks.paths(), c.host, got, err, c.want)
		}
	}
}

func TestFoundDisksAreUsedOnlyIfTheNameFits(t *testing.T) {
	a, b := returned("/dev/a", 1, "m1"), returned("/dev/b", 2, "m2")
	for _, c := range []struct {
		disks returnedDisks
		named bool
		want  string
	}{
		{returnedDisks{a, b}, true, "[/dev/a] <nil>"},
		{returnedDisks{a}, false, `[] this machine has the disks of m1, which is down: add "--disk /dev/a"`},
		{returnedDisks{b}, true, `[] this machine has disks with data of the cluster: add "--disk /dev/b"`},
		{returnedDisks{a, returned("/dev/copy", 1, "m1")}, true, "[] /dev/a and /dev/copy both hold"},
	} {
		r := &run{Options: &Options{}}
		err := r.chooseFound(&plan{name: "m1", returned: c.disks}, c.named, false)
		if got := fmt.Sprint(r.Disks, err); !strings.HasPrefix(got, c.want) {
			t.Errorf("%v: %s, want %s", c.disks.paths(), got, c.want)
		}
	}
}

func TestInheritGateway(t *testing.T) {
	for _, c := range []struct {
		flags  []string
		former *metav1.FormerMachine
		want   string
	}{
		{nil, &metav1.FormerMachine{Gateway: "m1", Portals: []string{"127.0.0.2:3261"}}, "[127.0.0.2:3261] map[]"},
		{nil, &metav1.FormerMachine{Gateway: "m1", Portals: []string{"192.0.2.1:3260"}}, "[127.0.0.9:3260] map[]"},
		{[]string{"127.0.0.3"}, &metav1.FormerMachine{Gateway: "m1", Portals: []string{"127.0.0.2:3260"}}, "[127.0.0.3:3260] map[]"},
		{
			nil, &metav1.FormerMachine{Gateway: "old", Portals: []string{"127.0.0.1:3260"}, Unannounced: true},
			"[127.0.0.1:3260] map[announce:false name:old]",
		},
	} {
		r := &run{Options: &Options{Portals: c.flags, Note: t.Logf}}
		cfg := machine.Default()
		cfg.Name = "m1"
		cfg.Address = "127.0.0.9"
		err := r.inherit(cfg, c.former)
		if got := fmt.Sprint(portals(cfg), cfg.Overrides["gateway"]); err != nil || got != c.want {
			t.Errorf("%v: %s, %v, want %s", c.former, got, err, c.want)
		}
	}
}

// TestDiskReturnsAfterPowerCut: a disk is identified although its identity is only in the log of its file system. It keeps
// its number, its pool and its data, also beside a blank device that is formatted.
func TestDiskReturnsAfterPowerCut(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	old, blank := l.loop("old"), l.loop("blank")
	dir := l.add(nil, old).Disks[0].Dir
	l.register(dir, labCluster, 5)
	l.sh("sync %s/CHUNKSERVER %[1]s", dir)
	f, err := os.Open(dir)
	l.must(err)
	const fsShutdown, noLogFlush = 0x8004587d, 2
	l.must(unix.IoctlSetPointerInt(int(f.Fd()), fsShutdown, noLogFlush))
	l.must(f.Close())
	l.must(l.release(t.Context(), dir))

	if found := l.identify(t.Context(), []string{blank, old}); len(found) != 1 || found[0].Path != old || found[0].ID != 5 {
		t.Fatalf("identified %+v", found)
	}
	known := []*metav1.KnownDisk{{Chunkserver: 5, Machine: "m1", Pool: "ssd", Address: "10.0.0.1:7500"}}
	p, err := l.check(t.Context(), DiskRequest{Paths: []string{blank, old}, Format: true, Cluster: labCluster, Former: formerDisks(known, "m1")})
	l.must(err)
	l.must(p.Apply(t.Context(), -1, -1))
	want := []string{"2  " + l.mountPoint(2) + " 0", "1 ssd " + l.mountPoint(1) + " 5"}
	var got []string
	for _, d := range p.Disks {
		owner, err := chunkserver.ReadDir(d.Dir)
		l.must(err)
		got = append(got, fmt.Sprintf("%d %s %s %d", d.Number, d.Pool, d.Dir, owner.ID))
	}
	if !slices.Equal(got, want) {
		t.Errorf("the disks are %q, want %q", got, want)
	}
}

package setup

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// returned returns a disk of a machine. One named "up" is running, and "" is one that was removed.
func returned(path string, id uint64, owner string) returnedDisk {
	return returnedDisk{
		disks.Found{Path: path, DirOwner: chunkserver.DirOwner{ID: layout.ChunkserverID(id)}},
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

func TestFormerDisks(t *testing.T) {
	got := formerDisks([]*metav1.KnownDisk{
		{Chunkserver: 5, Machine: "m1", Pool: "ssd", Address: "10.0.0.1:7500"},
		{Chunkserver: 6, Machine: "m2", Pool: "ssd", Address: "10.0.0.2:7501"},
	}, "m1")
	want := map[uint64]machine.Disk{5: {Number: 1, Pool: "ssd"}, 6: {Pool: "ssd"}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

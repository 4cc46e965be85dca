package placement

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// healingPool returns a pool with disks such as "a/m1=1000": the zone, the machine and the capacity.
func healingPool(replicas int, disks string) *Cluster {
	c := &Cluster{
		Servers: map[layout.ChunkserverID]*Server{}, Pools: map[string]Pool{"p": {Replicas: replicas}}, Limits: Limits{RecoverAfter: time.Minute},
	}
	for i, disk := range strings.Fields(disks) {
		zone, rest, _ := strings.Cut(disk, "/")
		machine, capacity, _ := strings.Cut(rest, "=")
		id := layout.ChunkserverID(i + 1)
		c.Servers[id] = &Server{ID: id, Pool: "p", Zone: zone, Server: machine, Up: true, Capacity: number(capacity)}
	}
	return c
}

func TestHealingSpace(t *testing.T) {
	const four = "a/m1=1000 b/m2=1000 c/m3=1000 d/m4=1000"
	all := Healing{Possible: true, Limit: 1000, Machine: "m1"}
	sizes := func(c *Cluster) {
		c.Copysets = []*CopysetState{{Record: &Copyset{Pool: "p"}, Bytes: 10, Owed: 20}, {Record: &Copyset{Pool: "p"}, Bytes: 25}}
	}
	for _, tc := range []struct {
		name     string
		replicas int
		disks    string
		change   func(*Cluster)
		want     Healing
	}{
		{"no disks", 3, "", nil, Healing{}},
		{"one replica", 1, four, nil, Healing{Machine: "m1"}},
		{"two machines", 2, "a/m1=1000 b/m2=1000", nil, Healing{Machine: "m1"}},
		{"three machines", 3, "a/m1=1000 a/m1=1000 b/m2=1000 c/m3=1000", nil, Healing{Machine: "m1"}},
		{"one zone has one machine", 3, "a/m1=9 a/m2=9 b/m3=9 b/m4=9 c/m5=5", nil, Healing{Machine: "m5"}},
		{"four machines", 3, four, nil, all},
		{"five machines", 3, four + " e/m5=1000", nil, Healing{Possible: true, Limit: 1300, Machine: "m1"}},
		{"the largest is not the worst", 2, "a/m1=5000 a/m2=3000 b/m3=900 b/m4=600", nil, Healing{Possible: true, Limit: 600, Machine: "m3"}},
		{"one disk in a zone has no gap", 3, four, sizes, Healing{Taken: 55, Possible: true, Limit: 1000, Machine: "m1"}},
		{"two disks have one", 2, "a/m1=500 a/m1=500 b/m2=500 b/m2=500 c/m3=2000", sizes, Healing{Taken: 55, Possible: true, Limit: 970, Machine: "m3"}},
		{"a copyset exceeds a disk", 3, "a/m1=99 b/m2=99 c/m3=99 d/m4=20", sizes, Healing{Taken: 55, Possible: true, Machine: "m1"}},
		{"a reboot", 3, four, func(c *Cluster) { c.Servers[2].Up, c.Servers[2].Down = false, time.Minute }, all},
		{"maintenance", 3, four, func(c *Cluster) { c.Servers[2].Up, c.Servers[2].Down, c.Servers[2].Expected = false, time.Hour, true }, all},
		{"a lost machine", 3, four, func(c *Cluster) { c.Servers[2].Up, c.Servers[2].Down = false, time.Hour }, Healing{Machine: "m1"}},
		{"a failed disk", 3, four, func(c *Cluster) { c.Servers[2].DiskError = "EIO" }, Healing{Machine: "m1"}},
		{"a drain", 3, four + " e/m5=1000", func(c *Cluster) { c.Servers[5].Draining = true }, all},
	} {
		c := healingPool(tc.replicas, tc.disks)
		if tc.change != nil {
			tc.change(c)
		}
		if got := HealingSpace(c)["p"]; got != tc.want {
			t.Errorf("%s: got %+v, want %+v", tc.name, got, tc.want)
		}
	}
}

func BenchmarkHealingSpace(b *testing.B) {
	var disks []string
	for i := range 1000 {
		disks = append(disks, fmt.Sprintf("z%d/m%[1]d=%d", i/4, tebibyte))
	}
	c := healingPool(3, strings.Join(disks, " "))
	for range 33_000 {
		c.Copysets = append(c.Copysets, &CopysetState{Record: &Copyset{Pool: "p"}, Bytes: 1 << 30})
	}
	for b.Loop() {
		HealingSpace(c)
	}
}

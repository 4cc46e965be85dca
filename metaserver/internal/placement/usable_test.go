package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

func TestUsableSpace(t *testing.T) {
	disk := func(zone string, capacity, used uint64) Server {
		return Server{Pool: "p", Zone: zone, Up: true, Capacity: capacity, Used: used}
	}
	a := disk("a", 100, 30)
	b := disk("b", 100, 30)
	c := disk("c", 100, 30)
	down := c
	failed := c
	draining := c
	other := c
	owing := c
	owing.Owed = 20
	down.Up = false
	failed.DiskError = "EIO"
	draining.Draining = true
	other.Pool = "q"
	for _, test := range []struct {
		name   string
		disks  []Server
		stored uint64
		want   Usable
	}{
		{"equal zones", []Server{a, b, c}, 30, Usable{3, 100, 70}},
		{"one large zone", []Server{a, b, disk("c", 400, 30)}, 30, Usable{3, 100, 70}},
		{"two disks in one zone", []Server{a, b, c, disk("c", 100, 0)}, 30, Usable{3, 100, 70}},
		{"a large fourth zone", []Server{a, b, c, disk("d", 900, 0)}, 30, Usable{3, 150, 105}},
		{"one full zone", []Server{a, b, disk("c", 30, 30)}, 30, Usable{3, 30, 0}},
		{"one replica", []Server{a, b, c}, 90, Usable{1, 300, 210}},
		{"another pool", []Server{a, b, disk("c", 50, 30), other}, 30, Usable{3, 50, 20}},
		{"a zone is down", []Server{a, b, down}, 30, Usable{3, 100, 70}},
		{"data to rebuild", []Server{a, b, down, disk("c", 50, 0)}, 30, Usable{3, 50, 20}},
		{"a failed disk", []Server{a, b, failed, disk("c", 50, 0)}, 30, Usable{3, 50, 20}},
		{"a drain", []Server{a, b, draining, disk("c", 20, 0)}, 30, Usable{3, 20, 0}},
		{"reserved space", []Server{a, b, owing}, 30, Usable{3, 100, 50}},
		{"all down", []Server{down}, 30, Usable{3, 0, 0}},
	} {
		cl := &Cluster{
			Servers: map[layout.ChunkserverID]*Server{}, Pools: map[string]Pool{"p": {Replicas: test.want.Replicas}},
			Copysets: []*CopysetState{{Record: &Copyset{Pool: "p"}, Bytes: test.stored}},
		}
		for i := range test.disks {
			cl.Servers[layout.ChunkserverID(i+1)] = &test.disks[i]
		}
		if got := UsableSpace(cl)["p"]; got != test.want {
			t.Errorf("%s: got %+v, want %+v", test.name, got, test.want)
		}
	}
}

// TestFitIsWhatCanBePlaced compares fit with placing blocks one by one in the zones with the most space.
func TestFitIsWhatCanBePlaced(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		left := make([]uint64, 1+r.IntN(6))
		zones := map[string]uint64{}
		for i := range left {
			left[i] = r.Uint64N(1 << r.IntN(8))
			zones[fmt.Sprint(i)] = left[i]
		}
		replicas := 1 + r.IntN(len(left))
		placed := uint64(0)
		for slices.Sort(left); left[len(left)-replicas] > 0; slices.Sort(left) {
			for i := range replicas {
				left[len(left)-1-i]--
			}
			placed++
		}
		if got := fit(zones, replicas); got != placed {
			t.Fatalf("%d replicas in zones %v: got %d, but %d blocks can be placed", replicas, zones, got, placed)
		}
	}
}

// TestWritableFits writes consecutive chunks from each possible start until a disk is full.
func TestWritableFits(t *testing.T) {
	const chunk, copysets = 4, 5
	for onDisk := 1; onDisk <= copysets; onDisk++ {
		for free := range uint64(60) {
			least := uint64(1 << 62)
			for start := range uint64(chunk * copysets) {
				written := uint64(0)
				for left := free; ; written++ {
					if int((start+written)/chunk%copysets) >= onDisk {
						continue
					}
					if left == 0 {
						break
					}
					left--
				}
				least = min(least, written)
			}
			if got := Writable(free, chunk, copysets, onDisk); got != least {
				t.Fatalf("%d free, %d copysets on the disk: got %d, but %d fit", free, onDisk, got, least)
			}
		}
	}
}

// TestLossOfSmallestZone: the space that is shown does not rise when a disk is lost.
func TestLossOfSmallestZone(t *testing.T) {
	c := &Cluster{Servers: map[layout.ChunkserverID]*Server{}, Pools: map[string]Pool{"p": {Replicas: 3}}}
	for i, capacity := range []uint64{30, 100, 100} {
		c.Servers[layout.ChunkserverID(i+1)] = &Server{Pool: "p", Zone: fmt.Sprint(i), Up: true, Capacity: capacity, Used: 10}
	}
	before := LastingSpace(c)["p"]
	c.Servers[1].Up = false
	if after := LastingSpace(c)["p"]; after != before || after != (Usable{3, 30, 20}) {
		t.Errorf("%+v has become %+v", before, after)
	}
}

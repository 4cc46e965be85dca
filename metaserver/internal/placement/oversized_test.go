package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// earlyPool is a pool with disks of 2,000 GiB, whose volumes are all in copysets 1 and 2.
type earlyPool struct {
	*Cluster
	volumes []Volume
	stored  map[layout.VolumeID]uint64
}

func newEarlyPool(copysets int) *earlyPool {
	p := &earlyPool{Cluster: &Cluster{Servers: map[layout.ChunkserverID]*Server{}}, stored: map[layout.VolumeID]uint64{}}
	for id := layout.ChunkserverID(1); id <= 3; id++ {
		p.Servers[id] = &Server{ID: id, Pool: "p", Up: true, Capacity: 2000 * gibibyte}
	}
	for i := range copysets {
		p.Copysets = append(p.Copysets, &CopysetState{Record: &Copyset{ID: layout.CopysetID(1 + i), Pool: "p", Peers: []Peer{{ID: 1, Chunkserver: 1}}}})
	}
	return p
}

// add adds a volume with some GiB in each of its copysets. Ids count from 1.
func (p *earlyPool) add(gib uint64, bases ...layout.VolumeID) {
	id := layout.VolumeID(1 + len(p.stored))
	m := &layout.Map{Volume: id, Size: tebibyte, ChunkSize: layout.DefaultChunkSize, StripeCount: 1}
	m.Ranges = []layout.Range{{Chunks: tebibyte / layout.DefaultChunkSize, Copysets: []layout.CopysetID{1, 2}}}
	p.volumes = append(p.volumes, Volume{ID: id, Map: m, Bases: bases, Bytes: 2 * gib * gibibyte})
	p.stored[id] = gib * gibibyte
	p.Copysets[0].Bytes += gib * gibibyte
	p.Copysets[1].Bytes += gib * gibibyte
}

// leave makes a volume one that is deleted or being moved.
func (p *earlyPool) leave(id layout.VolumeID) {
	p.volumes = slices.DeleteFunc(p.volumes, func(v Volume) bool { return v.ID == id })
}

func TestOversized(t *testing.T) {
	for _, test := range []struct {
		name string
		// sizes are plain volumes, and clones those of volume 1, in GiB for each copyset.
		sizes, clones []uint64
		change        func(*earlyPool)
		raised        bool
		// want has the moves and the templates.
		want string
	}{
		{name: "within the limit", sizes: []uint64{50, 49}},
		{name: "the largest volumes, down to the goal", sizes: []uint64{10, 25, 30, 20, 24}, want: "[3] []"},
		{name: "several volumes", sizes: []uint64{10, 25, 30, 20, 24, 21}, want: "[3 2] []"},
		{name: "raised, and above the goal", sizes: []uint64{50, 40}, raised: true, want: "[1] []"},
		{name: "raised, and at the goal", sizes: []uint64{40, 39}, raised: true},
		{name: "a running move is not enough", sizes: []uint64{70, 60, 50}, change: func(p *earlyPool) { p.leave(1) }, want: "[2] []"},
		{name: "a running move is enough", sizes: []uint64{70, 60}, change: func(p *earlyPool) { p.leave(1) }, raised: true},
		{name: "all copysets are as large", sizes: []uint64{70, 60}, change: func(p *earlyPool) { p.Copysets = p.Copysets[:2] }},
		{name: "the others are nearly as large", sizes: []uint64{70, 60}, change: func(p *earlyPool) {
			for _, s := range p.Copysets[2:] {
				s.Bytes = 30 * gibibyte
			}
		}},
		{name: "one small disk", sizes: []uint64{50, 40}, change: func(p *earlyPool) { p.Servers[1].Capacity /= 10 }},
		{name: "mostly small disks", sizes: []uint64{30, 20, 10}, want: "[1] []", change: func(p *earlyPool) {
			p.Servers[1].Capacity /= 2
			p.Servers[2].Capacity /= 2
		}},
		{name: "a fixed volume", sizes: []uint64{70, 30, 20}, change: func(p *earlyPool) { p.volumes[0].Fixed = true }, want: "[2 3] []"},
		{name: "only a fixed volume would help", sizes: []uint64{110, 5}, change: func(p *earlyPool) { p.volumes[0].Fixed = true }},
		{name: "a huge volume gets more copysets", sizes: []uint64{110, 5}, change: func(p *earlyPool) { p.volumes[0].Bytes = 10 * tebibyte }, want: "[1] []"},
		{name: "a huge volume has its copysets", sizes: []uint64{110, 5}, change: func(p *earlyPool) {
			p.volumes[0].Bytes = 10 * tebibyte
			for _, s := range p.Copysets[2:60] {
				p.volumes[0].Map.Ranges[0].Copysets = append(p.volumes[0].Map.Ranges[0].Copysets, s.Record.ID)
			}
		}},
		{name: "a volume with all data in one chunk", sizes: []uint64{110}, change: func(p *earlyPool) {
			for _, s := range p.Copysets[2:] {
				p.volumes[0].Map.Ranges[0].Copysets = append(p.volumes[0].Map.Ranges[0].Copysets, s.Record.ID)
			}
		}},
		{name: "clones, and their template", sizes: []uint64{5}, clones: []uint64{20, 25, 21, 22, 23}, want: "[3 6] [1]"},
		{name: "one clone makes no template", sizes: []uint64{5}, clones: []uint64{60, 50}, want: "[2] []"},
		{name: "the template has moved", sizes: []uint64{5}, clones: []uint64{20, 25, 21, 22, 23}, change: func(p *earlyPool) { p.leave(1) }, want: "[3 6] []"},
		{name: "a base moves with its clone", sizes: []uint64{120}, clones: []uint64{0}, want: "[1 2] []"},
		{name: "a clone keeps a deleted base", sizes: []uint64{120}, clones: []uint64{0}, change: func(p *earlyPool) { p.leave(1) }, want: "[2] []"},
		{name: "a fixed clone keeps its base", sizes: []uint64{120}, clones: []uint64{0}, change: func(p *earlyPool) { p.volumes[1].Fixed = true }},
	} {
		p := newEarlyPool(100)
		for _, gib := range test.sizes {
			p.add(gib)
		}
		for _, gib := range test.clones {
			p.add(gib, 1)
		}
		if test.change != nil {
			test.change(p)
		}
		before := map[string]Oversize{}
		if test.raised {
			before["p"] = Oversize{}
		}
		volumes := Volumes{Staying: func(string) []Volume { return p.volumes }, Stored: func(layout.CopysetID) map[layout.VolumeID]uint64 { return p.stored }}
		got := ""
		if o, ok := Oversized(p.Cluster, volumes, before)["p"]; ok {
			got = fmt.Sprint(o.Moves, o.Templates)
		}
		if got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestNewVolumesAvoidLargeCopysets(t *testing.T) {
	for _, test := range []struct{ copysets, gib, want int }{{100, 39, 100}, {100, 41, 98}, {3, 200, 3}} {
		p := newEarlyPool(test.copysets)
		p.add(uint64(test.gib))
		candidates, known := Candidates(p.Cluster, "p")
		list, err := PlaceChunks("p", candidates, known, 1000, layout.DefaultChunkSize, rand.New(rand.NewPCG(1, 2)))
		if err != nil || len(list) != test.want || slices.Contains(list, 1) != (test.want == test.copysets) {
			t.Errorf("%+v: got %v, %v", test, list, err)
		}
	}
}

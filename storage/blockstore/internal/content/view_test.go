package content

import (
	"testing"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/goleak"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var viewPlace = extent.LeafID{Chunk: layout.ChunkID{Volume: 1, Index: 2}, Index: 3}

const viewIncarnation = 9

// leafAt returns a leaf whose block 0 is at addr; 0: none.
func leafAt(addr extent.Addr, born uint64) *extent.Leaf {
	l := extent.NewLeaf(1, 1)
	l.Born = born
	if addr != 0 {
		l.Set(0, extent.Entry{Addr: addr, CRC: uint32(addr)})
	}
	return l
}

// versionLeaves are those of the place, by version.
type versionLeaves map[uint64]*extent.Leaf

func (m versionLeaves) overlay() *extentmap.Overlay {
	o := &extentmap.Overlay{Leaves: map[extent.LeafID]*extent.Leaf{}}
	for n, l := range m {
		id := viewPlace
		id.Version = n
		o.Leaves[id] = l
	}
	return o
}

func indexWith(t *testing.T, m versionLeaves) *disk.Index {
	t.Helper()
	x, err := disk.OpenIndex("index", pebblevfs.NewMem(), 1<<20, true, disk.NewPoison(zap.NewNop()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := x.Close(); err != nil {
			t.Error(err)
		}
	})
	b := x.DB.NewBatch()
	set := func(inc uint64, id extent.LeafID, l *extent.Leaf) {
		if err := b.Set(extent.AppendLeafKey(nil, inc, id), l.AppendTo(nil), nil); err != nil {
			t.Fatal(err)
		}
	}
	for n, l := range m {
		id := viewPlace
		id.Version = n
		set(viewIncarnation, id, l)
	}
	// What is beside it does not count.
	after, other := viewPlace, viewPlace
	after.Index++
	other.Chunk.Index++
	set(viewIncarnation, after, leafAt(99, 0))
	set(viewIncarnation, other, leafAt(99, 0))
	set(viewIncarnation+1, viewPlace, leafAt(99, 0))
	if err := x.Commit(b); err != nil {
		t.Fatal(err)
	}
	return x
}

// TestView says where block 0 of the versions 3, 5 and 8 is found.
func TestView(t *testing.T) {
	for _, c := range []struct {
		what     string
		index    versionLeaves
		overlays []versionLeaves
		want     [3]extent.Addr // in version 3, 5 and 8
	}{
		{"nothing was ever there", nil, nil, [3]extent.Addr{}},
		{"nothing has changed", versionLeaves{0: leafAt(10, 0)}, nil, [3]extent.Addr{10, 10, 10}},
		{"it is younger than all", versionLeaves{0: leafAt(10, 8)}, nil, [3]extent.Addr{}},
		{"it is younger than some", versionLeaves{0: leafAt(10, 3)}, nil, [3]extent.Addr{0, 10, 10}},
		{"one of each", versionLeaves{3: leafAt(10, 0), 5: leafAt(20, 3), 8: leafAt(30, 5), 0: leafAt(40, 8)}, nil, [3]extent.Addr{10, 20, 30}},
		{"one for two", versionLeaves{5: leafAt(20, 0), 0: leafAt(40, 5)}, nil, [3]extent.Addr{20, 20, 40}},
		{"a hole between", versionLeaves{3: leafAt(10, 0), 0: leafAt(40, 5)}, nil, [3]extent.Addr{10, 0, 40}},
		{"set aside, not durable", versionLeaves{0: leafAt(10, 0)}, []versionLeaves{{8: leafAt(10, 0), 0: leafAt(40, 8)}}, [3]extent.Addr{10, 10, 10}},
		{"discarded since", versionLeaves{0: leafAt(10, 0)}, []versionLeaves{{8: leafAt(10, 0), 0: leafAt(0, 8)}}, [3]extent.Addr{10, 10, 10}},
		{"the newest overlay counts", versionLeaves{0: leafAt(10, 5)}, []versionLeaves{{0: leafAt(20, 5)}, {0: leafAt(30, 5)}}, [3]extent.Addr{0, 0, 30}},
		{"of a version that was deleted, not durable", versionLeaves{4: leafAt(10, 0), 0: leafAt(40, 4)}, []versionLeaves{{4: leafAt(0, 0), 3: leafAt(10, 0)}}, [3]extent.Addr{10, 40, 40}},
		{"of a version that goes to none", versionLeaves{4: leafAt(10, 3), 0: leafAt(40, 4)}, []versionLeaves{{4: leafAt(0, 0)}}, [3]extent.Addr{0, 40, 40}},
		{"of a volume that was deleted, not durable", versionLeaves{4: leafAt(10, 0)}, []versionLeaves{{4: leafAt(0, 0), 0: leafAt(40, 0)}}, [3]extent.Addr{40, 40, 40}},
		{"durable and not", versionLeaves{5: leafAt(20, 0)}, []versionLeaves{{8: leafAt(30, 5)}}, [3]extent.Addr{20, 20, 30}},
	} {
		src := &viewSource{index: indexWith(t, c.index), incarnation: viewIncarnation, versions: extent.Versions{Last: 8, Numbers: []uint64{3, 5, 8}}}
		for _, o := range c.overlays {
			src.overlays = append(src.overlays, o.overlay())
		}
		for i, n := range src.versions.Numbers {
			const before = 2 // blocks of the leaf before it
			first := viewPlace.Index*extent.LeafBlocks - before
			ents := make([]extent.Entry, before+extent.LeafBlocks)
			v := newView(src, n, viewPlace.Chunk, first, uint32(len(ents)))
			if err := (viewStack{views: []*view{v}}).fill(first, ents); err != nil {
				t.Fatal(err)
			}
			for j, e := range ents {
				if want := c.want[i]; j == before && e.Addr != want || j != before && e.Addr != 0 {
					t.Errorf("%s: version %d: entry %d is %+v, want %d", c.what, n, j, e, want)
				}
			}
		}
	}
}

package clusterview

import (
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// spaceView returns a cluster with a chunkserver in a zone of its own for each capacity and usage, and with copysets.
// Both are numbered from 1.
func spaceView(disks [][2]uint64, copysets ...[]layout.ChunkserverID) *topology.View {
	v := &topology.View{Age: time.Hour, Placement: &placement.Cluster{Servers: map[layout.ChunkserverID]*placement.Server{}}}
	for i, d := range disks {
		id := layout.ChunkserverID(i + 1)
		c := topology.Chunkserver{Up: true, Capacity: d[0], Used: d[1]}
		c.ID, c.Zone = id, id.String()
		v.Chunkservers = append(v.Chunkservers, c)
		v.Placement.Servers[id] = &placement.Server{ID: id, Zone: c.Zone, Up: true, Capacity: d[0], Used: d[1]}
	}
	for i, on := range copysets {
		st := &placement.CopysetState{Record: &placement.Copyset{ID: layout.CopysetID(i + 1)}}
		for _, id := range on {
			st.Record.Peers = append(st.Record.Peers, placement.Peer{Chunkserver: id})
		}
		v.Copysets, v.Placement.Copysets = append(v.Copysets, topology.Copyset{CopysetState: st}), append(v.Placement.Copysets, st)
	}
	return v
}

// TestSpaces: the disk that fills first decides what a volume can take, and what is not known is not reported.
func TestSpaces(t *testing.T) {
	type on = []layout.ChunkserverID
	view := spaceView([][2]uint64{{1000, 100}, {1000, 200}, {1000, 849}, {1000, 850}, {0, 0}, {10, 20}, {1000, 1000}},
		on{1, 2, 3}, on{1, 2, 4}, on{1, 2, 5}, on{6}, on{1, 3, 7})
	view.Usage = map[layout.VolumeID]uint64{1: 77}
	view.Placement.Servers[7].Up = false
	volume := func(id layout.VolumeID, copysets ...layout.CopysetID) *catalog.VolumeRecord {
		return &catalog.VolumeRecord{ID: id, ChunkSize: 100, Ranges: []layout.Range{{Chunks: 20, Copysets: copysets}}}
	}
	deleting := volume(6, 1)
	deleting.Deleting = true
	got := Spaces(view, []*catalog.VolumeRecord{volume(1, 1, 1), volume(2, 1, 2), volume(3, 3), volume(4, 4), volume(5, 9), deleting, volume(7, 5)})
	want := []struct {
		volume, used, available uint64
		low                     bool
	}{{1, 77, 151, false}, {2, 0, 250, true}, {4, 0, 0, true}, {7, 0, 151, false}}
	if len(got) != len(want) {
		t.Fatalf("%v", got)
	}
	for i, w := range want {
		if g := got[i]; g.GetVolume() != w.volume || g.GetUsed() != w.used || g.GetAvailable() != w.available || g.GetLow() != w.low {
			t.Errorf("%v, want %+v", g, w)
		}
	}
}

// TestSpaceOfSharedFileSystem: chunkservers on one file system count it once, and one may not have reported its own.
func TestSpaceOfSharedFileSystem(t *testing.T) {
	const k = layout.BlockSize
	cluster := spaceView([][2]uint64{{700 * k, 101 * k}, {700 * k, 101 * k}, {300 * k, 101 * k}}, []layout.ChunkserverID{1, 2, 3})
	cluster.Usage = map[layout.VolumeID]uint64{1: 100 * k}
	cluster.Copysets[0].Allocated = 100 * k
	cluster.Copysets[0].Usage = cluster.Usage
	for i := range cluster.Chunkservers {
		s := topology.Space{DataFile: 101 * k, Content: 100 * k, RaftLog: 10 * k, Reserved: 21 * k}
		if i < 2 {
			s.FileSystem = 9
			s.FileSystemSize = 1000 * k
			s.FileSystemFree = 620 * k
			cluster.Placement.Servers[layout.ChunkserverID(i+1)].Shared = 599 * k / 2
		}
		cluster.Chunkservers[i].Space = s
	}
	v := &catalog.VolumeRecord{ID: 1, Name: "db"}
	view := New(cluster, &catalog.View{Volumes: []*catalog.VolumeRecord{v}}, 0)
	got := view.PoolSpace(view.Usable(nil)[0], map[layout.VolumeID]*catalog.StoredCopy{1: {ID: 1, Record: v}}, nil, false)
	want := map[string]uint64{"volumes": 300, "logs": 30, "index": 3, "reserve": 42, "other-files": 158, "unusable": 201, "free": 597}
	rows := map[string]*metav1.SpaceRow{}
	for _, r := range got.GetRows() {
		rows[r.GetKind()] = r
		if r.GetBytes() != want[r.GetKind()]*k {
			t.Errorf("%s: %d blocks, want %d", r.GetKind(), r.GetBytes()/k, want[r.GetKind()])
		}
	}
	if got.GetTotal() != 1331*k || !strings.HasSuffix(rows["unusable"].GetRemedy(), "Add disks to zone 3.") {
		t.Errorf("%v", got)
	}
}

// TestSpaceThatHostsCannotUse: free space is beyond the limit only if a higher limit would help.
func TestSpaceThatHostsCannotUse(t *testing.T) {
	const k = layout.BlockSize
	for name, x := range map[string]struct {
		writable, spare             uint64
		reserve, freeing, overLimit uint64
	}{
		"no limit":            {writable: 990, reserve: 110},
		"a limit":             {writable: 500, reserve: 110, overLimit: 490},
		"a full file system":  {spare: 1090, reserve: 110, freeing: 990},
		"the reserve is back": {writable: 990, spare: 1020, reserve: 110},
	} {
		cluster := spaceView([][2]uint64{{(1 + x.writable) * k, k}})
		cluster.Chunkservers[0].Space = topology.Space{
			DataFile: (1 + x.spare) * k, Spare: x.spare * k, Reserved: 100 * k, FileSystemSize: 1101 * k, FileSystemFree: (1100 - x.spare) * k,
		}
		view := New(cluster, &catalog.View{}, 0)
		rows := view.PoolSpace(view.Usable(nil)[0], nil, nil, false).GetRows()
		for row, want := range map[int]uint64{rowReserve: x.reserve, rowFreeing: x.freeing, rowOverLimit: x.overLimit} {
			if rows[row].GetBytes() != want*k {
				t.Errorf("%s: %s has %d blocks, want %d", name, rows[row].GetKind(), rows[row].GetBytes()/k, want)
			}
		}
	}
}

// TestPurgeCommand: volume purge takes a number for the id of an unrecorded volume first, so such a name is not used.
func TestPurgeCommand(t *testing.T) {
	for name, want := range map[string]string{"db": "db", "12": "7"} {
		v := &catalog.VolumeRecord{ID: 7, Name: name}
		r := &spaceReport{View: &View{Catalog: &catalog.View{Trash: []*catalog.VolumeRecord{v}}}}
		if got := r.purge(v); got != "ashlar volume purge "+want {
			t.Errorf("volume %q: %s", name, got)
		}
	}
}

package placement

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestDue: the oldest volumes go first, no more than make room, and those whose time is over.
func TestDue(t *testing.T) {
	var held []Holding
	for id, on := range map[layout.VolumeID]DiskBytes{1: {2: 40}, 2: {1: 30}, 3: {1: 30}, 4: {1: 40, 2: 40}, 5: nil} {
		held = append(held, Holding{Of: id, Volumes: []layout.VolumeID{id}, On: on})
	}
	held = append(held,
		Holding{Of: 8, Volumes: []layout.VolumeID{1, 5}, On: DiskBytes{4: 10}}, // a base of two clones
		Holding{Of: 9, Volumes: []layout.VolumeID{3}, On: DiskBytes{4: 10}},
		Holding{Of: 10, Volumes: []layout.VolumeID{2, 6}, On: DiskBytes{4: 10}}) // volume 6 was undeleted
	all := []TrashedVolume{{ID: 1, Left: 1}, {ID: 2, Left: 2}, {ID: 3, Left: 3}, {ID: 4, Left: 4}, {ID: 5, Left: 5}}
	for _, c := range []struct {
		over DiskBytes
		want []layout.VolumeID
	}{
		{nil, nil},
		{DiskBytes{1: 30}, []layout.VolumeID{2}},
		{DiskBytes{1: 31}, []layout.VolumeID{2, 3}},
		{DiskBytes{1: 31, 2: 40}, []layout.VolumeID{1, 2, 3}},
		{DiskBytes{1: 61, 2: 41}, []layout.VolumeID{1, 2, 3, 4}},
		{DiskBytes{1: 1000, 3: 5}, []layout.VolumeID{2, 3, 4}},
		{DiskBytes{4: 10}, []layout.VolumeID{3}},
		{DiskBytes{4: 1000}, []layout.VolumeID{1, 3, 5}},
	} {
		if got, _ := DueForPurge(all, maps.Clone(c.over), held); !slices.Equal(got, c.want) {
			t.Errorf("disks need %v: volumes %v are due, want %v", c.over, got, c.want)
		}
	}
	all[4].Left = 0
	if got, _ := DueForPurge(all, nil, nil); !slices.Equal(got, []layout.VolumeID{5}) {
		t.Errorf("the time of volume 5 is over, and %v are due", got)
	}
}

// TestBounds: the oldest volumes go when there are too many, or too many attachments are kept for them.
func TestBounds(t *testing.T) {
	all := make([]TrashedVolume, trashMax+2)
	for i := range all {
		all[i] = TrashedVolume{ID: layout.VolumeID(i), Left: 1}
	}
	if got, _ := DueForPurge(all, nil, nil); !slices.Equal(got, []layout.VolumeID{0, 1}) {
		t.Errorf("of too many volumes %d go", len(got))
	}
	all = all[2:]
	for _, i := range []int{10, 20, 30} {
		all[i].Attachments = trashMax/2 - 1
	}
	if got, _ := DueForPurge(all, nil, nil); !slices.Equal(got, []layout.VolumeID{12}) {
		t.Errorf("of volumes with too many attachments %v go", got)
	}
}

// TestLeaving: the space of a volume that went is counted on until the disk was looked at after that.
func TestLeaving(t *testing.T) {
	now := time.Unix(1000, 0)
	told := false
	l := Purging{}
	l.Add(7, DiskBytes{1: 30, 2: 5}, now)
	needs := func(what string, at time.Time, want DiskBytes) {
		t.Helper()
		crowds := map[layout.ChunkserverID]NearlyFullDisk{1: {Needed: 30, At: at}, 2: {Needed: 10, At: at}}
		if got := l.Needed(crowds, now, func(layout.VolumeID) bool { return told }); !maps.Equal(got, want) {
			t.Errorf("%s: disks need %v, want %v", what, got, want)
		}
	}
	needs("the copysets are being told", now, DiskBytes{2: 5})
	now = now.Add(purgingMax / 2)
	needs("they still are", now, DiskBytes{2: 5})
	told = true
	needs("all were told", now, DiskBytes{2: 5})
	seen := now
	now = now.Add(purgingMax / 4)
	needs("the disks were not looked at since", seen, DiskBytes{2: 5})
	needs("the hosts have used it up", now, DiskBytes{1: 60, 2: 15})
	now = now.Add(2 * purgingMax)
	needs("later", now, DiskBytes{1: 30, 2: 10})
	if len(l) != 0 {
		t.Error("a volume that went long ago is remembered")
	}

	told = false
	l.Add(8, DiskBytes{1: 30}, now)
	now = now.Add(purgingMax)
	needs("a copyset can not be told", now, DiskBytes{1: 30, 2: 10})

	told = true
	l.Add(9, DiskBytes{2: 1000, 3: 1000}, now)
	clear(l[8].on)
	needs("a large volume goes", now, DiskBytes{1: 30})
	now = now.Add(purgingGrace)
	needs("even that was used up", now, DiskBytes{1: 30, 2: 10 * purgeGrowthMax})
}

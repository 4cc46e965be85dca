package placement

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	gibibyte = 1 << 30
	// The template has templateData in templateSize. A clone writes up to twice cloneData.
	templateSize, templateData, cloneData = 256 * gibibyte, 20 * gibibyte, 100 * gibibyte
	// movesShown is the number of moves that the alarm proposes at a time.
	movesShown = 5
)

// cloneSim is a cluster whose volumes are all clones of one template.
type cloneSim struct {
	*sim
	// volumes are the volumes that stay. stored has the bytes of each volume in each copyset.
	volumes  map[layout.VolumeID]*Volume
	stored   map[layout.CopysetID]map[layout.VolumeID]uint64
	last     layout.VolumeID
	template *Volume
	// written is what hosts have written to clones.
	written uint64
	clones  int
	// moved counts the moves of clones, and templateMoves those of the template. movedBytes is what both have copied.
	moved, templateMoves int
	movedBytes           uint64
}

func newCloneSim(t *testing.T) *cloneSim {
	s := &cloneSim{
		sim: newSim(t, simSeed(), 3, 100), volumes: map[layout.VolumeID]*Volume{}, stored: map[layout.CopysetID]map[layout.VolumeID]uint64{},
	}
	s.grow(3, 3)
	s.settle()
	s.template = s.create(s.place(), templateData)
	return s
}

// place returns the placement of a new volume.
func (s *cloneSim) place() []layout.Range {
	for _, d := range s.disks {
		d.Used = d.used()
	}
	const chunks = templateSize / layout.DefaultChunkSize
	candidates, known := Candidates(s.c, "p")
	list, err := PlaceChunks("p", candidates, known, chunks, layout.DefaultChunkSize, s.rnd)
	if err != nil {
		s.t.Fatal(err)
	}
	return []layout.Range{{Chunks: chunks, Copysets: list}}
}

// create adds a volume, and spreads its data evenly over its copysets.
func (s *cloneSim) create(ranges []layout.Range, bytes uint64) *Volume {
	s.last++
	m := &layout.Map{Volume: s.last, Size: templateSize, ChunkSize: layout.DefaultChunkSize, StripeCount: 1, Ranges: ranges}
	s.volumes[s.last] = &Volume{ID: s.last, Map: m, Bytes: bytes}
	for _, id := range ranges[0].Copysets {
		if s.stored[id] == nil {
			s.stored[id] = map[layout.VolumeID]uint64{}
		}
		s.stored[id][s.last] = bytes / uint64(len(ranges[0].Copysets))
		s.write(s.sets[id-1], s.stored[id][s.last])
	}
	return s.volumes[s.last]
}

// clone adds a clone of the template, in the template's copysets.
func (s *cloneSim) clone() {
	bytes := 1 + s.rnd.Uint64N(2*cloneData)
	v := s.create(s.template.Map.Ranges, bytes)
	v.Bases = []layout.VolumeID{s.template.ID}
	v.Bytes += templateData
	s.written += bytes
	s.clones++
}

// move gives a volume a fresh placement, where a clone also takes what it has inherited. The old copy of the template
// stays for its clones.
func (s *cloneSim) move(id layout.VolumeID) {
	old := s.volumes[id]
	moved := s.create(s.place(), old.Bytes)
	delete(s.volumes, id)
	s.movedBytes += old.Bytes
	if old == s.template {
		s.template = moved
		s.templateMoves++
		return
	}
	s.moved++
	for _, c := range old.Map.Copysets() {
		s.write(s.sets[c-1], -s.stored[c][id])
		delete(s.stored[c], id)
	}
}

// follow runs the commands that the alarm shows, until it ends.
func (s *cloneSim) follow() {
	volumes := Volumes{
		Staying: func(string) (out []Volume) {
			for _, id := range slices.Sorted(maps.Keys(s.volumes)) {
				out = append(out, *s.volumes[id])
			}
			return out
		},
		Stored: func(id layout.CopysetID) map[layout.VolumeID]uint64 { return s.stored[id] },
	}
	fresh := s.last + 1
	for pools := Oversized(s.c, volumes, nil); len(pools) > 0; pools = Oversized(s.c, volumes, pools) {
		o := pools["p"]
		ids := slices.Concat(o.Moves[:min(len(o.Moves), movesShown)], o.Templates)
		if len(o.Moves) == 0 || slices.Max(ids) >= fresh {
			s.t.Fatalf("the alarm names no volume, or one from %d on, which has just moved: %+v", fresh, o)
		}
		for _, id := range ids {
			s.move(id)
		}
	}
}

// utilization returns the mean and the highest utilization of the disks.
func (s *cloneSim) utilization() (mean, most float64) {
	for _, d := range s.disks {
		used := float64(d.stored) / float64(d.Capacity)
		mean += used / float64(len(s.disks))
		most = max(most, used)
	}
	return mean, most
}

// fill adds clones until hosts have written the given bytes, the pool is 80 % full, or one disk 95 %.
func (s *cloneSim) fill(bytes uint64, follow bool) {
	for mean, most := s.utilization(); s.written < bytes && mean < 0.8 && most < 0.95; mean, most = s.utilization() {
		for range max(len(s.disks)/5, 1) {
			s.clone()
		}
		if follow {
			s.follow()
		}
		s.resetCounters()
		s.settle()
	}
}

// simClones grows a cluster of clones, with and without the moves that the alarm proposes. Whenever it is full, the
// number of its disks rises by half.
func simClones(t *testing.T) {
	const firstData = diskBytes / 10 * 8
	growth := uint64(100)
	if testing.Short() {
		growth = 12
	}
	for _, follow := range []bool{true, false} {
		if !follow && !*printTable { // only for comparison, and slow
			break
		}
		s := newCloneSim(t)
		worst := 0.0
		more := func() { s.grow((len(s.disks)+1)/2*3, 3) }
		for s.fill(growth*firstData, follow); s.written < growth*firstData; s.fill(growth*firstData, follow) {
			if len(s.disks) > 1000 {
				t.Fatalf("%d disks hold only %d TiB", len(s.disks), s.written/tebibyte)
			}
			more()
			s.resetCounters()
			s.settle()
			worst = max(worst, s.spread())
		}
		more()
		largest := slices.MaxFunc(s.sets, func(a, b *simSet) int { return cmp.Compare(a.Bytes, b.Bytes) }).Bytes
		event := fmt.Sprintf("%d clones, %d times the first data, copysets of up to %.0f %% of a disk, spread of up to %.1f after earlier disks", s.clones, growth,
			100*float64(largest)/diskBytes, 100*worst)
		if follow {
			if worst > promisedSpread {
				t.Errorf("%s: want at most %v", event, promisedSpread)
			}
			s.measure(fmt.Sprintf("%s; %d moves of clones and %d of the template have copied %d TiB", event, s.moved, s.templateMoves, s.movedBytes/tebibyte),
				goal{promisedSpread, wasteMax, true})
			continue
		}
		s.measure(event+"; no moves", goal{1, math.Inf(1), true})
		if s.spread() < 2*startSpread {
			t.Errorf("the cluster is within %.3f without moves, so the scenario does not test them", s.spread())
		}
	}
}

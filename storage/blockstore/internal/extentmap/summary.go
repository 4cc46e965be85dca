package extentmap

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Summary is the part of a map that is always in memory, or the changes to that part.
type Summary struct {
	// Present has a bit for each leaf of a chunk that is not empty. The last word is not 0.
	Present map[layout.ChunkID][]uint64
	Counts  map[layout.VolumeID]Counts
}

// Counts are a volume's entries in Map.Usage and Map.Kept.
type Counts struct{ Usage, Kept int64 }

// NewSummary returns an empty summary.
func NewSummary() Summary {
	return Summary{Present: make(map[layout.ChunkID][]uint64), Counts: make(map[layout.VolumeID]Counts)}
}

// Blocks returns the number of blocks of all volumes and their versions.
func (s Summary) Blocks() (n uint64) {
	for _, c := range s.Counts {
		n += uint64(c.Usage + c.Kept)
	}
	return n
}

// Compare returns an error that describes a difference between s and want, if there is one.
func (s Summary) Compare(want Summary) error {
	for _, side := range []Summary{s, want} {
		for id := range side.Present {
			if !slices.Equal(s.Present[id], want.Present[id]) {
				return fmt.Errorf("chunk %v has the leaves %x instead of %x", id, s.Present[id], want.Present[id])
			}
		}
	}
	if !maps.Equal(s.Counts, want.Counts) {
		return fmt.Errorf("the volumes have the blocks %v instead of %v", s.Counts, want.Counts)
	}
	return nil
}

// Summary returns the summary of the whole map.
func (m *Map) Summary() Summary {
	s := NewSummary()
	for id := range m.Chunks {
		s.Present[id] = nil
	}
	for _, counts := range []map[layout.VolumeID]int64{m.Usage, m.Kept} {
		for v := range counts {
			s.Counts[v] = Counts{}
		}
	}
	m.fill(s)
	return s
}

// Restore sets the summary of an empty map, instead of a call of Note for each leaf. The map takes ownership of it.
func (m *Map) Restore(s Summary) {
	for id, present := range s.Present {
		m.chunk(id).present = present
	}
	for v, c := range s.Counts {
		count(m.Usage, v, c.Usage)
		count(m.Kept, v, c.Kept)
	}
}

// fill sets the keys of s to their current values.
func (m *Map) fill(s Summary) {
	for v := range s.Counts {
		s.Counts[v] = Counts{m.Usage[v], m.Kept[v]}
	}
	for id := range s.Present {
		ch := m.Chunks[id]
		if ch == nil {
			continue
		}
		present := slices.Clone(ch.present)

		for len(present) > 0 && present[len(present)-1] == 0 {
			present = present[:len(present)-1]
		}
		s.Present[id] = present
	}
}

// dropUnused drops the new leaves that Prepare made for a change that then failed. The index does not get them.
func (m *Map) dropUnused() {
	for id := range m.Active.Summary.Present {
		ch := m.Chunks[id]
		for i, ok := ch.Next(0); ok; i, ok = ch.Next(i + 1) {
			if l := ch.Leaf(i); l != nil && l.Empty() {
				m.drop(ch, i)
			}
		}
	}
}

// recount changes the number of blocks of a volume's content, and of those that only its versions have.
func (m *Map) recount(v layout.VolumeID, usage, kept int64) {
	if usage != 0 || kept != 0 {
		count(m.Usage, v, usage)
		count(m.Kept, v, kept)
		m.Active.Summary.Counts[v] = Counts{}
	}
}

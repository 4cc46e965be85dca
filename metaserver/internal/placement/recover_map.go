package placement

import (
	"cmp"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// StoredChunk records that a copyset has data of a chunk.
type StoredChunk struct {
	Chunk   uint32
	Copyset layout.CopysetID
}

// RecoverMap returns the placement that puts each stored chunk where its data is. m is the placement from restored
// metadata, and stored lists each chunk once, in ascending order. Ranges that match are left unchanged. A chunk without
// data keeps its copyset if its range allows that, and otherwise goes to one of spare, which must not be empty. The
// result also lists every copyset in keep.
func RecoverMap(m *layout.Map, stored []StoredChunk, keep, spare []layout.CopysetID) (out []layout.Range) {
	vacant := func(chunk uint32) layout.CopysetID {
		if c, ok := m.Copyset(chunk); ok {
			return c
		}
		return spare[int(chunk)%len(spare)]
	}
	end := uint32(0)
	for _, r := range m.Ranges {
		end = r.First + r.Chunks
		n := countBelow(stored, end)
		if slices.ContainsFunc(stored[:n], func(s StoredChunk) bool { return vacant(s.Chunk) != s.Copyset }) {
			out = append(out, cover(r.First, end, m.StripeCount, stored[:n], vacant)...)
		} else {
			out = append(out, r)
		}
		stored = stored[n:]
	}
	if len(stored) > 0 {
		first := end
		end = (stored[len(stored)-1].Chunk/m.StripeCount + 1) * m.StripeCount
		out = append(out, cover(first, end, m.StripeCount, stored, vacant)...)
	}
	listed := (&layout.Map{Ranges: out}).Copysets()
	keep = slices.DeleteFunc(slices.Clone(keep), func(c layout.CopysetID) bool { return slices.Contains(listed, c) })
	if len(keep) > 0 {
		out = append(out, layout.Range{First: end, Chunks: m.StripeCount, Copysets: keep})
	}
	return out
}

// countBelow returns the number of stored chunks below end.
func countBelow(stored []StoredChunk, end uint32) int {
	n, _ := slices.BinarySearchFunc(stored, end, func(s StoredChunk, end uint32) int { return cmp.Compare(s.Chunk, end) })
	return n
}

// cover returns ranges of whole stripes from first to end. A range cycles through its list of copysets, so cover picks
// the list length that explains the most chunks. Any list explains as many chunks as it is long, so one that is longer
// than rangeCopysetsMin must explain more in proportion. Otherwise the result could be much larger than the lost
// placement.
func cover(first, end, stripeCount uint32, stored []StoredChunk, vacant func(uint32) layout.CopysetID) (out []layout.Range) {
	merit := func(chunks uint32, listed int) float64 {
		return float64(chunks) / float64(max(listed, rangeCopysetsMin))
	}
	for first < end {
		best := layout.Range{First: first}
		for n := min(rangeCopysetsMax, end-first); n > 0; n-- {
			least := merit(best.Chunks, len(best.Copysets))
			if merit(end-first, int(n)) <= least {
				continue
			}
			list := make([]layout.CopysetID, n)
			chunks := end - first
			for _, s := range stored {
				slot := &list[(s.Chunk-first)%n]
				if *slot != 0 && *slot != s.Copyset {
					chunks = (s.Chunk - first) / stripeCount * stripeCount
					break
				}
				*slot = s.Copyset
			}
			if merit(chunks, len(list)) > least {
				best.Chunks, best.Copysets = chunks, list
			}
		}
		for i, c := range best.Copysets {
			best.Copysets[i] = cmp.Or(c, vacant(first+uint32(i)))
		}
		out = append(out, best)
		first += best.Chunks
		stored = stored[countBelow(stored, first):]
	}
	return out
}

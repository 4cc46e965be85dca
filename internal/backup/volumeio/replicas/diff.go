package replicas

import (
	"cmp"
	"context"
	"slices"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// changesMax is the number of changes after which Diff stops at the end of the current stripe.
const changesMax = 128 << 10

// Version is a version with its placement. The zero Version has no blocks.
type Version struct {
	Cut uint64
	Map *layout.Map
	// Inheritor, if set, is a volume that has had the version as its base since the REBASE with the number Rebased. A
	// comparison with the zero Version may then omit the blocks that this volume no longer inherits.
	Inheritor layout.VolumeID
	Rebased   uint64
}

// Diff returns the changes from one version to another in order, starting at offset, which is the start of a stripe
// of to. next is the offset to continue from, or the size of to at the end. Each result covers whole stripes within one
// range of the placement.
//
// Blocks beyond the size of from do not belong to it, although copysets may store some after a metadata restore.
func (r *Client) Diff(ctx context.Context, from, to Version, offset int64) (changes []volumeio.Range, next int64, err error) {
	return r.DiffUpTo(ctx, from, to, offset, to.Map.Size)
}

// DiffUpTo is Diff for a caller that needs no changes beyond limit. It asks only the copysets with chunks before that.
func (r *Client) DiffUpTo(ctx context.Context, from, to Version, offset, limit int64) (changes []volumeio.Range, next int64, err error) {
	stripe := StripeSize(to.Map)
	if from.Map == nil || offset >= from.Map.Size {
		return r.compare(ctx, Version{}, to, offset, limit)
	}
	changes, next, err = r.compare(ctx, from, to, offset, limit)
	end := WholeBlocks(from.Map.Size)
	if err != nil || next <= end {
		return changes, next, err
	}
	changes = Within(changes, offset, end)
	if end%stripe == 0 {
		return changes, end, nil
	}
	added, next, err := r.compare(ctx, Version{}, to, end/stripe*stripe, limit)
	return append(changes, Within(added, end, next)...), next, err
}

// Within returns the parts of changes between two offsets.
func Within(changes []volumeio.Range, from, to int64) (out []volumeio.Range) {
	for _, c := range changes {
		if begin, end := max(c.Offset, from), min(c.Offset+c.Length, to); begin < end {
			out = append(out, volumeio.Range{Offset: begin, Length: end - begin, Data: c.Data, Lost: c.Lost})
		}
	}
	return out
}

// compare is DiffUpTo for all blocks that the copysets store in the two versions.
func (r *Client) compare(ctx context.Context, from, to Version, offset, limit int64) (changes []volumeio.Range, next int64, err error) {
	m := to.Map
	stripe := StripeSize(m)
	first := uint32(offset/stripe) * m.StripeCount
	at := slices.IndexFunc(m.Ranges, func(r layout.Range) bool { return first < r.First+r.Chunks })
	older := from.copysets(at)
	newer := to.copysets(at)
	copysets := slices.Compact(slices.Sorted(slices.Values(slices.Concat(older, newer))))
	rangeEnd := m.Ranges[at].First + m.Ranges[at].Chunks
	end := min(rangeEnd, uint32(layout.ChunksFor(max(limit, offset+1), m.ChunkSize, m.StripeCount)))
	if end < rangeEnd && int(end-first) < len(copysets) {
		needed := map[layout.CopysetID]bool{}
		from.addCopysets(needed, first, end)
		to.addCopysets(needed, first, end)
		copysets = slices.DeleteFunc(copysets, func(c layout.CopysetID) bool { return !needed[c] })
	}
	replies := make([]*chunkv1.DiffVersionsReply, len(copysets))
	err = Parallel(ctx, len(copysets), func(ctx context.Context, i int) error {
		q := &chunkv1.DiffVersionsRequest{Copyset: uint64(copysets[i]), Volume: uint64(m.CopyID()), First: first, Least: first + m.StripeCount}
		q.End = end
		q.Paced = r.o.Share != nil
		if slices.Contains(older, copysets[i]) {
			q.From = from.Cut
		}
		if slices.Contains(newer, copysets[i]) {
			q.To = to.Cut
			q.Inheritor = uint64(to.Inheritor)
			q.Rebased = to.Rebased
		}
		diff := func(ctx context.Context, c chunkv1.VersionsClient) (err error) {
			replies[i], err = c.DiffVersions(ctx, q)
			if err == nil && replies[i].GetNext() < first+m.StripeCount {
				return BadReply("the next chunk is %d", replies[i].GetNext())
			}
			return err
		}
		return r.Step(ctx, copysets[i], func() error { return r.Ask(ctx, copysets[i], diff) })
	})
	if err != nil {
		return nil, 0, err
	}
	var blocks []*chunkv1.ChangedBlocks
	for i, a := range replies {
		end = min(end, a.GetNext())
		for _, b := range a.GetChanges() {
			// A copyset may store a chunk that the placement assigns to another copyset. Hosts never read it.
			if to.Places(b.GetChunk(), copysets[i]) || !b.GetAllocated() && from.Places(b.GetChunk(), copysets[i]) {
				blocks = append(blocks, b)
			}
		}
	}
	changes, stripes := Place(m, blocks, end/m.StripeCount)
	return changes, min(int64(stripes)*stripe, m.Size), nil
}

// copysets returns the copysets of one range of the placement, or nil if the version does not have that range.
func (v Version) copysets(at int) []layout.CopysetID {
	if v.Map == nil || at >= len(v.Map.Ranges) {
		return nil
	}
	return v.Map.Ranges[at].Copysets
}

// addCopysets adds the copysets of the version's chunks from first to end to a set.
func (v Version) addCopysets(set map[layout.CopysetID]bool, first, end uint32) {
	for chunk := first; v.Map != nil && chunk < end; chunk++ {
		if c, ok := v.Map.Copyset(chunk); ok {
			set[c] = true
		}
	}
}

// Places reports whether the version has a chunk in a copyset.
func (v Version) Places(chunk uint32, in layout.CopysetID) bool {
	if v.Map == nil {
		return false
	}
	c, ok := v.Map.Copyset(chunk)
	return ok && c == in
}

// End returns the offset after the last block of a version, or 0 if it has no blocks in or after the stripe that
// contains offset.
func (r *Client) End(ctx context.Context, v Version, offset int64) (end int64, err error) {
	stripe := StripeSize(v.Map)
	for at := offset / stripe * stripe; at < v.Map.Size && err == nil; {
		var data []volumeio.Range
		if data, at, err = r.compare(ctx, Version{}, v, at, v.Map.Size); len(data) > 0 {
			end = data[len(data)-1].Offset + data[len(data)-1].Length
		}
	}
	return end, err
}

// Place converts changed blocks of chunks into ranges of the volume, for the stripes below end. It also returns the
// first stripe that it did not process.
func Place(m *layout.Map, blocks []*chunkv1.ChangedBlocks, end uint32) (changes []volumeio.Range, ended uint32) {
	slices.SortFunc(blocks, func(a, b *chunkv1.ChangedBlocks) int { return cmp.Compare(a.GetChunk(), b.GetChunk()) })
	for len(blocks) > 0 {
		stripe := blocks[0].GetChunk() / m.StripeCount
		if stripe >= end || len(changes) >= changesMax {
			return changes, min(stripe, end)
		}
		var pieces []volumeio.Range
		for ; len(blocks) > 0 && blocks[0].GetChunk()/m.StripeCount == stripe; blocks = blocks[1:] {
			b := blocks[0]
			for off, stop := b.GetOffset(), min(b.GetOffset()+b.GetLength(), m.ChunkSize); off < stop; {
				n, at := min(stop-off, m.StripeUnit-off%m.StripeUnit), m.Offset(b.GetChunk(), off)
				off += n
				if at < m.Size {
					pieces = append(pieces, volumeio.Range{Offset: at, Length: min(int64(n), m.Size-at), Data: b.GetAllocated(), Lost: b.GetLost()})
				}
			}
		}
		slices.SortFunc(pieces, func(a, b volumeio.Range) int { return cmp.Compare(a.Offset, b.Offset) })
		for _, p := range pieces {
			if k := len(changes) - 1; k >= 0 && changes[k].Data == p.Data && changes[k].Lost == p.Lost && changes[k].Offset+changes[k].Length == p.Offset {
				changes[k].Length += p.Length
			} else {
				changes = append(changes, p)
			}
		}
	}
	return changes, end
}

package versions

import (
	"cmp"
	"context"
	"slices"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/refuse"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// changesMax is the number of changes after which an answer of Diff ends with its stripe.
const changesMax = 128 << 10

// Version is a version with its placement. The zero Version has no blocks.
type Version struct {
	Cut uint64
	Map *layout.Map
}

// Diff returns the changes from one version to another, from an offset on, in order. next is the offset to go on with,
// and the size of to at the end. An answer has whole stripes of one range of the placement.
func (r *Replicas) Diff(ctx context.Context, from, to Version, offset int64) (changes []Change, next int64, err error) {
	m := to.Map
	stripe := int64(m.ChunkSize) * int64(m.StripeCount)
	if offset < 0 || offset >= m.Size || offset%stripe != 0 {
		return nil, 0, refuse.As(refuse.Invalid, "%d is no offset from which a comparison goes on: give 0, or the one of the answer before", offset)
	}
	first := uint32(offset/stripe) * m.StripeCount
	at := slices.IndexFunc(m.Ranges, func(r layout.Range) bool { return first < r.First+r.Chunks })
	if from.Map == nil || at >= len(from.Map.Ranges) { // the volume had not grown so far
		from.Cut = 0
	}
	copysets := (&layout.Map{Ranges: m.Ranges[at : at+1]}).Copysets()
	answers := make([]*chunkv1.DiffVersionsReply, len(copysets))
	err = each(ctx, len(copysets), func(ctx context.Context, i int) error {
		return r.ask(ctx, copysets[i], func(ctx context.Context, c chunkv1.VersionsClient) (err error) {
			answers[i], err = c.DiffVersions(ctx, &chunkv1.DiffVersionsRequest{
				Copyset: uint64(copysets[i]), Volume: uint64(m.Volume), From: from.Cut, To: to.Cut, First: first, Least: first + m.StripeCount,
			})
			if err == nil && answers[i].GetNext() < first+m.StripeCount {
				return errAnswer("it ends at chunk %d", answers[i].GetNext())
			}
			return err
		})
	})
	if err != nil {
		return nil, 0, err
	}
	end := m.Ranges[at].First + m.Ranges[at].Chunks
	var blocks []*chunkv1.ChangedBlocks
	for _, a := range answers {
		end, blocks = min(end, a.GetNext()), append(blocks, a.GetChanges()...)
	}
	changes, stripes := place(m, blocks, end/m.StripeCount)
	return changes, min(int64(stripes)*stripe, m.Size), nil
}

// place makes changes of the volume of changed blocks, for the stripes below end. It returns the stripe before which it
// has ended.
func place(m *layout.Map, blocks []*chunkv1.ChangedBlocks, end uint32) (changes []Change, ended uint32) {
	slices.SortFunc(blocks, func(a, b *chunkv1.ChangedBlocks) int { return cmp.Compare(a.GetChunk(), b.GetChunk()) })
	for len(blocks) > 0 {
		stripe := blocks[0].GetChunk() / m.StripeCount
		if stripe >= end || len(changes) >= changesMax {
			return changes, min(stripe, end)
		}
		var pieces []Change
		for ; len(blocks) > 0 && blocks[0].GetChunk()/m.StripeCount == stripe; blocks = blocks[1:] {
			b := blocks[0]
			for off, stop := b.GetOffset(), min(b.GetOffset()+b.GetLength(), m.ChunkSize); off < stop; {
				n, at := min(stop-off, m.StripeUnit-off%m.StripeUnit), m.Offset(b.GetChunk(), off)
				if off += n; at < m.Size {
					pieces = append(pieces, Change{at, min(int64(n), m.Size-at), b.GetAllocated()})
				}
			}
		}
		slices.SortFunc(pieces, func(a, b Change) int { return cmp.Compare(a.Offset, b.Offset) })
		for _, p := range pieces {
			if k := len(changes) - 1; k >= 0 && changes[k].Data == p.Data && changes[k].Offset+changes[k].Length == p.Offset {
				changes[k].Length += p.Length
			} else {
				changes = append(changes, p)
			}
		}
	}
	return changes, end
}

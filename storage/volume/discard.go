package volume

import (
	"cmp"
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A discard takes a log entry for each chunk. A long one therefore first asks the copysets which chunks have data.
//
// Invariant: a chunk is skipped only if its leader has found it empty during the operation, under the operation's fence
// and access generation, and after all mutations that it had accepted. The discard of that chunk takes effect at that
// moment, and changes nothing. No result is kept, so writes through other gateways, snapshots and rollbacks cannot make
// one stale.

// discard frees a range of the volume.
func (o *operation) discard(ctx context.Context, m *layout.Map, off, length int64) error {
	o.extents = chunkExtents(o.extents[:0], m, off, length)
	if length >= int64(m.StripeUnit) { // a shorter one is rarely in an empty chunk
		kept := o.extents[:0]
		for part := range slices.Chunk(o.extents, chunkwire.FindChunksMax/2) { // a stripe may have gaps between its extents
			found, err := o.findChunks(ctx, part)
			if err != nil {
				return err
			}
			kept = append(kept, found...)
		}
		o.extents = kept
	}
	_, err := o.runPieces(ctx, chunkwire.Discard, nil, off)
	return err
}

// chunkExtents appends the part of a range in each chunk to dst, by chunk. Unlike Map.Split, it returns the stripe units
// of a chunk as one extent. The range must be within the volume.
func chunkExtents(dst []layout.Extent, m *layout.Map, off, length int64) []layout.Extent {
	unit := int64(m.StripeUnit)
	count := int64(m.StripeCount)
	stripe := int64(m.ChunkSize) * count
	// before returns how many of the first n bytes of a stripe are in one of its chunks.
	before := func(n, column int64) int64 {
		n = min(max(n, 0), stripe)
		return n/(unit*count)*unit + min(max(n%(unit*count)-column*unit, 0), unit)
	}
	for start := off - off%stripe; start < off+length; start += stripe {
		for column := range count {
			from := before(off-start, column)
			to := before(off+length-start, column)
			if from == to {
				continue
			}
			id := layout.ChunkID{Volume: m.CopyID(), Index: uint32(start/stripe*count + column)}
			copyset, _ := m.Copyset(id.Index) // a valid map places every chunk
			dst = append(dst, layout.Extent{Chunk: id, Copyset: copyset, Offset: uint32(from), Length: uint32(to - from)})
		}
	}
	return dst
}

// findChunks removes the extents of empty chunks from a list that is ordered by chunk. It sends one request to each
// copyset.
func (o *operation) findChunks(ctx context.Context, extents []layout.Extent) ([]layout.Extent, error) {
	var queries []layout.Extent // Length counts chunks
	position := map[layout.CopysetID]int{}
	for _, e := range extents {
		i, ok := position[e.Copyset]
		if !ok {
			i = len(queries)
			position[e.Copyset] = i
			queries = append(queries, layout.Extent{Chunk: e.Chunk, Copyset: e.Copyset})
		}
		queries[i].Length = e.Chunk.Index - queries[i].Chunk.Index + 1
	}
	if cap(o.pieces) == 0 {
		o.pieces = make([]piece, piecesAtOnce)
	}
	results := make([]chunkwire.Result, 0, len(queries))
	for batch := range slices.Chunk(queries, piecesAtOnce) {
		var failure error
		started := 0
		for i, q := range batch {
			failure = o.begin(ctx, &o.pieces[i], chunkwire.FindChunks, q, nil)
			if failure != nil {
				break
			}
			started++
		}
		o.finishAll(ctx, o.pieces[:started])
		for i := range started {
			p := &o.pieces[i]
			if p.result.Status != chunkwire.Invalid { // with that response, none of the copyset's extents is removed
				failure = cmp.Or(failure, p.err)
			}
			results = append(results, p.result)
		}
		if failure != nil {
			return nil, failure
		}
		o.restartWaiting()
	}
	return slices.DeleteFunc(extents, func(e layout.Extent) bool {
		result := &results[position[e.Copyset]]
		return result.Status == chunkwire.OK && !slices.ContainsFunc(result.Runs, func(r layout.Run) bool { return r.Offset == e.Chunk.Index })
	}), nil
}

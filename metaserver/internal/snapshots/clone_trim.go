package snapshots

import (
	"context"
	"sort"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// sector is the unit of requests to copysets, in bytes.
const sector = 512

// Truncated reports whether a volume has whole blocks of data beyond its size. dataEnd is Volume.DataEnd.
func Truncated(size, dataEnd int64) bool { return dataEnd-size >= layout.BlockSize }

// trim zeroes the data that a volume inherits from beyond the size of its snapshot. A REBASE has no size, so that data would
// appear when the volume is enlarged.
func (c *Clones) trim(ctx context.Context, v *CloneVolume, to *Origin) error {
	m := v.Map
	stripe := int64(m.ChunkSize) * int64(m.StripeCount)
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(importConcurrency)
	zero := func(chunk, from, until uint32) {
		copyset, ok := m.Copyset(chunk)
		if !ok || from >= until {
			return
		}
		w := &ChunkWrite{Initiator: importer, Epoch: c.o.Epoch, Access: v.Access}
		w.Extent = layout.Extent{Chunk: layout.ChunkID{Volume: m.CopyID(), Index: chunk}, Copyset: copyset, Offset: from, Length: until - from}
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, stepMax)
			defer cancel()
			return copysetFailure(copyset, c.Imports.write(ctx, w))
		})
	}
	last := uint32(layout.ChunksFor(to.DataEnd, m.ChunkSize, m.StripeCount))
	for chunk := uint32(to.Size/stripe) * m.StripeCount; chunk < last && ctx.Err() == nil; chunk++ {
		from := sector * uint32(sort.Search(int(m.ChunkSize/sector), func(i int) bool { return m.Offset(chunk, uint32(i)*sector) >= to.Size }))
		whole := (from + layout.BlockSize - 1) / layout.BlockSize * layout.BlockSize
		zero(chunk, from, whole)
		zero(chunk, whole, m.ChunkSize)
	}
	return g.Wait()
}

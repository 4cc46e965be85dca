package apply

import (
	"context"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A search of the log reads searchStep entries at a time, and at most searchMax.
const (
	searchStep = 256
	searchMax  = 64 << 10
)

// extendByLog returns d with a span that begins at the last entry that may have changed the block, as far as this replica's log
// shows, or at index goal. It is for blocks without an exact date, which all blocks are in directory formats below 6.
func (c *Content) extendByLog(ctx context.Context, d Damage, goal uint64) Damage {
	if d.exact || d.span.empty() {
		return d
	}
	oldest, err := c.log.FirstIndex()
	if err != nil {
		return d
	}
	oldest = max(oldest, goal+1, d.span.First-min(d.span.First, searchMax))

	for d.span.First >= oldest && ctx.Err() == nil {
		end := d.span.First + 1
		begin := max(oldest, end-min(end, searchStep))
		entries, err := c.log.ReadHeads(begin, end)
		if err != nil {
			return d
		}
		for _, e := range slices.Backward(entries) {
			if e.GetType() == raftpb.EntryNormal && copyset.MayChange(e.GetData(), d.Chunk, d.Block*layout.BlockSize, layout.BlockSize) {
				return d
			}
			d.span.First--
		}
	}
	return d
}

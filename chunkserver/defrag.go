package chunkserver

import (
	"context"
	"fmt"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/defrag"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// newDefragmenter returns a defragmenter for the opened store.
func (s *Server) newDefragmenter(p *parts) *defrag.Defragmenter {
	cfg := defrag.Config{RateMax: s.cfg.Compaction.RateMax, CheckpointEvery: s.cfg.CheckpointEvery, Logger: s.log}
	return defrag.New(cfg, p.store, defragDisk{scrubDisk{p}})
}

// defragDisk implements defrag.Disk.
type defragDisk struct{ scrubDisk }

// HasFreeSpace reports whether the disk is healthy and has twice the margin of free space below which writes are
// rejected.
func (d defragDisk) HasFreeSpace() bool {
	u, _ := d.p.disk.Usage()
	return d.Err() == nil && d.p.disk.Err() == nil && u.Free > u.Reserve+2*d.p.disk.margin
}

func (d defragDisk) Exchange(ctx context.Context, id layout.CopysetID, g *blockstore.Gathered) (int, error) {
	group := d.p.host.Group(id)
	if group == nil {
		return 0, fmt.Errorf("chunkserver: copyset %d has no peer here", id)
	}
	moved := make(chan int, 1)
	err := group.Own(ctx, func(c *blockstore.Copyset) error {
		n, err := c.Exchange(g)
		moved <- n
		return err
	})
	select {
	case n := <-moved:
		return n, err
	default:
		return 0, err // the exchange was not called
	}
}

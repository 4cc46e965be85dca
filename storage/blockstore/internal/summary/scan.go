package summary

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/allocator"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// scanStep is the number of leaves after which a worker reports its progress and checks its context.
const scanStep = 1024

// Copyset is a copyset whose leaves are scanned. Versions is not modified.
type Copyset struct {
	ID          layout.CopysetID
	Incarnation uint64
	Versions    map[layout.VolumeID]extent.Versions
}

// Scan derives a summary from the leaves.
type Scan struct {
	Index    pebble.Reader
	Copysets []Copyset
	// Size is the length of the data file, in blocks.
	Size extent.Addr
	// Workers is the number of copysets that are read concurrently. With 1, no goroutine is started.
	Workers int
	// Progress is called, concurrently, each time that another ProgressLeaves leaves have been read.
	Progress       func(leaves int64, copysets int)
	ProgressLeaves int64

	used         allocator.Bitmap
	leaves, done atomic.Int64
}

// Run reads all leaves. It returns *extent.CorruptError if a block is in use twice or beyond the file, or if the leaves
// of a place contradict each other.
func (s *Scan) Run(ctx context.Context) (*Summary, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	s.used = allocator.NewBitmap(s.Size)
	maps := make([]extentmap.Summary, len(s.Copysets))
	var next atomic.Int64
	work := func() {
		for i := next.Add(1) - 1; i < int64(len(maps)) && ctx.Err() == nil; i = next.Add(1) - 1 {
			var err error
			if maps[i], err = s.copyset(ctx, s.Copysets[i]); err != nil {
				fail(err)
			}
			s.done.Add(1)
		}
	}
	var others sync.WaitGroup
	for range min(s.Workers, len(maps)) - 1 {
		others.Go(work)
	}
	work()
	others.Wait()
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	out := &Summary{Used: s.used, Maps: make(map[uint64]extentmap.Summary, len(maps))}
	for i, c := range s.Copysets {
		out.Maps[c.Incarnation] = maps[i]
	}
	return out, nil
}

func (s *Scan) copyset(ctx context.Context, c Copyset) (extentmap.Summary, error) {
	m := extentmap.New(new(extentmap.Counters))
	m.Versions = c.Versions
	var runs []extent.Run
	var places extent.Lineage
	var n int64
	from := extent.AppendIncarnationKey(nil, extent.KeyLeaf, c.Incarnation)
	to := extent.AppendIncarnationKey(nil, extent.KeyLeaf, c.Incarnation+1)
	err := disk.EachLeaf(s.Index, from, to, func(_ uint64, id extent.LeafID, l *extent.Leaf) error {
		if err := places.Next(c.Incarnation, id, l); err != nil {
			return fmt.Errorf("copyset %d chunk %v: %w", c.ID, id.Chunk, err)
		}
		runs = l.AppendRuns(runs[:0], l.Own())
		if r, ok := s.used.Claim(runs, s.Size); !ok {
			return &extent.CorruptError{What: fmt.Sprintf("index: copyset %d chunk %v leaf %d: blocks %d+%d are in use twice or beyond the file",
				c.ID, id.Chunk, id.Index, r.Start, r.N)}
		}
		m.Note(id, l)
		n++
		if n%scanStep != 0 {
			return nil
		}
		s.advance(scanStep)
		return ctx.Err()
	})
	s.advance(n % scanStep)
	return m.Summary(), cmp.Or(err, ctx.Err())
}

// advance counts n more leaves.
func (s *Scan) advance(n int64) {
	if all := s.leaves.Add(n); s.Progress != nil && all/s.ProgressLeaves != (all-n)/s.ProgressLeaves {
		s.Progress(all, int(s.done.Load()))
	}
}

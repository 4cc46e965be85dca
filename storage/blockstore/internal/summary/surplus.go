package summary

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/allocator"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// A batch of Search.Next ends after searchRunsMax runs or searchBlocksMax blocks.
const (
	searchRunsMax   = 32 << 10
	searchBlocksMax = 256 << 10
)

// Search finds the surplus blocks of a summary in the background, while the store serves. They count as in use
// meanwhile, so nothing else allocates or frees them. It is safe for concurrent use.
type Search struct {
	cancel context.CancelFunc
	done   chan struct{}

	// These belong to the goroutine until done is closed, and are then guarded by mu.
	// Next continues at word at.
	mu     sync.Mutex
	blocks allocator.Bitmap
	at     int
	err    error
}

// Search starts scan, whose Index must be a snapshot of the state that s was read from, and is closed at the end.
func (s *Summary) Search(scan *Scan) *Search {
	ctx, cancel := context.WithCancel(context.Background())
	x := &Search{cancel: cancel, done: make(chan struct{}), blocks: slices.Clone(s.Used)}
	surplus := s.Surplus
	go func() {
		defer close(x.done)
		x.err = errors.Join(x.subtract(ctx, scan, surplus), scan.Index.Close())
		if x.err != nil {
			x.blocks = nil
		}
	}()
	return x
}

func (x *Search) subtract(ctx context.Context, scan *Scan, surplus uint64) error {
	leaves, err := scan.Run(ctx)
	if err != nil {
		return err
	}
	if _, ok := x.blocks.Subtract(leaves.Used); !ok || x.blocks.Count() != surplus {
		return &extent.CorruptError{What: fmt.Sprintf("index: the summary does not match the %d blocks of the leaves", leaves.Used.Count())}
	}
	return nil
}

// Next returns the next batch of surplus blocks without waiting, and whether there will be more. If the search has
// failed, it returns the error once.
func (x *Search) Next() (runs []extent.Run, more bool, err error) {
	select {
	case <-x.done:
	default:
		return nil, true, nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for n := 0; x.at < len(x.blocks); x.at++ {
		if len(runs) >= searchRunsMax || n >= searchBlocksMax {
			return runs, true, nil
		}
		for w := x.blocks[x.at]; w != 0; w &= w - 1 {
			runs = extent.AppendRun(runs, extent.Addr(x.at*64+bits.TrailingZeros64(w)), 1)
			n++
		}
	}
	err = x.err
	x.err = nil
	x.blocks = nil
	return runs, false, err
}

// Close ends the search and waits for its goroutine.
func (x *Search) Close() {
	x.cancel()
	<-x.done
}

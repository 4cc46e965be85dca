package defrag

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/throttle"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// A chunk counts as scattered if it has scatteredMin excess fragments, and one for each scatteredBlocks blocks.
	scatteredMin    = 64
	scatteredBlocks = 16
	// blocksPerMiB is the number of blocks in 1 MiB.
	blocksPerMiB = 1 << 20 / layout.BlockSize
	// After a step with requests, the defragmenter pauses for yieldFactor times its duration, up to yieldMax.
	yieldFactor = 9
	yieldMax    = 5 * time.Second
	// giveBackEvery is the time between two releases of excess space, which the file may soon need again.
	giveBackEvery = 10 * time.Minute
)

// errNotExchanged means that a copyset takes no copies, for example because its replica has stopped.
var errNotExchanged = errors.New("the copies were not exchanged")

// Disk is what the defragmenter needs to know about a store's surroundings.
type Disk interface {
	// Exchange makes the owner of a copyset's content switch to the relocated blocks, and returns their number.
	Exchange(ctx context.Context, id layout.CopysetID, g *blockstore.Gathered) (int, error)
	// HasFreeSpace reports whether the disk is healthy and has space beyond what writes need.
	HasFreeSpace() bool
	// Requests returns a running count of the requests served.
	Requests() uint64
}

// Config configures a Defragmenter.
type Config struct {
	// RateMax limits the combined read and write rate, in bytes per second. If it is 0, nothing is moved, but the
	// fragmentation is still measured.
	RateMax int64
	// CheckpointEvery is the longest time between checkpoints. Only blocks that had one are moved, so the defragmenter
	// waits twice as long before each pass.
	CheckpointEvery time.Duration
	Logger          *zap.Logger
}

// Stats are the results of a Defragmenter.
type Stats struct {
	// Moved and GivenBack are the bytes moved and released since New.
	Moved, GivenBack int64
	// Blocks and Pieces are the blocks and fragments that the last pass found, or the first one so far. Scattered is the
	// number of badly fragmented chunks. Passes counts the complete passes.
	Blocks, Pieces, Scattered, Passes int64
}

// PiecesPerMiB returns the average number of fragments per MiB, or 0 if it is unknown.
func (s Stats) PiecesPerMiB() float64 {
	if s.Blocks == 0 {
		return 0
	}
	return float64(s.Pieces) * blocksPerMiB / float64(s.Blocks)
}

// Defragmenter defragments one disk. Only one goroutine may call Run; Stats is safe for concurrent use.
type Defragmenter struct {
	cfg   Config
	store *blockstore.Store
	disk  Disk
	yield *throttle.Throttle

	moved, givenBack atomic.Int64
	mu               struct {
		sync.Mutex
		last Stats
	}
}

// New returns a Defragmenter.
func New(cfg Config, store *blockstore.Store, disk Disk) *Defragmenter {
	return &Defragmenter{cfg: cfg, store: store, disk: disk, yield: throttle.New(yieldFactor)}
}

// Stats returns the results so far.
func (c *Defragmenter) Stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.mu.last
	s.Moved, s.GivenBack = c.moved.Load(), c.givenBack.Load()
	return s
}

// Run defragments until ctx is done.
func (c *Defragmenter) Run(ctx context.Context) {
	var next schedule
	var gaveBack time.Time
	for wait.Sleep(ctx, max(2*c.cfg.CheckpointEvery, time.Second)) == nil {
		if next.due(time.Now(), c.store.Turnover(), c.store.Usage()) {
			c.pass(ctx)
		}
		if time.Since(gaveBack) < giveBackEvery {
			continue
		}
		gaveBack = time.Now()
		if n := c.store.GiveBack(); n > 0 {
			c.givenBack.Add(n)
			c.cfg.Logger.Info("released disk space", zap.Int64("bytes", n))
		}
	}
}

// pass visits all chunks once.
func (c *Defragmenter) pass(ctx context.Context) {
	began := time.Now()
	before := c.Stats()
	found := Stats{Passes: before.Passes}
	for _, id := range c.store.Copysets() {
		err := c.visitCopyset(ctx, id, &found)
		if ctx.Err() != nil {
			return
		}
		if err != nil && !errors.Is(err, blockstore.ErrRemoved) && !errors.Is(err, blockstore.ErrNotFound) {
			c.cfg.Logger.Warn("cannot defragment copyset", zap.Uint64("copyset", uint64(id)), zap.Error(err))
		}
		if found.Passes == 0 {
			c.publish(found)
		}
	}

	found.Passes++
	c.publish(found)
	if moved := c.moved.Load() - before.Moved; moved > 0 {
		c.cfg.Logger.Info("defragmented", zap.Int64("bytes", moved), zap.Duration("took", time.Since(began)))
	}
}

func (c *Defragmenter) publish(found Stats) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.last = found
}

// visitCopyset visits the chunks of a copyset, and adds them to found. It skips a chunk that cannot be read or
// written, and returns the first such error.
func (c *Defragmenter) visitCopyset(ctx context.Context, id layout.CopysetID, found *Stats) (first error) {
	cs, err := c.store.Copyset(id)
	if err != nil {
		return err
	}
	chunks, err := cs.StoredChunks()
	if err != nil {
		return err
	}

	for _, ch := range chunks {
		x, err := c.visitChunk(ctx, cs, ch)
		if ctx.Err() != nil || errors.Is(err, blockstore.ErrRemoved) || errors.Is(err, errNotExchanged) {
			return err
		}
		if err != nil && first == nil {
			first = fmt.Errorf("chunk %v: %w", ch, err)
		}
		found.Blocks += int64(x.Blocks)
		found.Pieces += int64(x.Pieces)
		if x.Pieces-x.Least >= max(scatteredMin, x.Blocks/scatteredBlocks) {
			found.Scattered++
		}
	}
	return first
}

// visitChunk defragments a chunk step by step, and returns how fragmented it was. It only measures that if nothing may
// be moved.
func (c *Defragmenter) visitChunk(ctx context.Context, cs *blockstore.Copyset, ch layout.ChunkID) (x blockstore.Scatter, err error) {
	for first := uint32(0); ; {
		began := time.Now()
		if c.cfg.RateMax == 0 || !c.disk.HasFreeSpace() {
			x, err = cs.Scatter(ch)
			return x, cmp.Or(c.pause(ctx, began, 0), err)
		}

		step, err := cs.Defragment(ch, first)
		x.Blocks += step.Found.Blocks
		x.Pieces += step.Found.Pieces
		x.Least += step.Found.Least
		var copied int64
		if g := step.Copies; g != nil {
			copied = g.Bytes()
			err = c.exchange(ctx, cs.ID(), g)
		}
		if err := cmp.Or(c.pause(ctx, began, copied), err); err != nil || step.Next == 0 {
			return x, err
		}
		first = step.Next
	}
}

func (c *Defragmenter) exchange(ctx context.Context, id layout.CopysetID, g *blockstore.Gathered) error {
	defer g.Drop() // if it was not exchanged
	n, err := c.disk.Exchange(ctx, id, g)
	c.moved.Add(int64(n) * layout.BlockSize)
	if err != nil {
		return fmt.Errorf("%w: %w", errNotExchanged, err)
	}
	return nil
}

// pause waits after a step that has copied so many bytes, as long as the requests of hosts and the rate limit demand.
func (c *Defragmenter) pause(ctx context.Context, began time.Time, copied int64) error {
	took := time.Since(began)
	rest := c.yield.Pause(time.Now(), took, yieldMax, c.disk.Requests())
	if copied > 0 {
		rest = max(rest, throttle.TransferTime(2*copied, c.cfg.RateMax)-took)
	}
	return wait.Sleep(ctx, rest)
}

package defrag

import (
	"cmp"
	"context"
	"errors"
	"slices"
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
	// candidatesMax bounds the chunks that a survey chooses.
	candidatesMax = 256
	// scatteredMin is the number of excess fragments that makes a chunk a candidate.
	scatteredMin = 64
	// The next survey starts after surveyEvery, or after surveyShare times the duration of the last one if that is
	// longer, so that a large disk is not surveyed constantly.
	surveyEvery = 10 * time.Minute
	surveyShare = 20
	// A chunk none of whose blocks could be moved is skipped for up to stuckSurveys surveys. stuckMax limits the number
	// of such chunks.
	stuckSurveys = 6
	stuckMax     = 4 * candidatesMax
	// settle is how long a chunk must stay unchanged before it is defragmented.
	settle = time.Minute
	// blocksPerMiB is the number of blocks in 1 MiB.
	blocksPerMiB = 1 << 20 / layout.BlockSize
)

// Disk is the disk to defragment.
type Disk interface {
	// Copysets returns the copyset ids in ascending order.
	Copysets() []layout.CopysetID
	// Copyset returns a copyset's content, or an error if it no longer exists.
	Copyset(id layout.CopysetID) (Content, error)
	// Exchange makes the owner of a copyset's content switch to the relocated blocks, and returns their number.
	Exchange(ctx context.Context, id layout.CopysetID, g *blockstore.Gathered) (int, error)
	// HasFreeSpace reports whether the disk is healthy and has space beyond what writes need.
	HasFreeSpace() bool
	// Requests returns a running count of the requests served.
	Requests() uint64
}

// Content is the content of a copyset, implemented by *blockstore.Copyset.
type Content interface {
	Chunks() []layout.ChunkID
	Scatter(ch layout.ChunkID) (blockstore.Scatter, error)
	Gather(ch layout.ChunkID, first uint32) (*blockstore.Gathered, uint32, error)
}

// Config configures a Defragmenter.
type Config struct {
	// RateMax limits the combined read and write rate, in bytes per second. If it is 0, nothing is moved, but surveys
	// continue.
	RateMax int64
	// GiveBack releases the data file's excess space to the file system, and returns the amount in bytes.
	GiveBack func() int64
	Logger   *zap.Logger
}

// Stats are the results of a Defragmenter.
type Stats struct {
	// Moved and GivenBack are the bytes moved and released since New.
	Moved, GivenBack int64
	// Blocks and Pieces are the blocks and fragments that the last survey found. Scattered is the number of chunks
	// worth defragmenting. Surveys counts the surveys.
	Blocks, Pieces, Scattered, Surveys int64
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
	cfg  Config
	disk Disk
	pace pace
	// stuck are the candidates of which no block could be moved.
	stuck map[candidate]bool

	moved, givenBack atomic.Int64
	mu               struct {
		sync.Mutex
		last Stats
	}
}

// New returns a Defragmenter.
func New(cfg Config, disk Disk) *Defragmenter {
	return &Defragmenter{cfg: cfg, disk: disk, pace: pace{max: cfg.RateMax, yield: throttle.New(yieldFactor)}, stuck: map[candidate]bool{}}
}

// Stats returns the results so far.
func (c *Defragmenter) Stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.mu.last
	s.Moved, s.GivenBack = c.moved.Load(), c.givenBack.Load()
	return s
}

// candidate is a fragmented chunk.
type candidate struct {
	copyset layout.CopysetID
	chunk   layout.ChunkID
	// extra is the number of excess fragments.
	extra   int
	changes uint64
}

// Run defragments until ctx is done.
func (c *Defragmenter) Run(ctx context.Context) {
	c.pace.measured = c.disk.Requests()
	for rest := settle; wait.Sleep(ctx, rest) == nil; {
		began := time.Now()
		found := c.survey(ctx)
		rest = max(surveyEvery, surveyShare*time.Since(began))
		if len(found) > 0 && c.cfg.RateMax > 0 {
			if wait.Sleep(ctx, settle) != nil {
				return
			}
			if c.round(ctx, found) > 0 {
				rest = settle
			}
		}
		if n := c.cfg.GiveBack(); n > 0 {
			c.givenBack.Add(n)
			c.cfg.Logger.Info("released disk space", zap.Int64("bytes", n))
		}
	}
}

// survey measures the fragmentation of all chunks, and returns the worst, most fragmented first.
func (c *Defragmenter) survey(ctx context.Context) (worst []candidate) {
	var s Stats
	if c.Stats().Surveys%stuckSurveys == 0 || len(c.stuck) > stuckMax {
		clear(c.stuck)
	}
	for _, id := range c.disk.Copysets() {
		content, err := c.disk.Copyset(id)
		if err != nil {
			continue // it was removed
		}
		for _, ch := range content.Chunks() {
			began := time.Now()
			x, err := content.Scatter(ch)
			if err != nil {
				if !errors.Is(err, blockstore.ErrRemoved) {
					c.cfg.Logger.Warn("cannot read a chunk's extent map", zap.Uint64("copyset", uint64(id)), zap.Stringer("chunk", ch), zap.Error(err))
				}
				continue
			}
			s.Blocks += int64(x.Blocks)
			s.Pieces += int64(x.Pieces)
			if n := x.Pieces - x.Least; n >= scatteredMin {
				s.Scattered++
				if x := (candidate{id, ch, n, x.Changes}); !c.stuck[x] {
					worst = keep(worst, x)
				}
			}
			if wait.Sleep(ctx, c.pace.pause(time.Now(), 0, time.Since(began), c.disk.Requests())) != nil {
				return nil
			}
		}
	}
	c.mu.Lock()
	s.Surveys = c.mu.last.Surveys + 1
	c.mu.last = s
	c.mu.Unlock()
	return keep(worst, candidate{})
}

// keep adds x if it has excess fragments, and retains the worst candidatesMax. With a zero x, it sorts and trims the
// list.
func keep(worst []candidate, x candidate) []candidate {
	if x.extra > 0 {
		worst = append(worst, x)
	}
	if len(worst) < 2*candidatesMax && x.extra > 0 {
		return worst
	}
	slices.SortStableFunc(worst, func(a, b candidate) int { return cmp.Compare(b.extra, a.extra) })
	return worst[:min(len(worst), candidatesMax)]
}

// round defragments the chunks that are unchanged since the survey, and returns the number of blocks moved.
func (c *Defragmenter) round(ctx context.Context, found []candidate) (blocks int) {
	chunks := 0
	for _, x := range found {
		content, err := c.disk.Copyset(x.copyset)
		if err != nil {
			continue
		}
		if now, err := content.Scatter(x.chunk); err != nil || now.Changes != x.changes {
			continue // it is being written
		}
		n, err := c.defragment(ctx, content, x)
		if ctx.Err() != nil {
			return blocks
		}
		if err != nil {
			c.cfg.Logger.Warn("cannot defragment chunk", zap.Uint64("copyset", uint64(x.copyset)), zap.Stringer("chunk", x.chunk), zap.Error(err))
		}
		if n == 0 {
			c.stuck[x] = true
			continue
		}
		chunks++
		blocks += n
	}
	if blocks > 0 {
		c.cfg.Logger.Info("defragmented", zap.Int("chunks", chunks), zap.Int("blocks", blocks))
	}
	return blocks
}

// defragment rewrites a chunk one range at a time, and returns the number of blocks moved.
func (c *Defragmenter) defragment(ctx context.Context, content Content, x candidate) (blocks int, err error) {
	for first := uint32(0); ; {
		if !c.yield(ctx) {
			return blocks, ctx.Err()
		}
		began := time.Now()
		g, next, err := content.Gather(x.chunk, first)
		var bytes int64
		if err == nil && g != nil {
			bytes = 2 * g.Bytes()
			var n int
			n, err = c.disk.Exchange(ctx, x.copyset, g)
			g.Drop() // if it was not exchanged
			blocks += n
			c.moved.Add(int64(n) * layout.BlockSize)
		}
		if err != nil && !errors.As(err, new(*blockstore.ChecksumError)) { // only the stretch with the damage stays
			if errors.Is(err, blockstore.ErrRemoved) {
				err = nil
			}
			return blocks, err
		}
		if wait.Sleep(ctx, c.pace.pause(time.Now(), bytes, time.Since(began), c.disk.Requests())) != nil {
			return blocks, ctx.Err()
		}
		first = next
		if next == 0 {
			return blocks, nil
		}
	}
}

// yield waits until the disk is not busy and has free space. It returns false if ctx is done.
func (c *Defragmenter) yield(ctx context.Context) bool {
	for c.pace.busy(time.Now(), c.disk.Requests()) || !c.disk.HasFreeSpace() {
		if wait.Sleep(ctx, busyPause) != nil {
			return false
		}
	}
	return ctx.Err() == nil
}

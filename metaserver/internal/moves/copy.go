package moves

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/direct"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// pieceMax is the most that one read and write copies, in bytes.
	pieceMax = 1 << 20
	// inFlightMax bounds the bytes in flight of one move. A piece counts for at least pieceMin.
	inFlightMax = 24 << 20
	pieceMin    = 192 << 10
	// progressEvery is the interval at which progress is stored.
	progressEvery = time.Second
)

// buffers holds buffers of pieceMax bytes.
var buffers = sync.Pool{New: func() any { return new([pieceMax]byte) }}

// writer writes the new copy.
type writer struct {
	*direct.Destination
	grant snapshots.Grant
	size  int64
}

// wholeTarget returns the placement of the new copy, with a size that covers all its chunks.
func wholeTarget(m *catalog.Moving) *layout.Map {
	target := m.Target()
	target.Size = int64(target.Ranges[0].Chunks) * int64(target.ChunkSize)
	return target
}

// serves reports whether w has the volume's access generation and size. w may be nil.
func (w *writer) serves(m *catalog.Moving) bool {
	return w != nil && w.grant.Access == m.Access && w.size == wholeTarget(m).Size
}

// openWriter gives the job a writer. All copysets of the new copy confirm its epoch and access generation.
func (j *job) openWriter(ctx context.Context, m *catalog.Moving) error {
	if j.writer.serves(m) {
		return nil
	}
	grant := j.o.Moves.Grant(m.VolumeRecord)
	err := j.each(ctx, m.Move.Copysets, requestMax, func(ctx context.Context, c layout.CopysetID) error {
		epoch, err := j.o.Copysets.RaiseEpoch(ctx, c, j.id, grant)
		if err == nil && epoch != grant.Epoch {
			return volumeio.ErrFenced
		}
		return err
	})
	if err != nil {
		return err
	}
	target := wholeTarget(m)
	to, err := j.o.Data.Destination(direct.VersionMessage(target, 0), grant.Message())
	if err != nil {
		return err
	}
	j.writer = &writer{to, grant, target.Size}
	return nil
}

// copied counts the bytes of a step: all that this attempt has copied, and those that Move.Done lacks.
type copied struct{ all, unstored uint64 }

// copyWithProgress copies the rest of the step in progress. For a snapshot it also stores that it has finished.
func (j *job) copyWithProgress(ctx context.Context, m *catalog.Moving) (copied, error) {
	var copying sync.WaitGroup
	defer copying.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c := j.newCopier(m)
	result := make(chan error, 1)
	copying.Go(func() { result <- c.run(ctx) })
	var stored uint64
	offset := m.Move.Offset
	store := func() error {
		at, bytes := c.progress()
		if at == offset {
			return nil
		}
		var now catalog.Move
		err := j.o.Moves.Advance(ctx, j.id, func(next *catalog.Move) {
			next.Offset = at
			next.Done += bytes - stored
			now = *next
		})
		if err != nil {
			return err
		}
		offset, stored = at, bytes
		j.progressed()
		return j.o.Moves.CheckSpace(&now)
	}
	tick := time.NewTicker(progressEvery)
	defer tick.Stop()
	for {
		select {
		case err := <-result:
			if err == nil && m.To.State == snapshots.Ready {
				err = store()
			}
			_, bytes := c.progress()
			return copied{bytes, bytes - stored}, err
		case <-tick.C:
			if err := store(); err != nil {
				return copied{}, err
			}
		}
	}
}

// copier copies the difference between Move.From and Move.To, starting at Move.Offset.
type copier struct {
	data *direct.Cluster
	to   *writer
	m    *catalog.Moving

	mu struct {
		sync.Mutex
		// open are the pieces that have been started, in order, from the first unfinished one on.
		open []*piece
		// offset is the end of the pieces before those, and bytes is their data.
		offset int64
		bytes  uint64
	}
}

// piece is a range that is copied, or zeroed if it has no data.
type piece struct {
	volumeio.Range
	done bool
}

func (j *job) newCopier(m *catalog.Moving) *copier {
	c := &copier{data: j.o.Data, to: j.writer, m: m}
	c.mu.offset = m.Move.Offset
	return c
}

// progress returns the offset below which everything has been copied, and the bytes that this has taken.
func (c *copier) progress() (offset int64, bytes uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.offset, c.mu.bytes
}

// run returns when no write is in progress any more.
func (c *copier) run(ctx context.Context) error {
	source, err := c.open(c.m.To)
	if err != nil {
		return err
	}
	var from volumeio.Snapshot
	end := replicas.WholeBlocks(source.Size())
	oldEnd := int64(0)
	if c.m.From != nil {
		if from, err = c.open(c.m.From); err != nil {
			return err
		}
		oldEnd = replicas.WholeBlocks(from.Size())
	}
	g, ctx := errgroup.WithContext(ctx)
	room := semaphore.NewWeighted(inFlightMax)
	start := func(r volumeio.Range) error {
		weight := int64(pieceMin)
		if r.Data {
			weight = max(weight, r.Length)
		}
		if err := room.Acquire(ctx, weight); err != nil {
			return err
		}
		p := c.begin(r)
		g.Go(func() error {
			defer room.Release(weight)
			return c.copy(ctx, source, p)
		})
		return nil
	}
	g.Go(func() error {
		first := c.m.Move.Offset
		err := source.Changes(ctx, from, first, max(end-first, 0), func(r volumeio.Range) error { return split(r, start) })
		if beyond := max(end, first); err == nil && beyond < oldEnd { // a rollback has made the volume smaller
			return start(volumeio.Range{Offset: beyond, Length: oldEnd - beyond})
		}
		return err
	})
	if err := g.Wait(); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.offset = max(end, oldEnd)
	return nil
}

// open returns a version of the old copy.
func (c *copier) open(r *snapshots.Record) (*direct.Snapshot, error) {
	v := c.m.Version(r)
	return c.data.Snapshot(direct.VersionMessage(v.Map, v.Cut))
}

// split calls f for the pieces of a range.
func split(r volumeio.Range, f func(volumeio.Range) error) error {
	if r.Lost {
		return fmt.Errorf("cannot copy offset %d: %w", r.Offset, volumeio.ErrLost)
	}
	if !r.Data {
		return f(r)
	}
	for at, end := r.Offset, r.Offset+r.Length; at < end; {
		n := min(end-at, pieceMax-at%pieceMax)
		if err := f(volumeio.Range{Offset: at, Length: n, Data: true}); err != nil {
			return err
		}
		at += n
	}
	return nil
}

func (c *copier) begin(r volumeio.Range) *piece {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := &piece{Range: r}
	c.mu.open = append(c.mu.open, p)
	return p
}

// copy copies a piece, and adds it to the progress.
func (c *copier) copy(ctx context.Context, source *direct.Snapshot, p *piece) error {
	if err := c.transfer(ctx, source, p.Range); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	p.done = true
	n := 0
	for ; n < len(c.mu.open) && c.mu.open[n].done; n++ {
		r := c.mu.open[n].Range
		c.mu.offset = r.Offset + r.Length
		if r.Data {
			c.mu.bytes += uint64(r.Length)
		}
	}
	c.mu.open = slices.Delete(c.mu.open, 0, n)
	return nil
}

func (c *copier) transfer(ctx context.Context, source *direct.Snapshot, r volumeio.Range) error {
	if !r.Data {
		return c.to.Zero(ctx, r.Offset, r.Length)
	}
	var data []byte
	if r.Length > pieceMin {
		buffer := buffers.Get().(*[pieceMax]byte)
		defer buffers.Put(buffer)
		data = buffer[:r.Length]
	} else {
		data = make([]byte, r.Length)
	}
	crcs := make([]uint32, r.Length/layout.BlockSize)
	if err := source.Read(ctx, r.Offset, data, crcs); err != nil {
		return err
	}
	return c.to.Write(ctx, r.Offset, data, crcs)
}

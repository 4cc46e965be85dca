package repository

import (
	"context"
	"slices"

	"golang.org/x/sync/errgroup"
)

const (
	// windowExtents is the number of extents that Read downloads together, and windowsMax the number of such windows.
	windowExtents = 128
	windowsMax    = 3
)

// ReadSpec is the input of Read.
type ReadSpec struct {
	Backup Ref
	// Deleted allows a backup that has a tombstone.
	Deleted bool
	// From is the offset at which to start, a multiple of 4096 or the size of the volume.
	From int64
}

// window holds some extents of a slice, one after the other.
type window struct {
	slice   uint32
	extents []*extent
	buffer  []byte
}

func (w *window) at(offset int64) []byte {
	offset -= extentOffset(w.slice, 0)
	i, _ := slices.BinarySearchFunc(w.extents, int(offset/extentSize), func(e *extent, n int) int { return e.number - n })
	return w.buffer[i*extentSize+int(offset%extentSize):]
}

func (w *window) write(_ context.Context, offset int64, data []byte, _ []uint32) error {
	copy(w.at(offset), data)
	return nil
}

// Read calls f, in order, for the data of a backup. All other bytes are zeroes. f borrows data. Read uses up to 96 MiB
// more than its share of the pool.
func (r *Repository) Read(ctx context.Context, s ReadSpec, p *Progress, f func(offset int64, data []byte) error) error {
	if !s.Deleted {
		if err := r.checkNotDeleted(ctx, s.Backup); err != nil {
			return err
		}
	}
	m, err := r.readManifest(ctx, s.Backup, stamp{})
	if err != nil {
		return err
	}
	free, full := make(chan *window, windowsMax), make(chan *window, windowsMax)
	for range windowsMax {
		free <- &window{}
	}
	group, inner := errgroup.WithContext(ctx)
	group.Go(func() error {
		defer close(full)
		return r.fillWindows(inner, m, s.From, p, free, full)
	})
	group.Go(func() error {
		for w := range full {
			for _, run := range runsOf(w.slice, w.extents) {
				from := max(run.offset, s.From)
				to := min(run.offset+int64(run.count)*blockSize, m.Size)
				if from >= to {
					continue
				}
				if err := f(from, w.at(from)[:to-from]); err != nil {
					return err
				}
			}
			free <- w
		}
		return nil
	})
	err = group.Wait()
	if s.Deleted {
		return err
	}
	return r.explain(ctx, s.Backup, err)
}

func (r *Repository) fillWindows(ctx context.Context, m *manifest, from int64, p *Progress, free <-chan *window, full chan<- *window) error {
	share, err := r.pool.reserve(ctx, false)
	if err != nil {
		return err
	}
	defer share.release()
	for _, ref := range m.Slices {
		if extentOffset(ref.Slice, sliceExtents) <= from {
			p.add(ref.DataBytes, 0)
			continue
		}
		x, err := r.readIndex(ctx, m, ref.Slice)
		if err != nil {
			return err
		}
		rest := x.extents()
		for len(rest) > 0 && extentOffset(ref.Slice, rest[0].number+1) <= from {
			p.add(int64(blockBytes(rest[0].blocks)), 0)
			rest = rest[1:]
		}
		for extents := range slices.Chunk(rest, windowExtents) {
			var w *window
			select {
			case w = <-free:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
			*w = window{ref.Slice, extents, slices.Grow(w.buffer[:0], len(extents)*extentSize)[:len(extents)*extentSize]}
			if err := r.copyExtents(ctx, share, ref.Slice, extents, w.write, p); err != nil {
				return err
			}
			full <- w
		}
	}
	return nil
}

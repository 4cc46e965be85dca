package repository

import (
	"context"
	"errors"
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
	// Lost is called for data that cannot be read, in order, and before any data after it is passed on. Read continues
	// unless it returns an error. If it is nil, Read returns the damage.
	Lost func(Loss) error
}

// report passes a loss on, unless its cause is the deletion of the backup.
func (s *ReadSpec) report(ctx context.Context, r *Repository, lost Loss) error {
	if lost.Cause == nil || s.Lost == nil {
		return lost.Cause
	}
	if !s.Deleted {
		if err := r.explain(ctx, s.Backup, lost.Cause); !errors.Is(err, ErrDamaged) {
			return err
		}
	}
	return s.Lost(lost)
}

// window holds some extents of a slice, one after the other.
type window struct {
	slice   uint32
	extents []*extent
	buffer  []byte
	// bad has the records that cannot be read, and lost their ranges.
	bad  badRecords
	lost Loss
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
			if err := s.report(inner, r, w.lost); err != nil {
				return err
			}
			for _, run := range runsOf(w.slice, w.bad.intact(w.extents)) {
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
		x, err := r.readIndex(withFreshVerdicts(ctx), m, ref.Slice)
		if errors.Is(err, ErrDamaged) {
			select {
			case w := <-free:
				*w = window{buffer: w.buffer, lost: lostSlice(m, ref.Slice, err)}
				full <- w
			case <-ctx.Done():
				return context.Cause(ctx)
			}
			continue
		} else if err != nil {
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
			*w = window{slice: ref.Slice, extents: extents, buffer: slices.Grow(w.buffer[:0], len(extents)*extentSize)[:len(extents)*extentSize]}
			w.bad, err = r.copyIntact(ctx, share, ref.Slice, extents, w.write, p)
			if err != nil {
				return err
			}
			w.lost = w.bad.loss(m, ref.Slice)
			full <- w
		}
	}
	return nil
}

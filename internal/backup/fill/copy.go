package fill

import (
	"bytes"
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	blockSize = layout.BlockSize
	// suppliesMax is the number of runs of blocks that one copy supplies at a time.
	suppliesMax = 16
)

// sourceError marks an error as one of the source.
type sourceError struct{ error }

func (e sourceError) Unwrap() error { return e.error }

func ofSource(err error) error {
	if err == nil {
		return nil
	}
	return sourceError{err}
}

// copy reads some ranges, which are in order and span at most ReadMax, and supplies all their blocks except those that it returns
// as unreadable. Blocks of zeroes are supplied only for hosts: they would take space in the maps of the copysets.
func (f *fill) copy(ctx context.Context, ranges []Range, p Priority) (unreadable []Range, err error) {
	if p == Urgent {
		ctx = replicas.Urgent(ctx)
	}
	span := between(ranges[0].Offset, ranges[len(ranges)-1].End())
	buffer := f.set.buffers.Get(int(span.Length))
	defer f.set.buffers.Put(buffer)
	bad, err := f.read(ctx, span, *buffer, p)
	if err != nil {
		if pass := f.pass.Load(); pass != nil && ctx.Err() == nil {
			wait.Signal(pass.failed)
		}
		return nil, ofSource(err)
	}
	ranges, unreadable = divide(ranges, bad)

	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(suppliesMax)
	for _, r := range ranges {
		for r.Length > 0 {
			run, zeroes := firstRun(r.in(*buffer, span))
			offset := r.Offset
			r = between(offset+int64(len(run)), r.End())
			switch {
			case !zeroes:
				group.Go(func() error { return f.target.Write(ctx, offset, run, layout.AppendCRCs(nil, run, 0)) })
			case p == Urgent:
				group.Go(func() error { return f.target.Zero(ctx, offset, int64(len(run))) })
			}
		}
	}
	return unreadable, group.Wait()
}

// read fills data with the bytes of r, except for the unreadable blocks that it returns.
func (f *fill) read(ctx context.Context, r Range, data []byte, p Priority) ([]Range, error) {
	err := f.readOnce(ctx, r.Offset, data, p)
	if known, ok := errors.AsType[*UnreadableError](err); ok && len(known.Ranges) > 0 {
		return known.Ranges, nil
	}
	switch {
	case !errors.Is(err, ErrUnreadable):
		return nil, err
	case r.Length == blockSize:
		return []Range{r}, nil
	}
	var bad []Range
	middle := r.Offset + r.Length/blockSize/2*blockSize
	for _, half := range []Range{between(r.Offset, middle), between(middle, r.End())} {
		more, err := f.read(ctx, half, half.in(data, r), p)
		if err != nil {
			return nil, err
		}
		for _, b := range more {
			bad = AppendRange(bad, b)
		}
	}
	return bad, nil
}

func (f *fill) readOnce(ctx context.Context, offset int64, data []byte, p Priority) (err error) {
	if p == Urgent {
		return f.source.Read(ctx, offset, data, p)
	}
	if f.spec.Load().GetLun() != nil {
		if err := f.admit(ctx, len(data)); err != nil {
			return err
		}
	}
	f.silence.call(ctx, func() { err = f.source.Read(ctx, offset, data, p) })
	return err
}

var zeroBlock [blockSize]byte

// firstRun returns the first blocks of data that all are zeroes, or all are not.
func firstRun(data []byte) (run []byte, zeroes bool) {
	zeroes = bytes.Equal(data[:blockSize], zeroBlock[:])
	n := blockSize
	for n < len(data) && bytes.Equal(data[n:n+blockSize], zeroBlock[:]) == zeroes {
		n += blockSize
	}
	return data[:n], zeroes
}

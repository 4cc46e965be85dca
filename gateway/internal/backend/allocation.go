package backend

import (
	"context"
	"errors"
)

const (
	// allocationStep is the length of a Walk's first request, in bytes: one chunk of the default size. The length doubles up
	// to allocationStepMax while the responses have at most fewRuns runs. That keeps the requests few for long runs, and
	// the responses small for short ones.
	allocationStep    = 16 << 20
	allocationStepMax = 64 * allocationStep
	fewRuns           = 256
)

// Run is a number of bytes that are all allocated, or all unallocated.
type Run struct {
	Length    int64
	Allocated bool
}

// Allocations is the part of a Backend that a Walk needs.
type Allocations interface {
	// Allocation returns the runs from off, in order: at least one, and no more than length bytes. Unallocated bytes read
	// as zeroes.
	Allocation(ctx context.Context, off, length int64) ([]Run, error)
}

// Walk goes through a range of a volume, from hole to hole. It asks for the allocation of each byte once.
//
// A hole begins and ends at a multiple of the grain, or at an end of the range. All other bytes count as allocated.
type Walk struct {
	volume            Allocations
	start, end, grain int64
	// at is where the result of Next begins. All bytes from unallocated to seen are unallocated, and runs begin at seen.
	at, unallocated, seen int64
	runs                  []Run
	step                  int64
}

// NewWalk returns a Walk through length bytes at off. grain is in bytes too.
func NewWalk(volume Allocations, off, length, grain int64) *Walk {
	return &Walk{volume: volume, start: off, end: off + length, grain: grain, at: off, unallocated: off, seen: off, step: allocationStep}
}

// Next returns the next hole, or all bytes up to it. It must not be called at the end of the range.
func (w *Walk) Next(ctx context.Context) (Run, error) {
	for {
		from, to := w.hole()
		switch {
		case from < to && w.at < from:
			return w.advance(from, true), nil
		case w.seen == w.end:
			return w.advance(w.end, from >= to), nil
		}
		if err := w.fetch(ctx); err != nil {
			return Run{}, err
		}
		next := w.runs[0]
		w.runs = w.runs[1:]
		w.seen += next.Length
		if next.Allocated {
			w.unallocated = w.seen
			if from < to {
				return w.advance(to, false), nil
			}
		}
	}
}

// hole returns the hole within the unallocated bytes that were seen last. There is none unless from is below to.
func (w *Walk) hole() (from, to int64) {
	from, to = w.unallocated, w.seen
	if from != w.start {
		from += (w.grain - from%w.grain) % w.grain
	}
	if to != w.end {
		to -= to % w.grain
	}
	return from, to
}

// advance returns the run that ends at an offset.
func (w *Walk) advance(to int64, allocated bool) Run {
	r := Run{Length: to - w.at, Allocated: allocated}
	w.at = to
	return r
}

// fetch asks for more runs, if none is left.
func (w *Walk) fetch(ctx context.Context) (err error) {
	if len(w.runs) > 0 {
		return nil
	}
	w.runs, err = w.volume.Allocation(ctx, w.seen, min(w.step-w.seen%allocationStep, w.end-w.seen))
	switch {
	case err != nil:
		return err
	case len(w.runs) == 0:
		return errors.New("backend: no allocation status")
	case len(w.runs) > fewRuns:
		w.step = allocationStep
	default:
		w.step = min(2*w.step, allocationStepMax)
	}
	return nil
}

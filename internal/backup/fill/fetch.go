package fill

import (
	"context"
	"errors"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
)

const (
	// fetchMax is the most that one call fetches, and flightMax the most that one flight does, in bytes.
	fetchMax, flightMax = 32 << 20, 1 << 20
	// leafSize is the size of a leaf of a copyset's map, and of an extent of a backup. The read-ahead covers whole leaves.
	leafSize = 256 << 10
	// aheadMax is the longest read-ahead, in bytes. streamsMax is the number of sequential readers that a fill follows.
	aheadMax, streamsMax = 8 << 20, 8
	// The memory of all flights that hosts wait for, of those from sources that have just failed, and of all read-ahead. The fills
	// from one origin get originMemory of the first. A flight counts as flightMin at least, which limits their number.
	fetchMemory, slowFetchMemory, aheadMemory = 24 << 20, 4 << 20, 16 << 20
	originMemory                              = 8 << 20
	flightMin                                 = 64 << 10
	// flightTimeout ends a flight for which no host is waiting any more.
	flightTimeout = 2 * time.Minute
)

var errEnded = errors.New("the fill has ended or changed")

// fetcher is the state of a fill's fetches.
type fetcher struct {
	memory *semaphore.Weighted
	// failing is set while the last flight has failed.
	failing atomic.Bool
	mu      struct {
		sync.Mutex
		// flights do not overlap.
		flights []*flight
		// streams has the most recent one last.
		streams []stream
	}
}

// flight is a range that is being copied for hosts. It continues if they give up, because they will retry.
type flight struct {
	Range
	// done is closed when the results are set.
	done       chan struct{}
	unreadable []Range
	err        error
}

// stream is a series of fetches, each of which continues the one before it.
type stream struct {
	// last has the leaves of the last fetch. The read-ahead is window bytes long, and has been started up to end.
	last        Range
	window, end int64
}

// Fetch implements workerv1.FillServer.
func (s *Set) Fetch(ctx context.Context, q *workerv1.FetchRequest) (*workerv1.FetchReply, error) {
	if (q.GetOffset()|q.GetLength())%blockSize != 0 || q.GetLength() > fetchMax {
		return nil, status.Errorf(codes.InvalidArgument, "cannot fetch %d bytes at offset %d: specify whole blocks, and at most %d bytes",
			q.GetLength(), q.GetOffset(), fetchMax)
	}
	s.mu.Lock()
	f := s.mu.fills[id{q.GetVolume(), q.GetNumber()}]
	s.mu.Unlock()
	if f == nil {
		return nil, status.Errorf(codes.NotFound, "this worker does not know the fill %d of volume %d", q.GetNumber(), q.GetVolume())
	}
	r := Range{int64(min(q.GetOffset(), uint64(f.size))), int64(q.GetLength())}.within(Range{0, f.size})
	unreadable, err := f.serve(ctx, r)
	switch {
	case ctx.Err() != nil:
		return nil, status.FromContextError(ctx.Err()).Err()
	case err != nil:
		return nil, status.Error(codes.Unavailable, f.text(err))
	}
	return &workerv1.FetchReply{Unreadable: unreadable}, nil
}

// serve returns when each block of r is filled or unreadable.
func (f *fill) serve(ctx context.Context, r Range) (unreadable bool, err error) {
	if f.err != nil || r.Length == 0 {
		return false, f.err
	}
	if p := f.pass.Load(); p != nil && p.changed() != nil {
		return false, p.changed()
	}
	leaves := between(r.Offset/leafSize*leafSize, min(f.size, (r.End()+leafSize-1)/leafSize*leafSize))
	needed := r
	if f.spec.Load().GetBackup() != nil { // a part of an extent costs the same request as all of it
		needed = leaves
	}
	flights, err := f.cover(ctx, needed)
	if err != nil {
		return false, err
	}
	for _, flight := range flights {
		if flight.within(r).Length == 0 {
			continue
		}
		select {
		case <-flight.done:
		case <-ctx.Done():
			return false, ctx.Err()
		}
		if flight.err != nil {
			return false, flight.err
		}
		unreadable = unreadable || slices.ContainsFunc(flight.unreadable, func(bad Range) bool { return bad.within(r).Length > 0 })
	}
	if !unreadable {
		f.readAhead(needed, leaves)
	}
	return unreadable, nil
}

// cover returns flights that cover r, and starts those that are missing.
func (f *fill) cover(ctx context.Context, r Range) (flights []*flight, err error) {
	for r.Length > 0 {
		next, gap := f.join(r, nil)
		if next == nil {
			release, err := f.reserve(ctx, memoryFor(gap))
			if err != nil {
				return nil, err
			}
			next, _ = f.join(gap, release)
		}
		if next == nil {
			return nil, errEnded
		}
		flights = append(flights, next)
		r = between(next.End(), r.End())
	}
	return flights, nil
}

// memoryFor returns the size of the buffer for a range.
func memoryFor(r Range) int64 { return max(flightMin, int64(1)<<bits.Len64(uint64(r.Length-1))) }

// reserve waits for the memory of a flight that a host needs.
func (f *fill) reserve(ctx context.Context, size int64) (release func(), err error) {
	if err := f.fetch.memory.Acquire(ctx, size); err != nil {
		return nil, err
	}
	shared := f.set.fetches
	if f.fetch.failing.Load() {
		shared = f.set.slowFetches
	}
	if err := shared.Acquire(ctx, size); err != nil {
		f.fetch.memory.Release(size)
		return nil, err
	}
	return func() {
		shared.Release(size)
		f.fetch.memory.Release(size)
	}, nil
}

// join returns the flight that has the first block of r. If there is none, it returns the range that such a flight would have.
// With release, which frees the memory for that range, it starts the flight instead, unless the fill has ended.
func (f *fill) join(r Range, release func()) (*flight, Range) {
	defer func() {
		if release != nil {
			release()
		}
	}()
	mu := &f.fetch.mu
	mu.Lock()
	defer mu.Unlock()
	end := min(r.End(), r.Offset/flightMax*flightMax+flightMax)
	for _, other := range mu.flights {
		if other.Offset > r.Offset {
			end = min(end, other.Offset)
		} else if other.End() > r.Offset {
			return other, Range{}
		}
	}
	r = between(r.Offset, end)
	if release == nil || f.ctx.Err() != nil {
		return nil, r
	}
	next := &flight{Range: r, done: make(chan struct{})}
	mu.flights = append(mu.flights, next)
	free := release
	release = nil
	f.tasks.Go(func() {
		defer free()
		f.fly(next)
	})
	return next, r
}

func (f *fill) fly(this *flight) {
	ctx, cancel := context.WithTimeout(f.ctx, flightTimeout)
	defer cancel()
	this.unreadable, this.err = f.copy(ctx, []Range{this.Range}, Urgent)
	f.fetch.failing.Store(this.err != nil)
	if p := f.pass.Load(); p != nil {
		p.stopIfChanged(this.err)
	}
	mu := &f.fetch.mu
	mu.Lock()
	defer mu.Unlock()
	mu.flights = slices.DeleteFunc(mu.flights, func(other *flight) bool { return other == this })
	close(this.done)
}

// readAhead starts flights for what is likely to be read after a fetch, as far as there is memory for them.
func (f *fill) readAhead(fetched, leaves Range) {
	likely := f.fetch.follow(leaves).within(Range{0, f.size})
	if likely.Length == 0 {
		return
	}
	for _, r := range []Range{between(max(fetched.End(), likely.Offset), likely.End()), between(likely.Offset, fetched.Offset)} {
		for r.Length > 0 {
			next, gap := f.join(r, nil)
			if next == nil {
				size := memoryFor(gap)
				if !f.set.ahead.TryAcquire(size) {
					return
				}
				next, _ = f.join(gap, func() { f.set.ahead.Release(size) })
			}
			if next == nil {
				return
			}
			r = between(next.End(), r.End())
		}
	}
}

// follow notes the leaves of a fetch, and returns what is newly worth reading. That is nothing for a lone fetch, because the next one
// would wait for the disks behind it. A second one in the same leaves gets the rest of them, and one that continues a stream more.
func (f *fetcher) follow(leaves Range) Range {
	f.mu.Lock()
	defer f.mu.Unlock()
	i := slices.IndexFunc(f.mu.streams, func(s stream) bool {
		return s.last.Offset <= leaves.Offset && leaves.Offset <= max(s.end, s.last.End())
	})
	if i < 0 {
		f.mu.streams = append(f.mu.streams[max(0, len(f.mu.streams)+1-streamsMax):], stream{last: leaves, end: leaves.Offset})
		return Range{}
	}
	s := f.mu.streams[i]
	f.mu.streams = slices.Delete(f.mu.streams, i, i+1)
	if leaves.End() > s.last.End() {
		s.last = leaves
		s.window = min(max(2*s.window, leafSize), aheadMax)
	}
	fresh := between(s.end, leaves.End()+s.window)
	s.end = fresh.End()
	f.mu.streams = append(f.mu.streams, s)
	return fresh
}

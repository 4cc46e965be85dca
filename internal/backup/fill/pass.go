package fill

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v7"
	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

const (
	// turnsMax passes copy at a time, and one more whose last turn has failed. Each has piecesMax pieces in flight.
	turnsMax, piecesMax = 3, 6
	// pieceMax is the most that a piece spans, and gapMax the most that it reads in vain between two ranges, in bytes.
	pieceMax, gapMax = 2 << 20, 256 << 10
	// A turn ends after turnLength if another pass waits. Its pieces are canceled if they take turnGrace longer.
	turnLength, turnGrace = time.Second, 5 * time.Second
	// backoffMin and backoffMax bound the pause after a failure.
	backoffMin, backoffMax = 100 * time.Millisecond, 5 * time.Second
	// listWindow is the most bytes, and listMax the most ranges, of one listing.
	listWindow, listMax = 1 << 30, 4096
	// unreadableMax is the number of unreadable ranges that are reported.
	unreadableMax = 64
)

var (
	errSlow     = errors.New("the turn has taken too long")
	errListFull = errors.New("the list is full")
)

// pass walks upwards through a volume, and supplies the blocks that are unfilled and have data in the source.
type pass struct {
	*fill
	number uint64
	from   int64
	cancel context.CancelFunc
	// updated is signaled when the spec changes, and failed when a read fails. walked is closed when the cursor has reached the size.
	updated, failed, walked chan struct{}
	mu                      struct {
		sync.Mutex
		// cursor is the offset below which all pieces have succeeded. read is the size of their ranges.
		cursor, read int64
		// trusted is where the cursor was when the last successful check of the source began.
		trusted         int64
		ended           bool
		unreadable      []Range
		unreadableBytes int64
		// trouble is the error of the copy, and watchTrouble that of the checks.
		trouble, watchTrouble, changed error
		fingerprint                    []byte
	}
}

func (f *fill) startPass(spec *metav1.FillSpec) *pass {
	ctx, cancel := context.WithCancel(f.ctx)
	p := &pass{fill: f, number: spec.GetPass(), cancel: cancel, walked: make(chan struct{})}
	p.updated, p.failed = make(chan struct{}, 1), make(chan struct{}, 1)
	p.from = f.size
	if spec.GetFrom() < spec.GetTarget().GetSize() {
		p.from = int64(spec.GetFrom()) / blockSize * blockSize
	}
	p.mu.cursor, p.mu.trusted, p.mu.trouble = p.from, p.from, ofSource(f.err)
	if f.err == nil {
		f.tasks.Go(func() { p.run(ctx) })
	}
	return p
}

func (p *pass) run(ctx context.Context) {
	start := func() {
		p.tasks.Go(func() { p.weigh(ctx) })
		p.tasks.Go(func() { p.walk(ctx) })
	}
	if m, ok := p.source.(Mutable); ok {
		p.watch(ctx, m, start)
		return
	}
	start()
	select {
	case <-p.walked:
		p.trust(p.size, true)
	case <-ctx.Done():
	}
}

// walk takes turns until the cursor has reached the size.
func (p *pass) walk(ctx context.Context) {
	pauses := backoff.ExponentialBackOff{InitialInterval: backoffMin, MaxInterval: backoffMax, Multiplier: 2}
	lane := p.set.turns
	for p.cursor() < p.size {
		for p.spec.Load().GetPaused() {
			p.setTrouble(nil)
			select {
			case <-p.updated:
			case <-ctx.Done():
				return
			}
		}
		err := lane.do(ctx, func() error { return p.turn(ctx, lane) })
		if ctx.Err() != nil || p.stopIfChanged(err) {
			return
		}
		if err == nil {
			lane = p.set.turns
			pauses.Reset()
			continue
		}
		lane = p.set.slowTurns
		if !errors.Is(err, errSlow) {
			p.setTrouble(err)
			_ = wait.Sleep(ctx, pauses.NextBackOff()) // the next turn fails if ctx is done
		}
	}
	close(p.walked)
}

// piece is a step of a pass: from the end of the piece before it up to end, only its ranges need to be copied.
type piece struct {
	ranges []Range
	end    int64
	// done is closed when the results are set.
	done       chan struct{}
	unreadable []Range
	err        error
}

// turn copies from the cursor on. Pieces run concurrently, but move the cursor in order, and not after one has failed.
func (p *pass) turn(ctx context.Context, l *lane) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var over atomic.Bool
	tasks.Go(func() {
		slow := l == p.set.slowTurns
		for wait.Sleep(ctx, turnLength) == nil && !slow && l.waiting.Load() == 0 {
		}
		over.Store(true)
		if !slow && wait.Sleep(ctx, turnGrace) == nil {
			cancel(errSlow)
		}
	})

	pieces := make(chan *piece, piecesMax-1) // one more is being waited for
	tasks.Go(func() {
		defer close(pieces)
		plan := planner{at: p.cursor(), data: listing{list: p.data, end: p.size}, unfilled: listing{list: p.unfilled, end: p.size}}
		for plan.at < p.size && !over.Load() && !p.spec.Load().GetPaused() {
			next := &piece{done: make(chan struct{})}
			select {
			case pieces <- next:
			case <-ctx.Done():
				return
			}
			next.ranges, next.err = plan.next(ctx)
			next.end = plan.at
			if next.err != nil || len(next.ranges) == 0 {
				close(next.done)
				continue
			}
			tasks.Go(func() {
				next.unreadable, next.err = p.copy(ctx, next.ranges, Background)
				close(next.done)
			})
		}
	})
	for next := range pieces {
		<-next.done
		if ctx.Err() != nil && !errors.Is(next.err, ErrChanged) {
			return context.Cause(ctx)
		}
		if next.err != nil {
			return next.err
		}
		p.advance(next)
	}
	return context.Cause(ctx)
}

func (f *fill) data(ctx context.Context, offset, end int64) (data []Range, next int64, err error) {
	f.silence.call(ctx, func() { data, next, err = f.source.Data(ctx, offset, end) })
	return data, next, ofSource(err)
}

func (f *fill) unfilled(ctx context.Context, offset, end int64) ([]Range, int64, error) {
	return collect(offset, end, func(length int64, add func(volumeio.Range) error) error {
		return f.target.Unfilled(ctx, offset, length, add)
	})
}

// collect returns the first results of a function that lists the ranges from offset on, as a listFunc does.
func collect(offset, end int64, list func(length int64, add func(volumeio.Range) error) error) (ranges []Range, next int64, err error) {
	next = min(end, offset+listWindow)
	err = list(next-offset, func(r volumeio.Range) error {
		switch {
		case len(ranges) > 0 && r.Offset < ranges[len(ranges)-1].End():
			return errors.New("a list of ranges is out of order")
		case len(ranges) == listMax:
			next = r.Offset
			return errListFull
		}
		ranges = AppendRange(ranges, Range{r.Offset, r.Length})
		return nil
	})
	if errors.Is(err, errListFull) {
		err = nil
	}
	return ranges, next, err
}

// planner finds the ranges that are unfilled and have data. Each listing skips what the other has ruled out, so a pass needs
// no source where all is filled, and no copysets where the source has holes.
type planner struct {
	at             int64
	data, unfilled listing
}

// next returns the ranges of a piece, which may be none, and moves at to its end.
func (p *planner) next(ctx context.Context) (ranges []Range, err error) {
	limit := p.data.end
	for p.at < limit {
		r, err := p.unfilled.seek(ctx, p.at)
		if err == nil && r.Offset == p.at {
			var data Range
			data, err = p.data.seek(ctx, p.at)
			r = between(data.Offset, min(data.End(), r.End()))
		}
		if err != nil {
			return nil, err
		}
		if r.Offset > p.at {
			p.at = r.Offset
			if len(ranges) == 0 || p.at-ranges[len(ranges)-1].End() > gapMax {
				break
			}
			continue
		}
		if len(ranges) == 0 {
			limit = min(limit, p.at/pieceMax*pieceMax+pieceMax)
		}
		p.at = min(r.End(), limit)
		ranges = AppendRange(ranges, between(r.Offset, p.at))
	}
	return ranges, nil
}

func (p *pass) cursor() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.cursor
}

// advance moves the cursor over a piece that has succeeded.
func (p *pass) advance(done *piece) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.cursor = done.end
	p.mu.read += totalLength(done.ranges)
	p.mu.trouble = nil
	for _, r := range done.unreadable {
		p.mu.unreadableBytes += r.Length
		p.mu.unreadable = AppendRange(p.mu.unreadable, r)
		p.mu.unreadable = p.mu.unreadable[:min(len(p.mu.unreadable), unreadableMax)]
	}
}

// trust records that the source was right for all blocks below an offset.
func (p *pass) trust(offset int64, ended bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.changed != nil {
		return
	}
	p.mu.trusted = offset
	if ended && !p.mu.ended {
		p.mu.ended = true
		wait.Signal(p.set.news)
	}
}

func (p *pass) setTrouble(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.cursor == p.size { // nothing would clear it
		return
	}
	if err != nil && p.mu.trouble == nil {
		p.warn("cannot fill a volume: retrying", err)
	}
	p.mu.trouble = err
}

// stopIfChanged ends the pass and the fetches if err says that the source has changed, and reports whether it does.
func (p *pass) stopIfChanged(err error) bool {
	if !errors.Is(err, ErrChanged) {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.changed == nil {
		p.mu.changed = err
		p.warn("stopping the fill of a volume", err)
		p.cancel()
		wait.Signal(p.set.news)
	}
	return true
}

func (p *pass) changed() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.changed
}

func (p *pass) warn(message string, err error) {
	p.set.o.Log.Warn(message, zap.String("volume", p.spec.Load().GetName()), zap.String("error", p.text(err)))
}

func (p *pass) progress() *metav1.FillProgress {
	p.mu.Lock()
	defer p.mu.Unlock()
	size := int64(p.spec.Load().GetTarget().GetSize())
	out := &metav1.FillProgress{Pass: p.number, Ended: p.mu.ended, UnreadableBytes: uint64(p.mu.unreadableBytes), Fingerprint: p.mu.fingerprint}

	complete := p.mu.trusted
	if _, mutable := p.source.(Mutable); !mutable {
		complete = p.mu.cursor
	}
	if len(p.mu.unreadable) > 0 {
		complete = min(complete, p.mu.unreadable[0].Offset)
	}
	if !p.mu.ended || p.mu.changed != nil {
		complete = min(complete, p.size-blockSize)
		out.Ended = false
	}
	out.Complete = uint64(min(complete, size))
	for _, r := range p.mu.unreadable {
		out.Unreadable = append(out.Unreadable, &metav1.LostRange{Offset: uint64(r.Offset), Length: uint64(min(r.End(), size) - r.Offset)})
	}

	if w := p.weight.Load(); w != nil {
		total := min(w.below(p.size), size)
		out.Total = uint64(total)
		out.Done = uint64(min(total, max(w.below(p.from)+p.mu.read, w.below(p.mu.cursor))))
	}
	trouble := cmp.Or(p.mu.watchTrouble, p.mu.trouble)
	if trouble == nil && p.mu.cursor < p.size && !p.spec.Load().GetPaused() && p.silence.lasts() {
		trouble = errSilent
	}
	if trouble != nil {
		out.Trouble = p.text(trouble)
		_, out.SourceTrouble = errors.AsType[sourceError](trouble)
	}
	if p.mu.changed != nil {
		out.Changed = p.text(p.mu.changed)
	}
	return out
}

package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// Config describes a load.
type Config struct {
	Base, Blocks uint64 // region of the logical unit, in blocks of BlockLen
	Depth        int    // operations in flight
	MaxBlocks    int    // an operation touches 1..MaxBlocks blocks
	ReadPct      int    // share of reads in percent
	UnmapPct     int    // share of UNMAPs in percent; the rest writes
	Seed         uint64
	// ChunkBlocks is the volume's chunk size in blocks, if it is below 16 MiB. A write within a chunk must be atomic.
	ChunkBlocks uint64
	// Pause is the time that each of the Depth workers waits between two operations; zero: none.
	Pause time.Duration
	// Period is the shortest time between the starts of two operations of a worker; zero: none. Unlike Pause, it gives
	// a rate that does not depend on the latency.
	Period time.Duration
}

// findingsMax bounds the texts that a report keeps.
const findingsMax = 20

// SlowMin is the latency from which a Report lists an operation in Slow.
const SlowMin = 500 * time.Millisecond

// Span is the time from the first attempt of an operation to its completion.
type Span struct{ Begin, End time.Time }

// Report is the result of a load. Latencies are from the first attempt to the last, reconnects included.
type Report struct {
	Reads, Writes, Unmaps int64
	Busy                  int64 // responses that asked for a retry
	Unknown               int64 // operations that lost their connection, or that the target aborted
	Aborted               int64 // those of Unknown that the target aborted
	Latency               Hist
	SlowestAt             time.Time
	Slow                  []Span   // operations that took SlowMin or longer
	Errors                []string // SCSI errors: none is allowed
	Violations            []string // blocks with wrong content: none is allowed
}

func (r *Report) String() string {
	return fmt.Sprintf("%d reads, %d writes, %d unmaps, %d busy, %d unknown outcomes (%d aborted), latency p50 %v p99 %v max %v, %d errors, %d violations",
		r.Reads, r.Writes, r.Unmaps, r.Busy, r.Unknown, r.Aborted, r.Latency.Quantile(0.50), r.Latency.Quantile(0.99), r.Latency.Max(),
		len(r.Errors), len(r.Violations))
}

// op is one operation on blocks [base, base+n).
type op struct {
	kind    byte // 'r', 'w', 'u'
	base    uint64
	n       int
	version uint64
}

// Load is a verified load on one client. Run and Verify may be called one after the other, any number of times.
type Load struct {
	cfg     Config
	c       *Client
	version atomic.Uint64
	busy    atomic.Int64

	mu struct {
		sync.Mutex
		want    []uint64 // version that each block holds
		locked  []bool
		pending []op // unknown outcomes; their blocks stay locked
		report  Report
	}
}

// New prepares a load over a region that contains only zeros.
func New(c *Client, cfg Config) *Load {
	l := &Load{cfg: cfg, c: c}
	l.mu.want = make([]uint64, cfg.Blocks)
	l.mu.locked = make([]bool, cfg.Blocks)
	return l
}

// Report returns a copy of the report so far and begins a new one.
func (l *Load) Report() Report {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.mu.report
	r.Busy = l.busy.Swap(0)
	l.mu.report = Report{}
	return r
}

// Done returns the number of operations that have completed since the last report.
func (l *Load) Done() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.report.Reads + l.mu.report.Writes + l.mu.report.Unmaps
}

// Run issues operations until ctx is done, then waits up to CommandTimeout for those in flight. Operations that have
// not completed by then stay pending.
func (l *Load) Run(ctx context.Context) {
	hard, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(CommandTimeout, cancel) })
	defer stop()
	var wg sync.WaitGroup
	for i := range l.cfg.Depth {
		wg.Go(func() { l.worker(ctx, hard, uint64(i)) })
	}
	wg.Wait()
}

// RunUntilCut is Run without the grace period: when ctx is done, it abandons the operations in flight, which stay
// pending, and drops the session.
func (l *Load) RunUntilCut(ctx context.Context) {
	var wg sync.WaitGroup
	for i := range l.cfg.Depth {
		wg.Go(func() { l.worker(ctx, ctx, uint64(i)) })
	}
	wg.Wait()
	l.c.Close()
}

// worker issues operations one at a time until ctx is done. Each may continue until hard is done.
func (l *Load) worker(ctx, hard context.Context, id uint64) {
	rnd := rand.New(rand.NewPCG(l.cfg.Seed+l.version.Load(), id))
	buf := make([]byte, l.cfg.MaxBlocks*BlockLen)
	for ctx.Err() == nil {
		o, ok := l.take(rnd)
		if !ok {
			time.Sleep(time.Millisecond) // every block is locked
			continue
		}
		start := time.Now()
		if !l.complete(hard, o, buf) {
			return
		}
		l.count(o, start)
		if rest := max(l.cfg.Pause, l.cfg.Period-time.Since(start)); rest > 0 {
			select {
			case <-ctx.Done():
			case <-time.After(rest):
			}
		}
	}
}

// take chooses an operation and locks its blocks.
func (l *Load) take(rnd *rand.Rand) (op, bool) {
	o := op{n: 1 + rnd.IntN(l.cfg.MaxBlocks), kind: 'w'}
	switch p := rnd.IntN(100); {
	case p < l.cfg.ReadPct:
		o.kind = 'r'
	case p < l.cfg.ReadPct+l.cfg.UnmapPct:
		o.kind = 'u'
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for range 16 {
		o.base = rnd.Uint64N(l.cfg.Blocks - uint64(o.n) + 1)
		if !l.anyLocked(o) {
			l.lockLocked(o, true)
			return o, true
		}
	}
	return op{}, false
}

// anyLocked reports whether a block of o is in use. The caller holds mu.
func (l *Load) anyLocked(o op) bool {
	for i := range uint64(o.n) {
		if l.mu.locked[o.base+i] {
			return true
		}
	}
	return false
}

func (l *Load) lockLocked(o op, on bool) {
	for i := range uint64(o.n) {
		l.mu.locked[o.base+i] = on
	}
}

// complete executes o until it is acknowledged, and returns false if hard is done first. After an attempt with an
// unknown outcome, it reads the blocks back and retries with a new version.
func (l *Load) complete(hard context.Context, o op, buf []byte) bool {
	for {
		if o.kind == 'w' {
			o.version = l.version.Add(1)
		}
		err := l.attempt(hard, o, buf)
		if err == nil {
			l.settle(o, buf)
			return true
		}
		l.note(err)
		if o.kind != 'r' && errors.Is(err, errUnknown) {
			if !l.look(hard, o, buf) {
				l.mu.Lock()
				l.mu.pending = append(l.mu.pending, o)
				l.mu.Unlock()
				return false
			}
		}
		if !pause(hard) {
			l.mu.Lock()
			l.lockLocked(o, false)
			l.mu.Unlock()
			return false
		}
	}
}

// attempt sends o once.
func (l *Load) attempt(ctx context.Context, o op, buf []byte) error {
	data := buf[:o.n*BlockLen]
	base := l.cfg.Base + o.base
	if o.kind == 'w' {
		for i := range o.n {
			fill(data[i*BlockLen:], l.cfg.Seed, base+uint64(i), o.version)
		}
	}
	return l.c.try(ctx, &l.busy, func(ctx context.Context, s *initiator.Session, lb int) error {
		per := uint64(BlockLen / lb)
		switch o.kind {
		case 'w':
			return s.Write(ctx, base*per, lb, data)
		case 'u':
			return s.Unmap(ctx, base*per, uint32(o.n)*uint32(per))
		default:
			return s.Read(ctx, base*per, lb, data)
		}
	})
}

// settle takes the result of an acknowledged operation and unlocks its blocks.
func (l *Load) settle(o op, buf []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range uint64(o.n) {
		switch o.kind {
		case 'w', 'u':
			l.mu.want[o.base+i] = o.version
		default:
			l.checkLocked(o.base+i, buf[i*BlockLen:])
		}
	}
	l.lockLocked(o, false)
}

// checkLocked compares one block that was read with the content that it must have.
func (l *Load) checkLocked(i uint64, b []byte) {
	v, err := version(b, l.cfg.Seed, l.cfg.Base+i)
	switch want := l.mu.want[i]; {
	case err != nil:
		l.violationLocked(fmt.Sprintf("%v (want version %d)", err, want))
	case v != want:
		l.violationLocked(fmt.Sprintf("block %d: version %d, want %d", l.cfg.Base+i, v, want))
	}
}

// look reads back the blocks of an operation with an unknown outcome, and expects the versions that it finds from then
// on. It returns false if ctx is done first.
func (l *Load) look(ctx context.Context, o op, buf []byte) bool {
	r := op{kind: 'r', base: o.base, n: o.n}
	start := time.Now()
	for {
		err := l.attempt(ctx, r, buf)
		if err == nil {
			break
		}
		l.note(err)
		if !pause(ctx) {
			return false
		}
	}
	l.count(r, start)
	l.mu.Lock()
	defer l.mu.Unlock()
	made := 0
	for i := range uint64(o.n) {
		v, err := version(buf[i*BlockLen:], l.cfg.Seed, l.cfg.Base+o.base+i)
		switch {
		case err != nil:
			l.violationLocked(err.Error())
		case v == o.version:
			made++
			l.mu.want[o.base+i] = v
		case v != l.mu.want[o.base+i]:
			l.violationLocked(fmt.Sprintf("block %d: version %d after an unknown outcome, want %d or %d",
				l.cfg.Base+o.base+i, v, l.mu.want[o.base+i], o.version))
		}
	}
	chunkBlocks := cmp.Or(l.cfg.ChunkBlocks, defaultChunkBlocks)
	first := (l.cfg.Base + o.base) / chunkBlocks
	last := (l.cfg.Base + o.base + uint64(o.n) - 1) / chunkBlocks
	if o.kind == 'w' && made != 0 && made != o.n && first == last {
		l.violationLocked(fmt.Sprintf("blocks %d+%d: %d of them hold version %d: a torn write", l.cfg.Base+o.base, o.n, made, o.version))
	}
	return true
}

// pause waits a moment before the next attempt; false means that ctx ended.
func pause(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(5 * time.Millisecond):
		return ctx.Err() == nil
	}
}

// note records why an attempt failed. The tests provoke lost connections and aborted commands; any other SCSI error
// is a fault.
func (l *Load) note(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if errors.Is(err, errUnknown) {
		l.mu.report.Unknown++
	}
	if initiator.Aborted(err) {
		l.mu.report.Aborted++
		return
	}
	var st *initiator.StatusError
	if errors.As(err, &st) && len(l.mu.report.Errors) < findingsMax {
		l.mu.report.Errors = append(l.mu.report.Errors, err.Error())
	}
}

func (l *Load) violationLocked(s string) {
	if len(l.mu.report.Violations) < findingsMax {
		l.mu.report.Violations = append(l.mu.report.Violations, s)
	}
}

func (l *Load) count(o op, start time.Time) {
	d := time.Since(start)
	l.mu.Lock()
	defer l.mu.Unlock()
	r := &l.mu.report
	switch o.kind {
	case 'r':
		r.Reads++
	case 'w':
		r.Writes++
	default:
		r.Unmaps++
	}
	if d > r.Latency.Max() {
		r.SlowestAt = start
	}
	if d >= SlowMin {
		r.Slow = append(r.Slow, Span{start, start.Add(d)})
	}
	r.Latency.Add(d)
}

// passBlocks is the number of blocks that one command of Fill or Verify covers (1 MiB).
const passBlocks = 256

// Fill writes the whole region in order. It must not run beside other operations. An error means that it could not
// finish before ctx ended.
func (l *Load) Fill(ctx context.Context) error {
	const depth = 4
	var next atomic.Uint64
	var wg sync.WaitGroup
	for range depth {
		wg.Go(func() {
			buf := make([]byte, passBlocks*BlockLen)
			for {
				at := next.Add(passBlocks) - passBlocks
				if at >= l.cfg.Blocks {
					return
				}
				o := op{kind: 'w', base: at, n: int(min(passBlocks, l.cfg.Blocks-at))}
				if !l.complete(ctx, o, buf) {
					return
				}
			}
		})
	}
	wg.Wait()
	return ctx.Err()
}

// Verify resolves the operations that are still pending, then reads the whole region. Its findings are in the report;
// an error means that it could not finish before ctx ended.
func (l *Load) Verify(ctx context.Context) error {
	buf := make([]byte, max(passBlocks, l.cfg.MaxBlocks)*BlockLen)
	l.mu.Lock()
	pending := l.mu.pending
	l.mu.pending = nil
	l.mu.Unlock()
	for _, o := range pending {
		if !l.look(ctx, o, buf) {
			return fmt.Errorf("verify: %w", ctx.Err())
		}
		l.mu.Lock()
		l.lockLocked(o, false)
		l.mu.Unlock()
	}
	for at := uint64(0); at < l.cfg.Blocks; at += passBlocks {
		o := op{kind: 'r', base: at, n: int(min(passBlocks, l.cfg.Blocks-at))}
		start := time.Now()
		for {
			err := l.attempt(ctx, o, buf)
			if err == nil {
				break
			}
			l.note(err)
			if !pause(ctx) {
				return fmt.Errorf("verify: %w", err)
			}
		}
		l.settle(o, buf)
		l.count(o, start)
	}
	return nil
}

package scrub

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/smallfile"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/throttle"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// Name is the name of the file that holds the state.
	Name = "SCRUB"
	// saveEvery limits the progress that a crash loses.
	saveEvery = time.Minute
	// rateEvery is the interval at which the rate is recomputed.
	rateEvery = 10 * time.Second
	// Failed repairs are retried after retryFactor times the duration of the last retry, because a bad sector is slow to
	// read. The pause is between retrySoonest and retryEvery.
	retryFactor  = 100
	retrySoonest = time.Minute
	retryEvery   = time.Hour
	// retryMax limits how long those retries delay a pass, since unresponsive peers cost repairTimeout per block.
	retryMax = 10 * time.Minute
	// A newly found damaged block gets repairTries attempts, repairPause apart, each limited to repairTimeout.
	repairTries   = 3
	repairPause   = 2 * time.Second
	repairTimeout = 10 * time.Second
)

// ErrFailed means that the disk has failed: there is nothing to scrub.
var ErrFailed = errors.New("scrub: the disk has failed")

// Disk is the disk to scrub.
type Disk interface {
	// Err returns the reason why the disk has failed, or nil.
	Err() error
	// Copysets returns the copyset ids in ascending order.
	Copysets() []layout.CopysetID
	// Copyset returns a copyset's content, or an error if it no longer exists.
	Copyset(id layout.CopysetID) (Content, error)
	// Repair replaces a damaged block with another peer's copy.
	Repair(ctx context.Context, e *blockstore.ChecksumError) error
	// Compare starts a comparison of a copyset's replicas if it is led here.
	Compare(ctx context.Context, id layout.CopysetID) error
	// Used returns the bytes that all blocks occupy.
	Used() int64
	// Requests returns a running count of the requests served.
	Requests() uint64
}

// Content is the content of a copyset, implemented by *blockstore.Copyset.
type Content interface {
	Chunks() []layout.ChunkID
	Verify(ch layout.ChunkID, first uint32) (blockstore.Verified, error)
	VerifyVersions(from blockstore.VersionLeaf) (blockstore.Verified, blockstore.VersionLeaf, error)
}

// Config configures a Scrubber.
type Config struct {
	FS  vfs.FS
	Dir string
	// Interval is the period within which everything is read. 0 means on request only.
	Interval time.Duration
	// RateMax limits the read rate, in bytes per second.
	RateMax int64
	Logger  *zap.Logger
}

// Status is the scrub's state, speed and schedule.
type Status struct {
	State
	// Rate is the current speed in bytes per second, or 0 if no pass is running. Used is the size of all blocks, in
	// bytes.
	Rate, Used int64
	// Next is when the next pass starts. It is zero while a pass is running or if none is scheduled.
	Next time.Time
}

// Counters are cumulative since New.
type Counters struct{ Verified, Damaged, Repaired atomic.Int64 }

// Scrubber scrubs one disk. Only one goroutine may call Run; the other methods are safe for concurrent use.
type Scrubber struct {
	cfg      Config
	pace     pace
	disk     Disk
	file     smallfile.File
	log      *zap.Logger
	counters Counters
	ask      chan struct{}
	suspects chan Place

	mu struct {
		sync.Mutex
		st   State
		rate int64
		// asked is the number of a requested pass that has not started yet, or 0.
		asked uint64
	}

	// Owned by Run.
	saved, rated, retryAt, recheckAt time.Time
	unsaved                          error // of the last save
}

// New returns a Scrubber that resumes from the state in Config.Dir. If the state is unreadable, it is discarded and the
// first pass starts immediately.
func New(cfg Config, disk Disk) *Scrubber {
	s := &Scrubber{cfg: cfg, disk: disk, log: cfg.Logger, ask: make(chan struct{}, 1), suspects: make(chan Place, suspectsMax)}
	s.pace = pace{interval: cfg.Interval, max: cfg.RateMax, yield: throttle.New(yieldFactor)}
	s.file = smallfile.File{FS: cfg.FS, Dir: cfg.Dir, Name: Name, Magic: "ashlarsc", Version: 1}
	b, err := s.file.Read()
	if err == nil && b != nil {
		s.mu.st, err = parse(b)
	}
	if err != nil {
		s.log.Warn("cannot read scrub state; starting over", zap.Error(err))
	}
	return s
}

// Err returns ErrFailed with its cause if the disk has failed. No pass runs then.
func (s *Scrubber) Err() error {
	if err := s.disk.Err(); err != nil {
		return fmt.Errorf("%w: %w", ErrFailed, err)
	}
	return nil
}

// Counters returns the counters.
func (s *Scrubber) Counters() *Counters { return &s.counters }

// Start requests an immediate pass at the maximum rate, and returns its number. If a requested pass is already running,
// it returns that one. A scheduled pass is restarted.
func (s *Scrubber) Start() (pass uint64, err error) {
	if err := s.Err(); err != nil {
		return 0, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.st.Running && s.mu.st.Asked {
		return s.mu.st.Pass, nil
	}
	s.mu.asked = s.mu.st.Pass + 1
	wait.Signal(s.ask)
	return s.mu.asked, nil
}

// Status returns the status of the scrub.
func (s *Scrubber) Status() Status {
	used := s.disk.Used()
	s.mu.Lock()
	defer s.mu.Unlock()
	r := Status{State: s.mu.st.clone(), Used: used}
	switch {
	case s.mu.st.Running:
		r.Rate = s.mu.rate
	case s.cfg.Interval > 0:
		r.Next = s.mu.st.Began.Add(s.cfg.Interval)
	}
	return r
}

// change modifies the state under the lock.
func (s *Scrubber) change(f func(st *State)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(&s.mu.st)
}

// State returns a copy of the state. It does not wait for the disk.
func (s *Scrubber) State() State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.st.clone()
}

// Run scrubs until ctx is done.
func (s *Scrubber) Run(ctx context.Context) {
	s.saved = time.Now()
	s.retryAt = time.Now().Add(retrySoonest)
	s.recheckAt = s.retryAt
	defer s.save()
	for ctx.Err() == nil {
		if s.begin() {
			s.pass(ctx)
			continue
		}
		wait := retrySoonest
		if next := s.Status().Next; !next.IsZero() && s.disk.Err() == nil {
			wait = min(time.Until(next), wait)
		}
		s.wait(ctx, wait)
		s.retry(ctx)
	}
}

// wait sleeps for d, or until a pass is requested or a suspect block has been checked.
func (s *Scrubber) wait(ctx context.Context, d time.Duration) {
	if d <= 0 {
		return
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-s.ask:
	case p := <-s.suspects:
		s.check(ctx, p)
	case <-ctx.Done():
	}
}

// begin reports whether a pass should run now, and starts one if necessary.
func (s *Scrubber) begin() bool {
	if s.disk.Err() != nil {
		return false
	}
	now := time.Now()
	s.mu.Lock()
	st := &s.mu.st
	first := true
	switch {
	case s.mu.asked != 0:
		s.mu.asked = 0
		st.begin(now, true)
	case st.Running && (st.Asked || s.cfg.Interval > 0):
		first = false
	case s.cfg.Interval > 0 && (now.Before(st.Began) || !now.Before(st.Began.Add(s.cfg.Interval))): // or the clock was set back
		st.begin(now, false)
	default:
		st.Running = false // a scheduled pass, but scheduling is now disabled
		s.mu.Unlock()
		return false
	}
	pass, asked := st.Pass, st.Asked
	s.mu.Unlock()
	if first {
		s.log.Info("scrub started", zap.Uint64("pass", pass), zap.Bool("asked", asked))
		s.save()
	}
	s.rated = time.Time{}
	return true
}

// pass continues the current pass until it finishes, another is requested, or ctx is done.
func (s *Scrubber) pass(ctx context.Context) {
	for _, id := range s.disk.Copysets() {
		at := s.State().At
		if id < at.Copyset {
			continue
		}
		content, err := s.disk.Copyset(id)
		if err != nil {
			continue // it was removed
		}
		for _, ch := range content.Chunks() {
			from := Place{Copyset: id, Volume: ch.Volume, Chunk: ch.Index}
			switch c := from.compareChunk(at); {
			case c < 0:
				continue
			case c == 0:
				from.Block = at.Block
			}
			if !s.chunk(ctx, content, from) {
				return
			}
		}
		if !s.versions(ctx, content, id) || s.interrupted(ctx) {
			return
		}
		if err := s.disk.Compare(ctx, id); err != nil {
			s.log.Warn("cannot compare replicas", zap.Uint64("copyset", uint64(id)), zap.Error(err))
		}
	}
	s.change(func(st *State) { st.end(time.Now()) })
	s.save()
	st := s.State()
	s.log.Info("scrub finished", zap.Uint64("pass", st.Pass), zap.Duration("took", st.Ended.Sub(st.Began)),
		zap.Int64("blocks", st.Last.Verified), zap.Int64("damaged", st.Last.Damaged), zap.Int64("repaired", st.Last.Repaired),
		zap.Int64("unrepairable", st.Last.Unrepairable), zap.Int64("skipped_chunks", st.Last.Skipped))
}

// chunk verifies a chunk, starting at a block. It returns false if the pass is interrupted.
func (s *Scrubber) chunk(ctx context.Context, content Content, at Place) bool {
	for {
		chunk := at.chunk()
		var next uint32
		goOn := s.step(ctx, content, at, func() (v blockstore.Verified, err error) {
			v, err = content.Verify(chunk, at.Block)
			next = v.Next
			return v, err
		}, func(st *State) {
			at.Block = next
			if next == 0 {
				at.Chunk++
			}
			st.At = at
		})
		if next == 0 || !goOn {
			return goOn
		}
	}
}

// versions verifies the blocks that belong only to versions. It returns false if the pass is interrupted. They are then
// all verified again, because the state records no progress for them.
func (s *Scrubber) versions(ctx context.Context, content Content, id layout.CopysetID) bool {
	var from, next blockstore.VersionLeaf
	for {
		at := Place{Copyset: id, Volume: from.Chunk.Volume, Chunk: from.Chunk.Index}
		goOn := s.step(ctx, content, at, func() (v blockstore.Verified, err error) {
			v, next, err = content.VerifyVersions(from)
			return v, err
		}, func(*State) {})
		from = next
		if !goOn || next == (blockstore.VersionLeaf{}) {
			return goOn
		}
	}
}

// step performs one read at the given place, repairs damaged blocks, calls then to record progress, and pauses. It
// returns false if the pass is interrupted. It skips an unreadable chunk.
func (s *Scrubber) step(
	ctx context.Context, content Content, at Place, verify func() (blockstore.Verified, error), then func(st *State),
) (goOn bool) {
	if s.interrupted(ctx) {
		return false
	}
	rate := s.rate()
	began := time.Now()
	v, err := verify()
	took := time.Since(began)
	if err != nil {
		if !errors.Is(err, blockstore.ErrRemoved) {
			s.log.Error("scrub cannot read a chunk's extent map", zap.Uint64("copyset", uint64(at.Copyset)),
				zap.Stringer("chunk", at.chunk()), zap.Error(err))
			s.change(func(st *State) { st.Tally.Skipped++ })
		}
		return true
	}
	for _, e := range v.Damaged {
		s.damaged(ctx, content, e, true)
		if s.interrupted(ctx) {
			return false // the pass revisits a block that was not repaired in time
		}
	}
	s.counters.Verified.Add(int64(v.Blocks))
	s.change(func(st *State) {
		st.Tally.Verified += int64(v.Blocks)
		then(st)
	})
	s.wait(ctx, s.pace.pause(rate, int64(v.Blocks)*layout.BlockSize, took, s.late(), s.disk.Requests()))
	s.maintain(ctx)
	return true
}

// interrupted reports whether the pass must stop.
func (s *Scrubber) interrupted(ctx context.Context) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.asked != 0 || ctx.Err() != nil || s.disk.Err() != nil
}

// late reports whether the pass is overdue, in which case it does not yield to requests.
func (s *Scrubber) late() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pace.late(time.Now(), &s.mu.st)
}

// rate returns the read rate, which is recomputed every rateEvery.
func (s *Scrubber) rate() int64 {
	now := time.Now()
	if now.Sub(s.rated) >= rateEvery {
		s.rated = now
		used := s.disk.Used()
		s.mu.Lock()
		s.mu.rate = s.pace.rate(now, &s.mu.st, used-s.mu.st.Tally.Verified*layout.BlockSize)
		s.mu.Unlock()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.rate
}

// maintain checks the suspect blocks. It saves the state and retries failed repairs when they are due.
func (s *Scrubber) maintain(ctx context.Context) {
	if time.Since(s.saved) >= saveEvery {
		s.save()
	}
	s.checkSuspects(ctx)
	s.retry(ctx)
}

// save writes the state. A failure does not stop the scrub, and only the first of consecutive failures is logged.
func (s *Scrubber) save() {
	s.saved = time.Now()
	st := s.State()
	err := s.file.Replace(st.encode())
	if err != nil && s.unsaved == nil {
		s.log.Warn("cannot save scrub state", zap.Error(err))
	}
	s.unsaved = err
}

// damaged repairs a damaged block, and records the result. inPass is set if the pass has found it.
func (s *Scrubber) damaged(ctx context.Context, content Content, e *blockstore.ChecksumError, inPass bool) {
	tries := 1 // whoever reported it has tried too
	if inPass {
		tries = repairTries
	}
	err := s.repair(ctx, content, e, tries)
	if ctx.Err() != nil {
		return
	}
	s.counters.Damaged.Add(1)
	f := Finding{Place: placeOf(e), Time: time.Now(), Repaired: err == nil, Problem: "checksum mismatch"}
	if e.Err != nil {
		f.Problem = e.Err.Error()
	}
	fields := []zap.Field{
		zap.Uint64("copyset", uint64(e.Copyset)), zap.Stringer("chunk", e.Chunk), zap.Uint32("block", e.Block), zap.Uint64("version", e.Version), zap.String("problem", f.Problem),
	}
	if err == nil {
		s.counters.Repaired.Add(1)
		s.log.Warn("scrub repaired a damaged block", fields...)
	} else {
		f.Error = err.Error()
		s.log.Error("scrub found a damaged block that no peer could repair", append(fields, zap.Error(err))...)
	}
	s.change(func(st *State) {
		f.Pass = st.Pass
		if inPass {
			st.Tally.add(f)
		}
		st.note(f)
	})
	s.save()
}

// repair replaces a damaged block. A block that was overwritten or freed meanwhile counts as repaired.
func (s *Scrubber) repair(ctx context.Context, content Content, e *blockstore.ChecksumError, tries int) (err error) {
	for try := range tries {
		if try > 0 {
			if err := wait.Sleep(ctx, repairPause); err != nil {
				return err
			}
		}
		rctx, cancel := context.WithTimeout(ctx, repairTimeout)
		err = s.disk.Repair(rctx, e)
		cancel()
		if err == nil || !stillDamaged(content, e) {
			return nil
		}
	}
	return err
}

// stillDamaged reports whether a block is still damaged. A block that cannot be verified counts as damaged.
func stillDamaged(content Content, e *blockstore.ChecksumError) bool {
	var v blockstore.Verified
	var err error
	if e.Version != 0 {
		v, _, err = content.VerifyVersions(blockstore.VersionLeafOf(e))
	} else {
		v, err = content.Verify(e.Chunk, e.Block)
	}
	if err != nil {
		return !errors.Is(err, blockstore.ErrRemoved)
	}
	return slices.ContainsFunc(v.Damaged, func(d *blockstore.ChecksumError) bool { return placeOf(d) == placeOf(e) })
}

// retry repairs the damaged blocks again, or only reads them again, whichever is due. Slow peers thus do not delay the
// end of the alarm after an overwrite.
func (s *Scrubber) retry(ctx context.Context) {
	began := time.Now()
	repair := !began.Before(s.retryAt)
	if s.disk.Err() != nil || !repair && began.Before(s.recheckAt) {
		return
	}
	bad := s.State().Bad
	s.recheck(ctx, bad, repair)
	if repair {
		s.retryAt = nextRetry(began)
		s.recheckAt = time.Now().Add(retrySoonest)
	} else {
		s.recheckAt = nextRetry(began)
	}
	// The save comes last, because its syncs are slow on a busy disk and must not lengthen the pause.
	if len(bad) > 0 && ctx.Err() == nil {
		s.save()
	}
}

// nextRetry returns when to repeat work that has just ended.
func nextRetry(began time.Time) time.Time {
	pause := retryFactor * time.Since(began)
	return time.Now().Add(min(max(pause, retrySoonest), retryEvery))
}

// recheck forgets the listed blocks that are no longer damaged, and optionally repairs the others. A requested pass
// interrupts it.
func (s *Scrubber) recheck(ctx context.Context, bad []Finding, repair bool) {
	began := time.Now()
	for _, f := range bad {
		if s.interrupted(ctx) || time.Since(began) > retryMax {
			break
		}
		e := &blockstore.ChecksumError{Copyset: f.Copyset, Chunk: f.chunk(), Block: f.Block, Version: f.Version}
		content, err := s.disk.Copyset(f.Copyset)
		if err == nil && stillDamaged(content, e) {
			if !repair {
				continue
			}
			if s.repair(ctx, content, e, 1) != nil {
				s.change(func(st *State) { st.later(f.Place) })
				continue
			}
			s.counters.Repaired.Add(1)
			s.log.Warn("scrub repaired a damaged block on retry", zap.Uint64("copyset", uint64(e.Copyset)),
				zap.Stringer("chunk", e.Chunk), zap.Uint32("block", e.Block))
		}
		s.change(func(st *State) { st.markRepaired(f.Place) })
		s.Suspect(e) // after an overwrite, a version may still have the damaged block
	}
}

package moves

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/direct"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// movesMax is the number of volumes that are copied at a time.
	movesMax = 2
	// retryMin and retryMax bound the delay after a failure, which doubles as long as the move fails.
	retryMin, retryMax = 250 * time.Millisecond, 15 * time.Second
	// waitEvery is the interval between rounds while a move waits for other work.
	waitEvery = 3 * time.Second
	// stuckAfter is how long a move must keep failing before that is an alarm, and its hosts lose their limit.
	stuckAfter = time.Minute
	// requestMax is the timeout for copysets to respond.
	requestMax = 10 * time.Second
	// spaceEvery is the interval at which the disks of running moves are checked.
	spaceEvery = 200 * time.Millisecond
)

// Copysets sends requests to the leaders of copysets. Each method retries until ctx is done.
type Copysets interface {
	snapshots.Copysets
	snapshots.Fences
	// Pause sends the PAUSE with the number n. It returns a *snapshots.UsedError if the copyset has seen that number.
	Pause(ctx context.Context, c layout.CopysetID, id layout.VolumeID, n uint64) error
	// SealCopy sends the SEAL. It returns snapshots.ErrNoVersion if the pause has ended.
	SealCopy(ctx context.Context, c layout.CopysetID, id layout.VolumeID, n uint64, successor layout.VolumeID) error
}

// Gateways has what the gateways report about a volume.
type Gateways interface {
	// InUse reports whether hosts are logged in to a volume.
	InUse(volume layout.VolumeID) bool
	// CheckReady returns a *catalog.MoveWaitError unless the gateways have shown that they can serve a volume from some
	// other copysets.
	CheckReady(ctx context.Context, volume layout.VolumeID, copysets []layout.CopysetID) error
}

// Options configure a Mover.
type Options struct {
	Moves    *catalog.Moves
	Gateways Gateways
	Copysets Copysets
	Replicas *snapshots.Replicas
	// Data reads and writes the blocks.
	Data *direct.Cluster
	Log  *zap.Logger
}

// Mover runs the moves of one term.
type Mover struct {
	o Options
	// slots holds a token for each move that is copying.
	slots chan struct{}
}

// New returns a Mover.
func New(o Options) *Mover { return &Mover{o: o, slots: make(chan struct{}, movesMax)} }

// Run runs the moves until ctx is done. It returns after all its goroutines have exited.
func (m *Mover) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	jobs := map[layout.VolumeID]*job{}
	for {
		runnable := m.o.Moves.Runnable()
		for id, j := range jobs {
			if !slices.Contains(runnable, id) {
				j.cancel()
				<-j.done // a move that resumes must not have two writers
				delete(jobs, id)
			}
		}
		for _, id := range runnable {
			if jobs[id] != nil {
				continue
			}
			own, cancel := context.WithCancel(ctx)
			j := &job{Mover: m, id: id, term: ctx, cancel: cancel, done: make(chan struct{})}
			jobs[id] = j
			wg.Go(func() {
				defer close(j.done)
				j.run(own)
			})
		}
		for _, id := range runnable {
			m.giveWay(ctx, id)
		}

		var spaceDue <-chan time.Time
		if len(runnable) > 0 {
			spaceDue = time.After(spaceEvery)
		}
		select {
		case <-m.o.Moves.Changed():
		case <-spaceDue:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// giveWay gives up a move if hosts may soon need the space that it takes. The job cannot do this itself, because a slow
// copyset may keep it waiting.
func (m *Mover) giveWay(ctx context.Context, id layout.VolumeID) {
	conflict := m.o.Moves.SpaceConflict(id, m.o.Gateways.InUse)
	if conflict == "" {
		return
	}
	err := m.o.Moves.GiveUp(ctx, id, conflict)
	if err == nil { // otherwise the next check tries again
		m.o.Log.Warn("the move of a volume was given up", zap.Uint64("move", uint64(id)), zap.String("why", conflict))
	}
}

// job runs one move.
type job struct {
	*Mover
	id layout.VolumeID
	// term outlasts the job's own context, which ends with the move.
	term   context.Context
	cancel context.CancelFunc
	done   chan struct{}

	// writer is nil at first, and after a failure.
	writer    *writer
	pace      pace
	exchanges exchanges
	// least is the lowest number that the copysets accept for a version.
	least uint64
	// failing is when the move began to fail, or zero. retry is the last delay since then.
	failing time.Time
	retry   time.Duration
	// blocked is when other work began to keep the move from switching, or zero.
	blocked time.Time
	// unready is when the gateways began to keep it from switching, or zero.
	unready time.Time
}

// errFatal marks an error that a retry does not fix.
var errFatal = errors.New("the move cannot continue")

// run retries the move until ctx is done.
func (j *job) run(ctx context.Context) {
	for {
		err := j.attempt(ctx)
		j.writer = nil
		if ctx.Err() != nil || metastore.Final(err) {
			return
		}
		if j.stuck() && replicas.Damaged(err) { // the move holds the damaged version, so overwriting the block would not help
			err = fmt.Errorf("%w: the volume or a snapshot has a block without a good copy, see ashlar cluster status", errFatal)
		}
		if errors.Is(err, direct.ErrNoSpace) { // waiting would keep its versions, which grow with the hosts' writes
			err = fmt.Errorf("%w: %w", errFatal, err)
		}
		if errors.Is(err, errFatal) || errors.Is(err, volumeio.ErrLost) {
			j.o.Log.Warn("giving up the move of a volume", zap.Uint64("move", uint64(j.id)), zap.Error(err))
			err = j.o.Moves.GiveUp(ctx, j.id, err.Error())
		}
		delay := j.failed(err)
		if m, _ := j.get(); j.stuck() && m != nil && m.Move.Limit.Limited() {
			_ = j.o.Moves.Advance(ctx, j.id, func(m *catalog.Move) { m.Limit = qos.Limit{} }) // the next failure tries again
		}
		if wait.Sleep(ctx, delay) != nil {
			return
		}
	}
}

// failed reports why an attempt has ended, and returns the delay before the next.
func (j *job) failed(err error) time.Duration {
	if err == nil || errors.Is(err, catalog.ErrMoveEnded) {
		return retryMin
	}
	if errors.As(err, new(*catalog.MoveWaitError)) {
		j.o.Moves.SetTrouble(j.id, catalog.MoveTrouble{Text: err.Error(), Stuck: lasted(j.unready), Gateway: !j.unready.IsZero()})
		j.failing = time.Time{}
		return waitEvery
	}
	if j.failing.IsZero() {
		j.failing = time.Now()
		j.o.Log.Info("a step of a move has failed, retrying", zap.Uint64("move", uint64(j.id)), zap.Error(err))
	}
	j.o.Moves.SetTrouble(j.id, catalog.MoveTrouble{Text: err.Error(), Stuck: j.stuck()})
	j.retry = min(max(2*j.retry, retryMin), retryMax)
	return j.retry
}

func (j *job) stuck() bool { return lasted(j.failing) }

// lasted reports whether a condition has lasted for stuckAfter. since is zero if it does not hold.
func lasted(since time.Time) bool { return !since.IsZero() && time.Since(since) >= stuckAfter }

// progressed records that the move is copying. Rounds between failed switches, or while it waits for gateways, are no
// progress.
func (j *job) progressed() {
	if j.pace.switches == 0 && j.unready.IsZero() {
		j.failing = time.Time{}
		j.retry = 0
		j.o.Moves.SetTrouble(j.id, catalog.MoveTrouble{})
	}
}

// attempt runs steps until one fails, or the volume has switched.
func (j *job) attempt(ctx context.Context) error {
	if err := j.release(ctx); err != nil { // hosts may be waiting, so this needs no slot
		return err
	}
	select {
	case j.slots <- struct{}{}:
	default:
		j.o.Moves.SetTrouble(j.id, catalog.MoveTrouble{Text: fmt.Sprintf("%d other volumes are being moved", movesMax)})
		select {
		case j.slots <- struct{}{}:
			j.o.Moves.SetTrouble(j.id, catalog.MoveTrouble{})
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	defer func() { <-j.slots }()
	for {
		if err := j.step(ctx); err != nil {
			return err
		}
	}
}

// get returns the move.
func (j *job) get() (*catalog.Moving, error) {
	m, err := j.o.Moves.Get(j.id)
	if errors.Is(err, snapshots.ErrNoVersion) {
		return nil, fmt.Errorf("%w: a snapshot that it was copying is gone", errFatal)
	}
	return m, err
}

package fill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/semaphore"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/internal/base/bulkcodec"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/sanurl"
)

// locateEvery is the interval at which the routes of a fill are renewed, so that no fetch waits for a metaserver.
const locateEvery = 10 * time.Second

// Target is the volume of a fill. Write and Zero change only the blocks that are still unfilled, and are durable when they succeed.
// All calls fail at a copyset that has yet to learn of the fill. *direct.Filling implements it.
type Target interface {
	volumeio.Destination
	// Locate loads the routes to the copysets.
	Locate(ctx context.Context) error
	// Unfilled calls f for the unfilled ranges within the given one, in order.
	Unfilled(ctx context.Context, offset, length int64, f func(volumeio.Range) error) error
}

// Options configure a Set.
type Options struct {
	Log *zap.Logger
	// Open returns the two ends of a fill, without I/O.
	Open func(*metav1.FillSpec, Hooks) (Source, Target, error)
	// Admit waits until the bandwidth limit allows some bytes from outside the cluster. It may be nil.
	Admit func(ctx context.Context, bytes int) error
	// Refresh returns nil once Update has got the list that the metaserver had at some time after the call began.
	Refresh func(context.Context) error
	// Text returns the text of an error for users.
	Text func(*metav1.FillSpec, error) string
}

// Hooks are what a source may call.
type Hooks struct {
	// Retrying reports an error that the source retries by itself.
	Retrying func(error)
	// Admit is Options.Admit, for a source that transfers less than it reads. A Set calls it for the reads of a LUN.
	Admit func(ctx context.Context, bytes int) error
}

// Set holds the fills of a worker, and the memory that they share. It is safe for concurrent use.
type Set struct {
	workerv1.UnimplementedFillServer
	o       Options
	buffers bulkcodec.Pool
	// Fills whose last attempt has failed use the second of each pair, so that a source that hangs does not delay the others.
	turns, slowTurns     *lane
	checks, slowChecks   *lane
	fetches, slowFetches *semaphore.Weighted
	ahead                *semaphore.Weighted
	// news is signaled when a pass has something to report that should not wait.
	news    chan struct{}
	running sync.WaitGroup
	mu      struct {
		sync.Mutex
		fills map[id]*fill
		// shares has the memory for the fetches from each origin.
		shares map[string]*semaphore.Weighted
	}
}

type id struct{ volume, number uint64 }

// New returns a Set without fills.
func New(o Options) *Set {
	return &Set{
		o: o, turns: newLane(turnsMax), slowTurns: newLane(1), checks: newLane(1), slowChecks: newLane(1), news: make(chan struct{}, 1),
		fetches: semaphore.NewWeighted(fetchMemory), slowFetches: semaphore.NewWeighted(slowFetchMemory), ahead: semaphore.NewWeighted(aheadMemory),
	}
}

// Update replaces the list of fills. It does not wait for those that end.
func (s *Set) Update(specs []*metav1.FillSpec) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := make(map[id]*fill, len(specs))
	shares := map[string]*semaphore.Weighted{}
	for _, spec := range specs {
		if o := origin(spec); shares[o] == nil {
			shares[o] = cmp.Or(s.mu.shares[o], semaphore.NewWeighted(originMemory))
		}
	}
	s.mu.shares = shares
	for _, spec := range specs {
		key := id{spec.GetVolume(), spec.GetNumber()}
		if next[key] != nil {
			continue
		}
		f := s.mu.fills[key]
		if f == nil || !proto.Equal(essence(f.spec.Load()), essence(spec)) {
			f = s.start(spec)
		}
		f.update(spec)
		next[key] = f
	}
	for key, f := range s.mu.fills {
		if next[key] != f {
			f.stop()
		}
	}
	s.mu.fills = next
}

// origin names the repository, the SAN or the volume from which a fill reads. All fills from one origin may hang together.
func origin(spec *metav1.FillSpec) string {
	url, _ := sanurl.Parse(spec.GetLun().GetAccess().GetUrl()) // other sources have no portal
	return fmt.Sprint(url.Portal, spec.GetBackup().GetRepositoryId(), spec.GetSnapshot().GetVolume())
}

// essence returns the parts of a spec that cannot change while a fill is open.
func essence(spec *metav1.FillSpec) *metav1.FillSpec {
	e := proto.CloneOf(spec)
	e.Name, e.Pass, e.From, e.Paused = "", 0, 0, false
	if lun := e.GetLun(); lun != nil {
		lun.Fingerprint = nil
	}
	return e
}

// Close ends all fills, and waits for them. No Update may follow.
func (s *Set) Close() {
	s.Update(nil)
	s.running.Wait()
}

// Progress returns the state of the passes.
func (s *Set) Progress() (list []*metav1.FillProgress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.mu.fills {
		if p := f.pass.Load(); p != nil {
			list = append(list, p.progress())
		}
	}
	return list
}

// News is signaled when a pass has ended, or has found its source changed.
func (s *Set) News() <-chan struct{} { return s.news }

// fill is a fill with one way to reach its source. New credentials, for example, replace it with another.
type fill struct {
	set  *Set
	spec atomic.Pointer[metav1.FillSpec]
	// size is that of the source, in whole blocks.
	size int64
	// source and target are nil if err is set.
	source  Source
	target  Target
	err     error
	pass    atomic.Pointer[pass]
	weight  atomic.Pointer[weights]
	fetch   fetcher
	silence silence

	// ctx ends with the fill. tasks are the goroutines that use the source.
	ctx    context.Context
	cancel context.CancelFunc
	tasks  sync.WaitGroup
}

var errStopped = errors.New("the fill is stopped, because its source has changed: see ashlar volume fill")

func (s *Set) start(spec *metav1.FillSpec) *fill {
	f := &fill{set: s, size: replicas.WholeBlocks(int64(spec.GetTarget().GetSize())), err: errStopped}
	f.spec.Store(spec)
	f.fetch.memory = s.mu.shares[origin(spec)]
	f.ctx, f.cancel = context.WithCancel(context.Background())
	if !spec.GetStopped() {
		f.source, f.target, f.err = s.o.Open(spec, Hooks{Retrying: f.retrying, Admit: f.admit})
	}
	if f.err == nil {
		f.tasks.Go(f.keepRoutes)
	}
	return f
}

func (f *fill) retrying(err error) {
	if p := f.pass.Load(); p != nil && !f.spec.Load().GetPaused() { // nothing would clear it during a pause
		p.setTrouble(ofSource(err))
	}
}

func (f *fill) admit(ctx context.Context, bytes int) (err error) {
	if f.set.o.Admit != nil {
		f.silence.limit(func() { err = f.set.o.Admit(ctx, bytes) })
	}
	return err
}

func (f *fill) keepRoutes() {
	for {
		pause := locateEvery
		if f.target.Locate(f.ctx) != nil {
			pause = time.Second // a fetch or the pass reports the error
		}
		if wait.Sleep(f.ctx, pause) != nil {
			return
		}
	}
}

// update starts or ends the pass. The caller holds the lock of the Set.
func (f *fill) update(spec *metav1.FillSpec) {
	old := f.spec.Swap(spec)
	p := f.pass.Load()
	forgotten := len(old.GetLun().GetFingerprint()) > 0 && len(spec.GetLun().GetFingerprint()) == 0
	if p != nil && p.number == spec.GetPass() && !forgotten {
		wait.Signal(p.updated)
		return
	}
	if p != nil {
		p.cancel()
	}
	if spec.GetPass() == 0 || spec.GetStopped() {
		f.pass.Store(nil)
		return
	}
	f.pass.Store(f.startPass(spec))
}

// stop ends the fill, and closes the source once nothing uses it.
func (f *fill) stop() {
	f.fetch.mu.Lock() // no flight starts after this
	f.cancel()
	f.fetch.mu.Unlock()
	f.set.running.Go(func() {
		f.tasks.Wait()
		if f.err == nil {
			f.source.Close()
		}
	})
}

func (f *fill) text(err error) string { return f.set.o.Text(f.spec.Load(), err) }

// lane has some places, which are given out in the order of the requests.
type lane struct {
	places  *semaphore.Weighted
	waiting atomic.Int64
}

func newLane(places int64) *lane { return &lane{places: semaphore.NewWeighted(places)} }

// do calls f in a place.
func (l *lane) do(ctx context.Context, f func() error) error {
	l.waiting.Add(1)
	err := l.places.Acquire(ctx, 1)
	l.waiting.Add(-1)
	if err != nil {
		return err
	}
	defer l.places.Release(1)
	return f()
}

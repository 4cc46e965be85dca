package checkpoint

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/goleak"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testBytes is the log size at which a peer is due for a checkpoint.
const testBytes = 1000

// peer has changes to checkpoint while behind is set.
type peer struct {
	cs      *blockstore.Copyset
	behind  bool
	bytes   int64
	stopped bool
	busy    bool // always has changes
	freezes int
	cuts    []TruncateOptions
	// grown gives the peer changes and a long log. It may be set while the checkpointer runs.
	grown atomic.Bool
}

func (p *peer) ID() layout.CopysetID { return p.cs.ID() }
func (p *peer) Dirty() bool          { return p.behind || p.busy || p.grown.Load() }
func (p *peer) LogBytes() int64 {
	if p.grown.Load() {
		return testBytes
	}
	return p.bytes
}

func (p *peer) Truncate(_ uint64, how TruncateOptions) {
	p.cuts = append(p.cuts, how)
}

func (p *peer) Freeze(done func(*blockstore.Frozen)) {
	p.freezes++
	p.behind = false
	p.bytes = 0
	p.grown.Store(false)
	if p.stopped {
		done(nil)
		return
	}
	done(p.cs.Freeze(nil))
}

// counting is a store that records commits. The field full is the number that still fail for lack of space.
type counting struct {
	*blockstore.Store
	commits []int
	full    int
	err     error
	usage   blockstore.Usage
	poison  chan struct{}
	// pressure is signaled during each commit, as writes do until the commit has released their memory.
	pressure chan struct{}
	factors  []float64
	times    []time.Time // of the commits
}

func (s *counting) ScalePressure(f float64) { s.factors = append(s.factors, f) }

func (s *counting) Poisoned() <-chan struct{} { return s.poison }
func (s *counting) Pressure() <-chan struct{} { return s.pressure }
func (s *counting) Err() error                { return s.err }

func (s *counting) Commit(fs []*blockstore.Frozen) error {
	if s.full > 0 {
		s.full--
		return blockstore.ErrNoSpace
	}
	s.commits, s.times = append(s.commits, len(fs)), append(s.times, time.Now())
	select {
	case s.pressure <- struct{}{}:
	default:
	}
	return s.err
}

type bench struct {
	store  *counting
	peers  []*peer
	c      *Checkpointer[*peer]
	failed []error
	full   int
	short  bool
	seed   uint64
	looks  atomic.Int64
}

func newBench(t *testing.T, n int) *bench {
	t.Helper()
	st, err := blockstore.Open(vfstest.NewMem(), "store", blockstore.Identity{Cluster: [16]byte{1}, Chunkserver: 1},
		blockstore.Options{IndexFS: pebblevfs.NewMem(), GrowStep: 1 << 20, Capacity: 64 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = st.Close() })
	b := &bench{store: &counting{Store: st}}
	for i := range n {
		cs, err := st.Create(layout.CopysetID(i + 1))
		if err != nil {
			t.Fatal(err)
		}
		b.peers = append(b.peers, &peer{cs: cs})
	}
	return b
}

// run has the checkpointer run for d.
func (b *bench) run(t *testing.T, d time.Duration, with func()) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b.store.poison = make(chan struct{}) // a channel of this synctest bubble
		b.c = New(sched.NewClock(nil), b.store, Options{Every: 10 * time.Second, Bytes: testBytes, Seed: b.seed}, Hooks[*peer]{
			Peers: func() []*peer { return b.peers },
			Poll: func() (blockstore.Usage, bool, bool) {
				b.looks.Add(1)
				return b.store.usage, b.short, b.short
			},
			Failed:  func(err error) { b.failed = append(b.failed, err) },
			Stopped: func() bool { return len(b.failed) > 0 },
			NoSpace: func(error) { b.full++ },
		})
		ctx, cancel := context.WithTimeout(t.Context(), d)
		defer cancel()
		if with != nil {
			with()
		}
		b.c.Run(ctx)
	})
}

// TestDue: when one peer is due, all peers with changes are checkpointed in one commit.
func TestDue(t *testing.T) {
	b := newBench(t, 3)
	b.peers[0].behind, b.peers[2].behind = true, true
	b.run(t, (1-spread)*10000*time.Millisecond, nil)
	if len(b.store.commits) != 0 {
		t.Fatalf("too early: %v", b.store.commits)
	}
	b.run(t, 11*time.Second, nil)
	if !slices.Equal(b.store.commits, []int{2}) || b.peers[1].freezes != 0 || !slices.Equal(b.peers[0].cuts, []TruncateOptions{{}}) {
		t.Errorf("commits %v, %+v", b.store.commits, b.peers[1])
	}
	b.peers[1].behind = true
	b.peers[1].bytes = 1000
	b.run(t, time.Second, nil)
	if !slices.Equal(b.store.commits, []int{2, 1}) {
		t.Errorf("a long log: %v", b.store.commits)
	}
}

// TestReplicasCheckpointApart: disks with the same writes rarely checkpoint together, and never later than configured.
func TestReplicasCheckpointApart(t *testing.T) {
	var times []time.Time
	var first []float64
	for seed := range uint64(3) {
		b := newBench(t, 1)
		b.seed = seed + 1
		b.peers[0].busy = true
		b.run(t, 10*time.Minute, nil)
		for i, at := range b.store.times[1:] {
			if gap := at.Sub(b.store.times[i]); gap > 10*time.Second+2*pollEvery || gap < (1-spread)*10000*time.Millisecond {
				t.Errorf("%v between two checkpoints", gap)
			}
		}
		sum := 0.0
		for _, f := range b.store.factors {
			sum += f
		}
		if mean := sum / float64(len(b.store.factors)); mean < 0.97 || mean > 1.03 {
			t.Errorf("the store's limit is scaled by %.2f on average", mean)
		}
		times, first = append(times, b.store.times...), append(first, b.store.factors[0])
	}
	slices.SortFunc(times, time.Time.Compare)
	together := 0
	for i, at := range times[1:] {
		if at.Sub(times[i]) < pollEvery {
			together++
		}
	}
	if together > len(times)/10 {
		t.Errorf("%d of %d checkpoints began with another disk's", together, len(times))
	}
	slices.Sort(first)
	if len(slices.Compact(first)) != 3 {
		t.Errorf("the stores' limits are scaled by %v", first)
	}
}

// TestPressureOnce: a request from before the commit has ended does not cause a second checkpoint.
func TestPressureOnce(t *testing.T) {
	b := newBench(t, 1)
	b.peers[0].busy = true
	b.run(t, time.Second, func() {
		b.store.pressure = make(chan struct{}, 1)
		b.store.pressure <- struct{}{}
		time.AfterFunc(time.Second/2, b.c.Hurry)
	})
	if len(b.store.commits) != 1 {
		t.Errorf("%d checkpoints", len(b.store.commits))
	}
}

// TestGone: no state is kept for a peer that was removed while it had changes.
func TestGone(t *testing.T) {
	b := newBench(t, 2)
	b.peers[0].behind, b.peers[1].behind = true, true
	b.run(t, pollEvery/2, func() {
		b.c.poll(t.Context())
		before := len(b.c.since)
		b.peers = b.peers[1:]
		b.c.poll(t.Context())
		if before != 2 || len(b.c.since) != 1 {
			t.Errorf("%d peers known, then %d, want 2, 1", before, len(b.c.since))
		}
	})
}

// TestAsked: Kick checkpoints all peers, and Force the named ones. Stopped peers are skipped.
func TestAsked(t *testing.T) {
	b := newBench(t, 3)
	b.peers[1].stopped = true
	b.run(t, time.Second, func() { b.c.Kick() })
	if !slices.Equal(b.store.commits, []int{2}) || len(b.peers[1].cuts) != 0 {
		t.Errorf("commits %v", b.store.commits)
	}
	b.run(t, time.Second, func() { b.c.Force([]layout.CopysetID{3}) })
	if !slices.Equal(b.store.commits, []int{2, 1}) || !slices.Equal(b.peers[2].cuts, []TruncateOptions{{Reclaim: true}, {All: true}}) {
		t.Errorf("commits %v, cuts %v", b.store.commits, b.peers[2].cuts)
	}
	b.store.usage.Overlay = overlayMax + 1
	b.run(t, pollEvery*3/2, nil)
	if !slices.Equal(b.store.commits, []int{2, 1, 2}) {
		t.Errorf("much memory: %v", b.store.commits)
	}
	b.store.usage.Overlay = 0
	b.short = true
	b.run(t, pollEvery*3/2, nil)
	if n := len(b.peers[2].cuts); !slices.Equal(b.store.commits, []int{2, 1, 2, 2}) || b.peers[2].cuts[n-1] != (TruncateOptions{Reclaim: true}) {
		t.Errorf("little space: %v, cuts %v", b.store.commits, b.peers[2].cuts)
	}
}

// TestNoSpace: a frozen state is committed once there is space, and only then is the log truncated.
func TestNoSpace(t *testing.T) {
	b := newBench(t, 2)
	b.store.full = 3
	b.run(t, 2*time.Second, func() { b.c.Kick() })
	if b.full != 3 || !slices.Equal(b.store.commits, []int{2}) || b.peers[0].freezes != 1 || len(b.peers[0].cuts) != 1 {
		t.Errorf("full %d times, commits %v, %d cuts", b.full, b.store.commits, len(b.peers[0].cuts))
	}
}

// TestFails: a failed commit or a poisoned store is reported once, and no commit follows.
func TestFails(t *testing.T) {
	b := newBench(t, 1)
	b.store.err = errors.New("the disk is gone")
	b.run(t, 2*time.Second, func() { b.c.Kick() })
	if len(b.failed) != 1 || len(b.store.commits) != 1 || len(b.peers[0].cuts) != 0 {
		t.Errorf("failed %v, commits %v", b.failed, b.store.commits)
	}
	b = newBench(t, 1)
	b.store.err = errors.New("the disk is gone")
	b.peers[0].behind = true
	b.peers[0].bytes = 1000
	b.run(t, 2*time.Second, func() { close(b.store.poison) })
	if len(b.failed) != 1 || !errors.Is(b.failed[0], b.store.err) || len(b.store.commits) != 0 {
		t.Errorf("failed %v, commits %v", b.failed, b.store.commits)
	}
}

// TestDoze: an idle checkpointer polls rarely, but still checkpoints a peer when it is due, and notices changes immediately.
func TestDoze(t *testing.T) {
	b := newBench(t, 2)
	b.run(t, time.Minute, nil)
	if most := int64(time.Minute/idleEvery) + 2; b.looks.Load() > most {
		t.Errorf("%d looks in an idle minute, want at most %d", b.looks.Load(), most)
	}
	b.peers[0].behind = true
	b.run(t, 10*time.Second+3*pollEvery, nil)
	if !slices.Equal(b.store.commits, []int{1}) {
		t.Errorf("commits %v although one was due", b.store.commits)
	}
	b.run(t, 34*time.Second, func() {
		time.AfterFunc(31*time.Second, func() {
			b.looks.Store(0)
			b.peers[1].grown.Store(true)
			for range 1000 {
				b.c.NotifyChange()
			}
		})
	})
	if !slices.Equal(b.store.commits, []int{1, 1}) || b.looks.Load() > int64(3*time.Second/pollEvery)+1 {
		t.Errorf("commits %v and %d looks after a change", b.store.commits, b.looks.Load())
	}
}

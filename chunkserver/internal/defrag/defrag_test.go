package defrag

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/goleak"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	mib         = 1 << 20
	chunkBlocks = 2 * blocksPerMiB
)

// testDisk is a store whose owner is the test.
type testDisk struct {
	t     testing.TB
	fs    *vfstest.Mem
	store *blockstore.Store

	mu        sync.Mutex // held by the owner
	requests  uint64
	full      bool
	stopped   bool
	times     []time.Time
	meanwhile func() // runs before each exchange
}

func newTestDisk(t *testing.T) *testDisk {
	t.Helper()
	fs := vfstest.NewMem()
	s, err := blockstore.Open(fs, "/disk/store", blockstore.Identity{Cluster: [16]byte{1}, Chunkserver: 7}, blockstore.Options{
		GrowStep: mib, FlushWriters: 1, IndexFS: pebblevfs.NewMem(), IndexCacheSize: mib,
	})
	if err != nil {
		t.Fatal(err)
	}
	return &testDisk{t: t, fs: fs, store: s}
}

func (d *testDisk) Exchange(_ context.Context, id layout.CopysetID, g *blockstore.Gathered) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.times = append(d.times, time.Now())
	if d.stopped {
		return 0, errors.New("the replica has stopped")
	}
	if d.meanwhile != nil {
		d.meanwhile()
	}
	c, err := d.store.Copyset(id)
	if err != nil {
		return 0, err
	}
	return c.Exchange(g)
}

func (d *testDisk) HasFreeSpace() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !d.full
}

// Requests reports hosts that are never idle.
func (d *testDisk) Requests() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.requests++
	return d.requests
}

func (d *testDisk) setFull(full bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full = full
}

func (d *testDisk) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *testDisk) commit(c *blockstore.Copyset) {
	d.t.Helper()
	d.must(d.store.Commit([]*blockstore.Frozen{c.Freeze(nil)}))
}

// scatter writes a whole chunk, and then overwrites every step-th block separately, in random order. It returns the content.
func (d *testDisk) scatter(c *blockstore.Copyset, ch layout.ChunkID, step int) []byte {
	d.t.Helper()
	r := rand.New(rand.NewPCG(uint64(ch.Index), 3))
	want := make([]byte, chunkBlocks*layout.BlockSize)
	for i := range want {
		want[i] = byte(r.Uint32())
	}
	d.must(c.Write(ch, 0, want, nil))
	for _, b := range r.Perm(chunkBlocks / step) {
		p := want[b*step*layout.BlockSize:][:layout.BlockSize]
		p[0]++
		d.must(c.Write(ch, uint32(b*step)*layout.BlockSize, p, nil))
	}
	d.commit(c)
	return want
}

func (d *testDisk) check(c *blockstore.Copyset, ch layout.ChunkID, want []byte) {
	d.t.Helper()
	got := make([]byte, len(want))
	if _, err := c.Read(ch, 0, got, nil); err != nil || !bytes.Equal(got, want) {
		d.t.Errorf("chunk %v: wrong bytes, %v", ch, err)
	}
}

func chunk(i uint32) layout.ChunkID { return layout.ChunkID{Volume: 1, Index: i} }

// run runs a defragmenter in virtual time while fn runs.
func run(t *testing.T, rate int64, fn func(d *testDisk, c *Defragmenter, cs *blockstore.Copyset)) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDisk(t)
		cs, err := d.store.Create(1)
		d.must(err)
		c := New(Config{RateMax: rate, CheckpointEvery: time.Minute / 2, Logger: zap.NewNop()}, d.store, d)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { c.Run(ctx) })
		fn(d, c, cs)
		cancel()
		wg.Wait()
		d.must(d.store.Close())
	})
}

// TestDamagedBlock: a damaged block stays where it is, and all others move.
func TestDamagedBlock(t *testing.T) {
	run(t, mib, func(d *testDisk, c *Defragmenter, cs *blockstore.Copyset) {
		first := d.scatter(cs, chunk(0), 1)[:layout.BlockSize]
		f, err := d.fs.Open("/disk/store/blocks", vfs.ReadWrite)
		d.must(err)
		p := make([]byte, layout.BlockSize)
		off := int64(0)
		for !bytes.Equal(p, first) {
			off += layout.BlockSize
			_, err = f.ReadAt(p, off)
			d.must(err)
		}
		_, err = f.WriteAt([]byte{^p[0]}, off)
		d.must(err)
		d.must(f.Close())
		time.Sleep(5 * time.Minute)
		if s := c.Stats(); s.Moved != 2*mib-layout.BlockSize {
			t.Errorf("%+v", s)
		}
	})
}

// TestCompact: chunks end up in few fragments with unchanged content, under load and within the rate limit. Only what was
// overwritten is copied, and then the passes end.
func TestCompact(t *testing.T) {
	const rate = mib / 2
	run(t, rate, func(d *testDisk, c *Defragmenter, cs *blockstore.Copyset) {
		want := [][]byte{d.scatter(cs, chunk(0), chunkBlocks), d.scatter(cs, chunk(1), 2), d.scatter(cs, chunk(2), 2)}
		time.Sleep(time.Minute + 30*time.Second)
		first := c.Stats()
		if first.Passes != 1 || first.Blocks != 3*chunkBlocks || first.Scattered != 2 || first.PiecesPerMiB() < 50 || first.Moved > 2*mib {
			t.Errorf("after the first pass: %+v", first)
		}
		for i := range d.times[1:] {
			if gap := d.times[i+1].Sub(d.times[i]); gap < mib/rate*time.Second {
				t.Errorf("%v between two steps", gap)
			}
		}

		d.commit(cs)
		time.Sleep(5 * time.Minute)
		last := c.Stats()
		if last.Moved != first.Moved || last.Scattered != 0 || last.PiecesPerMiB() > 3 {
			t.Errorf("after further passes: %+v", last)
		}
		time.Sleep(3 * slowEvery)
		if s := c.Stats(); s != last {
			t.Errorf("without changes, %+v became %+v", last, s)
		}
		for i, want := range want {
			d.check(cs, chunk(uint32(i)), want)
		}
	})
}

// TestCompactFull: nothing is moved while the disk is full, and the work resumes when data is deleted.
func TestCompactFull(t *testing.T) {
	run(t, 64*mib, func(d *testDisk, c *Defragmenter, cs *blockstore.Copyset) {
		other := layout.ChunkID{Volume: 2}
		d.must(cs.Write(other, 0, make([]byte, mib), nil))
		d.scatter(cs, chunk(1), 2)
		d.setFull(true)
		time.Sleep(5*time.Minute + time.Second)
		if s := c.Stats(); s.Moved != 0 || s.Scattered != 1 {
			t.Errorf("without room: %+v", s)
		}

		d.setFull(false)
		d.must(cs.Discard(other, 0, mib))
		d.commit(cs)
		time.Sleep(time.Minute)
		if s := c.Stats(); s.Moved != mib {
			t.Errorf("then: %+v", s)
		}
	})
}

// TestCompactAmongWrites: a write during the copy is not lost, and blocks that were too recent for one pass get another.
func TestCompactAmongWrites(t *testing.T) {
	run(t, 64*mib, func(d *testDisk, c *Defragmenter, cs *blockstore.Copyset) {
		want := d.scatter(cs, chunk(1), 2)
		write := func(block int) {
			p := want[block*layout.BlockSize:][:layout.BlockSize]
			p[1]++
			d.must(cs.Write(chunk(1), uint32(block)*layout.BlockSize, p, nil))
		}
		for block := 0; block < chunkBlocks; block += 64 {
			write(block)
		}
		time.Sleep(time.Minute + time.Second)
		if s := c.Stats(); s.Moved != 0 || s.Passes != 1 {
			t.Errorf("before the checkpoint: %+v", s)
		}

		d.commit(cs)
		d.mu.Lock()
		d.meanwhile = func() { write(10) }
		d.mu.Unlock()
		time.Sleep(time.Minute)
		if s := c.Stats(); s.Moved != mib-layout.BlockSize {
			t.Errorf("then: %+v", s)
		}
		d.commit(cs)
		d.check(cs, chunk(1), want)
	})
}

// TestCompactStopped: a replica that takes no copies costs one step in each pass, and no space.
func TestCompactStopped(t *testing.T) {
	run(t, 64*mib, func(d *testDisk, _ *Defragmenter, cs *blockstore.Copyset) {
		d.stopped = true
		d.scatter(cs, chunk(1), 2)
		d.scatter(cs, chunk(2), 2)
		time.Sleep(time.Minute + time.Second)
		d.mu.Lock()
		defer d.mu.Unlock()
		if u := d.store.Space(); len(d.times) != 1 || u.Incoming != 0 {
			t.Errorf("%d steps, %+v", len(d.times), u)
		}
	})
}

// TestCompactOff: with a rate of 0, the fragmentation is measured but nothing is moved.
func TestCompactOff(t *testing.T) {
	run(t, 0, func(d *testDisk, c *Defragmenter, cs *blockstore.Copyset) {
		d.scatter(cs, chunk(1), 1)
		time.Sleep(5 * time.Minute)
		if s := c.Stats(); s.Moved != 0 || s.Passes == 0 || s.Scattered != 1 {
			t.Errorf("%+v", s)
		}
	})
}

// TestSchedule: the turnover that starts a pass grows with the data, so reading the maps costs the same for each write.
func TestSchedule(t *testing.T) {
	for _, used := range []int64{56 << 30, 560 << 30, 5600 << 30} {
		for name, x := range map[string]struct {
			after          time.Duration
			free, turnover int64
			want           bool
		}{
			"few changes":                 {time.Hour, used, used / 20, false},
			"many changes":                {time.Hour, used, used / 10, true},
			"little free space":           {time.Hour, used / 20, used / 50, true},
			"few changes on a full disk":  {time.Hour, 0, used / 500, false},
			"few changes in a day":        {slowEvery, used, used / 500, true},
			"hardly any change in a year": {365 * slowEvery, used, 1 << 20, false},
		} {
			var s schedule
			u := blockstore.Usage{Used: used, Free: x.free}
			start := time.Unix(1000, 0)
			if !s.due(start, 0, u) {
				t.Error("no pass after a start")
			}
			if got := s.due(start.Add(x.after), x.turnover, u); got != x.want {
				t.Errorf("%s in %d GiB: due is %v", name, used>>30, got)
			}
		}
	}
}

// TestPause: the pause follows from the rate limit and from the requests of hosts.
func TestPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Config{RateMax: 20 * mib}, nil, &testDisk{})
		for i, x := range []struct {
			copied     int64
			took, want time.Duration
		}{
			{mib, time.Millisecond, 99 * time.Millisecond},
			{mib, 40 * time.Millisecond, 360 * time.Millisecond},
			{mib, time.Minute, yieldMax},
			{0, time.Millisecond, 9 * time.Millisecond},
		} {
			now := time.Now()
			if err := c.pause(t.Context(), now.Add(-x.took), x.copied); err != nil || time.Since(now) != x.want {
				t.Errorf("%d: paused for %v, want %v: %v", i, time.Since(now), x.want, err)
			}
		}
	})
}

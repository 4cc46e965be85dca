package reservedspace

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

const (
	volume   = layout.VolumeID(5)
	blocks   = 200
	size     = blocks * layout.BlockSize
	capacity = 64 << 20
)

// disk is a store with one copyset.
type disk struct {
	t       *testing.T
	cfg     Config
	copyset *blockstore.Copyset
}

func newDisk(t *testing.T) *disk {
	t.Helper()
	fs := vfstest.NewMem()
	store, err := blockstore.Open(fs, "store", blockstore.Identity{Cluster: [16]byte{1}, Chunkserver: 1},
		blockstore.Options{IndexFS: pebblevfs.NewMem(), GrowStep: 1 << 20, Capacity: capacity + 1<<30, Reserve: 1 << 30})
	d := &disk{t: t, cfg: Config{
		FS: fs, Dir: "store", Store: store, Logger: zap.NewNop(),
		Pause: func(context.Context, time.Duration) {}, Changed: func() {}, Answered: func() {},
	}}
	d.must(err)
	t.Cleanup(func() { _ = store.Close() })
	d.copyset, err = store.Create(7)
	d.must(err)
	return d
}

func (d *disk) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *disk) write(v layout.VolumeID, first, n int) {
	d.t.Helper()
	d.must(d.copyset.Write(layout.ChunkID{Volume: v}, uint32(first*layout.BlockSize), make([]byte, n*layout.BlockSize), nil))
}

// open returns a ledger that has stored the list with the volume.
func (d *disk) open() *Ledger {
	l := Open(d.cfg)
	d.must(l.carryOut(d.t.Context(), Order{Sum: 1, Sizes: map[layout.VolumeID]int64{volume: size}}))
	l.countAll(d.t.Context())
	return l
}

// TestOwedAgainstModel: the ledger never owes less than writing the whole volume would take, and exactly that after a count.
func TestOwedAgainstModel(t *testing.T) {
	for seed := range uint64(20) {
		d, rng := newDisk(t), rand.New(rand.NewPCG(seed, 0))
		l, history := d.open(), d.copyset.History()
		for step := range uint64(60) {
			first := rng.IntN(blocks)
			n := 1 + rng.IntN(blocks-first)
			switch versions, kind := history.Of(volume), rng.IntN(6); {
			case kind == 0:
				d.must(history.Take(volume, step+1))
			case kind == 1 && len(versions) > 0:
				d.must(history.Drop(volume, versions[rng.IntN(len(versions))]))
				for slices.Contains(history.Unswept(), volume) {
					d.must(history.Sweep(volume, 16))
				}
			case kind == 2:
				d.must(d.copyset.Discard(layout.ChunkID{Volume: volume}, uint32(first*layout.BlockSize), uint32(n*layout.BlockSize)))
			default:
				d.write(volume, first, n)
			}

			growth, err := d.copyset.Growth(layout.ChunkID{Volume: volume}, 0, size)
			d.must(err)
			counted := rng.IntN(3) == 0
			if counted {
				l.countAll(t.Context())
			}
			if got, want := l.Owed(), layout.WithIndex(growth); got < want || counted && got != want {
				t.Fatalf("seed %d, step %d: %d bytes are owed, and the volume can take %d (counted: %t)", seed, step, got, want, counted)
			}
		}
	}
}

// TestRestart: before its first count, a ledger owes what it did before, neither more nor less.
func TestRestart(t *testing.T) {
	d := newDisk(t)
	d.write(volume, 0, blocks)
	d.must(d.copyset.History().Take(volume, 1))
	d.write(volume, 0, blocks/4)
	before := d.open()
	d.must(before.store(Order{Sum: 1, Sizes: before.file.last().sizes}))

	l := Open(d.cfg)
	want := layout.WithIndex(int64(size) * 3 / 4)
	if !l.Has(volume) || l.Has(volume+1) || l.Owed() != want || l.Report().Sum != 1 {
		t.Errorf("after the start, %d bytes are owed instead of %d: %+v", l.Owed(), want, l.Report())
	}
	d.write(volume, 0, blocks)
	l.countAll(t.Context())
	if l.Owed() != 0 {
		t.Errorf("%d bytes are owed to a volume that is fully written", l.Owed())
	}
}

func TestChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDisk(t)
		l := Open(d.cfg)
		ctx, stop := context.WithCancel(t.Context())
		defer synctest.Wait()
		defer stop()
		go l.Run(ctx)
		ask := func(o Order) Report {
			l.Take(o)
			time.Sleep(2 * time.Second)
			return l.Report()
		}

		fits := Order{Sum: 1, Sizes: map[layout.VolumeID]int64{volume: capacity / 2}, Check: 1}
		if got := ask(fits); got != (Report{Sum: 1, Checked: 1}) {
			t.Errorf("half of the disk: %+v", got)
		}
		if got := ask(Order{Sum: 2, Check: 1}); got.Sum != 1 || !l.Has(volume) {
			t.Errorf("an order without its list has replaced the stored one: %+v", got)
		}
		if got := ask(Order{Sum: 1, Shared: capacity, Check: 2}); got.Checked != 2 || got.Missing < capacity/2 {
			t.Errorf("beside a disk that owes the whole file system: %+v", got)
		}
		if got := ask(Order{}); got.Sum != 0 || l.Owed() != 0 || Open(d.cfg).Has(volume) {
			t.Errorf("the empty list has not ended the reservation: %+v", got)
		}
	})
}

// TestListThatCannotBeStored: the disk confirms nothing that a restart would forget, but still says what it lacks.
func TestListThatCannotBeStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDisk(t)
		d.cfg.Dir = "missing"
		l := Open(d.cfg)
		for _, want := range []struct {
			size    int64
			checked uint64
		}{{capacity / 2, 0}, {2 * capacity, 1}} {
			order := Order{Sum: 1, Sizes: map[layout.VolumeID]int64{volume: want.size}, Check: 1}
			l.setSizes(order.Sizes)
			l.countAll(t.Context())
			err := l.carryOut(t.Context(), order)
			if got := l.Report(); err == nil || got.Checked != want.checked {
				t.Errorf("%d bytes: %+v after the error %v", want.size, got, err)
			}
		}
	})
}

package apply

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/goleak"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// listener is a Node that notes how an image ended.
type listener struct{ installed, stuck chan error }

func (l listener) Applied(*raftpb.Message)                        {}
func (l listener) Changed(*raftpb.ConfChangeV2, *copyset.Members) {}
func (l listener) Decided(uint64, copyset.Outcome)                {}
func (l listener) OtherHistory() bool                             { return false }
func (l listener) Stuck(err error, _ bool)                        { l.stuck <- err }
func (l listener) Installed(*copyset.Members)                     { l.installed <- nil }

// slowDisk is a file system that stops in the next sync of the data file.
type slowDisk struct {
	next        atomic.Bool
	begun, gate chan struct{}
}

func (d *slowDisk) fs() vfs.FS {
	return vfstest.NewFault(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpSync && op.Base() == "blocks" && d.next.Swap(false) {
			close(d.begun)
			<-d.gate
		}
		return vfstest.Fault{}
	})
}

func openStore(t *testing.T, fs vfs.FS) *blockstore.Store {
	t.Helper()
	s, err := blockstore.Open(fs, "data", blockstore.Identity{Cluster: [16]byte{1}, Chunkserver: 9}, blockstore.Options{
		IndexFS: pebblevfs.NewMem(), GrowStep: blockstore.GrowStepMin,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// imaged is the applied index of the image.
const imaged = 50

var chunk = layout.ChunkID{Volume: 3}

// imageOf returns an image of a copyset with one block, made at index imaged.
func imageOf(t *testing.T, id layout.CopysetID, index uint64) []byte {
	t.Helper()
	cs, err := openStore(t, vfstest.NewMem()).Create(id)
	if err != nil {
		t.Fatal(err)
	}
	if err := cs.Write(chunk, 0, bytes.Repeat([]byte{9}, layout.BlockSize), nil); err != nil {
		t.Fatal(err)
	}
	cs.SetApplied(imaged, 1)
	im, err := cs.Image(copyset.New(nil, index, 1).Marshal())
	if err != nil {
		t.Fatal(err)
	}
	defer im.Close()
	var b bytes.Buffer
	if _, err := im.WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// bench is an applier with two contents, the second of which is to get an image while a checkpoint of the first stands still.
type bench struct {
	t        *testing.T
	disk     slowDisk
	store    *blockstore.Store
	contents [2]*Content
	heard    listener // of the second content
	image    *raftsnap.Arrival
	commit   chan error
}

func newBench(t *testing.T, index uint64) *bench {
	b := &bench{t: t, disk: slowDisk{begun: make(chan struct{}), gate: make(chan struct{})}, commit: make(chan error, 1)}
	b.store = openStore(t, b.disk.fs())
	clock := sched.NewClock(nil)
	stopped := make(chan struct{})
	a := New(clock, stopped, Hooks{Changed: func() {}, Event: func(string, *Content, error) {}})
	for i := range b.contents {
		b.heard = listener{make(chan error, 1), make(chan error, 1)}
		id := layout.CopysetID(1 + i)
		b.contents[i] = a.NewContent(id, 10, b.heard)
		if err := b.contents[i].Use(b.store.Create(id)); err != nil {
			t.Fatal(err)
		}
	}
	inst, err := b.store.NewInstaller(2)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := inst.Write(imageOf(t, 2, index)); err != nil {
		t.Fatal(err)
	}
	b.image = raftsnap.NewArrival(nil, inst)
	tasks := clock.NewTasks()
	tasks.Run(a.Run)
	t.Cleanup(func() {
		tasks.Stop()
		close(stopped)
		b.image.Abort()
	})
	frozen := make(chan *blockstore.Frozen, 1)
	b.contents[0].Freeze(func(f *blockstore.Frozen) { frozen <- f })
	f := <-frozen
	b.disk.next.Store(true)
	go func() { b.commit <- b.store.Commit([]*blockstore.Frozen{f}) }()
	<-b.disk.begun
	return b
}

// own asks for the applied index of a content's data, as its owner has it.
func (b *bench) own(ctx context.Context, c *Content) (index uint64, err error) {
	at := make(chan uint64, 1)
	if err := c.Own(ctx, func(cs *blockstore.Copyset) error {
		index, _ := cs.Applied()
		at <- index
		return nil
	}); err != nil {
		return 0, err
	}
	return <-at, nil
}

// goOn lets the checkpoint end.
func (b *bench) goOn() {
	b.t.Helper()
	close(b.disk.gate)
	if err := <-b.commit; err != nil {
		b.t.Error(err)
	}
}

// TestImageBesideACheckpoint: an image is to be put in place while a checkpoint waits for the disk. It waits for that, with all that
// concerns its copyset. Another copyset of the applier does not, nor does the next checkpoint.
func TestImageBesideACheckpoint(t *testing.T) {
	b := newBench(t, imaged)
	other, c := b.contents[0], b.contents[1]
	c.Install(b.image)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if _, err := b.own(ctx, other); err != nil {
		t.Errorf("another copyset waits: %v", err)
	}
	frozen := make(chan *blockstore.Frozen, 1)
	c.Freeze(func(f *blockstore.Frozen) { frozen <- f })
	later := make(chan error, 1)
	index := uint64(0)
	go func() {
		var err error
		index, err = b.own(t.Context(), c)
		later <- err
	}()
	select {
	case f := <-frozen:
		if f != nil {
			t.Error("a content was frozen that is being replaced")
		}
	case <-ctx.Done():
		t.Error("the next checkpoint waits")
	}
	if c.Applied() != 0 || len(later) > 0 {
		t.Error("the image did not wait")
	}
	b.goOn()
	select {
	case <-b.heard.installed:
	case err := <-b.heard.stuck:
		t.Fatal(err)
	}
	if err := <-later; err != nil || index != imaged || c.Applied() != imaged {
		t.Errorf("at %d, applied %d, want %d: %v", index, c.Applied(), imaged, err)
	}
}

// TestBadImageBesideACheckpoint: the state of an image does not fit its data. The copyset stops, and who waited for it hears so.
func TestBadImageBesideACheckpoint(t *testing.T) {
	b := newBench(t, imaged+1)
	c := b.contents[1]
	c.Install(b.image)
	later := make(chan error, 2)
	go func() { later <- c.Stop(t.Context()) }()
	b.goOn()
	if err := <-b.heard.stuck; err == nil {
		t.Error("no reason")
	}
	if err := <-later; err != nil {
		t.Error(err)
	}
	if _, err := b.own(t.Context(), c); !errors.Is(err, sched.ErrStopped) {
		t.Errorf("it goes on: %v", err)
	}
	if _, err := b.own(t.Context(), b.contents[0]); err != nil {
		t.Errorf("the other one does not: %v", err)
	}
}

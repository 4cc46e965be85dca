package chunkrpc

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// The chunks of a gated disk, besides chunk 0. Only cachedChunk is in memory.
const cachedChunk, damagedChunk, fastChunk = 1, 2, 3

// gated is a disk on which each probe, repair and read of chunk 0 waits for a value from gate.
type gated struct {
	*fake
	gate  chan struct{}
	mu    sync.Mutex
	began []layout.VolumeID
	// prefetched counts the calls of Prefetch. damaged makes reads of damagedChunk fail until it is repaired.
	prefetched atomic.Int32
	damaged    atomic.Bool
}

func (g *gated) Prefetch(layout.ChunkID, uint32, uint32) { g.prefetched.Add(1) }

func (g *gated) repair(context.Context, group, *blockstore.ChecksumError) error {
	<-g.gate
	g.damaged.Store(false)
	return nil
}

func (g *gated) find(layout.CopysetID) group { return g }

func (g *gated) wait(ch layout.ChunkID) {
	g.mu.Lock()
	g.began = append(g.began, ch.Volume)
	g.mu.Unlock()
	<-g.gate
}

// started returns the volumes of the disk reads that have begun.
func (g *gated) started() []layout.VolumeID {
	synctest.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.began)
}

func (g *gated) Probe(ch layout.ChunkID, _, _ uint32, _ bool) error { g.wait(ch); return nil }

func (g *gated) Read(ch layout.ChunkID, off uint32, dst []byte, crcs []uint32, a *multiraft.Access) ([]uint32, multiraft.Reply) {
	if ch.Index == damagedChunk && g.damaged.Load() {
		return crcs, multiraft.Reply{Status: multiraft.Damaged, Err: &blockstore.ChecksumError{Chunk: ch}}
	}
	if ch.Index == 0 {
		g.wait(ch)
	}
	return g.fake.Read(ch, off, dst, crcs, a)
}

func (g *gated) ReadCached(ch layout.ChunkID, off uint32, dst []byte, crcs []uint32, a *multiraft.Access) ([]uint32, multiraft.Reply, bool) {
	if ch.Index != cachedChunk {
		return crcs, multiraft.Reply{}, false
	}
	return g.fake.ReadCached(ch, off, dst, crcs, a)
}

// onGatedDisk runs f with a session that has two readers per lane. send fails the test if the receiver blocks.
func onGatedDisk(t *testing.T, f func(t *testing.T, g *gated, se *session, send func(...*chunkv1.Request))) {
	g := &gated{fake: newFake()}
	within(t, g, func(t *testing.T, se *session, take func(*chunkv1.Requests) chan error) {
		g.gate = make(chan struct{})
		defer close(g.gate)
		f(t, g, se, func(list ...*chunkv1.Request) {
			t.Helper()
			if done := take(&chunkv1.Requests{Version: 1, Requests: list}); len(done) != 1 || <-done != nil {
				t.Fatal("the receiver is blocked")
			}
		})
	})
}

func readOf(id, volume uint64, chunk, length uint32) *chunkv1.Request {
	r := writeOf(id, nil)
	r.Op = chunkv1.Op_OP_READ
	r.Volume = volume
	r.Chunk = chunk
	r.Length = length
	return r
}

// answered takes the queued responses, and returns their ids in the order of sending.
func answered(t *testing.T, se *session) (ids []uint64) {
	t.Helper()
	synctest.Wait()
	for se.Next() != nil {
		for _, p := range se.sent {
			ids = append(ids, p.ID)
			if p.Status != chunkwire.OK {
				t.Errorf("request %d: status %d %s", p.ID, p.Status, p.Message)
			}
		}
	}
	return ids
}

// TestBlockedDiskRead: while all readers wait for the disk, writes and cached reads on the same stream continue.
func TestBlockedDiskRead(t *testing.T) {
	onGatedDisk(t, func(t *testing.T, g *gated, se *session, send func(...*chunkv1.Request)) {
		send(readOf(1, 9, 0, 4096))
		send(writeOf(2, make([]byte, 512)))
		send(readOf(3, 9, 0, 1<<20), readOf(4, 9, 0, 4096))
		send(readOf(5, 9, cachedChunk, 4096), writeOf(6, make([]byte, 4096)), readOf(7, 9, cachedChunk, inlineReadMax))
		if got := answered(t, se); !slices.Equal(got, []uint64{6, 5, 7}) {
			t.Errorf("with a blocked disk, the responses are %v", got)
		}
		for range 4 {
			g.gate <- struct{}{}
		}
		if got := answered(t, se); len(got) != 4 || se.mu.held != 0 || se.mu.bytes != 0 {
			t.Errorf("afterwards the responses are %v, and %d requests of %d bytes are held", got, se.mu.held, se.mu.bytes)
		}
	})
}

// TestReadersTakeTurns: a small read does not wait for large ones, and passes the deep queue of another volume.
func TestReadersTakeTurns(t *testing.T) {
	const scan, busy, quiet = 7, 8, 9
	onGatedDisk(t, func(t *testing.T, g *gated, _ *session, send func(...*chunkv1.Request)) {
		for id := range uint64(20) {
			send(readOf(id, scan, 0, 1<<20))
			send(readOf(100+id, busy, 0, 4096))
		}
		send(readOf(200, quiet, 0, 4096))
		if got := g.started(); !slices.Equal(got, []layout.VolumeID{scan, busy, busy}) { // 1 MiB takes all slots of its lane
			t.Fatalf("reads of the volumes %v began", got)
		}
		for !slices.Contains(g.started(), quiet) {
			g.gate <- struct{}{}
		}
		if got := slices.DeleteFunc(g.started(), func(v layout.VolumeID) bool { return v == scan }); len(got) != 4 {
			t.Errorf("small reads began in the order %v", got)
		}
	})
}

// TestFreedSlotsAreUsed: the slots of a long read go to several shorter ones.
func TestFreedSlotsAreUsed(t *testing.T) {
	onGatedDisk(t, func(t *testing.T, g *gated, _ *session, send func(...*chunkv1.Request)) {
		send(readOf(1, 9, 0, 1<<20), readOf(2, 9, 0, slotBytes), readOf(3, 9, 0, slotBytes))
		g.gate <- struct{}{}
		if got := g.started(); len(got) != 3 {
			t.Errorf("%d of 3 reads began", len(got))
		}
	})
}

// TestColdReadsShareAReader: the cold reads of a batch are in flight together on one reader, and those of another volume
// do not wait for them.
func TestColdReadsShareAReader(t *testing.T) {
	onGatedDisk(t, func(t *testing.T, g *gated, se *session, send func(...*chunkv1.Request)) {
		batch := slices.Repeat([]*chunkv1.Request{readOf(1, 8, 0, 4096)}, coldReadsMax)
		send(slices.Insert(batch, 3, readOf(2, 9, fastChunk, 4096))...)
		if got := answered(t, se); !slices.Equal(got, []uint64{2}) || g.prefetched.Load() != coldReadsMax || len(g.started()) != 1 {
			t.Errorf("the responses are %v, after %d prefetches and the reads %v", got, g.prefetched.Load(), g.started())
		}
		for range coldReadsMax {
			g.gate <- struct{}{}
		}
		if got := answered(t, se); len(got) != coldReadsMax {
			t.Errorf("%d responses", len(got))
		}
	})
}

// TestRepairDelaysNoOtherRead: a damaged block is repaired, and neither the receiver nor the reads of its batch wait.
func TestRepairDelaysNoOtherRead(t *testing.T) {
	onGatedDisk(t, func(t *testing.T, g *gated, se *session, send func(...*chunkv1.Request)) {
		g.damaged.Store(true)
		send(readOf(1, 9, damagedChunk, 4096), readOf(2, 9, fastChunk, 4096))
		if got := answered(t, se); !slices.Equal(got, []uint64{2}) {
			t.Errorf("during the repair, the responses are %v", got)
		}
		g.gate <- struct{}{}
		if got := answered(t, se); !slices.Equal(got, []uint64{1}) {
			t.Errorf("after the repair, the responses are %v", got)
		}
	})
}

// scratched is a disk whose blocks from first to end are damaged. A repair returns err, and mends one block if heals is set.
type scratched struct {
	*fake
	first, end uint32
	heals      bool
	err        error
}

func (s *scratched) find(layout.CopysetID) group { return s }

func (s *scratched) repair(context.Context, group, *blockstore.ChecksumError) error {
	if s.heals {
		s.first++
	}
	return s.err
}

func (s *scratched) ReadCached(_ layout.ChunkID, _ uint32, _ []byte, crcs []uint32, _ *multiraft.Access) ([]uint32, multiraft.Reply, bool) {
	return crcs, multiraft.Reply{}, false
}

func (s *scratched) Read(ch layout.ChunkID, off uint32, dst []byte, crcs []uint32, a *multiraft.Access) ([]uint32, multiraft.Reply) {
	if s.first < s.end {
		return crcs, multiraft.Reply{Status: multiraft.Damaged, Err: &blockstore.ChecksumError{Chunk: ch, Block: s.first}}
	}
	return s.fake.Read(ch, off, dst, crcs, a)
}

// TestReadOfDamagedRun: a host gets a medium error only for a block that cannot be repaired on a working disk.
func TestReadOfDamagedRun(t *testing.T) {
	for name, c := range map[string]struct {
		disk scratched
		want chunkwire.Status
	}{
		"all are repaired":       {scratched{heals: true}, chunkwire.OK},
		"a repair has no effect": {scratched{}, chunkwire.Checksum},
		"no peer has a copy":     {scratched{err: errors.New("no copy")}, chunkwire.Checksum},
		"the disk has failed":    {scratched{err: multiraft.ErrDiskFailed}, chunkwire.IO},
	} {
		t.Run(name, func(t *testing.T) {
			c.disk.fake = newFake()
			c.disk.end = 16
			within(t, &c.disk, func(t *testing.T, se *session, take func(*chunkv1.Requests) chan error) {
				take(&chunkv1.Requests{Version: 1, Requests: []*chunkv1.Request{readOf(1, 9, 0, 16*layout.BlockSize)}})
				synctest.Wait()
				se.Next()
				if len(se.sent) != 1 || se.sent[0].Status != c.want {
					t.Errorf("the responses are %v, want status %d", se.sent, c.want)
				}
			})
		})
	}
}

func (s *scratched) Probe(ch layout.ChunkID, _, _ uint32, _ bool) error {
	return &blockstore.ChecksumError{Chunk: ch}
}

// TestPartialWriteOfDamagedBlock: the same holds for a write that needs the old block.
func TestPartialWriteOfDamagedBlock(t *testing.T) {
	outcomes := map[error]chunkwire.Status{
		errors.New("no copy"):   chunkwire.Checksum,
		multiraft.ErrDiskFailed: chunkwire.IO,
		nil:                     chunkwire.IO, // the repair has no effect
	}
	for err, want := range outcomes {
		within(t, &scratched{fake: newFake(), err: err}, func(t *testing.T, se *session, take func(*chunkv1.Requests) chan error) {
			take(&chunkv1.Requests{Version: 1, Requests: []*chunkv1.Request{writeOf(1, make([]byte, 512))}})
			synctest.Wait()
			se.Next()
			if len(se.sent) != 1 || se.sent[0].Status != want {
				t.Errorf("%v: the responses are %v, want status %d", err, se.sent, want)
			}
		})
	}
}

// flushes counts the calls of a stream.
type flushes struct{ flushed, woken int }

func (f *flushes) Flush() { f.flushed++ }
func (f *flushes) Wake()  { f.woken++ }

// TestCachedReadsShareAFrame: the cached reads of a batch wake no goroutine and are written together.
func TestCachedReadsShareAFrame(t *testing.T) {
	onGatedDisk(t, func(t *testing.T, _ *gated, se *session, send func(...*chunkv1.Request)) {
		calls := &flushes{}
		se.conn = calls
		send(slices.Repeat([]*chunkv1.Request{readOf(1, 9, cachedChunk, 4096)}, 15)...)
		se.Next()
		if *calls != (flushes{flushed: 1}) || len(se.sent) != 15 {
			t.Errorf("%+v, and the frame has %d responses", *calls, len(se.sent))
		}
	})
}

// TestSmallResponsesPass: a small response waits for at most one large one, and a flood of them starves no large one.
func TestSmallResponsesPass(t *testing.T) {
	small := &chunkwire.Response{Data: make([]byte, 4096)}
	large := &chunkwire.Response{Data: make([]byte, 1<<20)}
	var q responseQueue
	for range 20 {
		q.push(large)
	}
	for range 5 {
		q.batch(nil)
		q.push(small)
		if q.batch(nil)[0] != small {
			t.Fatal("a small response waits for a second large one")
		}
	}
	for range 10000 {
		q.push(small)
	}
	for passed := 0; q.large.len() > 0; {
		if batch := q.batch(nil); batch[0] == large {
			passed = 0
		} else {
			passed += len(batch) * length(small)
			if passed > length(large)+batchBytes {
				t.Fatalf("%d bytes have passed a large response", passed)
			}
		}
	}
}

// TestLongBuffersAreAligned: the disk can read directly into the buffer of any large response, new or reused.
func TestLongBuffersAreAligned(t *testing.T) {
	for _, n := range []int{4096, 64 << 10, 36 << 10, 132 << 10, 256 << 10, 4096, 1 << 20, 516 << 10, readMax, 1<<20 + 4096} {
		p := acquire()
		reserve(p, n)
		if len(p.Data) != n || n >= chunkwire.LargeMin && !vfs.IsAligned(p.Data, 0) {
			t.Errorf("%d bytes at %p for %d", len(p.Data), p.Data, n)
		}
		release(p)
	}
}

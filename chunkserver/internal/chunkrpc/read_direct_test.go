package chunkrpc

import (
	"bytes"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// unmappedChunk is a chunk of a directDisk whose extent map is not in memory.
const unmappedChunk = 4

// directDisk is a disk and its read queue. A submission waits for a value from accept, which limits the reads that it takes.
// Direct reads return directByte, and end when the test says so.
type directDisk struct {
	*gated
	accept  chan int
	flying  chan vfs.QueuedRead
	ended   chan []vfs.QueuedRead
	pinned  atomic.Int32
	deposed atomic.Bool
}

const directByte = 0xd1

func (d *directDisk) find(layout.CopysetID) group { return d }

func (d *directDisk) Locate(ch layout.ChunkID, _, _ uint32, wait bool, _ *blockstore.Located, _ *multiraft.Access) bool {
	if ch.Index == unmappedChunk && !wait {
		return false
	}
	d.pinned.Add(1)
	return true
}

func (d *directDisk) FinishRead(_ layout.VolumeID, _ *blockstore.Located, r *vfs.Range, crcs []uint32, _ *multiraft.Access) ([]uint32, bool) {
	d.pinned.Add(-1)
	return layout.AppendCRCs(crcs, r.Data, 0), r.Err == nil && !d.deposed.Load()
}

func (d *directDisk) Submit(reads []vfs.QueuedRead) int {
	n := min(<-d.accept, len(reads))
	for _, r := range reads[:n] {
		d.flying <- r
	}
	return n
}

func (d *directDisk) Collect(done func([]vfs.QueuedRead)) {
	for reads := range d.ended {
		done(reads)
	}
}

func (d *directDisk) Close() { close(d.ended) }

// acceptAll lets all waiting submissions pass.
func (d *directDisk) acceptAll() {
	for {
		synctest.Wait()
		select {
		case d.accept <- vfs.QueueDepth:
		default:
			return
		}
	}
}

// end ends all reads in flight together.
func (d *directDisk) end(err error) {
	var reads []vfs.QueuedRead
	for synctest.Wait(); len(d.flying) > 0; {
		r := <-d.flying
		r.Err = err
		if !vfs.IsAligned(r.Data, r.Offset) {
			r.Err = syscall.EINVAL
		}
		copy(r.Data, bytes.Repeat([]byte{directByte}, len(r.Data)))
		reads = append(reads, r)
	}
	d.ended <- reads
}

// onDirectDisk runs f with a session. In the end, nothing may be pinned or held.
func onDirectDisk(t *testing.T, f func(t *testing.T, d *directDisk, se *session, send func(...*chunkv1.Request))) {
	d := &directDisk{gated: &gated{fake: newFake()}}
	queue := func() vfs.ReadQueue {
		d.accept, d.flying, d.ended = make(chan int), make(chan vfs.QueuedRead, vfs.QueueDepth), make(chan []vfs.QueuedRead)
		return d
	}
	withQueue(t, d, queue, func(t *testing.T, se *session, take func(*chunkv1.Requests) chan error) {
		f(t, d, se, func(list ...*chunkv1.Request) {
			t.Helper()
			if done := take(&chunkv1.Requests{Version: 1, Requests: list}); len(done) != 1 || <-done != nil {
				t.Fatal("the receiver is blocked")
			}
		})
		if free := len(se.s.direct.mu.free); d.pinned.Load() != 0 || se.mu.inflight != 0 || free != vfs.QueueDepth {
			t.Errorf("%d reads are pinned and %d in flight, and %d slots are free", d.pinned.Load(), se.mu.inflight, free)
		}
	})
}

// sources takes the queued responses, and counts those with the data of a direct read, and the others.
func sources(se *session) (direct, others int) {
	synctest.Wait()
	for se.Next() != nil {
		for _, p := range se.sent {
			if len(p.Data) > 0 && p.Data[0] == directByte && layout.VerifyBlocks(p.Data, p.CRCs) < 0 {
				direct++
			} else {
				others++
			}
		}
	}
	return direct, others
}

// TestDirectReadsShareAFrame: reads that end together are written together, also one whose extent map a reader had to load.
func TestDirectReadsShareAFrame(t *testing.T) {
	onDirectDisk(t, func(t *testing.T, d *directDisk, se *session, send func(...*chunkv1.Request)) {
		calls := &flushes{}
		se.conn = calls
		send(readOf(1, 9, fastChunk, 4096), readOf(2, 9, unmappedChunk, 8192), readOf(3, 8, fastChunk, inlineReadMax))
		d.acceptAll()
		d.end(nil)
		if direct, others := sources(se); direct != 3 || others != 0 || *calls != (flushes{flushed: 1}) {
			t.Errorf("%d direct reads and %d others, with %+v", direct, others, *calls)
		}
	})
}

// TestBlockedSubmission: while the kernel accepts no read, the stream continues. Reads beyond the queue's depth go to the readers.
func TestBlockedSubmission(t *testing.T) {
	onDirectDisk(t, func(t *testing.T, d *directDisk, se *session, send func(...*chunkv1.Request)) {
		for range vfs.QueueDepth {
			send(readOf(1, 9, fastChunk, 4096))
		}
		send(writeOf(2, make([]byte, 4096)), readOf(3, 9, cachedChunk, 4096))
		send(readOf(4, 8, fastChunk, 4096))
		if got := answered(t, se); !slices.Equal(got, []uint64{2, 3, 4}) {
			t.Errorf("the responses are %v", got)
		}
		d.acceptAll()
		d.end(nil)
		if direct, others := sources(se); direct != vfs.QueueDepth || others != 0 {
			t.Errorf("afterwards %d direct reads and %d others", direct, others)
		}
	})
}

// TestFailedDirectRead: its data is never sent, and a reader repeats it.
func TestFailedDirectRead(t *testing.T) {
	for name, fail := range map[string]func(d *directDisk){
		"not accepted": func(d *directDisk) { d.accept <- 0 },
		"read error":   func(d *directDisk) { d.acceptAll(); d.end(syscall.EIO) },
		"lost lease":   func(d *directDisk) { d.acceptAll(); d.deposed.Store(true); d.end(nil) },
	} {
		t.Run(name, func(t *testing.T) {
			onDirectDisk(t, func(t *testing.T, d *directDisk, se *session, send func(...*chunkv1.Request)) {
				send(readOf(1, 9, fastChunk, 4096))
				fail(d)
				if direct, others := sources(se); direct != 0 || others != 1 {
					t.Errorf("%d direct reads and %d others", direct, others)
				}
			})
		})
	}
}

// TestDirectReadOfClosedStream: it is unpinned, and the read of another stream that ends with it gets its response.
func TestDirectReadOfClosedStream(t *testing.T) {
	onDirectDisk(t, func(t *testing.T, d *directDisk, se *session, send func(...*chunkv1.Request)) {
		gone := newSession(se.s, deaf{})
		gone.ctx = se.ctx
		batch, err := proto.Marshal(&chunkv1.Requests{Version: 1, Requests: []*chunkv1.Request{readOf(1, 9, fastChunk, 4096)}})
		if err != nil || gone.receive(batch) != nil {
			t.Fatal("the read has not started", err)
		}
		gone.close()
		calls := &flushes{}
		se.conn = calls
		send(readOf(2, 9, fastChunk, 4096))
		d.acceptAll()
		d.end(nil)
		if direct, _ := sources(se); direct != 1 || calls.flushed+calls.woken != 1 {
			t.Errorf("%d direct reads, with %+v", direct, *calls)
		}
	})
}

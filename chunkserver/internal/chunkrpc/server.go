package chunkrpc

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/internal/base/payload"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Limits.
const (
	// payloadMax limits a batch of requests, in bytes. It fits the largest request plus many small ones.
	payloadMax = 48 << 20
	// readMax limits the length of a read, in bytes.
	readMax = 16 << 20
	// inflightMax and inflightBytes limit the number and size of a stream's pending requests and unsent responses.
	inflightMax   = 8192
	inflightBytes = 128 << 20
	// takeMax is how long a client may refuse to read responses while its next request waits for capacity.
	takeMax = 10 * time.Second
	// lateMax limits how long a request may have been in transit. By then another initiator may have replaced the
	// sender. A host that has powered off its predecessor need not wait longer than this plus one second, the time for
	// which a command counts as wanted (package storage/volume).
	lateMax = 2 * time.Second
	// batchBytes limits a batch of several responses.
	batchBytes = 64<<10 - 512
	// drainMax limits the wait for pending requests when the chunkserver stops.
	drainMax = 250 * time.Millisecond
	// responseOverhead approximates the encoded size of a response without data, checksums and runs. runLength is the
	// maximum size of a run. Both are in bytes.
	responseOverhead, runLength = 32, 14
	// inlineReadMax is the longest read that the receiving goroutine serves itself if it is cached, and inlineBytesMax
	// the total of such reads in a batch, in bytes. More would delay the next batch.
	inlineReadMax, inlineBytesMax = 32 << 10, 256 << 10
	// triesMax limits the attempts of a read, including retries after a raise or a repeated repair.
	triesMax = 4
	// repairTimeout limits the repair of a block hit by a read.
	repairTimeout = 3 * time.Second
)

// Host finds the copysets of the chunkserver and repairs their blocks.
type Host interface {
	Group(id layout.CopysetID) *multiraft.Group
	Repair(ctx context.Context, g *multiraft.Group, e *blockstore.ChecksumError) error
}

// group is the local peer of a copyset, implemented by *multiraft.Group.
type group interface {
	Propose(c *copyset.Command, w multiraft.Waiter)
	ProposeCached(c *copyset.Command, w multiraft.Waiter) bool
	ConfirmRead(b *multiraft.ReadBatch, w multiraft.Waiter)
	Read(ch layout.ChunkID, off uint32, dst []byte, crcs []uint32, a *multiraft.Access) ([]uint32, multiraft.Reply)
	ReadCached(ch layout.ChunkID, off uint32, dst []byte, crcs []uint32, a *multiraft.Access) ([]uint32, multiraft.Reply, bool)
	Locate(ch layout.ChunkID, off, length uint32, wait bool, at *blockstore.Located, a *multiraft.Access) bool
	FinishRead(v layout.VolumeID, at *blockstore.Located, r *vfs.Range, crcs []uint32, a *multiraft.Access) ([]uint32, bool)
	Prefetch(ch layout.ChunkID, off, length uint32)
	Allocated(ch layout.ChunkID, off, length uint32, runs []layout.Run, a *multiraft.Access) ([]layout.Run, multiraft.Reply)
	FindChunks(first layout.ChunkID, n uint32, ordered bool, a *multiraft.Access) ([]layout.Run, multiraft.Reply)
	FindChunksCached(first layout.ChunkID, n uint32, a *multiraft.Access) ([]layout.Run, bool)
	Probe(ch layout.ChunkID, off, length uint32, all bool) error
	Leading() bool
	ConfirmLeader() multiraft.Reply
}

// groups is Host expressed in terms of group.
type groups interface {
	// find returns the copyset's local peer, or nil.
	find(id layout.CopysetID) group
	repair(ctx context.Context, g group, e *blockstore.ChecksumError) error
}

// hosted adapts a Host to groups.
type hosted struct{ host Host }

func (h hosted) find(id layout.CopysetID) group {
	if g := h.host.Group(id); g != nil {
		return g
	}
	return nil
}

func (h hosted) repair(ctx context.Context, g group, e *blockstore.ChecksumError) error {
	return h.host.Repair(ctx, g.(*multiraft.Group), e) // the only type that find returns
}

// Server serves the requests of api/chunk/v1.
type Server struct {
	groups  groups
	readers *readers
	direct  *directReads
	stats   Stats
	sharing sharing
	// observer may be nil.
	observer Observer
}

// New returns a Server with the given number of reader goroutines for small reads, and as many for large ones. Without
// a queue of the data file, all short reads go through the page cache. It serves streams only while Run is running.
func New(host Host, readers int, queue vfs.ReadQueue) *Server {
	return &Server{groups: hosted{host}, readers: newReaders(readers), direct: newDirectReads(queue)}
}

// Observe sets the receiver of the latencies that clients report. It must be called before the first stream is served.
func (s *Server) Observe(o Observer) { s.observer = o }

// Run serves reads until ctx is done. The caller must close all streams first, so that none is left waiting for a read.
func (s *Server) Run(ctx context.Context) {
	var direct sync.WaitGroup
	direct.Go(s.direct.run)
	s.readers.run(ctx)
	s.direct.stop()
	direct.Wait()
}

// Stats returns the counters.
func (s *Server) Stats() *Stats { return &s.stats }

// Service returns the handler for stream.Chunk streams.
func (s *Server) Service() stream.Service {
	return stream.Service{Max: payloadMax, LateMax: lateMax, Serve: s.serve}
}

// serve serves one stream.
func (s *Server) serve(ctx context.Context, conn *stream.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends a wait for capacity
	se := newSession(s, conn)
	se.ctx = ctx
	se.gate = conn.Gate
	take := func(b []byte) error {
		se.buffer = conn.Buffer()
		return se.receive(b)
	}
	_ = conn.Run(ctx, se, take, se.drain) // the client knows the error, or is gone
	se.close()
}

// session is one stream.
type session struct {
	s    *Server
	ctx  context.Context
	conn outlet
	mu   struct {
		sync.Mutex
		queue    responseQueue
		inflight int  // requests without a response yet
		held     int  // inflight plus unsent responses
		bytes    int  // of held: request weights plus response lengths
		waiting  bool // a goroutine waits on room
		closed   bool
	}
	room chan struct{}
	// Owned by receive.
	gate    trust.Gate
	batch   chunkwire.Requests
	buffer  *payload.Buffer // of a long batch
	command copyset.Command // of the request being started
	// arrived has the reads whose queries are not sent yet.
	arrived multiraft.ReadBatch
	// short holds the reads that wait for serveCached, and served its unsent responses.
	short      []*read
	shortBytes int
	served     []*chunkwire.Response
	// Owned by the caller of Next.
	frame *stream.Frame
	sent  []*chunkwire.Response // in the last frame
	// changes is the count of Server.sharing at the last frame.
	changes uint64
}

// outlet is the sending side of a stream.
type outlet interface {
	Flush()
	Wake()
}

func newSession(s *Server, conn outlet) *session {
	return &session{s: s, conn: conn, room: make(chan struct{}, 1), frame: stream.NewFrame(batchBytes), changes: s.sharing.changes.Load()}
}

// receive handles a batch. When it returns, every request has completed, copied what it needs of b, or retained b's buffer.
func (se *session) receive(b []byte) error {
	t := &se.batch
	defer func() { // nothing may point to b any more
		t.Reset()
		se.command = copyset.Command{}
		se.buffer = nil
	}()
	if err := t.Parse(b); err != nil {
		return fmt.Errorf("chunkrpc: %w", err)
	}
	for i := range t.List {
		err := se.gate.Check(uint32(t.List[i].Op))
		if err == nil && !t.List[i].Initiator.Bulk() {
			err = se.gate.CheckHost()
		}
		if err != nil {
			return fmt.Errorf("chunkrpc: %w", err)
		}
	}
	se.observe(t)
	return se.take(t)
}

// errNotTaken closes a stream whose client keeps sending requests without reading responses.
var errNotTaken = fmt.Errorf("chunkrpc: client has not read a response for %v", takeMax)

// take starts the requests of a batch, as capacity allows. Short reads come last, because the receiver serves them
// itself if they are cached.
func (se *session) take(t *chunkwire.Requests) error {
	for list := t.List; len(list) > 0; {
		n, err := se.reserve(list)
		if err != nil {
			return err
		}
		for i := range list[:n] {
			r := &list[i]
			if t.Version != chunkwire.Version {
				se.answer(weight(r), refuse(r.ID, chunkwire.BadVersion))
			} else {
				se.begin(r)
			}
		}
		se.arrived.Send() // first, so that the round trip overlaps with the reads
		se.serveCached()
		list = list[n:]
	}
	return nil
}

// weight returns a request's share of inflightBytes, which is always far below the limit.
func weight(r *chunkwire.Request) int { return max(len(r.Data), int(min(r.Length, readMax))) }

// reserve reserves capacity for a prefix of reqs and returns its length. It waits until at least one request fits. It
// returns errNotTaken or the error of the stream's context.
func (se *session) reserve(reqs []chunkwire.Request) (int, error) {
	for {
		n := 0
		se.mu.Lock()
		for ; n < len(reqs) && se.mu.held < inflightMax; n++ {
			w := weight(&reqs[n])
			if se.mu.bytes+w > inflightBytes {
				break
			}
			se.mu.held++
			se.mu.inflight++
			se.mu.bytes += w
		}
		unsent := se.mu.held > se.mu.inflight
		se.mu.waiting = n == 0
		se.mu.Unlock()
		if n > 0 {
			return n, nil
		}
		select {
		case <-se.room:
		case <-time.After(takeMax):
			if unsent { // the whole time, since sending one would have signaled room
				return 0, errNotTaken
			}
		case <-se.ctx.Done():
			return 0, fmt.Errorf("chunkrpc: waiting for request capacity: %w", se.ctx.Err())
		}
	}
}

// answer queues the response to a request of the given weight. It does not block. The response to the last pending
// request is sent immediately; others are batched by the stream's goroutine.
func (se *session) answer(weight int, r *chunkwire.Response) {
	switch first, last := se.enqueue(weight, r); {
	case last:
		se.conn.Flush()
	case first:
		se.conn.Wake()
	}
}

// enqueue queues responses, whose requests had the given total weight. It reports whether the queue was empty, and
// whether no request is pending any more.
func (se *session) enqueue(weight int, list ...*chunkwire.Response) (first, last bool) {
	se.mu.Lock()
	first = se.mu.queue.len() == 0
	for _, r := range list {
		if !se.mu.closed {
			se.mu.queue.push(r)
		}
		se.mu.bytes += length(r)
	}
	se.mu.inflight -= len(list)
	se.mu.bytes -= weight
	last = se.mu.inflight == 0
	waiting := se.mu.waiting
	se.mu.waiting = false
	se.mu.Unlock()
	if waiting {
		wait.Signal(se.room)
	}
	return first, last
}

// Next returns the next batch of responses; see stream.Source.
func (se *session) Next() *stream.Frame {
	sent := len(se.sent)
	bytes := 0
	for _, r := range se.sent {
		bytes += length(r)
		release(r)
	}
	clear(se.sent)
	se.mu.Lock()
	se.mu.held -= sent
	se.mu.bytes -= bytes
	waiting := se.mu.waiting && sent > 0
	if waiting {
		se.mu.waiting = false
	}
	se.sent = se.mu.queue.batch(se.sent[:0])
	se.mu.Unlock()
	if waiting {
		wait.Signal(se.room)
	}
	if len(se.sent) == 0 {
		return nil
	}
	se.sent[0].Shared = se.s.sharing.changed(&se.changes)
	se.frame.Reset()
	write(se.frame, se.sent)
	return se.frame
}

// drain waits up to drainMax for all requests to complete.
func (se *session) drain() {
	end := time.NewTimer(drainMax)
	defer end.Stop()
	for {
		se.mu.Lock()
		left := se.mu.inflight
		se.mu.waiting = left > 0
		se.mu.Unlock()
		if left == 0 {
			return
		}
		select {
		case <-se.room:
		case <-end.C:
			return
		}
	}
}

// close drops the queued responses and all later ones.
func (se *session) close() {
	se.mu.Lock()
	defer se.mu.Unlock()
	se.mu.closed = true
	se.mu.queue = responseQueue{}
	se.frame.Free()
	se.frame = nil
}

// length approximates a response's size in bytes, both encoded and in memory.
func length(p *chunkwire.Response) int {
	return len(p.Data) + 4*len(p.CRCs) + runLength*len(p.Runs) + responseOverhead
}

// write writes a batch of responses, whose data must not change until the frame was sent.
func write(f *stream.Frame, responses []*chunkwire.Response) {
	chunkwire.Begin(f)
	for _, p := range responses {
		p.AppendTo(f)
	}
}

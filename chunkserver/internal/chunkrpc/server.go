package chunkrpc

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Limits.
const (
	// PayloadMax bounds a batch of requests, in bytes: the largest request, and many small ones.
	PayloadMax = 48 << 20
	// ReadMax is the most that one request reads, in bytes.
	ReadMax = 16 << 20
	// inflightMax and inflightBytes bound the unanswered requests and unsent answers of one stream, in number and
	// bytes.
	inflightMax   = 8192
	inflightBytes = 128 << 20
	// takeMax is for how long a client may take no answers while its next request waits for room.
	takeMax = 10 * time.Second
	// lateMax bounds how long a request may have waited on its way. Its gateway has asked again by then
	// (chunkclient.Options.Attempt), and another initiator may have replaced its initiator. A host that cut the power
	// of its predecessor need not wait longer than this and another second. For that second a command counts as wanted
	// (package storage/volume).
	lateMax = 2 * time.Second
	// batchBytes bounds a batch of several responses: more begin the next one.
	batchBytes = 64<<10 - 512
	// settleMax bounds the wait for answers when the chunkserver stops.
	settleMax = 250 * time.Millisecond
	// responseOverhead is about the length of a response's encoding without data, checksums and runs, and runLength the
	// most that one run takes, in bytes.
	responseOverhead, runLength = 32, 14
	// hereMax is the longest read, in bytes, that the receiving goroutine serves itself.
	hereMax = 32 << 10
	// readQueue bounds the jobs that wait for a reader.
	readQueue = 16 << 10
	// triesMax is how often one read is tried: first, after a raise, after a repair.
	triesMax = 4
	// repairTimeout bounds the repair of one block that a read met.
	repairTimeout = 3 * time.Second
)

// Host finds the copysets of the chunkserver and repairs their blocks.
type Host interface {
	Group(id layout.CopysetID) *multiraft.Group
	Repair(ctx context.Context, g *multiraft.Group, e *blockstore.ChecksumError) error
}

// group is the local peer of a copyset; *multiraft.Group is one.
type group interface {
	Propose(c *copyset.Command, w multiraft.Waiter)
	Read(ch layout.ChunkID, off uint32, dst []byte, crcs []uint32, a *multiraft.Access) ([]uint32, multiraft.Reply)
	Allocated(ch layout.ChunkID, off, length uint32, runs []layout.Run, a *multiraft.Access) ([]layout.Run, multiraft.Reply)
	Probe(ch layout.ChunkID, off, length uint32, all bool) error
	Leading() bool
}

// groups is Host in terms of group.
type groups interface {
	// find returns the peer of the copyset here, or nil.
	find(id layout.CopysetID) group
	repair(ctx context.Context, g group, e *blockstore.ChecksumError) error
}

// hosted is the groups of a Host.
type hosted struct{ host Host }

func (h hosted) find(id layout.CopysetID) group {
	if g := h.host.Group(id); g != nil {
		return g
	}
	return nil
}

func (h hosted) repair(ctx context.Context, g group, e *blockstore.ChecksumError) error {
	return h.host.Repair(ctx, g.(*multiraft.Group), e) // find returns no other
}

// job is a request that waits for a reader.
type job interface{ run(ctx context.Context) }

// Server serves the requests of api/chunk/v1.
type Server struct {
	groups  groups
	readers int
	jobs    chan job
	stats   Stats
}

// New returns a Server with that many goroutines for reads. Its streams are served while Run runs.
func New(host Host, readers int) *Server {
	return &Server{groups: hosted{host}, readers: readers, jobs: make(chan job, readQueue)}
}

// Run serves reads until ctx ends. All streams have ended before, so none of them waits for a read any more.
func (s *Server) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for range s.readers {
		wg.Go(func() {
			for {
				select {
				case j := <-s.jobs:
					j.run(ctx)
				case <-ctx.Done():
					return
				}
			}
		})
	}
	wg.Wait()
}

// Stats returns the counters.
func (s *Server) Stats() *Stats { return &s.stats }

// Service returns how the streams of stream.Chunk are served.
func (s *Server) Service() stream.Service {
	return stream.Service{Max: PayloadMax, LateMax: lateMax, Serve: s.serve}
}

// serve serves one stream.
func (s *Server) serve(ctx context.Context, conn *stream.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // of the reads that are under way
	se := newSession(s, conn)
	se.ctx, se.gate = ctx, conn.Gate
	_ = conn.Run(ctx, se, se.receive, se.settle) // the client knows the error, or is gone
	se.close()
}

// session is one stream.
type session struct {
	s    *Server
	ctx  context.Context
	conn outlet
	mu   struct {
		sync.Mutex
		queue    []*chunkwire.Response
		inflight int  // requests that are not answered
		held     int  // the same, and answers that are not sent
		bytes    int  // of held: the weight of requests, the length of answers
		waiting  bool // a goroutine waits on room
		closed   bool
	}
	room chan struct{}
	// Owned by receive.
	gate    trust.Gate
	batch   chunkwire.Requests
	command copyset.Command // of the request that begins
	// Owned by the caller of Next.
	frame *stream.Frame
	taken []*chunkwire.Response
	sent  int // of taken: how many are in the last frame
	spare []*chunkwire.Response
}

// outlet is the sending side of a stream.
type outlet interface {
	Flush()
	Wake()
}

func newSession(s *Server, conn outlet) *session {
	return &session{s: s, conn: conn, room: make(chan struct{}, 1), frame: stream.NewFrame(batchBytes)}
}

// receive takes a batch. When it returns, each request is answered, or has its own copy of the bytes of b that it
// needs.
func (se *session) receive(b []byte) error {
	t := &se.batch
	defer func() { // nothing may point to b any more
		t.Reset()
		se.command = copyset.Command{}
	}()
	if err := t.Parse(b); err != nil {
		return fmt.Errorf("chunkrpc: %w", err)
	}
	for i := range t.List {
		if err := se.gate.Check(uint32(t.List[i].Op)); err != nil {
			return fmt.Errorf("chunkrpc: %w", err)
		}
	}
	return se.take(t)
}

// errNotTaken ends a stream whose client asks for more and takes no answers.
var errNotTaken = fmt.Errorf("chunkrpc: no answer was taken for %v", takeMax)

// take begins the requests of a batch, as many at a time as there is room for.
func (se *session) take(t *chunkwire.Requests) error {
	last := -1
	if t.Version == chunkwire.Version {
		last = lastRead(t.List)
	}
	for at := 0; at < len(t.List); {
		n, err := se.reserve(t.List[at:])
		if err != nil {
			return err
		}
		for end := at + n; at < end; at++ {
			switch r := &t.List[at]; {
			case t.Version != chunkwire.Version:
				se.answer(weight(r), refuse(r.ID, chunkwire.BadVersion))
			case at != last:
				se.begin(r, false)
			}
		}
	}
	if last >= 0 {
		se.begin(&t.List[last], true)
	}
	return nil
}

// lastRead returns the index of the last short read, or -1. The receiving goroutine serves that read itself, after the
// others are on their way, because it would be idle. A long read would keep the next batch waiting.
func lastRead(reqs []chunkwire.Request) int {
	for i := len(reqs) - 1; i >= 0; i-- {
		if reqs[i].Op == chunkwire.Read && reqs[i].Length <= hereMax {
			return i
		}
	}
	return -1
}

// weight is how many of inflightBytes a request takes, which is far fewer than all.
func weight(r *chunkwire.Request) int { return max(len(r.Data), int(min(r.Length, ReadMax))) }

// reserve makes room for the first requests of reqs, and returns their number. It waits until there is room for one.
// Its error is that of the stream's context, or errNotTaken.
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
			if unsent { // for all that time: sending one makes room
				return 0, errNotTaken
			}
		case <-se.ctx.Done():
			return 0, fmt.Errorf("chunkrpc: no room for a request: %w", se.ctx.Err())
		}
	}
}

// answer queues a response for a request of that weight. It does not block. The answer to the last open request is sent
// at once; others wait for the stream's goroutine, which sends them together.
func (se *session) answer(weight int, r *chunkwire.Response) {
	se.mu.Lock()
	first := len(se.mu.queue) == 0
	if !se.mu.closed {
		se.mu.queue = append(se.mu.queue, r)
	}
	se.mu.inflight--
	se.mu.bytes += length(r) - weight
	last := se.mu.inflight == 0
	waiting := se.mu.waiting
	se.mu.waiting = false
	se.mu.Unlock()
	switch {
	case last:
		se.conn.Flush()
	case first:
		se.conn.Wake()
	}
	if waiting {
		signal(se.room)
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Next returns the next batch of responses; see stream.Source.
func (se *session) Next() *stream.Frame {
	sent, bytes := se.sent, 0
	for i, r := range se.taken[:sent] {
		bytes += length(r)
		release(r)
		se.taken[i] = nil
	}
	se.taken, se.sent = se.taken[sent:], 0
	se.mu.Lock()
	se.mu.held -= sent
	se.mu.bytes -= bytes
	waiting := se.mu.waiting && sent > 0
	if waiting {
		se.mu.waiting = false
	}
	if len(se.taken) == 0 {
		se.taken, se.mu.queue = se.mu.queue, se.spare[:0]
		se.spare = se.taken
	}
	se.mu.Unlock()
	if waiting {
		signal(se.room)
	}
	if len(se.taken) == 0 {
		return nil
	}
	se.sent = fill(se.taken)
	se.frame.Reset()
	write(se.frame, se.taken[:se.sent])
	return se.frame
}

// settle waits until all requests are answered, for settleMax at most.
func (se *session) settle() {
	end := time.NewTimer(settleMax)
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
	se.mu.closed, se.mu.queue = true, nil
	se.frame.Free()
	se.frame = nil
}

// fill returns how many responses go into one batch.
func fill(q []*chunkwire.Response) int {
	size := 0
	for i, r := range q {
		if size += length(r); size > batchBytes && i > 0 {
			return i
		}
	}
	return len(q)
}

// length is about how long the encoding of a response is, in bytes, and how much memory the response takes.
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

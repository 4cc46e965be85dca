package chunkrpc

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/protobuf/proto"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/stream/streamtest"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var testCluster = [16]byte{1, 2, 3}

// peer is a client.
type peer struct{ *streamtest.Peer }

// dial opens a stream to a server that serves g.
func dial(t *testing.T, g groups) peer {
	t.Helper()
	s := New(nil, 2, nil)
	s.groups = g
	return peer{streamtest.Dial(t, serve(t, s), stream.Hello{Purpose: stream.Chunk, Cluster: testCluster})}
}

func (p peer) send(t *testing.T, r *chunkv1.Requests) {
	t.Helper()
	b, err := proto.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	p.Send(b)
}

func (p peer) recv() (*chunkv1.Responses, error) {
	b, err := p.Recv()
	if err != nil {
		return nil, err
	}
	r := &chunkv1.Responses{}
	return r, proto.Unmarshal(b, r)
}

func writeOf(id uint64, data []byte) *chunkv1.Request {
	return &chunkv1.Request{
		Id: id, Op: chunkv1.Op_OP_WRITE, Copyset: 1, Volume: 9, Chunk: 2, Length: uint32(len(data)), Initiator: 4,
		Fence: &chunkv1.Fence{Epoch: 1}, AccessGeneration: 1, Seq: id, Data: data, Crcs: layout.AppendCRCs(nil, data, 0),
	}
}

// TestMalformedBatch: a batch that cannot be parsed closes its stream with the parser's error.
func TestMalformedBatch(t *testing.T) {
	for name, b := range map[string][]byte{
		"truncated": {0x12, 5, 8}, "field": {0}, "inner": {0x12, 2, 0x6a, 9}, "requests": bytes.Repeat([]byte{0x12, 0}, chunkwire.RequestsMax+1),
	} {
		p := dial(t, newFake())
		p.Send(b)
		var end *stream.EndError
		if _, err := p.Recv(); !errors.As(err, &end) || !strings.Contains(end.Reason, "chunkrpc: ") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestVersion: each request in a batch of an unknown version gets STATUS_VERSION.
func TestVersion(t *testing.T) {
	p := dial(t, newFake())
	p.send(t, &chunkv1.Requests{Version: 2, Requests: []*chunkv1.Request{writeOf(7, make([]byte, 4096))}})
	if r, err := p.recv(); err != nil || len(r.GetResponses()) != 1 || r.GetResponses()[0].GetStatus() != chunkv1.Status_STATUS_VERSION {
		t.Errorf("%v, %v", r, err)
	}
}

// noting records the payloads of proposed commands.
type noting struct {
	fake
	mu   sync.Mutex
	got  map[layout.Seq][]byte
	hold chan struct{} // Probe blocks on this channel
	cold bool          // no extent map is in memory
}

func (n *noting) find(layout.CopysetID) group { return n }

func (n *noting) Probe(layout.ChunkID, uint32, uint32, bool) error { <-n.hold; return nil }

func (n *noting) Propose(c *copyset.Command, w multiraft.Waiter) {
	n.mu.Lock()
	n.got[c.Seq] = bytes.Clone(c.Payload)
	n.mu.Unlock()
	w.Done(multiraft.Reply{Status: multiraft.Done, Outcome: copyset.Outcome{Code: copyset.OK}})
}

func (n *noting) ProposeCached(c *copyset.Command, w multiraft.Waiter) bool {
	if !n.cold {
		n.Propose(c, w)
	}
	return !n.cold
}

// deaf is a stream that sends nothing.
type deaf struct{}

func (deaf) Flush() {}
func (deaf) Wake()  {}

// TestBorrowedBytes: a request copies the bytes that it needs after its batch has been handled, whether or not it waits for a
// reader.
func TestBorrowedBytes(t *testing.T) {
	t.Run("cached", func(t *testing.T) { testBorrowedBytes(t, false) })
	t.Run("cold", func(t *testing.T) { testBorrowedBytes(t, true) })
}

func testBorrowedBytes(t *testing.T, cold bool) {
	n := &noting{got: map[layout.Seq][]byte{}, hold: make(chan struct{}), cold: cold}
	s := New(nil, 2, nil)
	s.groups = n
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { s.Run(ctx) })
	defer wg.Wait()
	defer cancel()
	se := newSession(s, deaf{})
	se.ctx = ctx
	batch := &chunkv1.Requests{Version: 1}
	for id := uint64(1); id <= 20; id++ {
		data := bytes.Repeat([]byte{byte(id)}, layout.BlockSize)
		if id%2 == 0 {
			data = data[:512] // a partial block
		}
		batch.Requests = append(batch.Requests, writeOf(id, data))
	}
	own, err := proto.Marshal(batch)
	if err != nil {
		t.Fatal(err)
	}
	if err := se.receive(own); err != nil {
		t.Fatal(err)
	}
	clear(own)
	close(n.hold)
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Millisecond) {
		se.mu.Lock()
		left := se.mu.inflight
		se.mu.Unlock()
		if left == 0 {
			break
		}
	}
	if se.mu.inflight != 0 || se.mu.held != 20 || se.mu.bytes != 20*responseOverhead || se.mu.queue.len() != 20 {
		t.Fatalf("%d requests and answers of %d bytes in flight, %d answers", se.mu.held, se.mu.bytes, se.mu.queue.len())
	}
	for seq, data := range n.got {
		if !bytes.Equal(data, bytes.Repeat([]byte{byte(seq)}, len(data))) || len(data) == 0 {
			t.Errorf("the data of %d has changed", seq)
		}
	}
	for _, p := range se.mu.queue.batch(nil) {
		if p.Status != chunkwire.OK {
			t.Errorf("%d: %v %s", p.ID, p.Status, p.Message)
		}
	}
	for _, r := range se.batch.List[:cap(se.batch.List)] {
		if r.Data != nil || se.command.Payload != nil {
			t.Fatal("a request still points to the received bytes")
		}
	}
}

// TestReads: each read of a batch gets its own data, whichever goroutine serves it, although responses are pooled.
func TestReads(t *testing.T) {
	f := newFake()
	p := dial(t, f)
	batch := &chunkv1.Requests{Version: 1}
	for range 50 {
		batch.Requests = batch.Requests[:0]
		for id := uint64(1); id <= 20; id++ {
			r := writeOf(id, nil)
			r.Op = chunkv1.Op_OP_READ
			r.Length = uint32(id) * layout.BlockSize
			batch.Requests = append(batch.Requests, r)
		}
		p.send(t, batch)
		for seen := 0; seen < 20; {
			rs, err := p.recv()
			if err != nil {
				t.Fatal(err)
			}
			for _, r := range rs.GetResponses() {
				seen++
				if r.GetStatus() != chunkv1.Status_STATUS_OK || len(r.GetData()) != int(r.GetId())*layout.BlockSize || layout.VerifyBlocks(r.GetData(), r.GetCrcs()) >= 0 {
					t.Fatalf("%d: %v, %d bytes", r.GetId(), r.GetStatus(), len(r.GetData()))
				}
			}
		}
	}
}

// stuck is a group whose reads block until hold is closed.
type stuck struct {
	fake
	hold chan struct{}
}

func (s *stuck) find(layout.CopysetID) group { return s }

func (s *stuck) Read(layout.ChunkID, uint32, []byte, []uint32, *multiraft.Access) ([]uint32, multiraft.Reply) {
	<-s.hold
	return nil, multiraft.Reply{Status: multiraft.NotReady}
}

func (s *stuck) ReadCached(layout.ChunkID, uint32, []byte, []uint32, *multiraft.Access) ([]uint32, multiraft.Reply, bool) {
	return nil, multiraft.Reply{}, false
}

// within runs f in virtual time on a session of a server that serves g. take passes a batch to the session, and returns a channel
// that gets the result once the batch has been handled.
func within(t *testing.T, g groups, f func(t *testing.T, se *session, take func(batch *chunkv1.Requests) chan error)) {
	withQueue(t, g, func() vfs.ReadQueue { return nil }, f)
}

// withQueue is like within, for a disk with direct reads.
func withQueue(t *testing.T, g groups, queue func() vfs.ReadQueue, f func(t *testing.T, se *session, take func(batch *chunkv1.Requests) chan error)) {
	synctest.Test(t, func(t *testing.T) {
		s := New(nil, 2, queue())
		s.groups = g
		ctx, cancel := context.WithCancel(context.Background())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		wg.Go(func() { s.Run(ctx) })
		se := newSession(s, deaf{})
		defer se.close()
		se.ctx = ctx
		f(t, se, func(batch *chunkv1.Requests) chan error {
			b, err := proto.Marshal(batch)
			if err != nil {
				t.Fatal(err)
			}
			done := make(chan error, 1)
			wg.Go(func() { done <- se.receive(b) })
			synctest.Wait()
			return done
		})
	})
}

// TestHeavyBatch: the reads of a batch start only while they fit in the session's memory limit. The others wait, however long the
// disk takes.
func TestHeavyBatch(t *testing.T) {
	g := &stuck{}
	within(t, g, func(t *testing.T, se *session, take func(*chunkv1.Requests) chan error) {
		g.hold = make(chan struct{})
		batch := &chunkv1.Requests{Version: 1}
		const n = 20
		for id := uint64(1); id <= n; id++ {
			r := writeOf(id, nil)
			r.Op = chunkv1.Op_OP_READ
			r.Length = readMax
			batch.Requests = append(batch.Requests, r)
		}
		batch.Requests[2].Length = inlineReadMax // the last request to start
		done := take(batch)
		time.Sleep(3 * takeMax)
		if se.mu.bytes > inflightBytes || len(done) > 0 || se.mu.held > inflightBytes/readMax+1 {
			t.Errorf("%d requests of %d bytes were begun", se.mu.held, se.mu.bytes)
		}
		close(g.hold)
		synctest.Wait()
		if len(done) != 1 || <-done != nil || se.mu.inflight != 0 || se.mu.queue.len() != n {
			t.Errorf("%d in flight, %d answers", se.mu.inflight, se.mu.queue.len())
		}
	})
}

// TestAnswersNotTaken: the session stops accepting requests from a client that reads no responses, and eventually closes its stream.
// It resumes if the client reads them in time.
func TestAnswersNotTaken(t *testing.T) {
	within(t, newFake(), func(t *testing.T, se *session, take func(*chunkv1.Requests) chan error) {
		all := &chunkv1.Requests{Version: 1}
		for id := uint64(1); id <= inflightMax; id++ {
			all.Requests = append(all.Requests, writeOf(id, nil)) // an invalid request, which is rejected
		}
		one := &chunkv1.Requests{Version: 1, Requests: all.Requests[:1]}
		if done := take(all); len(done) != 1 || <-done != nil {
			t.Fatal("there was no room for a whole batch")
		}
		more := take(one)
		time.Sleep(takeMax / 2)
		if len(more) > 0 || se.mu.queue.len() != inflightMax {
			t.Fatalf("%d answers are held", se.mu.queue.len())
		}
		for range 2 { // the second round reads the response to the request that waited
			for se.Next() != nil {
			}
			synctest.Wait()
		}
		if len(more) != 1 || <-more != nil || se.mu.bytes != 0 || se.mu.held != 0 {
			t.Fatalf("%d answers of %d bytes are held after they were taken", se.mu.held, se.mu.bytes)
		}
		if done := take(all); len(done) != 1 || <-done != nil {
			t.Fatal("there was no room afterwards")
		}
		more = take(one)
		time.Sleep(takeMax + time.Second)
		if err := <-more; !errors.Is(err, errNotTaken) {
			t.Errorf("the end: %v", err)
		}
	})
}

// TestStopWithoutRoom: a session that is waiting for capacity when the chunkserver stops returns the context's error.
func TestStopWithoutRoom(t *testing.T) {
	within(t, newFake(), func(t *testing.T, se *session, take func(*chunkv1.Requests) chan error) {
		ctx, cancel := context.WithCancel(se.ctx)
		se.ctx = ctx
		se.mu.held = inflightMax
		done := take(&chunkv1.Requests{Version: 1, Requests: []*chunkv1.Request{writeOf(1, nil)}})
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
}

// TestFill: responses are split into batches within the size limit, unless a single response exceeds it.
func TestFill(t *testing.T) {
	list := make([]*chunkwire.Response, 200)
	for i := range list {
		list[i] = &chunkwire.Response{ID: 1 << 62, Result: chunkwire.Result{Status: chunkwire.OK}, Data: make([]byte, i%70*1000), CRCs: make([]uint32, i%70/4)}
	}
	out := stream.NewFrame(batchBytes)
	var q responseQueue
	for _, p := range list {
		q.push(p)
	}
	for q.len() > 0 {
		batch := q.batch(nil)
		out.Reset()
		write(out, batch)
		if len(batch) == 0 || len(batch) > 1 && out.Len() > batchBytes {
			t.Fatalf("%d responses in %d bytes", len(batch), out.Len())
		}
	}
}

// TestSay: an error with invalid UTF-8 becomes a message that the generated code can decode.
func TestSay(t *testing.T) {
	p := &chunkwire.Response{}
	setMessage(p, errors.New("name \xff\xfe"))
	f := stream.NewFrame(0)
	write(f, []*chunkwire.Response{p})
	got := &chunkv1.Responses{}
	if err := proto.Unmarshal(f.Payload(nil), got); err != nil || got.GetResponses()[0].GetMessage() != "name \uFFFD" {
		t.Errorf("%v: %v", got, err)
	}
}

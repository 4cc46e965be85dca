package chunkclient

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// generated is a request as the generated code has it.
func generated(r *chunkwire.Request, id uint64) *chunkv1.Request {
	return &chunkv1.Request{
		Id: id, Op: chunkv1.Op(r.Op), Copyset: uint64(r.Copyset), Volume: uint64(r.Chunk.Volume), Chunk: r.Chunk.Index,
		Offset: r.Offset, Length: r.Length, Initiator: uint64(r.Initiator),
		Fence:            &chunkv1.Fence{Epoch: uint64(r.Fence.Epoch), Generation: uint64(r.Fence.Generation)},
		AccessGeneration: uint64(r.AccessGeneration), Seq: uint64(r.Seq), LowWater: uint64(r.LowWater), Data: r.Data, Crcs: r.CRCs,
	}
}

// TestBatches: whatever waits is sent, once and in order, in messages that keep to the limits.
func TestBatches(t *testing.T) {
	l := &streamLink{}
	l.mu.flight = map[uint64]*Call{}
	rnd := rand.New(rand.NewPCG(1, 2))
	var want []*chunkv1.Request
	for i := range 1000 {
		r := chunkwire.Request{Op: chunkwire.Write, Copyset: 1, Seq: layout.Seq(i + 1), Data: make([]byte, rnd.IntN(600))}
		switch i % 100 {
		case 10:
			r.Data = make([]byte, batchBytes+rnd.IntN(100000))
		case 50, 51, 52, 53:
			for range batchRequests / 3 { // so small that their number is what counts
				c := &Call{done: make(chan struct{}, 1)}
				l.Start(c)
				want = append(want, generated(&c.Request, c.Request.ID))
			}
		case 20, 21, 22:
			r.Data = make([]byte, batchBytes-rnd.IntN(100))
		}
		c := &Call{Request: r, done: make(chan struct{}, 1)}
		l.Start(c)
		want = append(want, generated(&r, c.Request.ID))
	}
	var got []*chunkv1.Request
	for f := l.Next(); f != nil; f = l.Next() {
		m := &chunkv1.Requests{}
		if err := proto.Unmarshal(f.Payload(nil), m); err != nil {
			t.Fatal(err)
		}
		n := len(m.GetRequests())
		said := l.taken[l.next-1].requests
		if m.GetVersion() != chunkwire.Version || n == 0 || n != said || n > batchRequests || f.Len() > batchBytes && n > 1 {
			t.Fatalf("version %d: %d requests, said %d, in %d bytes", m.GetVersion(), n, said, f.Len())
		}
		got = append(got, m.GetRequests()...)
	}
	if !slices.EqualFunc(got, want, func(a, b *chunkv1.Request) bool { return proto.Equal(a, b) }) {
		t.Fatal("other requests were sent")
	}
	if l.Next() != nil || l.mu.queued != 0 {
		t.Errorf("%d requests are left", l.mu.queued)
	}
}

func TestQueueBound(t *testing.T) {
	l := &streamLink{}
	l.mu.flight = map[uint64]*Call{}
	for range queuedMax {
		l.Start(&Call{done: make(chan struct{}, 1)})
	}
	c := &Call{done: make(chan struct{}, 1)}
	l.Start(c)
	<-c.Done()
	if c.Err == nil || len(l.mu.flight) != queuedMax {
		t.Errorf("%v, %d in flight", c.Err, len(l.mu.flight))
	}
}

// TestDataIsCopied: a caller may change its data when Start has returned, in however many requests are under way.
func TestDataIsCopied(t *testing.T) {
	const callers, each = 8, 100
	e := &echo{answer: func(*chunkv1.Request) *chunkv1.Response { return &chunkv1.Response{Status: chunkv1.Status_STATUS_OK} }}
	address, _ := serve(t, e, "127.0.0.1:0")
	r := NewRouter(Options{})
	defer r.Close()
	l := r.dial(1, address, false)
	defer l.Close()
	var wg sync.WaitGroup
	for w := range byte(callers) {
		wg.Go(func() {
			data := make([]byte, 5000)
			for i := range each {
				fill := byte(int(w)*31 + i)
				for k := range data {
					data[k] = fill
				}
				c := NewCall()
				c.Request = chunkwire.Request{Op: chunkwire.Write, Copyset: 1, Seq: layout.Seq(fill), Data: data[:len(data)-i]}
				l.Start(c)
				clear(data)
				select {
				case <-c.Done():
				case <-time.After(20 * time.Second):
					t.Error("no answer")
					return
				}
				if c.Err != nil {
					t.Error(c.Err)
				}
				c.reset()
			}
		})
	}
	wg.Wait()
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.seen) != callers*each {
		t.Errorf("%d requests", len(e.seen))
	}
	for _, q := range e.seen {
		if !bytes.Equal(q.GetData(), bytes.Repeat([]byte{byte(q.GetSeq())}, len(q.GetData()))) {
			t.Fatalf("the data of %d has changed", q.GetSeq())
		}
	}
}

// Package streamtest provides the other end of a stream, for tests of packages that use streams.
//
//	test ─► Peer.Send ─► Queue ─► stream ══ the code under test ══ stream ─► Peer.Recv ─► test
package streamtest

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// wait bounds each wait of a test.
const wait = 20 * time.Second

// payloadMax is the longest batch that a Peer accepts, in bytes.
const payloadMax = 64 << 20

// Queue is a Source of payloads. The zero value is empty.
type Queue struct {
	mu      sync.Mutex
	waiting [][]byte
	frame   *stream.Frame
}

// Put queues a payload, which must not be modified afterwards.
func (q *Queue) Put(payload []byte) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = append(q.waiting, payload)
}

// Next returns the next payload; see stream.Source.
func (q *Queue) Next() *stream.Frame {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		return nil
	}
	if q.frame == nil {
		q.frame = stream.NewFrame(0)
	}
	q.frame.Reset()
	q.frame.Lend(q.waiting[0])
	q.waiting = q.waiting[1:]
	return q.frame
}

// Peer is a client's end of a stream.
type Peer struct {
	tb    testing.TB
	conn  *stream.Conn
	queue Queue
	got   chan []byte
	err   error // set before got is closed
	stop  context.CancelFunc
}

// Dial opens a stream that is closed when the test ends.
func Dial(tb testing.TB, address string, h stream.Hello) *Peer {
	tb.Helper()
	return DialAs(tb, nil, address, h)
}

// DialAs is Dial for a machine with a certificate.
func DialAs(tb testing.TB, id *trust.Identity, address string, h stream.Hello) *Peer {
	tb.Helper()
	conn, err := stream.Dial(context.Background(), id, address, h, payloadMax)
	if err != nil {
		tb.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &Peer{tb: tb, conn: conn, got: make(chan []byte, 1024), stop: cancel}
	go func() { // Close waits for it
		defer close(p.got)
		p.err = conn.Run(ctx, &p.queue, func(b []byte) error {
			select {
			case p.got <- bytes.Clone(b):
				return nil
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}, nil)
	}()
	tb.Cleanup(p.Close)
	return p
}

// Send sends a batch, which must not be modified afterwards.
func (p *Peer) Send(payload []byte) {
	p.queue.Put(payload)
	p.conn.Flush()
}

// Recv returns the next batch, or the error that ended the stream.
func (p *Peer) Recv() ([]byte, error) {
	select {
	case b, ok := <-p.got:
		if !ok {
			return nil, p.err
		}
		return b, nil
	case <-time.After(wait):
		return nil, errors.New("streamtest: timed out waiting for a batch")
	}
}

// Close closes the stream.
func (p *Peer) Close() {
	p.stop()
	for range p.got { // until Run has returned
	}
}

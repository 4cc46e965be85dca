package stream

import (
	"bytes"
	"math"
	"net"
	"slices"
	"testing"
	"time"
)

// oneFrame is a source of a single frame.
type oneFrame struct{ f *Frame }

func (s *oneFrame) Next() (f *Frame) {
	f = s.f
	s.f = nil
	return f
}

// TestLoan: the owner may overwrite its memory once the loan has ended, however much of the frame was sent by then.
func TestLoan(t *testing.T) {
	const size = 2 << 20
	for _, stage := range []string{"queued", "partly sent", "sent"} {
		t.Run(stage, func(t *testing.T) {
			x, y := pair(t)
			if err := x.(*net.TCPConn).SetWriteBuffer(64 << 10); err != nil {
				t.Fatal(err)
			}
			_ = y.SetReadDeadline(time.Now().Add(patience))
			from := conn(t, x)
			to := conn(t, y)
			data := patterned(size)
			f := NewFrame(0)
			want := slices.Concat([]byte("head"), data, []byte("second"))
			f.Buf = append(f.Buf, "head"...)
			loan := f.Borrow(data)
			f.Except(size)
			if f.Borrow([]byte("second")) != nil {
				t.Error("a frame has two loans")
			}
			endAt := func(now string) {
				if now == stage {
					loan.End()
					clear(data)
				}
			}
			endAt("queued")
			s := &from.sender
			s.source = &oneFrame{f}
			s.state.Store(busy)
			s.drain(math.MaxInt, false)
			if len(s.rest) < 2 || len(s.rest[0]) == size {
				t.Fatalf("the full socket left %d pieces", len(s.rest))
			}
			endAt("partly sent")
			got := make(chan []byte, 1)
			go func() { // ends at the deadline
				b, _ := to.recv()
				got <- b
			}()
			for len(s.rest) > 0 && s.err == nil && len(got) == 0 {
				s.turn()
			}
			if loan.data != nil {
				t.Error("End would copy a frame that was sent")
			}
			endAt("sent")
			if !bytes.Equal(<-got, want) {
				t.Error("other bytes arrived")
			}
		})
	}
}

// TestLoanOfDiscardedFrame: a loan does not follow its frame into the pool.
func TestLoanOfDiscardedFrame(t *testing.T) {
	f := NewFrame(0)
	old := f.Borrow([]byte("old"))
	f.Reset()
	loan := f.Borrow([]byte("new"))
	old.End()
	if old.data != nil || loan == nil || string(f.Payload(nil)) != "new" {
		t.Errorf("the frame has %q", f.Payload(nil))
	}
}

// TestBlocksInBuffer: a frame of blocks gets a buffer even if it arrives together with its neighbors.
func TestBlocksInBuffer(t *testing.T) {
	f := NewFrame(0)
	data := patterned(blocksMin + 1)
	f.Lend(data)
	f.Except(blocksMin)
	blocks := slices.Concat(f.finish(kindBatch, nil)...)
	short := framed(kindBatch, []byte("short"))
	_, y := pair(t)
	c := conn(t, y)
	c.in.buf = make([]byte, readSize)
	c.in.end = copy(c.in.buf, slices.Concat(short, blocks, short))
	for i, want := range [][]byte{[]byte("short"), data, []byte("short")} {
		_ = y.SetReadDeadline(time.Now()) // everything has been read
		if got, err := c.recv(); !bytes.Equal(got, want) || (c.Buffer() != nil) != (i == 1) {
			t.Errorf("batch %d: %d bytes in buffer %p, %v", i, len(got), c.Buffer(), err)
		}
	}
}

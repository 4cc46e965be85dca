package streamtest

import (
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

// Noise is a proxy that flips one bit in each direction, in the middle of the first occurrence of Mark.
type Noise struct {
	Mark []byte
	// There and Back report whether a bit was flipped on the way to and from the server.
	There, Back atomic.Bool
}

// Listen returns the address of a proxy to the server, which runs until the test ends.
func (n *Noise) Listen(tb testing.TB, server string) string {
	tb.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	tb.Cleanup(func() { cancel(); _ = lis.Close(); wg.Wait() })
	wg.Go(func() {
		for {
			a, err := lis.Accept()
			if err != nil {
				return
			}
			b, err := (&net.Dialer{}).DialContext(ctx, "tcp", server)
			if err != nil {
				_ = a.Close()
				continue
			}
			context.AfterFunc(ctx, func() { _ = a.Close(); _ = b.Close() })
			wg.Go(func() { n.carry(b, a, &n.There) })
			wg.Go(func() { n.carry(a, b, &n.Back) })
		}
	})
	return lis.Addr().String()
}

// carry copies data until either end closes.
func (n *Noise) carry(to, from net.Conn, done *atomic.Bool) {
	defer func() { _ = to.Close() }()
	b := make([]byte, 64<<10)
	for {
		k, err := from.Read(b)
		if at := bytes.Index(b[:k], n.Mark); at >= 0 && done.CompareAndSwap(false, true) {
			b[at+len(n.Mark)/2] ^= 4
		}
		if _, werr := to.Write(b[:k]); err != nil || werr != nil {
			return
		}
	}
}

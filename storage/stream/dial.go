package stream

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// dialMax bounds the TCP connect, and answerMax the waits for the answer and for the large message.
	dialMax   = time.Second
	answerMax = 2 * time.Second
)

// Dial opens a stream to the chunkserver at address, HOST:PORT, and accepts payloads of at most limit bytes. id may be
// nil. The error is a *RefusedError if the server refuses the stream.
func Dial(ctx context.Context, id *trust.Identity, address string, h Hello, limit int) (*Conn, error) {
	begin, cancel := context.WithTimeout(ctx, dialMax+answerMax)
	defer cancel()
	nc, err := id.Dial(begin, &net.Dialer{Timeout: dialMax}, address, trust.Chunkserver)
	if err != nil {
		return nil, fmt.Errorf("stream: %w", err)
	}
	return establish(ctx, id, nc, h, limit)
}

// establish opens a stream on a connection, which it closes on failure.
func establish(ctx context.Context, id *trust.Identity, nc *trust.Conn, h Hello, limit int) (*Conn, error) {
	h.lowest = VersionMin
	h.highest = VersionMax
	h.flags |= wantedFlags(id, nc, h.Purpose)
	c, err := greet(ctx, nc, &h, limit)
	if err != nil {
		_ = nc.Close() // the error is irrelevant
	}
	return c, err
}

// greet sends the hello and waits for the response.
func greet(ctx context.Context, nc *trust.Conn, h *Hello, limit int) (*Conn, error) {
	defer context.AfterFunc(ctx, func() { _ = nc.SetDeadline(time.Unix(1, 0)) })()
	_ = nc.SetDeadline(time.Now().Add(answerMax)) // a failure shows up below
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	a, err := exchange(nc, h, knownFlags(nc))
	if err != nil {
		return nil, err
	}
	_ = nc.SetDeadline(time.Now().Add(answerMax))
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if err := writeLarge(nc); err != nil {
		return nil, err
	}
	if err := readLarge(nc); err != nil {
		return nil, err
	}
	return afterHello(nc, a, limit)
}

// exchange sends a hello, and returns the answer if that accepts it. known are the flags that the answer may have.
func exchange(nc *trust.Conn, h *Hello, known uint32) (*answer, error) {
	if _, err := nc.Write(h.append(nil)); err != nil {
		return nil, fmt.Errorf("stream: %w", err)
	}
	b, err := readGreeting(nc, nil)
	if err != nil {
		return nil, fmt.Errorf("stream: no answer to the hello: %w", err)
	}
	var a answer
	if err := a.parse(b); err != nil {
		return nil, err
	}
	return &a, a.err(known)
}

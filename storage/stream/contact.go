package stream

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// doubtTicks is the number of silent ticks after which an established stream is reported as broken.
const doubtTicks = 3

// noAnswer is the cause reported for a silent peer.
const noAnswer = "no answer"

// Break describes an unreachable chunkserver.
type Break struct {
	// For is the time since it was last heard from.
	For time.Duration
	// Cause is a human-readable reason.
	Cause string
}

// Contact tracks the successive streams that a daemon dials to one chunkserver. The zero value has had none. It is safe
// for concurrent use.
type Contact struct {
	mu    sync.Mutex
	conn  *Conn     // nil while there is none
	since time.Time // when last heard from, or the first failed attempt
	cause string
}

// Made records that a stream is established.
func (c *Contact) Made(conn *Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conn = conn
}

// Lost records that the stream has ended, or could not be established.
func (c *Contact) Lost(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn != nil {
		c.since = time.Now().Add(-time.Duration(c.conn.silent.Load()) * tick)
	} else if c.since.IsZero() {
		c.since = time.Now()
	}
	c.cause = Cause(err)
	c.conn = nil
}

// Broken returns nil while the chunkserver is responsive.
func (c *Contact) Broken() *Break {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.conn != nil:
		if n := c.conn.silent.Load(); n >= doubtTicks {
			return &Break{For: time.Duration(n) * tick, Cause: noAnswer}
		}
		return nil
	case c.since.IsZero():
		return &Break{Cause: noAnswer}
	}
	return &Break{For: time.Since(c.since), Cause: c.cause}
}

// Cause summarizes an error of a stream or of Dial in a few words.
func Cause(err error) string {
	var refused *RefusedError
	var op *net.OpError
	var call *os.SyscallError
	switch {
	case err == nil, errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "the connection was closed"
	case errors.As(err, &refused) && (refused.Code == BadCluster || refused.Code == BadChunkserver):
		return "another chunkserver answers there"
	case errors.As(err, &refused):
		return refused.Reason
	case errors.Is(err, errSilent), errors.Is(err, context.DeadlineExceeded), errors.As(err, &op) && op.Timeout():
		return noAnswer
	case errors.As(err, &call):
		return call.Err.Error()
	case errors.As(err, &op):
		return op.Err.Error()
	}
	return err.Error()
}

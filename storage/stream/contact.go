package stream

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
)

// doubtTicks is the number of silent ticks after which an established stream is reported as broken.
const doubtTicks = 3

// noAnswer is the cause reported for a silent peer.
const noAnswer = "no answer"

// TooSlow is the cause reported for a late stream.
const TooSlow = "the link is slow or loses packets"

// Break describes an unreachable chunkserver.
type Break struct {
	// For is the time since it was last heard from.
	For time.Duration
	// Cause is a human-readable reason.
	Cause string
	// Relayed is set by a client that reaches the chunkserver through a Relay instead.
	Relayed bool
}

// Contact tracks the successive streams that a daemon dials to one chunkserver. The zero value has had none. It is safe
// for concurrent use.
type Contact struct {
	mu    sync.Mutex
	conn  *Conn     // nil while there is none
	since time.Time // when last heard from, or the first failed attempt
	cause string
	// lateAt is when a stream was last late, and lateSince when that began. They are zero if none was.
	lateAt, lateSince time.Time
}

const (
	// downAfter is how long a link may take to reconnect.
	downAfter = time.Second
	// lateFor is how long a link counts as Late after a tick has found it so. It bridges the time until the next tick.
	lateFor = tick + tick/2
)

// Quality returns the quality of the link.
func (c *Contact) Quality() linkquality.Level {
	c.mu.Lock()
	defer c.mu.Unlock()
	sinceLate := time.Since(c.lateAt)
	switch {
	case c.conn == nil && time.Since(c.since) >= downAfter:
		return linkquality.Down
	case sinceLate < lateFor:
		return linkquality.Late
	case c.conn == nil || sinceLate < linkquality.RecoveryTime:
		return linkquality.Recovering
	}
	return linkquality.Good
}

// Network is like Quality, but returns Good if the network is not to blame, as for a chunkserver that is stopped.
func (c *Contact) Network() linkquality.Level {
	quality := c.Quality()
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.lateAt) >= linkquality.RecoveryTime {
		return linkquality.Good
	}
	return quality
}

// Impaired reports whether the link is anything but Good.
func (c *Contact) Impaired() bool { return c.Quality() != linkquality.Good }

// Watch makes a further stream to the same chunkserver count for the quality while it is late.
func (c *Contact) Watch(conn *Conn) { conn.contact.Store(c) }

// late records that a stream is late.
func (c *Contact) late() {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if now.Sub(c.lateAt) >= lateFor {
		c.lateSince = now
	}
	c.lateAt = now
}

// Made records that a stream is established.
func (c *Contact) Made(conn *Conn) {
	c.Watch(conn)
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
	switch {
	case IsTimeout(err), errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		c.lateAt = time.Now().Add(-lateFor)
	case errors.Is(err, syscall.ECONNREFUSED): // the network works; it was the chunkserver that did not respond
		c.lateAt = time.Time{}
	}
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
		if time.Since(c.lateAt) < lateFor {
			return &Break{For: time.Since(c.lateSince), Cause: TooSlow}
		}
		return nil
	case c.since.IsZero():
		return &Break{Cause: noAnswer}
	}
	return &Break{For: time.Since(c.since), Cause: c.cause}
}

// IsTimeout reports whether a stream or Dial has failed because the peer was silent.
func IsTimeout(err error) bool {
	var op *net.OpError
	return errors.Is(err, errSilent) || errors.Is(err, context.DeadlineExceeded) || errors.As(err, &op) && op.Timeout()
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
	case errors.Is(err, errLarge):
		return errLarge.Error()
	case IsTimeout(err):
		return noAnswer
	case errors.As(err, &call):
		return call.Err.Error()
	case errors.As(err, &op):
		return op.Err.Error()
	}
	return err.Error()
}

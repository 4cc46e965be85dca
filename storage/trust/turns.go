package trust

import (
	"errors"
	"sync"
	"time"
)

const (
	// turnWait bounds the wait for a turn, leaving the caller enough time to finish the handshake.
	turnWait = time.Second
	// restMax bounds the pause after a turn.
	restMax = 2 * time.Millisecond
)

// errTooManyHandshakes aborts a handshake before its expensive part. The caller redials.
var errTooManyHandshakes = errors.New("trust: too many concurrent handshakes")

// turns limits a server to computing one handshake at a time, followed by an equally long pause. Otherwise thousands of
// callers would take the CPU away from I/O, and all would time out before their handshakes finished. A turn lasts from
// the client's hello to the server's response, so it never waits for the network.
type turns chan struct{}

// take waits for a turn, and returns an idempotent function that ends it.
func (t turns) take() (end func(), err error) {
	select {
	case t <- struct{}{}:
	case <-time.After(turnWait):
		return func() {}, errTooManyHandshakes
	}
	began := time.Now()
	return sync.OnceFunc(func() { time.AfterFunc(min(time.Since(began), restMax), func() { <-t }) }), nil
}

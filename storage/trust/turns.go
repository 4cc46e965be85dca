package trust

import (
	"errors"
	"sync"
	"time"
)

const (
	// turnWait bounds the wait for a turn. The caller then has time left to finish the handshake.
	turnWait = time.Second
	// restMax bounds the rest after a turn.
	restMax = 2 * time.Millisecond
)

// errCrowded ends a handshake before its costly part. The caller dials again.
var errCrowded = errors.New("trust: too many handshakes at once")

// turns lets a server compute one handshake at a time, with a rest as long behind it. Otherwise thousands of callers
// would take the processor from I/O, and all of them would give up before their handshakes end. A turn lasts from the
// caller's hello to the server's answer, so it never waits for the network.
type turns chan struct{}

// take waits for a turn, and returns the function that ends it. That function may be called again.
func (t turns) take() (end func(), err error) {
	select {
	case t <- struct{}{}:
	case <-time.After(turnWait):
		return func() {}, errCrowded
	}
	began := time.Now()
	return sync.OnceFunc(func() { time.AfterFunc(min(time.Since(began), restMax), func() { <-t }) }), nil
}

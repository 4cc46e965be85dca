package portal

import (
	"errors"
	"syscall"
)

// delivery says how far a connection's output has got.
type delivery struct {
	// acknowledged counts the bytes that the peer's TCP has acknowledged, and waiting those that were written since.
	acknowledged, waiting uint64
	// windowClosed means that the waiting bytes are not sent because the peer is not reading.
	windowClosed bool
	// mtu is the size of the largest packet that the system would send to the peer.
	mtu uint32
}

// simulatedConn is a connection of package simnet, whose socket knows nothing of TCP.
type simulatedConn interface {
	Delivery() (acknowledged, waiting uint64, mtu uint32)
}

// deliveryOf returns the state of a connection's output. It fails if the connection is closed, or the system does not
// report that state.
func deliveryOf(c syscall.Conn) (d delivery, err error) {
	if simulated, ok := c.(simulatedConn); ok {
		d.acknowledged, d.waiting, d.mtu = simulated.Delivery()
		return d, nil
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return d, err
	}
	var failed error
	err = raw.Control(func(fd uintptr) { d, failed = socketDelivery(int(fd)) })
	return d, errors.Join(err, failed)
}

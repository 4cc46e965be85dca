package stream

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Relay is a chunkserver through which a client reaches another one.
type Relay struct {
	// Address is its HOST:PORT.
	Address string
	// Urgent means that the client has no other way. Otherwise the relay refuses if its own link is impaired.
	Urgent bool
}

// Dial is like the function Dial, but connects through the relay to the chunkserver h.To.
func (r Relay) Dial(ctx context.Context, id *trust.Identity, h Hello, limit int) (*Conn, error) {
	begin, cancel := context.WithTimeout(ctx, dialMax+answerMax)
	defer cancel()
	open := func() (net.Conn, error) { return r.open(begin, id, h) }
	nc, err := id.DialOver(begin, open, r.Address, trust.Chunkserver)
	if err != nil {
		return nil, fmt.Errorf("stream: relay to chunkserver %d: %w", h.To, err)
	}
	return establish(ctx, id, nc, h, limit)
}

// open returns a connection whose bytes the relay copies to and from the chunkserver h.To.
func (r Relay) open(ctx context.Context, id *trust.Identity, h Hello) (net.Conn, error) {
	nc, err := id.Dial(ctx, &net.Dialer{Timeout: dialMax}, r.Address, trust.Chunkserver)
	if err != nil {
		return nil, err
	}
	h.lowest = VersionMin
	h.highest = VersionMax
	h.flags = flagRelay
	if r.Urgent {
		h.flags |= flagUrgent
	}
	socket, err := askRelay(ctx, nc, &h)
	if err != nil {
		_ = nc.Close() // the error is irrelevant
		return nil, err
	}
	return relayedConn{socket, nc}, nil
}

// askRelay sends the hello, and returns the bare socket once the relay has accepted it.
func askRelay(ctx context.Context, nc *trust.Conn, h *Hello) (network.Conn, error) {
	defer context.AfterFunc(ctx, func() { _ = nc.SetDeadline(time.Unix(1, 0)) })()
	if _, err := exchange(nc, h, flagRelay); err != nil {
		return nil, err
	}
	return nc.Socket()
}

// relayedConn is the socket of a connection to a relay.
type relayedConn struct {
	network.Conn
	relay *trust.Conn
}

// Close also unregisters the connection from its Identity.
func (c relayedConn) Close() error { return c.relay.Close() }

// Silent reports whether nothing has arrived for several keepalive intervals.
func (c *Conn) Silent() bool { return c.silent.Load() >= doubtTicks }

// Abort closes the stream immediately, and drops the data that the kernel has not sent yet.
func (c *Conn) Abort() {
	_ = c.nc.SetLinger(0) // fails only on a socket that is already broken
	c.Close()
}

// Package probe tests the network between two machines with a small and a large message in each direction. Setup, the
// status and the guards of a recovery all use it.
//
// A probe goes to the port of a metaserver, a chunkserver or the built-in etcd. It does not use TLS, because a TLS
// handshake has large packets itself:
//
//	──► magic, zeroes (32 bytes)
//	◄── magic, the MTU of the daemon's route (4 bytes, big endian)
//	──► 16 KiB
//	◄── the same 16 KiB
//
// A result says nothing about who has responded. It may explain a failure or refuse an action, but never grants anything.
package probe

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
)

// FirstByte starts a probe, and no other connection to a daemon.
const FirstByte = 0xa5

const (
	magic = "\xa5ashprob"
	// smallSize is enough for a gRPC server to see that the connection is not HTTP/2.
	smallSize = 32
	// largeSize is more than any jumbo frame.
	largeSize = 16 << 10
	// stepMax bounds the TCP handshake, and then the messages. It allows for one lost packet.
	stepMax = 1500 * time.Millisecond
	// slowAfter is the duration from which a probe is slow.
	slowAfter = 500 * time.Millisecond
)

// Result is what a probe has found.
type Result string

// The results.
const (
	// Silent means that the machine is off, or that no packets pass in at least one direction.
	Silent Result = "silent"
	// Refused means that the machine is on, and the daemon is not running.
	Refused Result = "refused"
	// Accepted means that a program listens, and nothing more is known.
	Accepted Result = "accepted"
	// SmallOnly means that the daemon responds to the small message, and the large one is lost.
	SmallOnly Result = "small-only"
	// Slow means that the network delays or loses packets.
	Slow Result = "slow"
	// Works means that all messages have passed in time.
	Works Result = "works"
)

// ranking orders the results by how much has passed.
var ranking = []Result{Silent, Refused, Accepted, SmallOnly, Slow, Works}

// Compare orders results by how much has passed.
func Compare(a, b Result) int { return slices.Index(ranking, a) - slices.Index(ranking, b) }

// Listens reports whether a program has accepted the connection.
func (r Result) Listens() bool { return Compare(r, Accepted) >= 0 }

// Impaired reports whether the daemon is running behind a network that works only in part.
func (r Result) Impaired() bool { return r == SmallOnly || r == Slow }

// Outcome is a result with its details.
type Outcome struct {
	Result Result
	// MTU is that of this machine's route, and PeerMTU that of the other machine's. Each is 0 if it is unknown.
	MTU, PeerMTU int
	// Err is why the connection has failed, for Silent and Refused.
	Err error
}

// Dial opens a TCP connection, as network.Dial does.
type Dial func(ctx context.Context, d *net.Dialer, address string) (net.Conn, error)

// Run probes the daemon at address, HOST:PORT. It takes 3 s at most. The outcome means nothing if ctx is done.
func Run(ctx context.Context, dial Dial, address string) Outcome {
	began := time.Now()
	c, out := connect(ctx, dial, address)
	if c == nil {
		return out
	}
	defer abort(c)
	slowHandshake := time.Since(began) >= slowAfter
	ctx, cancel := context.WithTimeout(ctx, stepMax)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })()

	var err error
	out.PeerMTU, err = exchangeSmall(c)
	slowStart := time.Since(began) >= slowAfter
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded): // the daemon may hang
		if s := statisticsOf(c); s.troubled || !s.known && slowHandshake {
			out.Result = Slow
		}
		return out
	case err == nil:
		out.Result = exchangeLarge(c)
	}
	late := out.Result == SmallOnly && slowStart || out.Result == Works && time.Since(began) >= slowAfter
	switch s := statisticsOf(c); {
	case late && (s.troubled || !s.known):
		out.Result = Slow
	case late && out.Result == SmallOnly: // one of the processes was busy, and left too little time
		out.Result = Accepted
	}
	return out
}

// Connect is the first step of Run, for a port that does not respond to probes. Its best result is Accepted.
func Connect(ctx context.Context, dial Dial, address string) Outcome {
	c, out := connect(ctx, dial, address)
	if c != nil {
		_ = c.Close() // nothing was sent
	}
	return out
}

func connect(ctx context.Context, dial Dial, address string) (net.Conn, Outcome) {
	c, err := dial(ctx, &net.Dialer{Timeout: stepMax}, address)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return nil, Outcome{Result: Refused, Err: err}
	case err != nil:
		return nil, Outcome{Result: Silent, Err: err}
	}
	return c, Outcome{Result: Accepted, MTU: statisticsOf(c).mtu}
}

// abort resets a connection. An orderly end would wait behind a lost message, and the daemon with it.
func abort(c net.Conn) {
	if tcp, ok := c.(network.Conn); ok {
		_ = tcp.SetLinger(0) // the daemon also has a deadline
	}
	_ = c.Close() // no data can be lost
}

func smallMessage() []byte { return append([]byte(magic), make([]byte, smallSize-len(magic))...) }

var errOtherProtocol = errors.New("probe: the peer uses another protocol")

// exchangeSmall returns the daemon's MTU.
func exchangeSmall(c net.Conn) (mtu int, err error) {
	if _, err := c.Write(smallMessage()); err != nil {
		return 0, err
	}
	response := make([]byte, len(magic)+4)
	if _, err := io.ReadFull(c, response); err != nil {
		return 0, err
	}
	size, ok := bytes.CutPrefix(response, []byte(magic))
	if !ok {
		return 0, errOtherProtocol
	}
	return int(binary.BigEndian.Uint32(size)), nil
}

func exchangeLarge(c net.Conn) Result {
	message := make([]byte, largeSize)
	received := 0
	_, err := c.Write(message)
	if err == nil {
		received, err = io.ReadFull(c, message)
	}
	switch {
	case err == nil:
		return Works
	case !errors.Is(err, os.ErrDeadlineExceeded):
		return Accepted
	case received > 0:
		return Slow
	}
	return SmallOnly
}

// Respond serves a probe whose FirstByte has been read from c. c needs a deadline.
func Respond(c net.Conn) error {
	message := make([]byte, smallSize-1)
	if _, err := io.ReadFull(c, message); err != nil {
		return err
	}
	if !bytes.HasPrefix(message, []byte(magic[1:])) {
		return errOtherProtocol
	}
	if _, err := c.Write(binary.BigEndian.AppendUint32([]byte(magic), uint32(statisticsOf(c).mtu))); err != nil {
		return err
	}
	message = make([]byte, largeSize)
	for len(message) > 0 { // each part is returned as it arrives, so that a slow link shows progress
		n, err := c.Read(message)
		if err != nil {
			return err
		}
		if _, err := c.Write(message[:n]); err != nil {
			return err
		}
		message = message[n:]
	}
	return nil
}

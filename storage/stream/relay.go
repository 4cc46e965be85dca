package stream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// A relay is a chunkserver that connects a client to another chunkserver, the target, and copies bytes between them.
//
//	client ── hello with flagRelay, To = target ──► relay ── TCP connect ──► target
//	       ◄─ answer ─────────────────────────────
//	       ══ TLS, hello, answer and frames, as on a direct connection ═════
//
// The hello has the purpose Chunk, so the client is authorized as for any request stream.
//
// Invariants:
//
//  1. A relay connects only to the address at which it knows the target itself, and never through another relay.
//  2. It adds no byte, not even a keepalive, and keeps the order. Authentication and checksums are therefore end to end.
//     So is Service.LateMax: a pause of the client, of the relay or of either link is a pause of the target's stream.
//  3. When either connection fails, it resets both, which drops the bytes that it has not sent yet.

const (
	// flagRelay asks for a connection to the chunkserver Hello.To. flagUrgent accepts one over an impaired link.
	flagRelay, flagUrgent = 1 << 8, 1 << 9
	// relaysMax limits the connections that a server relays. Each has two buffers of relayBuffer bytes.
	relaysMax, relayBuffer = 1024, 64 << 10
	// relayWait is how long a relay may copy nothing in either direction. The ends of the stream give up before that. One
	// direction alone may stand still for longer, because a target with a slow disk stops reading.
	relayWait = (silentTicks + 2) * tick
)

// relay responds to a hello with flagRelay. If it accepts the hello, it takes over the connection.
func (s *Server) relay(ctx context.Context, nc *trust.Conn, h *Hello) error {
	version, address, err := s.checkRelay(nc, h)
	if err != nil {
		return refuseRelay(nc, err)
	}
	if s.relays.Add(1) > relaysMax {
		s.relays.Add(-1)
		return refuseRelay(nc, fmt.Errorf("this chunkserver already relays %d streams", relaysMax))
	}
	s.wg.Go(func() {
		defer s.relays.Add(-1)
		defer nc.Close() //nolint:errcheck // the error is irrelevant
		s.connect(ctx, nc, address, version)
	})
	return nil
}

// checkRelay returns the version of the answer and the address of the target, or refuses the hello.
func (s *Server) checkRelay(nc *trust.Conn, h *Hello) (version uint8, address string, err error) {
	if _, err := s.admit(&nc.Caller, h); err != nil {
		return 0, "", err
	}
	version, err = h.negotiate(flagRelay | flagUrgent)
	switch {
	case err != nil:
		return 0, "", err
	case h.Purpose != Chunk:
		return 0, "", Refuse(BadPurpose, "no streams of purpose %d are relayed here", h.Purpose)
	case h.Cluster != s.cfg.Cluster:
		return 0, "", Refuse(BadCluster, "cluster %x, this is %x", h.Cluster, s.cfg.Cluster)
	}
	address, contact := s.cfg.Peer(h.To)
	switch {
	case contact == nil:
		return 0, "", Refuse(BadChunkserver, "chunkserver %d is not a peer of chunkserver %d", h.To, s.cfg.Self)
	case contact.Quality() == linkquality.Down, contact.Impaired() && h.flags&flagUrgent == 0:
		return 0, "", Refuse(NotReady, "chunkserver %d has no working link to chunkserver %d", s.cfg.Self, h.To)
	}
	return version, address, nil
}

// refuseRelay sends err as the answer, and returns it.
func refuseRelay(nc *trust.Conn, err error) error {
	var a answer
	a.refuse(err)
	_, werr := nc.Write(a.append(nil))
	return errors.Join(err, werr)
}

// connect connects the client to the target at address, until either connection ends or ctx is done.
func (s *Server) connect(ctx context.Context, nc *trust.Conn, address string, version uint8) {
	dialed, err := s.cfg.Identity.DialTCP(ctx, &net.Dialer{Timeout: dialMax}, address)
	if err != nil {
		_ = refuseRelay(nc, err) // the client reports it
		return
	}
	defer dialed.Close() //nolint:errcheck // the error is irrelevant
	target, ok := dialed.(network.Conn)
	client, err := nc.Socket()
	if !ok || err != nil {
		return
	}
	a := answer{version: version, flags: flagRelay}
	if _, err := nc.Write(a.append(nil)); err != nil {
		return
	}
	_ = client.SetDeadline(time.Time{}) // that of the hello; a failure shows up in splice
	splice(ctx, client, target)
}

// splice copies bytes in both directions, until both have ended, one fails or ctx is done.
func splice(ctx context.Context, client, target network.Conn) {
	reset := func() {
		for _, c := range []network.Conn{target, client} {
			_ = c.SetLinger(0) // these fail only on a socket that is already broken or closed
			_ = c.Close()
		}
	}
	defer context.AfterFunc(ctx, reset)()
	idle := time.AfterFunc(relayWait, reset)
	defer idle.Stop()
	var both sync.WaitGroup
	for _, way := range [][2]network.Conn{{client, target}, {target, client}} {
		both.Go(func() {
			if err := forward(way[0], way[1], idle); err != nil {
				reset()
			}
		})
	}
	both.Wait()
}

// forward copies bytes in one direction, including their end. It restarts idle whenever it has copied some.
func forward(from, to network.Conn, idle *time.Timer) error {
	buf := make([]byte, relayBuffer)
	for {
		n, err := from.Read(buf)
		if errors.Is(err, io.EOF) {
			return to.CloseWrite()
		}
		if err != nil {
			return err
		}
		if _, err := to.Write(buf[:n]); err != nil {
			return err
		}
		idle.Reset(relayWait)
	}
}

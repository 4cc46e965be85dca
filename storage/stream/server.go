package stream

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// helloWait bounds the time from accepting a connection to its hello.
	helloWait = 5 * time.Second
	// stalledAfter is the time after which a handshake that fails has stalled.
	stalledAfter = time.Second
	// strangersMax bounds the connections without a complete hello.
	strangersMax = 1024
	// acceptPause is the backoff after a temporary accept error, such as running out of file descriptors.
	acceptPause = 50 * time.Millisecond
)

// Service handles the streams of one purpose.
type Service struct {
	// Max is the maximum payload size, in bytes.
	Max int
	// LateMax, if not 0, limits how long a batch may have been delayed in transit: in the socket while this process was
	// not running or reading, in an interrupted network, or in a peer that hung. The stream is closed rather than
	// deliver a batch that may be older. LateMax must exceed 1 s, the longest gap between keepalives.
	LateMax time.Duration
	// Check may reject a hello by returning an error from Refuse. It may be nil.
	Check func(*Hello) error
	// Serve serves a stream until it ends or ctx is done. The stream is closed when Serve returns.
	Serve func(ctx context.Context, c *Conn)
}

// Config configures a Server.
type Config struct {
	// Cluster and Self identify this server. A hello for another one is refused.
	Cluster [16]byte
	Self    layout.ChunkserverID
	// Services has a service for each purpose that is served.
	Services map[Purpose]Service
	// Identity authenticates callers. If nil, all are accepted, without TLS.
	Identity *trust.Identity
	// Suspect is called when the stream of a client is late, or a handshake has stalled. The network of either end
	// may be at fault. It must not block, and may be nil.
	Suspect func()
	// Peer returns the address of another chunkserver and the state of the link to it, which is nil if there is none. If
	// Peer is set, the server is a relay for clients (relay.go).
	Peer func(layout.ChunkserverID) (address string, contact *Contact)
	// Logger may be nil.
	Logger *zap.Logger
}

// Server demultiplexes the connections of a listener. A connection that starts with a hello is a stream and goes to its
// service. All others, such as gRPC, can be accepted from Others.
type Server struct {
	cfg    Config
	lis    net.Listener
	others others
	wg     sync.WaitGroup
	// strangers is a semaphore for the connections without a complete hello.
	strangers chan struct{}
	relays    atomic.Int32 // connections being relayed
}

// NewServer returns a server for the connections of lis, which Run closes.
func NewServer(lis net.Listener, cfg Config) *Server {
	if cfg.Logger == nil {
		cfg.Logger = zap.NewNop()
	}
	return &Server{
		cfg: cfg, lis: lis, strangers: make(chan struct{}, strangersMax),
		others: others{address: lis.Addr(), conns: make(chan net.Conn), closed: make(chan struct{})},
	}
}

// Others returns a listener for all connections that are not streams.
func (s *Server) Others() net.Listener { return &s.others }

// Run serves until ctx is done or the listener fails. When it returns, all streams have ended.
func (s *Server) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer s.wg.Wait()
	defer cancel()
	defer s.others.Close()                                       //nolint:errcheck // it has no error
	defer context.AfterFunc(ctx, func() { _ = s.lis.Close() })() // unblocks Accept
	for {
		nc, err := s.lis.Accept()
		switch {
		case err == nil:
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ECONNABORTED):
			time.Sleep(acceptPause)
			continue
		default:
			_ = s.lis.Close()
			return fmt.Errorf("stream: %w", err)
		}
		select {
		case s.strangers <- struct{}{}:
			s.wg.Go(func() { s.meet(ctx, nc) })
		default:
			_ = nc.Close() // too many connections without a hello
		}
	}
}

// meet reads a connection's hello and serves its stream.
func (s *Server) meet(ctx context.Context, nc net.Conn) {
	began := time.Now()
	_ = nc.SetDeadline(began.Add(helloWait)) // a failure shows up below
	stop := context.AfterFunc(ctx, func() { _ = nc.SetDeadline(time.Unix(1, 0)) })
	var c *Conn
	var serve func(context.Context, *Conn)
	known, err := s.cfg.Identity.Accept(nc)
	if err == nil {
		if c, serve, err = s.hello(ctx, known); err != nil {
			_ = known.Close()
		}
	}
	stop()
	<-s.strangers
	switch {
	case err != nil:
		s.cfg.Logger.Debug("connection refused", zap.Stringer("from", nc.RemoteAddr()), zap.Error(err))
		_ = nc.Close()
		if time.Since(began) >= stalledAfter && s.cfg.Suspect != nil {
			s.cfg.Suspect()
		}
	case c != nil:
		serve(ctx, c)
		c.Close()
	}
}

// hello reads the first bytes. It returns a stream and the function that serves it, or neither when the connection went
// to Others or is relayed.
func (s *Server) hello(ctx context.Context, nc *trust.Conn) (*Conn, func(context.Context, *Conn), error) {
	first := make([]byte, prefixSize)
	n := 0
	for n < len(magic) && string(first[:n]) == magic[:n] {
		k, err := nc.Read(first[n:])
		n += k
		if err != nil && n < len(magic) {
			return nil, nil, fmt.Errorf("stream: %w", err)
		}
	}
	if string(first[:min(n, len(magic))]) != magic {
		_ = nc.SetDeadline(time.Time{})
		nc.Unread(first[:n])
		s.others.give(ctx, nc)
		return nil, nil, nil
	}
	b, err := readGreeting(nc, first[:n])
	if err != nil {
		return nil, nil, err
	}
	var h Hello
	if err := h.parse(b); err != nil {
		return nil, nil, err
	}
	if h.flags&flagRelay != 0 && s.cfg.Peer != nil {
		return nil, nil, s.relay(ctx, nc, &h)
	}
	var a answer
	var service Service
	gate, err := s.admit(&nc.Caller, &h) // first, because the other errors reveal details of the cluster
	if err == nil {
		service, err = s.check(nc, &h, &a)
	}
	if err != nil {
		a.refuse(err)
	}
	if _, werr := nc.Write(a.append(nil)); err != nil || werr != nil {
		return nil, nil, errors.Join(err, werr)
	}
	if err := readLarge(nc); err != nil {
		return nil, nil, err
	}
	if err := writeLarge(nc); err != nil {
		return nil, nil, err
	}
	c, err := afterHello(nc, &a, service.Max)
	if err != nil {
		return nil, nil, err
	}
	c.From = h.From
	c.Gate = gate
	c.late = service.LateMax
	if h.From == 0 {
		c.suspect = s.cfg.Suspect
	}
	return c, service.Serve, nil
}

// admit refuses a caller that is not authorized for the stream.
func (s *Server) admit(c *trust.Caller, h *Hello) (gate trust.Gate, err error) {
	if h.Purpose == Chunk {
		gate, err = s.cfg.Identity.Gate(c)
	} else {
		err = s.cfg.Identity.CheckChunkserver(c, uint64(h.From))
	}
	if err != nil {
		return gate, Refuse(Forbidden, "%v", err)
	}
	return gate, nil
}

// check refuses a hello that is not meant for this server.
func (s *Server) check(nc *trust.Conn, h *Hello, a *answer) (service Service, err error) {
	if a.version, err = h.negotiate(knownFlags(nc)); err != nil {
		return service, err
	}
	a.flags = h.flags | wantedFlags(s.cfg.Identity, nc, h.Purpose)
	service, ok := s.cfg.Services[h.Purpose]
	switch {
	case !ok:
		return service, Refuse(BadPurpose, "no streams of purpose %d are served here", h.Purpose)
	case h.Cluster != s.cfg.Cluster:
		return service, Refuse(BadCluster, "cluster %x, this is %x", h.Cluster, s.cfg.Cluster)
	case h.To != 0 && h.To != s.cfg.Self:
		return service, Refuse(BadChunkserver, "this is chunkserver %d, not %d", s.cfg.Self, h.To)
	case service.Check != nil:
		return service, service.Check(h)
	}
	return service, nil
}

// others is the listener for all connections that are not streams.
type others struct {
	address net.Addr
	conns   chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

// give waits until the connection is accepted. It closes the connection if the listener is closed or ctx is done first.
func (o *others) give(ctx context.Context, c net.Conn) {
	select {
	case o.conns <- c:
		return
	case <-o.closed:
	case <-ctx.Done():
	}
	_ = c.Close()
}

// Accept returns the next connection.
func (o *others) Accept() (net.Conn, error) {
	select {
	case c := <-o.conns:
		return c, nil
	case <-o.closed:
		return nil, net.ErrClosed
	}
}

// Close unblocks Accept. Streams are unaffected.
func (o *others) Close() error {
	o.once.Do(func() { close(o.closed) })
	return nil
}

// Addr returns the address of the server.
func (o *others) Addr() net.Addr { return o.address }

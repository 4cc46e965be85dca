package load

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// Delays between attempts, and how long a command may take before its session is dropped (Linux defaults to 30 s).
const (
	dialPauseMin   = 20 * time.Millisecond
	dialPauseMax   = 500 * time.Millisecond
	busyPause      = 20 * time.Millisecond
	CommandTimeout = 30 * time.Second
)

// Client maintains one session to a logical unit. When the session ends, it reconnects at the next portal of its list.
type Client struct {
	cfg        initiator.Config
	portals    []string
	timeout    atomic.Int64 // time.Duration
	reconnects atomic.Int64
	// multipath, if not nil, provides the sessions instead, until stopPaths is called.
	multipath *multipath
	stopPaths func()

	mu struct {
		channelLock // held while connecting
		sess        *initiator.Session
		portal      int
		blockLen    int
		blocks      uint64
		connected   bool // once
	}
}

// channelLock is a mutex whose waiters do not stop virtual time. It needs a capacity of 1.
type channelLock chan struct{}

func (l channelLock) Lock()   { l <- struct{}{} }
func (l channelLock) Unlock() { <-l }

// NewClient makes a client that is not connected yet. cfg.Portal is replaced by the portals in turn.
func NewClient(cfg initiator.Config, portals ...string) *Client {
	c := &Client{cfg: cfg, portals: portals}
	c.mu.channelLock = make(channelLock, 1)
	c.SetTimeout(CommandTimeout)
	return c
}

// NewMultipathClient makes a client with a session at each portal, which fails over like Linux with the settings of
// "ashlar host attach". Unlike that of NewClient, it cannot be used after Close.
func NewMultipathClient(name, target string, portals ...string) *Client {
	c := NewClient(initiator.Config{})
	c.multipath = newMultipath(name, target, portals)
	c.multipath.failAfter = linuxFailAfter
	ctx, cancel := context.WithCancel(context.Background())
	var paths sync.WaitGroup
	for _, p := range c.multipath.paths {
		p.cfg.PingInterval = linuxPing
		p.cfg.PingTimeout = linuxPing
		paths.Go(func() { c.multipath.maintain(ctx, p) })
	}
	c.stopPaths = func() {
		cancel()
		paths.Wait()
	}
	return c
}

// SetTimeout sets how long a command may take before its session is dropped, starting with the next command. The
// default is CommandTimeout.
func (c *Client) SetTimeout(d time.Duration) { c.timeout.Store(int64(d)) }

// Reconnects counts the sessions after the first one.
func (c *Client) Reconnects() int64 { return c.reconnects.Load() }

// Session returns the live session, or connects until ctx ends.
func (c *Client) Session(ctx context.Context) (*initiator.Session, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.multipath != nil {
		s, err := c.multipath.session(ctx)
		if err == nil && c.mu.blockLen == 0 {
			err = c.learnGeometryLocked(ctx, s)
		}
		return s, err
	}
	if s := c.mu.sess; s != nil {
		select {
		case <-s.Done():
			s.Close()
			c.mu.sess = nil
			c.mu.portal = (c.mu.portal + 1) % len(c.portals)
		default:
			return s, nil
		}
	}
	pause := dialPauseMin
	for {
		s, err := c.dialLocked(ctx)
		if err == nil {
			if c.mu.connected {
				c.reconnects.Add(1)
			}
			c.mu.sess = s
			c.mu.connected = true
			return s, nil
		}
		c.mu.portal = (c.mu.portal + 1) % len(c.portals)
		if ctx.Err() != nil {
			return nil, fmt.Errorf("%w (last: %w)", ctx.Err(), err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
		pause = min(2*pause, dialPauseMax)
	}
}

// dialLocked connects once and learns the geometry.
func (c *Client) dialLocked(ctx context.Context) (*initiator.Session, error) {
	cfg := c.cfg
	cfg.Portal = c.portals[c.mu.portal]
	s, err := initiator.Dial(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err := c.learnGeometryLocked(ctx, s); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (c *Client) learnGeometryLocked(ctx context.Context, s *initiator.Session) error {
	ready, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	err := s.Ready(ready)
	if err == nil {
		c.mu.blocks, c.mu.blockLen, err = s.Capacity(ready)
	}
	if err == nil && (c.mu.blockLen == 0 || BlockLen%c.mu.blockLen != 0) {
		err = fmt.Errorf("logical blocks of %d bytes", c.mu.blockLen)
	}
	return err
}

// Capacity connects and returns the size of the logical unit in blocks of BlockLen.
func (c *Client) Capacity(ctx context.Context) (uint64, error) {
	if _, err := c.Session(ctx); err != nil {
		return 0, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.blocks / uint64(BlockLen/c.mu.blockLen), nil
}

// LogicalBlock is the length of a logical block in bytes; 0 before the first session.
func (c *Client) LogicalBlock() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.blockLen
}

// Use restricts the client to one portal and closes the current session, if any.
func (c *Client) Use(portal string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.portals = []string{portal}
	c.mu.portal = 0
	if c.mu.sess != nil {
		c.mu.sess.Close()
		c.mu.sess = nil
	}
}

// Close drops the session.
func (c *Client) Close() {
	if c.multipath != nil {
		c.stopPaths()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.sess != nil {
		c.mu.sess.Close()
		c.mu.sess = nil
	}
}

// errUnknown wraps the error of a command that may or may not have taken effect.
var errUnknown = errors.New("outcome unknown")

// try runs one command on the current session, and retries it while the target asks for that. After any error, the
// outcome of a mutation is unknown.
func (c *Client) try(ctx context.Context, busy *atomic.Int64, f func(context.Context, *initiator.Session, int) error) error {
	s, err := c.Session(ctx)
	if err != nil {
		return err
	}
	blockLen := c.LogicalBlock()
	ctx, cancel := context.WithTimeout(ctx, time.Duration(c.timeout.Load()))
	defer cancel()
	for {
		err := f(ctx, s, blockLen)
		if err == nil {
			return nil
		}
		if !initiator.Retryable(err) {
			return fmt.Errorf("%w: %w", errUnknown, err)
		}
		busy.Add(1)
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", errUnknown, err)
		case <-time.After(busyPause):
		}
	}
}

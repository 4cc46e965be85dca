package testcluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// HostTimers are the timeouts in which operating systems differ.
type HostTimers struct {
	// Ping is the silence after which the host pings, and also how long it waits for the reply.
	Ping time.Duration
	// FailAfter is how long a path without a connection holds its commands.
	FailAfter time.Duration
}

// AttachedLinux has the times after "ashlar host attach", and DefaultLinux those of open-iscsi: see docs/reference/linux.md, "Multipath".
var (
	AttachedLinux = HostTimers{Ping: 2 * time.Second, FailAfter: 5 * time.Second}
	DefaultLinux  = HostTimers{Ping: 5 * time.Second, FailAfter: 5 * time.Second}
	Windows       = HostTimers{Ping: 30 * time.Second, FailAfter: 15 * time.Second}
)

// These are the times of open-iscsi and multipathd.
const (
	// loginMax limits a login, and loginPause precedes the next one.
	loginMax, loginPause = 15 * time.Second, 2 * time.Second
	checkEvery           = 5 * time.Second
)

// PathReturnMax is how long a Multipath host needs to use a failed path again.
const PathReturnMax = loginPause + checkEvery

const (
	// queuePoll is the interval at which a queued command looks for a path.
	queuePoll = 100 * time.Millisecond
	// multipathPatience is how long a command is retried. Linux would never give up, but a test has to end.
	multipathPatience = 2 * time.Minute
)

// priority is that of a path's ALUA state. The zero value is that of a failed path.
type priority int

const (
	failed priority = iota
	nonOptimized
	optimized
)

// Multipath is an iSCSI host with one volume that behaves like Linux with dm-multipath. It stays logged in at all gateways,
// and uses the path with the highest priority. Its methods may be called by many goroutines.
type Multipath struct {
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu      sync.Mutex
	paths   []*hostPath
	current *hostPath
	losses  Losses
}

// Losses counts what has happened to the paths of a host.
type Losses struct {
	// Resets are the connections that a gateway has ended, and Timeouts those that the host has given up.
	Resets, Timeouts int
	// Refusals are the logins that a gateway has answered with an error.
	Refusals int
}

// hostPath leads through one gateway. Multipath.mu guards its other fields.
type hostPath struct {
	gateway   *Gateway
	failAfter time.Duration
	// session is nil while there is no login. lost is when the last one has ended.
	session *initiator.Session
	lost    time.Time
	// checked is the result of the last path check.
	checked priority
}

// priority keeps the result of the last check for failAfter after the loss of the connection.
func (p *hostPath) priority() priority {
	if p.session == nil && time.Since(p.lost) >= p.failAfter {
		return failed
	}
	return p.checked
}

// NewMultipath returns a host for a logical unit that it may use. It starts to log in at once.
func (c *Cluster) NewMultipath(cfg initiator.Config) *Multipath {
	return c.newMultipath(context.Background(), AttachedLinux, cfg)
}

// NewMultipathOn is NewMultipath for a host with a node from NewHostNode.
func (c *Cluster) NewMultipathOn(node *simnet.Node, cfg initiator.Config) *Multipath {
	return c.NewMultipathWith(node, AttachedLinux, cfg)
}

// NewMultipathWith is NewMultipathOn for a host with other timers.
func (c *Cluster) NewMultipathWith(node *simnet.Node, timers HostTimers, cfg initiator.Config) *Multipath {
	return c.newMultipath(node.Context(context.Background()), timers, cfg)
}

func (c *Cluster) newMultipath(ctx context.Context, timers HostTimers, cfg initiator.Config) *Multipath {
	ctx, cancel := context.WithCancel(ctx)
	h := &Multipath{cancel: cancel}
	for _, g := range c.Gateways {
		h.paths = append(h.paths, &hostPath{gateway: g, failAfter: timers.FailAfter})
	}
	h.current = h.paths[0]
	cfg.LoginTimeout = loginMax
	cfg.PingInterval = timers.Ping
	cfg.PingTimeout = timers.Ping
	for _, p := range h.paths {
		h.running.Go(func() { h.stayLoggedIn(ctx, p, cfg) })
		h.running.Go(func() {
			for wait.Sleep(ctx, checkEvery) == nil {
				h.check(ctx, p)
			}
		})
	}
	c.t.Cleanup(h.Close)
	return h
}

// Close drops all connections for good.
func (h *Multipath) Close() {
	h.cancel()
	h.running.Wait()
}

func (h *Multipath) stayLoggedIn(ctx context.Context, p *hostPath, cfg initiator.Config) {
	cfg.Portal = p.gateway.Address
	for ctx.Err() == nil {
		s, err := initiator.Dial(ctx, cfg)
		if err == nil {
			h.keep(ctx, p, s)
			err = s.Ready(ctx)
		}
		if ctx.Err() == nil {
			h.count(err, s != nil)
		}
		_ = wait.Sleep(ctx, loginPause) // the loop ends with ctx
	}
}

// count records the error that has ended a session or a login.
func (h *Multipath) count(err error, loggedIn bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch _, refused := errors.AsType[*initiator.LoginError](err); {
	case refused:
		h.losses.Refusals++
	case errors.Is(err, initiator.ErrPingTimeout):
		h.losses.Timeouts++
	case loggedIn:
		h.losses.Resets++
	}
}

// TakeLosses returns the losses since the last call.
func (h *Multipath) TakeLosses() Losses {
	h.mu.Lock()
	defer h.mu.Unlock()
	losses := h.losses
	h.losses = Losses{}
	return losses
}

// keep gives a path a session until that ends. A new path is checked at once, and a failed one at its usual time.
func (h *Multipath) keep(ctx context.Context, p *hostPath, s *initiator.Session) {
	h.mu.Lock()
	isNew := p.lost.IsZero()
	p.checked = p.priority()
	p.session = s
	h.mu.Unlock()
	if isNew {
		h.check(ctx, p)
	}

	select {
	case <-s.Done():
	case <-ctx.Done():
	}
	s.Close()
	h.mu.Lock()
	defer h.mu.Unlock()
	p.session = nil
	p.lost = time.Now()
}

// check is the path check of multipathd. One that gets no response changes nothing.
func (h *Multipath) check(ctx context.Context, p *hostPath) {
	h.mu.Lock()
	s := p.session
	h.mu.Unlock()
	if s == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, commandMax)
	defer cancel()
	found, err := priorityOf(ctx, s)
	if !errors.Is(err, initiator.ErrClosed) {
		h.setChecked(p, found)
	}
}

func (h *Multipath) setChecked(p *hostPath, to priority) {
	h.mu.Lock()
	defer h.mu.Unlock()
	p.checked = to
}

// priorityOf sends TEST UNIT READY, and reads the state of the session's target port group (SPC-4 6.37).
func priorityOf(ctx context.Context, s *initiator.Session) (priority, error) {
	err := s.Ready(ctx)
	status, _ := errors.AsType[*initiator.StatusError](err)
	if err != nil && (status == nil || status.Status != initiator.StatusReservationConflict) {
		return failed, err
	}
	own, err := portGroupOf(ctx, s)
	if err != nil {
		return failed, err
	}
	groups, err := ask(ctx, s, [16]byte{0xa3, 0x0a, 8: 1})
	if err != nil {
		return failed, err
	}
	byState := map[byte]priority{0: optimized, 1: nonOptimized}
	for group := range slices.Chunk(groups[4:], 12) { // each has one port
		if binary.BigEndian.Uint16(group[2:]) == own {
			return byState[group[0]&0x0f], nil
		}
	}
	return failed, fmt.Errorf("the target port group %d is not reported", own)
}

// portGroupOf reads the target port group from the device identification (SPC-4 7.8.6).
func portGroupOf(ctx context.Context, s *initiator.Session) (uint16, error) {
	const portGroupType = 5
	page, err := ask(ctx, s, [16]byte{0x12, 1, 0x83, 1})
	if err != nil {
		return 0, err
	}
	for rest := page[4:]; len(rest) >= 8; rest = rest[min(4+int(rest[3]), len(rest)):] {
		if rest[1]&0x0f == portGroupType {
			return binary.BigEndian.Uint16(rest[6:]), nil
		}
	}
	return 0, errors.New("the device identification has no target port group")
}

// ask sends a command that asks for 256 bytes.
func ask(ctx context.Context, s *initiator.Session, cdb [16]byte) ([]byte, error) {
	c := &initiator.Command{CDB: cdb, In: make([]byte, 256)}
	_, err := s.Do(ctx, c)
	return c.In, err
}

// choose returns the best path, and its session unless it has failed or has none. Among equals, the current path stays.
func (h *Multipath) choose() (*hostPath, *initiator.Session) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.paths {
		if p.priority() > h.current.priority() {
			h.current = p
		}
	}
	return h.current, h.current.usableSession()
}

func (p *hostPath) usableSession() *initiator.Session {
	if p.priority() == failed {
		return nil
	}
	return p.session
}

// Gateway returns the gateway that gets the next command.
func (h *Multipath) Gateway() *Gateway {
	p, _ := h.choose()
	return p.gateway
}

// HasPath reports whether the host is logged in at a gateway, and that path has passed its last check.
func (h *Multipath) HasPath(g *Gateway) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.paths, func(p *hostPath) bool { return p.gateway == g && p.usableSession() != nil })
}

// DoContext runs a command, and retries it for up to two minutes. It returns at once if the target's response is final.
func (h *Multipath) DoContext(ctx context.Context, command func(context.Context, *initiator.Session) error) error {
	err := errors.New("there is no path")
	for began := time.Now(); time.Since(began) < multipathPatience && ctx.Err() == nil; time.Sleep(queuePoll) {
		p, s := h.choose()
		if s == nil {
			continue
		}
		err = h.attempt(ctx, p, s, command)
		if err == nil || isFinal(err) {
			return err
		}
	}
	return fmt.Errorf("no success within %v: %w", multipathPatience, err)
}

// attempt sends a command on one path. If the connection is lost, it returns when the path has a new one or has failed.
func (h *Multipath) attempt(ctx context.Context, p *hostPath, s *initiator.Session, command func(context.Context, *initiator.Session) error) error {
	limited, cancel := context.WithTimeout(ctx, commandMax)
	defer cancel()
	err := command(limited, s)
	if isPathUnavailable(err) {
		h.setChecked(p, failed)
	}
	for errors.Is(err, initiator.ErrClosed) && ctx.Err() == nil && h.holdsCommands(p, s) {
		time.Sleep(queuePoll)
	}
	return err
}

// holdsCommands reports whether a path has neither replaced a lost session nor failed.
func (h *Multipath) holdsCommands(p *hostPath, lost *initiator.Session) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return p.priority() != failed && (p.session == nil || p.session == lost)
}

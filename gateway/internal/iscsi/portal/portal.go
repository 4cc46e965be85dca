package portal

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/internal/base/network"
)

// Portal serves iSCSI initiators. Call Run once after New, and Drain or Close at any time.
type Portal struct {
	cfg       Config
	registry  *target.Registry
	pool      *bufferpool.Pool
	log       *zap.Logger
	listeners []*listener
	resumed   *resumption // nil after New, and once Run has started it
	counters  counters
	backoff   *login.Backoff
	failed    failedLog
	refused   refused
	refusals  refusals
	timeouts  timeouts
	takeovers takeovers
	evictions evictions
	stalls    stalls
	clock     backend.LogicalClock // of all sessions
	served    sync.WaitGroup       // serve of each connection
	stopped   chan struct{}        // closed by shut

	mu struct {
		sync.Mutex
		draining, closing bool
		// freezing is set from Freeze to Thaw, and frozen from the end of the last login.
		freezing, frozen bool

		conns   map[*conn]struct{}
		hosts   map[string]hostCount // by IP address
		logins  int                  // connections that have not finished their login
		runners map[*runner]struct{}
		// ending are the sessions that ended in the previous process and are being fenced, with their logins.
		ending map[*target.Session]*login.Result
	}
}

// listener is a listening socket.
type listener struct {
	network.Listener
	accepting stopper
}

func newListener(l network.Listener) *listener {
	return &listener{Listener: l, accepting: stopper{set: l.SetDeadline}}
}

// hostCount counts the connections of an IP address, and those of them that have not finished their login.
type hostCount struct{ conns, logins int }

// New listens on the addresses of cfg, which must be valid. Nothing is accepted before Run.
func New(cfg Config, registry *target.Registry, log *zap.Logger) (*Portal, error) {
	p, err := newPortal(cfg, registry, log)
	if err != nil {
		return nil, err
	}
	for _, a := range cfg.Addresses {
		l, err := listen(a, log)
		if err != nil {
			p.closeListeners()
			return nil, err
		}
		p.listeners = append(p.listeners, newListener(l))
	}
	return p, nil
}

// newPortal returns a portal without listeners.
func newPortal(cfg Config, registry *target.Registry, log *zap.Logger) (*Portal, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg.Login.CommandWindow = session.WindowMin
	cfg.Login.Challenges = login.NewChallenges()
	p := &Portal{
		cfg: cfg, registry: registry, pool: bufferpool.New(cfg.MemoryMax), log: log, stopped: make(chan struct{}),
		backoff: login.NewBackoff(cfg.Backoff),
	}
	p.evictions.seed = maphash.MakeSeed()
	p.pool.ReserveBases(cfg.Sessions, session.BaseBytes)
	p.mu.conns = map[*conn]struct{}{}
	p.mu.hosts = map[string]hostCount{}
	p.mu.runners = map[*runner]struct{}{}
	p.mu.ending = map[*target.Session]*login.Result{}
	return p, nil
}

// listen also succeeds for an address that the machine lacks, because an interface without a link often has none. One dead
// switch must not close the portals in the other networks.
func listen(address string, log *zap.Logger) (network.Listener, error) {
	l, err := network.Listen(address)
	if errors.Is(err, syscall.EADDRNOTAVAIL) {
		log.Warn("this machine lacks the address of a portal, which serves as soon as it has it", zap.String("portal", address))
		l, err = network.ListenAhead(address)
	}
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("portal: %s is in use: another iSCSI target is listening there, stop it or choose another address: %w", address, err)
	case err != nil:
		return nil, fmt.Errorf("portal: cannot listen on %s: %w", address, err)
	}
	return l, nil
}

// Listening returns the addresses of the portal's sockets.
func (p *Portal) Listening() (out []string) {
	for _, l := range p.listeners {
		out = append(out, l.Addr().String())
	}
	return out
}

// Probe checks that a portal could listen on all the addresses right now.
func Probe(addresses []string) error {
	for _, a := range addresses {
		l, err := listen(a, zap.NewNop())
		if err != nil {
			return err
		}
		_ = l.Close()
	}
	return nil
}

// Addrs returns the addresses that the portal listens on, with the ports that were chosen for 0.
func (p *Portal) Addrs() []net.Addr {
	out := make([]net.Addr, len(p.listeners))
	for i, l := range p.listeners {
		out[i] = l.Addr()
	}
	return out
}

// Run accepts connections until ctx is done or Close is called. It then closes all connections and waits for their
// goroutines. It returns the first error of a listener.
func (p *Portal) Run(ctx context.Context) error {
	if p.resumed != nil {
		p.resumed.start()
		p.resumed = nil
	}
	errs := make(chan error, len(p.listeners))
	for _, l := range p.listeners {
		go func() { errs <- p.accept(l) }()
	}
	stop := context.AfterFunc(ctx, p.shut)
	var first error
	for range p.listeners {
		if err := <-errs; err != nil && first == nil {
			first = err
			p.shut()
		}
	}
	<-p.stopped // Drain closes the listeners, but the sessions continue
	stop()
	p.served.Wait()
	return first
}

// acceptPause is the delay after a temporary accept error, such as too many open files.
const acceptPause = 50 * time.Millisecond

// accept serves the connections that arrive at l until l is closed.
func (p *Portal) accept(l *listener) error {
	defer l.accepting.end()
	for {
		nc, err := l.Accept()
		if err != nil {
			switch {
			case errors.Is(err, os.ErrDeadlineExceeded):
				l.accepting.wait()
				continue
			case errors.Is(err, net.ErrClosed):
				return nil
			case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE), errors.Is(err, syscall.ENOBUFS),
				errors.Is(err, syscall.ENOMEM), errors.Is(err, syscall.ECONNABORTED):
				p.log.Warn("cannot accept a connection", zap.Error(err))
				time.Sleep(acceptPause)
				continue
			}
			return fmt.Errorf("portal: %s: %w", l.Addr(), err)
		}
		c := p.admit(nc.(network.Conn))
		if c == nil {
			p.counters.refused.Add(1)
			_ = nc.Close()
			continue
		}
		go func() {
			defer p.served.Done()
			defer p.forget(c)
			c.serve()
		}()
	}
}

// admit counts a connection, or returns nil if a limit is reached.
func (p *Portal) admit(nc network.Conn) *conn {
	host := hostOf(nc)
	p.mu.Lock()
	defer p.mu.Unlock()
	n := p.mu.hosts[host]
	switch {
	case p.mu.closing:
		return nil
	case len(p.mu.conns) >= p.cfg.ConnsMax:
		p.refuse("%d connections", p.cfg.ConnsMax)
		return nil
	case n.conns >= p.cfg.ConnsPerAddressMax:
		p.refuse("%d connections from %s", n.conns, host)
		return nil
	case p.mu.logins >= p.cfg.LoginsMax:
		p.refuse("%d logins at a time", p.cfg.LoginsMax)
		return nil
	case n.logins >= p.cfg.LoginsPerAddressMax:
		p.refuse("%d logins at a time from %s", n.logins, host)
		return nil
	}
	c := newConn(p, nc)
	p.mu.conns[c] = struct{}{}
	p.mu.hosts[host] = hostCount{n.conns + 1, n.logins + 1}
	p.mu.logins++
	p.served.Add(1)
	return c
}

// loginConfig returns the login parameters for the next connection. While memory is plentiful, its session may send 64
// KiB of unsolicited data per write. Each login in progress counts as one such session.
func (p *Portal) loginConfig() login.Config {
	cfg := p.cfg.Login
	p.mu.Lock()
	logins := p.mu.logins
	p.mu.Unlock()
	if !p.pool.HasHeadroom(int64(logins) * session.BurstBytes(cfg.FirstBurstLength)) {
		cfg.FirstBurstLength = min(cfg.FirstBurstLength, session.BurstLowMemory)
	}
	return cfg
}

// peerOf returns the address of the peer. It is empty for a connection that was reset during a handover.
func peerOf(nc network.Conn) *net.TCPAddr {
	if a, ok := nc.RemoteAddr().(*net.TCPAddr); ok {
		return a
	}
	return &net.TCPAddr{}
}

func hostOf(nc network.Conn) string { return peerOf(nc).IP.String() }

// loginOver records that a connection's login has succeeded or failed. It is idempotent.
func (p *Portal) loginOver(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.inLogin {
		c.inLogin = false
		p.mu.logins--
		n := p.mu.hosts[c.host]
		n.logins--
		p.mu.hosts[c.host] = n
	}
}

// forget removes a connection from the counts.
func (p *Portal) forget(c *conn) {
	p.loginOver(c)
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.conns, c)
	n := p.mu.hosts[c.host]
	n.conns--
	if n.conns == 0 {
		delete(p.mu.hosts, c.host)
	} else {
		p.mu.hosts[c.host] = n
	}
}

// keep adds a session. It returns false if the portal is draining, closing or frozen.
func (p *Portal) keep(r *runner) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.closing || p.mu.draining || p.mu.frozen {
		return false
	}
	p.mu.runners[r] = struct{}{}
	return true
}

// drop removes a session.
func (p *Portal) drop(r *runner) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.runners, r)
}

// runnerOf returns the runner of a session table entry, or nil.
func (p *Portal) runnerOf(place *target.Session) *runner {
	p.mu.Lock()
	defer p.mu.Unlock()
	for r := range p.mu.runners {
		if r.entry == place {
			return r
		}
	}
	return nil
}

func (p *Portal) runners() []*runner {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Keys(p.mu.runners))
}

// errClosing means that the gateway is shutting down.
var errClosing = errors.New("portal: the gateway is shutting down")

func (p *Portal) closeListeners() {
	for _, l := range p.listeners {
		_ = l.Close()
		l.accepting.release()
	}
}

// shut closes the listeners, all sessions, and the connections that are still logging in. It does not wait.
func (p *Portal) shut() {
	p.closeListeners()
	p.mu.Lock()
	if !p.mu.closing {
		p.mu.closing = true
		close(p.stopped)
	}
	var logins []*conn
	for c := range p.mu.conns {
		if c.inLogin {
			logins = append(logins, c)
		}
	}
	p.mu.Unlock()
	for _, c := range logins {
		_ = c.nc.Close()
	}
	for _, r := range p.runners() {
		r.Close(errClosing)
		r.releaseSockets() // in case the portal is frozen
	}
}

// Drain starts a graceful shutdown. It stops accepting connections and asks all initiators to log out before ctx is
// done. The remaining sessions then execute no new commands, and those in flight have FinishTimeout to complete. Call
// Close afterwards, which notifies the remaining initiators that their sessions are dropped.
func (p *Portal) Drain(ctx context.Context) {
	p.closeListeners()
	p.mu.Lock()
	p.mu.draining = true
	p.mu.Unlock()
	seconds := uint16(1)
	if until, ok := ctx.Deadline(); ok {
		seconds = uint16(min(max(time.Until(until)/time.Second, 1), 3600))
	}
	for _, r := range p.runners() {
		r.requestLogout(seconds)
	}
	if p.await(ctx, (*runner).present) {
		return
	}
	for _, r := range p.runners() {
		r.quiesce()
	}
	finish, cancel := context.WithTimeout(context.WithoutCancel(ctx), p.cfg.FinishTimeout)
	defer cancel()
	p.await(finish, (*runner).busy)
}

// await waits until is returns false for every session. It returns false if ctx is done first.
func (p *Portal) await(ctx context.Context, is func(*runner) bool) bool {
	tick := time.NewTicker(drainTick)
	defer tick.Stop()
	for slices.ContainsFunc(p.runners(), is) {
		select {
		case <-ctx.Done():
			return false
		case <-tick.C:
		}
	}
	return true
}

// drainTick is the polling interval of Drain.
const drainTick = 20 * time.Millisecond

// Close closes the listeners, sessions and connections, and waits for their goroutines until ctx is done. On timeout,
// the error gives the number of remaining connections. Their writes are fenced.
func (p *Portal) Close(ctx context.Context) error {
	p.shut()
	done := make(chan struct{})
	go func() {
		p.served.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		p.mu.Lock()
		defer p.mu.Unlock()
		return fmt.Errorf("portal: %d connections are not closed yet: %w", len(p.mu.conns), ctx.Err())
	}
}

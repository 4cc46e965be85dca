package metaclient

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// headStart is how long the first call waits for a connection to the first address before it tries the others too.
const headStart = 200 * time.Millisecond

// addresses are the addresses of a client, by source. The slices are replaced, never modified.
type addresses struct {
	// given were passed to Dial. They always stay.
	given []string
	// redirects were named by standbys, the newest last.
	redirects []string
	// listed is the last list of the active metaserver.
	listed []string
	// stored are those in the identity directory.
	stored []string
}

func (a *addresses) all() []string {
	return trust.HostPorts(slices.Concat(a.given, a.redirects, a.listed, a.stored))
}

// bounded is like trust.HostPorts for the first addressesMax elements.
func bounded(all []string) []string { return trust.HostPorts(all[:min(len(all), addressesMax)]) }

// Addresses returns the addresses that the client knows, those given to Dial first.
func (c *Client) Addresses() []string {
	if c.stored {
		if stored := bounded(trust.MetaserverAddresses(c.id.Addresses())); len(stored) > 0 {
			c.change(func(a *addresses) { a.stored = stored })
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.addresses.all()
}

// Reported returns the list of metaservers that a daemon reports to the cluster, which warns if one is missing. These are
// the addresses that the daemon would find after a restart. It reports none if it stores all of them by itself.
func (c *Client) Reported() []string {
	c.mu.Lock()
	given := c.mu.addresses.given
	c.mu.Unlock()
	if !c.stored || !c.id.Certified() {
		return given
	}
	stored := c.id.Addresses()
	if len(stored.GetMachines()) > 0 && c.id.State().GetAccess() == metav1.Access_ACCESS_CLOSED {
		return nil
	}
	// A stored address is of no use for a metaserver without a certificate, which belongs to no machine.
	return bounded(trust.HostPorts(slices.Concat(given, trust.MetaserverAddresses(&metav1.ClusterAddresses{Machines: stored.GetMachines()}))))
}

// Listed returns the cluster's metaservers as the active one last listed them, or nil if none has.
func (c *Client) Listed() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.mu.addresses.listed)
}

// Learn replaces the client's list of the cluster's metaservers, as a response of the active one does. The addresses
// given to Dial stay, and an empty list changes nothing.
func (c *Client) Learn(list []string) {
	// Only a closed cluster's list has all metaservers that are down, so only that one supersedes the redirects.
	complete := c.id.State().GetAccess() == metav1.Access_ACCESS_CLOSED
	c.mu.Lock()
	same := slices.Equal(list, c.mu.addresses.listed) && (!complete || len(c.mu.addresses.redirects) == 0)
	c.mu.Unlock()
	if same {
		return
	}
	list = bounded(list)
	if len(list) > 0 {
		c.change(func(a *addresses) {
			a.listed = list
			if complete {
				a.redirects = nil
			}
		})
	}
}

// listed learns the list in a response, unless it could have been authenticated and was not.
func (c *Client) listed(list []string, secure bool) {
	if secure || len(c.id.State().GetAuthorities()) == 0 {
		c.Learn(list)
	}
}

// redirected adds the address that a standby has named. It returns false if the address is unusable.
func (c *Client) redirected(addr string) bool {
	if _, _, err := net.SplitHostPort(addr); err != nil {
		return false
	}
	c.change(func(a *addresses) {
		if !slices.Contains(a.redirects, addr) {
			a.redirects = append(slices.Clone(a.redirects[max(len(a.redirects)+1-addressesMax, 0):]), addr)
		}
	})
	return true
}

// change modifies the addresses, and closes the connections to those that are gone. The current address keeps its
// connection until a later change.
func (c *Client) change(f func(*addresses)) {
	var gone []*grpc.ClientConn
	c.mu.Lock()
	f(&c.mu.addresses)
	all := c.mu.addresses.all()
	for addr, conn := range c.mu.conns {
		if addr != c.mu.current && !slices.Contains(all, addr) {
			gone = append(gone, conn)
			delete(c.mu.conns, addr)
			c.distrust.why.Delete(addr)
		}
	}
	c.mu.Unlock()
	for _, conn := range gone {
		_ = conn.Close() // its calls are retried elsewhere
	}
}

// connect dials a metaserver for gRPC. An address from a list may belong to another cluster by now, so it is never used
// in plaintext by a client that knows a certificate authority.
func (c *Client) connect(ctx context.Context, addr string) (net.Conn, error) {
	dial := c.id.DialTLS
	c.mu.Lock()
	if !c.tlsOnly && (slices.Contains(c.mu.addresses.given, addr) || slices.Contains(c.mu.addresses.redirects, addr)) {
		dial = c.id.Dial
	}
	c.mu.Unlock()
	conn, err := dial(ctx, &net.Dialer{}, addr, trust.Metaserver)
	c.distrust.record(addr, err)
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// start lets the client's first call begin at an address that accepts a connection. Otherwise every command would wait
// for the timeout of a machine that is off.
func (c *Client) start(ctx context.Context) {
	if c.started.Swap(true) {
		return
	}
	all := c.Addresses()
	if len(all) < 2 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, seekAfter)
	defer cancel()
	others, release := context.WithTimeout(ctx, headStart)
	defer release()
	var wg sync.WaitGroup
	var first sync.Once
	for n, addr := range all {
		wg.Go(func() {
			if n == 0 {
				defer release()
			} else {
				<-others.Done()
			}
			if ctx.Err() == nil && c.accepts(ctx, addr) {
				first.Do(func() {
					cancel()
					c.use(addr)
				})
			}
		})
	}
	wg.Wait()
}

// accepts connects to an address, and reports whether that has succeeded.
func (c *Client) accepts(ctx context.Context, addr string) bool {
	conn, err := c.connTo(addr)
	if err != nil {
		return false
	}
	conn.Connect()
	for {
		switch state := conn.GetState(); {
		case state == connectivity.Ready:
			return true
		case state == connectivity.TransientFailure, state == connectivity.Shutdown, !conn.WaitForStateChange(ctx, state):
			return false
		}
	}
}

// next advances from addr to the next address, unless another call already has.
func (c *Client) next(addr string) {
	all := c.Addresses()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.current == addr {
		c.mu.current = all[(slices.Index(all, addr)+1)%len(all)]
	}
}

// follow makes active the current address. It returns false if active is addr itself or is unusable.
func (c *Client) follow(addr, active string) bool {
	if active == addr || !c.redirected(active) {
		return false
	}
	c.use(active)
	return true
}

// use makes an address the current one.
func (c *Client) use(addr string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.useLocked(addr)
}

func (c *Client) useLocked(addr string) {
	if from := c.mu.current; from != addr {
		c.log.Info("following the active metaserver", zap.String("from", from), zap.String("active", addr))
		c.mu.current = addr
	}
}

package machine

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// A cloned system disk has the certificate of its original, so the cluster cannot tell the two apart. The clone can: it lacks
// the address at which the machine has run, and the original responds there. A clone with the original's address, or one that
// gets a new address while the original is off, is taken for the machine itself.

const (
	// searchMax bounds one search for the original, and allows for a lost packet. searchEvery is the pause between two.
	searchMax   = 2500 * time.Millisecond
	searchEvery = 2 * time.Second
	// addressFile has the address at which the daemons have last been allowed to start. copyFile has the id of the machine once
	// its original has been seen. Both are below DIR/run.
	addressFile, copyFile = "address", "copy"
)

// CopyError means that this machine's system disk is a copy of another machine's.
type CopyError struct {
	// Name and Address are those of the original.
	Name, Address string
}

func (e *CopyError) Error() string {
	return fmt.Sprintf(`this is a copy of %s, which has the address %s: run "ashlar setup --reset" here, which changes nothing in the cluster. `+
		"Then this machine can join under another name", e.Name, e.Address)
}

// CheckOriginal returns a *CopyError if this machine is a copy: its original responds, or has responded earlier.
func (c *Config) CheckOriginal(ctx context.Context) error {
	id := c.OpenIdentity()
	if id.Machine().ID == "" {
		return nil
	}
	former := c.formerAddress()
	if c.markedAsCopy(id.Machine().ID) || c.lacks(former) && c.originalResponds(ctx, id, former) {
		return &CopyError{id.Machine().Name, former}
	}
	return nil
}

// OpenIdentity returns the machine's identity, which has no certificate if its files cannot be read.
func (c *Config) OpenIdentity() *trust.Identity {
	id, _ := trust.Open(c.IdentityDir, trust.Metaserver, nil)
	if roles := id.Holder().Roles; id.Machine().ID == "" && len(roles) > 0 {
		id, _ = trust.Open(c.IdentityDir, roles[0], nil)
	}
	return id
}

func (c *Config) markedAsCopy(id string) bool {
	marked, err := trust.ReadFile(c.runFile(copyFile))
	return err == nil && string(marked) == id
}

// formerAddress returns the address at which the machine has run last.
func (c *Config) formerAddress() string {
	text, _ := trust.ReadFile(c.runFile(addressFile)) // the previous release does not write it
	if _, err := netip.ParseAddr(string(text)); err != nil {
		return c.Address
	}
	return string(text)
}

// LacksAddress reports whether this machine does not have the address on which its daemons listen.
func (c *Config) LacksAddress() bool { return c.lacks(c.Address) }

// lacks reports whether the daemons could not listen on an IP address. That is never so if they listen elsewhere than on the
// machine's address, as behind address translation.
func (c *Config) lacks(address string) bool {
	if _, err := netip.ParseAddr(address); err != nil {
		return false // resolving a name could block
	}
	l, err := (&net.ListenConfig{}).Listen(context.Background(), "tcp", net.JoinHostPort(address, "0"))
	if err == nil {
		_ = l.Close() // it had no connections
	}
	return errors.Is(err, unix.EADDRNOTAVAIL) && slices.ContainsFunc(c.Ports(), func(p Port) bool {
		host, _, _ := net.SplitHostPort(p.Address)
		return host == c.Address && !p.Optional
	})
}

// originalResponds reports whether a daemon at an address has this machine's certificate.
func (c *Config) originalResponds(ctx context.Context, id *trust.Identity, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, searchMax)
	defer cancel()
	specs, _ := c.plan() // an invalid configuration has no daemons
	specs = slices.DeleteFunc(specs, func(s *spec) bool { return !presentsCertificate(s) })
	results := make(chan bool, len(specs))
	for _, s := range specs {
		_, port, _ := net.SplitHostPort(s.ports[0].Address)
		go func() { // cancel ends it
			conn, err := id.DialTLS(ctx, &net.Dialer{}, net.JoinHostPort(address, port), trust.Role(s.role))
			if err == nil {
				_ = conn.Close() // nothing was written
			}
			results <- err == nil && conn.Caller.ID == id.Machine().ID
		}()
	}
	for range specs {
		if <-results {
			return true
		}
	}
	return false
}

func presentsCertificate(s *spec) bool {
	return len(s.ports) > 0 && slices.Contains([]string{roleMetaserver, roleChunkserver, roleWorker}, s.role)
}

// originalGatewayResponds is originalResponds for a machine with only a gateway, which presents no certificate: a gateway listens
// at the address, and the cluster hears from the machine. The caller itself must be sending nothing to the cluster.
func (c *Config) originalGatewayResponds(ctx context.Context, id *trust.Identity, address string) bool {
	specs, _ := c.plan() // an invalid configuration has no daemons
	if len(specs) != 1 || specs[0].role != roleGateway {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, searchMax)
	defer cancel()
	_, port, _ := net.SplitHostPort(specs[0].admin)
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", net.JoinHostPort(address, port))
	if err != nil {
		return false
	}
	_ = conn.Close() // nothing was written
	client, err := metaclient.Dial(nil, metaclient.Options{Identity: id, Stored: true})
	if err != nil {
		return false
	}
	defer client.Close() //nolint:errcheck // nothing to flush
	reply, err := client.Trust().CheckJoin(ctx, &metav1.CheckJoinRequest{Name: id.Machine().Name})
	return err == nil && reply.GetFormer() == nil
}

// addressCheck is what the supervisor knows about the machine's address.
type addressCheck struct {
	// passed is the address at which the daemons may run. blocker says why they may not, or is nil.
	passed  string
	blocker error
	// searching is set during a search for the original, and next is the earliest time of the next one.
	searching bool
	next      time.Time
	// quietSince is when the supervisor has begun to wait for its address.
	quietSince time.Time
	// copyOf is the id of the machine whose original has been seen.
	copyOf string
}

// quietMin is how long a machine must have been silent before the cluster's view of it says anything about an original.
const quietMin = 15 * time.Second

func errNoAddress(address string) error {
	return fmt.Errorf("the machine does not have the address %s: bring up its network or, if the address has changed, run ashlar setup --address NEW", address)
}

// checkAddress decides whether the machine may start daemons and report to the cluster. It may not while it could be a copy.
func (s *supervisor) checkAddress() {
	a := &s.address
	holder := s.identity.Holder()
	if a.passed == s.cfg.Address {
		a.blocker = nil
		return
	}
	if a.blocker == nil {
		a.quietSince = time.Now()
	}
	former := s.cfg.formerAddress()
	switch {
	case holder.ID != "" && (a.copyOf == holder.ID || s.cfg.markedAsCopy(holder.ID)):
		a.blocker = &CopyError{holder.Name, former}
	case s.cfg.LacksAddress():
		a.blocker = errNoAddress(s.cfg.Address)
		s.searchOriginal(former)
	case holder.ID != "" && s.cfg.lacks(former):
		a.blocker = fmt.Errorf("it checks that the machine has left its former address %s", former)
		s.searchOriginal(former)
	default:
		s.passAddress()
	}
}

// passAddress lets the daemons run at the configured address.
func (s *supervisor) passAddress() {
	s.address.passed = s.cfg.Address
	s.address.blocker = nil
	if err := updateFile(s.cfg.runFile(addressFile), []byte(s.cfg.Address)); err != nil {
		s.log.Warn("cannot record the machine's address", zap.Error(err))
	}
}

// searchOriginal looks for the original at an address, if that is due. If there is none, a machine that has its own address may run.
func (s *supervisor) searchOriginal(former string) {
	a := &s.address
	if a.searching || time.Now().Before(a.next) || s.identity.Holder().ID == "" {
		return
	}
	if !s.cfg.lacks(former) { // the machine's own daemons would respond
		return
	}
	a.searching = true
	cfg := s.cfg
	hadAddress := !cfg.LacksAddress()
	quiet := time.Since(a.quietSince) > quietMin
	go func() { // searchMax bounds it
		ctx := context.Background()
		id := cfg.OpenIdentity()
		found := cfg.originalResponds(ctx, id, former) || quiet && cfg.originalGatewayResponds(ctx, id, former)
		s.post(func() {
			a.searching = false
			a.next = time.Now().Add(searchEvery)
			if found {
				s.markCopy(id.Machine(), former)
			} else if hadAddress && s.cfg.Address == cfg.Address {
				s.passAddress()
			}
		})
	}()
}

// markCopy keeps the daemons stopped until the machine has another certificate, even if the original stops. A copied etcd
// member or disk would be out of date by then.
func (s *supervisor) markCopy(original trust.Machine, address string) {
	s.address.copyOf = original.ID
	s.address.passed = ""
	s.log.Error((&CopyError{original.Name, address}).Error())
	if err := replaceFile(s.cfg.runFile(copyFile), []byte(original.ID)); err != nil {
		s.log.Warn("cannot record that this machine is a copy", zap.Error(err))
	}
}

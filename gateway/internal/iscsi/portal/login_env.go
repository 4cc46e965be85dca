package portal

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
)

// loginEnv implements login.Env for one connection, from the target registry and the table of failed authentications.
type loginEnv struct {
	*target.Env
	p      *Portal
	host   string // the peer's IP address
	from   string // the key under which the peer's failures are counted; see backoffKey
	local  string // the connection's local address, formatted as in TargetAddress
	target string // the name that the initiator has requested; empty for discovery
	// initiator is empty until the login has looked up its rights. heldOff is set if it was refused for earlier failures.
	initiator string
	heldOff   bool
	// sentAway is set if the host is refused so that it uses its other paths.
	sentAway bool
}

func newLoginEnv(c *conn) *loginEnv {
	return &loginEnv{
		Env: c.p.registry.NewEnv(c.p.cfg.Port), p: c.p,
		host: c.host, from: backoffKey(c.host), local: c.nc.LocalAddr().String(),
	}
}

// moveSeconds is the time that an initiator is given to log out of a redirected target. A session that stays is left
// alone.
const moveSeconds = 30

// Move asks the initiators of targets to log out (asynchronous message 1), so that they log in again and are
// redirected. It returns the number of sessions asked.
func (p *Portal) Move(targets []string) int {
	asked := 0
	for _, r := range p.runners() {
		if slices.Contains(targets, r.entry.Target()) {
			r.requestLogout(moveSeconds)
			asked++
		}
	}
	return asked
}

// localHost returns the connection's local IP address, formatted as in TargetAddress.
func (c *conn) localHost() string {
	a, ok := c.nc.LocalAddr().(*net.TCPAddr)
	switch {
	case !ok:
		return ""
	case a.IP.To4() != nil:
		return a.IP.String()
	}
	return "[" + a.IP.String() + "]"
}

// LookupTarget implements login.Env. An initiator that has followed its redirection is served.
func (e *loginEnv) LookupTarget(initiator, name string) login.TargetInfo {
	e.initiator = initiator
	e.target = name
	info := e.Env.LookupTarget(initiator, name)
	if info.Redirect != nil && info.Redirect.Address == e.local {
		info.Redirect = nil
	}
	l := target.Login{Target: name, Initiator: initiator}
	e.sentAway = e.p.stalls.refuses(pathKey{l, e.host, e.local}) || e.p.evictions.refuses(l)
	info.Unavailable = info.Unavailable || e.sentAway
	return info
}

// LookupDiscovery implements login.Env.
func (e *loginEnv) LookupDiscovery(initiator string) login.DiscoveryInfo {
	e.initiator = initiator
	return e.Env.LookupDiscovery(initiator)
}

// attempt returns the key under which the failures of the login are counted.
// The names are copied, so that the table does not keep the whole text of a request.
func (e *loginEnv) attempt(initiator string) login.Attempt {
	return login.Attempt{Address: e.from, Initiator: strings.Clone(initiator), Target: strings.Clone(e.target), Binding: e.Binding()}
}

// Permit implements login.Env.
func (e *loginEnv) Permit(initiator string) error {
	wait := e.p.backoff.Wait(time.Now(), e.attempt(initiator))
	if wait == 0 {
		return nil
	}
	e.heldOff = true
	e.p.counters.heldOff.Add(1)
	return &login.StatusError{
		Status: login.StatusServiceUnavailable,
		Detail: fmt.Sprintf("%s from %s has failed CHAP for %s too often, and can retry in %v",
			initiator, e.from, cmp.Or(e.target, "discovery"), wait.Round(time.Second)),
	}
}

// Authenticated implements login.Env.
func (e *loginEnv) Authenticated(initiator string, ok bool) {
	if ok {
		e.p.backoff.Succeeded(time.Now(), e.attempt(initiator))
		return
	}
	e.p.counters.authFailed.Add(1)
	e.p.backoff.Failed(time.Now(), e.attempt(initiator))
}

// backoffPrefix is the length of the IPv6 prefix within which one host can use any address.
const backoffPrefix = 64

// backoffKey returns the key under which a host's failures are counted: its IPv4 address or its IPv6 network.
func backoffKey(host string) string {
	ip, err := netip.ParseAddr(host)
	if err != nil || ip.Unmap().Is4() {
		return host
	}
	network, err := ip.WithZone("").Prefix(backoffPrefix)
	if err != nil {
		return host
	}
	return network.String()
}

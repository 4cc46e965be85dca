package portal

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
)

// loginEnv is the environment of one connection's login: the target registry and the record of failed
// authentications.
type loginEnv struct {
	*target.Env
	p     *Portal
	from  string // the key of hosts that are held off together, see guardKey
	local string // the address that the connection came to, in the form of TargetAddress
}

func newLoginEnv(c *conn) *loginEnv {
	return &loginEnv{
		Env: c.p.registry.NewEnv(c.p.cfg.Port), p: c.p,
		from: guardKey(c.host), local: c.nc.LocalAddr().String(),
	}
}

// moveSeconds is the time that an initiator has to log out of a target that moved. A session that stays is left
// alone.
const moveSeconds = 30

// Move asks the initiators of targets to log out (asynchronous message 1), so that they log in again and learn where the
// targets moved. It returns how many sessions that is.
func (p *Portal) Move(targets []string) int {
	asked := 0
	for _, r := range p.runners() {
		if slices.Contains(targets, r.place.Target()) {
			r.requestLogout(moveSeconds)
			asked++
		}
	}
	return asked
}

// localHost returns the address that the connection came to, as TargetAddress has it.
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
	info := e.Env.LookupTarget(initiator, name)
	if info.Redirect != nil && info.Redirect.Address == e.local {
		info.Redirect = nil
	}
	return info
}

// Permit implements login.Env.
func (e *loginEnv) Permit(initiator string) error {
	wait := e.p.backoff.Wait(time.Now(), e.from, initiator)
	if wait == 0 {
		return nil
	}
	e.p.counters.heldOff.Add(1)
	return &login.StatusError{
		Status: login.StatusServiceUnavailable,
		Detail: fmt.Sprintf("%s from %s has failed CHAP too often, and can try again in %v", initiator, e.from, wait.Round(time.Second)),
	}
}

// Authenticated implements login.Env.
func (e *loginEnv) Authenticated(initiator string, ok bool) {
	if ok {
		e.p.backoff.Succeeded(time.Now(), e.from, initiator)
		return
	}
	e.p.counters.authFailed.Add(1)
	e.p.backoff.Failed(time.Now(), e.from, initiator)
}

// guardPrefix is how many bits of an IPv6 address name a network in which one host can take any address.
const guardPrefix = 64

// guardKey returns the key under which the failures of a host are counted: its IPv4 address, or its IPv6 network.
func guardKey(host string) string {
	ip, err := netip.ParseAddr(host)
	if err != nil || ip.Unmap().Is4() {
		return host
	}
	network, err := ip.WithZone("").Prefix(guardPrefix)
	if err != nil {
		return host
	}
	return network.String()
}

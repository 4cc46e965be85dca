package portal

import (
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
)

// SessionInfo describes a session for administrators.
type SessionInfo struct {
	// Login is the result of the first connection's login. It is shared and read-only.
	Login *login.Result
	Since time.Time
	// Conns is empty while a session that lost its last connection waits for its commands to end.
	Conns []ConnInfo
	// InFlight is the number of commands in flight, and Window its limit.
	InFlight, Window int
	Stats            session.Stats
	// HiddenLUNs are those of scsi.Nexus.HiddenLUNs.
	HiddenLUNs []uint16
	// Avoided means that the host should prefer its other paths, because the gateway is isolated.
	Avoided bool
}

// ConnInfo describes a connection of a session.
type ConnInfo struct {
	Login *login.Result // this connection's own login
	// Initiator and Portal are the addresses of both ends.
	Initiator, Portal string
	// Heard is the time of the last input. Overdue means that the initiator is late to reply to a ping, or to read its data.
	Heard   time.Time
	Overdue bool
}

// Sessions returns the current sessions, in no particular order.
func (p *Portal) Sessions() []SessionInfo {
	runners := p.runners()
	out := make([]SessionInfo, 0, len(runners))
	for _, r := range runners {
		out = append(out, r.info())
	}
	return out
}

func (r *runner) info() SessionInfo {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := SessionInfo{
		Login: r.login, Since: r.since, InFlight: r.engine.Busy(), Window: r.engine.Window(), Stats: r.engine.Stats(),
	}
	s.Avoided = r.p.registry.Avoids(r.hostLogin())
	if r.nexus != nil {
		s.HiddenLUNs = r.nexus.HiddenLUNs()
	}
	for _, c := range r.conns {
		s.Conns = append(s.Conns, ConnInfo{c.login, peerOf(c.nc).String(), c.nc.LocalAddr().String(), c.heard(), c.overdue()})
	}
	return s
}

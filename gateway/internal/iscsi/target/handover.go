package target

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/sessionstate"
)

// State returns, for a handover, the state that the sessions share and that does not follow from the exports.
func (r *Registry) State() *sessionstate.Registry {
	state := &sessionstate.Registry{Tokens: r.copies.State()}
	r.mu.Lock()
	defer r.mu.Unlock()
	state.LastTsih = uint32(r.mu.lastTSIH)
	state.Disks = r.mu.disks.state()
	for _, id := range slices.Sorted(maps.Keys(r.mu.units)) {
		state.Units = append(state.Units, r.mu.units[id].State(id))
	}
	return state
}

// Restore applies the State of another process. It follows Apply, SetReservations and the restoration of the sessions.
func (r *Registry) Restore(state *sessionstate.Registry) error {
	r.mu.Lock()
	r.mu.lastTSIH = pdu.TSIH(state.GetLastTsih())
	r.mu.Unlock()
	for _, was := range state.GetUnits() {
		if u := r.Unit(was.GetVolume()); u != nil {
			u.Restore(was)
		}
	}
	return r.copies.Restore(state.GetTokens())
}

// Reinstated reports whether the session replaced another one.
func (s *Session) Reinstated() bool { return s.reinstated }

// RestoreSession adds a session of another process to the table, regardless of the limits. l is its first login. Of two
// sessions with the same name, a new login replaces the one that was restored later. Attach and CheckAccess follow.
//
// The session gets the binding number of the exports. If it had another one, Apply closed it before the handover, and it
// has no connections or commands.
func (r *Registry) RestoreSession(l *login.Result, port Port, reinstated bool) (*Session, error) {
	s := &Session{
		r: r, kind: l.Type, initiator: l.InitiatorName, target: l.TargetName, isid: l.ISID, port: port,
		level: l.Params.ISCSIProtocolLevel, tsih: l.TSIH, reinstated: reinstated, done: make(chan struct{}),
		binding: r.now.Load().binding(l.TargetName, l.InitiatorName), proof: l.Proof,
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.sessions[s.tsih] != nil {
		return nil, fmt.Errorf("two sessions have TSIH %d", s.tsih)
	}
	r.insertLocked(s)
	return s, nil
}

// CheckAccess closes a restored session if the exports do not allow it.
func (s *Session) CheckAccess() {
	if why := s.checkAccess(s.r.now.Load()); why != nil {
		s.Close(why)
	}
}

package target

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/vpd"
)

// Control gives the registry access to a session's connections and tasks. Its methods must not block or call into this
// package.
type Control interface {
	// Close ends the session asynchronously: tasks are aborted and fenced, and connections closed. why is logged.
	Close(why error)
	// AbortUnit aborts the session's tasks on lun because another session reset the logical unit. The tasks are
	// canceled by the time it returns, and end soon after. done is called once, on any goroutine, when their writes to
	// other logical units can no longer take effect.
	AbortUnit(lun sam.LUN, done func())
	// RemoveUnit asynchronously ends the session's tasks on lun, which is no longer mapped.
	RemoveUnit(lun sam.LUN)
	// LUNsChanged notifies the session that its initiator's set of LUNs has changed. lun is in the old or the new set.
	LUNsChanged(lun sam.LUN)
	// Numbers returns the session's ExpCmdSN and MaxCmdSN, for the login of an additional connection. It may wait for
	// the session's mutex, but not for a backend or a peer.
	Numbers() (exp, last pdu.CmdSN)
}

// Session is an entry in the session table, from the admission of a login until End. It implements session.Env.
type Session struct {
	r         *Registry
	kind      login.SessionType
	initiator string
	target    string
	isid      pdu.ISID
	level     uint8 // iSCSIProtocolLevel
	tsih      pdu.TSIH
	port      Port
	replaced  *Session
	nexus     *scsi.Nexus
	done      chan struct{}
	// reinstated is set if the session replaced another one, also in a previous process.
	reinstated bool
	// binding is the binding number of the access entry that admitted the session.
	binding uint64
	// proof has the credentials of the first login. mixed is set if a later connection had others.
	proof login.Proof
	mixed atomic.Bool
	// copyVolumes are the volumes of other targets that copies have used. Registry.mu guards it.
	copyVolumes map[copyKey]copyVolume
	// disks is set by Attach, except for a discovery session. Registry.mu guards it.
	disks *portDisks

	mu struct {
		sync.Mutex
		control Control
		closed  error // the reason, if Close came before Attach
		ended   bool
	}
}

// nexusKey identifies an I_T nexus by initiator port and target port (RFC 7143 section 4.4.3).
type nexusKey struct {
	initiator string
	isid      pdu.ISID
	target    string
	group     uint16
}

func (s *Session) nexusKey() nexusKey { return nexusKey{s.initiator, s.isid, s.target, s.port.Group} }
func (s *Session) key() mapKey        { return mapKey{s.target, s.initiator, s.binding} }

// TSIH returns the session's handle.
func (s *Session) TSIH() pdu.TSIH { return s.tsih }

// Initiator returns the initiator's name.
func (s *Session) Initiator() string { return s.initiator }

// Target returns the target's name, empty for a discovery session.
func (s *Session) Target() string { return s.target }

// Discovery reports whether this is a discovery session.
func (s *Session) Discovery() bool { return s.kind == login.SessionDiscovery }

// Replaced returns the session that this one replaces, or nil. The caller closes the old session and waits for its Done
// before sending the Login Response, so that no write of the old session takes effect after one of the new session.
func (s *Session) Replaced() *Session { return s.replaced }

// Done is closed when the session has ended and none of its writes can still take effect.
func (s *Session) Done() <-chan struct{} { return s.done }

// Attach connects the session to its logical units and registers the Control that closes it. It fails if the session
// has already been closed. For a discovery session the nexus is nil.
func (s *Session) Attach(control Control) (*scsi.Nexus, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed != nil {
		return nil, s.mu.closed
	}
	s.mu.control = control
	if s.Discovery() {
		return nil, nil
	}
	attention := sense.AttentionPowerOn
	if s.reinstated {
		attention = sense.AttentionNexusLoss
	}
	s.nexus = scsi.NewNexus(scsi.NexusConfig{
		InitiatorPort: fmt.Sprintf("%s,i,0x%v", s.initiator, s.isid),
		InitiatorName: s.initiator,
		Reservation:   s.reservationNexus(),
		TargetPort: vpd.Port{
			Name:       fmt.Sprintf("%s,t,0x%04x", s.target, s.port.Group),
			RelativeID: s.port.RelativeID,
			Group:      s.port.Group,
			Protocol:   protocolISCSI,
		},
		Disks:          s.useDisks(),
		Attention:      attention,
		TaskManagement: s.taskManagement(),
		Copies:         s.r.copies,
		OtherTargets:   func() scsi.OtherTargets { return otherTargets{s, s.r.now.Load()} },
		Aborted:        s.wasReset,
	}, s.r.useMap(s.key()))
	return s.nexus, nil
}

// taskManagement returns the task management functions that the session supports. These are the functions of RFC
// 7143, and from iSCSIProtocolLevel 2 on also those of RFC 7144.
func (s *Session) taskManagement() sam.TaskManagement {
	m := sam.TaskAbort | sam.TaskAbortSet | sam.TaskClearSet | sam.TaskUnitReset | sam.TaskTargetReset
	if s.level >= 2 {
		m |= sam.TaskQuery | sam.TaskQuerySet | sam.TaskQueryAsync | sam.TaskNexusReset
	}
	return m
}

// protocolISCSI is the protocol identifier of iSCSI (SPC-4 table 444).
const protocolISCSI = 5

// useMap returns the LUN map for a target and an initiator, and adds a reference to it.
func (r *Registry) useMap(key mapKey) *scsi.LUNMap {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.mu.maps[key]
	if m == nil {
		luns, err := scsi.NewLUNMap(r.mappingsLocked(key, r.now.Load())...)
		if err != nil {
			panic(fmt.Sprintf("target: validated LUNs are invalid: %v", err))
		}
		m = &sharedMap{luns: luns}
		r.mu.maps[key] = m
	}
	m.uses++
	return m.luns
}

// useDisks returns the disks of the session's initiator port, and adds a reference to them.
func (s *Session) useDisks() *scsi.Disks {
	s.r.mu.Lock()
	defer s.r.mu.Unlock()
	s.disks = s.r.mu.disks.acquire(s.nexusKey())
	return &s.disks.Disks
}

// Close asks the session to end for the reason why. It does not wait; see Done.
func (s *Session) Close(why error) {
	s.mu.Lock()
	control := s.mu.control
	if s.mu.closed == nil {
		s.mu.closed = why
	}
	s.mu.Unlock()
	if control != nil {
		control.Close(why)
	}
}

// End removes the session from the table. Call it once all tasks are aborted and their fences have completed or timed
// out, or if the login failed. It is idempotent.
func (s *Session) End() {
	s.mu.Lock()
	if s.mu.ended {
		s.mu.Unlock()
		return
	}
	s.mu.ended = true
	s.mu.control = nil
	nexus := s.nexus
	s.mu.Unlock()
	if nexus != nil {
		nexus.Close()
	}
	r := s.r
	r.mu.Lock()
	delete(r.mu.sessions, s.tsih)
	if r.mu.nexuses[s.nexusKey()] == s {
		delete(r.mu.nexuses, s.nexusKey())
	}
	r.mu.perInitiator[s.initiator]--
	if r.mu.perInitiator[s.initiator] == 0 {
		delete(r.mu.perInitiator, s.initiator)
	}
	if m := r.mu.maps[s.key()]; nexus != nil && m != nil {
		m.uses--
		if m.uses == 0 {
			delete(r.mu.maps, s.key())
			for _, l := range m.luns.Mappings() {
				r.backends.Release(l.Backend)
			}
		}
	}
	for _, v := range s.copyVolumes {
		r.backends.Release(v.backend)
	}
	if s.disks != nil {
		r.mu.disks.release(s.disks)
		s.disks = nil
	}
	r.mu.Unlock()
	close(s.done)
}

// checkAccess returns the reason why the configuration c does not allow the session, or nil.
func (s *Session) checkAccess(c *view) error {
	if s.Discovery() {
		return nil
	}
	t := c.targets[s.target]
	if t == nil {
		return ErrRemoved
	}
	switch entry, ok := t.find(s.initiator); {
	case !ok:
		return ErrDenied
	case entry.Binding != s.binding:
		return ErrUnbound
	}
	return nil
}

// control returns the session's Control, or nil if it has none.
func (s *Session) control() Control {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.control
}

// removeUnit ends the tasks on lun.
func (s *Session) removeUnit(lun sam.LUN) {
	if c := s.control(); c != nil {
		c.RemoveUnit(lun)
	}
}

// lunsChanged reports a change of the LUN inventory to the session.
func (s *Session) lunsChanged(lun sam.LUN) {
	if c := s.control(); c != nil {
		c.LUNsChanged(lun)
	}
}

// wasReset implements scsi.NexusConfig.Aborted: another nexus has reset the logical unit. This session's commands in
// flight are canceled and then fenced, so that none takes effect after the reset is acknowledged. The initiator retries
// those that it still wants, under the new generation.
func (s *Session) wasReset(lun sam.LUN, done func()) {
	one := backend.Countdown(2, done)
	if c := s.control(); c != nil {
		c.AbortUnit(lun, one)
	} else {
		one()
	}
	s.Abort(lun, one)
}

// volume returns the volume that is mapped at lun.
func (s *Session) volume(lun sam.LUN) (uint64, bool) {
	n, ok := lun.Number()
	t := s.r.now.Load().targets[s.target]
	if !ok || t == nil {
		return 0, false
	}
	for _, l := range t.luns {
		if l.Number == n {
			return l.Volume, true
		}
	}
	return 0, false
}

// Abort raises the fencing generation of the session's initiator on the volume at lun; done is as for Backends. An
// unmapped LUN needs no fence: its removal has raised the volume's access generation.
func (s *Session) Abort(lun sam.LUN, done func()) {
	if v, ok := s.volume(lun); ok {
		s.r.backends.Abort(v, backend.BoundName(s.initiator, s.binding), done)
	} else {
		done()
	}
}

// AbortAll is Abort for all logical units of the target.
func (s *Session) AbortAll(done func()) {
	var luns []LUN
	if t := s.r.now.Load().targets[s.target]; t != nil {
		luns = t.luns
	}
	one := backend.Countdown(len(luns)+1, done)
	for _, l := range luns {
		s.r.backends.Abort(l.Volume, backend.BoundName(s.initiator, s.binding), one)
	}
	one()
}

// ColdReset closes the other sessions of the target.
func (s *Session) ColdReset() {
	for _, o := range s.r.Sessions() {
		if o != s && o.target == s.target {
			o.Close(ErrReset)
		}
	}
}

package scsi

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/thirdparty"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/vpd"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// NexusConfig describes an I_T nexus, that is one session.
type NexusConfig struct {
	InitiatorPort string // port name, e.g. "iqn.1993-08.org.debian:01:abc,i,0x00023d000001"
	InitiatorName string // device name, e.g. "iqn.1993-08.org.debian:01:abc"
	// Reservation identifies the nexus in reservations.
	Reservation reservation.Nexus

	TargetPort vpd.Port

	// Disks are those that the initiator port may still have from earlier nexuses. Nil means none.
	Disks *Disks

	// Attention is the first unit attention of every logical unit. It is AttentionPowerOn for a new session,
	// AttentionNexusLoss for one that replaced another, and NoSense for none.
	Attention sense.Code

	// TaskManagement has the functions of the transport, for REPORT SUPPORTED TASK MANAGEMENT FUNCTIONS.
	TaskManagement sam.TaskManagement

	// Copies is the gateway's copy manager. If nil, third-party copies fail with 05/55/03.
	Copies *thirdparty.Manager
	// OtherTargets returns what copies may access beyond the logical units of the nexus, as of now. It may be nil.
	OtherTargets func() OtherTargets

	// Aborted, if not nil, is called when another nexus resets a logical unit of this one. The commands of this
	// nexus there are aborted and get no status. Aborted must not block and must not call into this package. It
	// calls done once, on any goroutine, when those commands can no longer take effect.
	Aborted func(lun sam.LUN, done func())
}

// Nexus is one I_T nexus: an initiator port that is logged in to a target port. It is safe for concurrent use.
type Nexus struct {
	config NexusConfig
	peer   lu.Peer
	luns   *LUNMap
	view   atomic.Pointer[view] // replaced whole, under luns.mu
	// operations is allOperations, for REPORT SUPPORTED OPERATION CODES. A direct reference from the table's own entry
	// would be an initialization cycle.
	operations *operationList
	// unmapHelpers has an element for each goroutine that helps an UNMAP of this nexus.
	unmapHelpers chan struct{}
}

// view holds the attachments of a nexus, immutable.
type view struct {
	byLUN  map[uint16]*attachment
	sorted []*attachment
	// hidden are the mapped LUNs that have no attachment, because the initiator port has had another disk there.
	hidden []uint16
}

// listener is one I_T_L nexus. It survives a change of the mapping's other properties.
type listener struct {
	lu.Listener
	nexus   *Nexus
	permit  atomic.Pointer[permit] // the nexus' cached rights under the reservations
	results thirdparty.Results
}

// attachment is one I_T_L nexus with the current properties of its mapping, immutable.
type attachment struct {
	*listener
	blockDevice
	readOnly bool
	groups   []PortGroup
	// flow is the nexus' queue at the limit of the volume, nil if the Backend cannot have one.
	flow *throttle.Flow
}

// NewNexus connects a session to the logical units of luns. Close disconnects it.
func NewNexus(config NexusConfig, luns *LUNMap) *Nexus {
	if config.Disks == nil {
		config.Disks = &Disks{}
	}
	n := &Nexus{config: config, luns: luns, operations: allOperations, unmapHelpers: make(chan struct{}, unmapHelpersMax)}
	n.peer = lu.Peer{Reservation: config.Reservation, Aborted: config.Aborted}
	luns.mu.Lock()
	defer luns.mu.Unlock()
	n.view.Store(&view{})
	v := n.build(luns.mu.mappings, n.view.Load())
	n.view.Store(v)
	luns.mu.nexuses[n] = struct{}{}
	return n
}

// Close ends the nexus: its unit attentions are discarded and every LUN becomes absent. It does not wait for running
// commands.
func (n *Nexus) Close() {
	n.luns.mu.Lock()
	defer n.luns.mu.Unlock()
	delete(n.luns.mu.nexuses, n)
	for _, a := range n.view.Load().sorted {
		a.unit.Detach(&a.listener.Listener)
		a.endLegacy()
	}
	n.view.Store(&view{})
}

// Present reports whether a logical unit is mapped at lun; task management needs it (SAM-5 7.1, INCORRECT LOGICAL
// UNIT NUMBER).
func (n *Nexus) Present(lun sam.LUN) bool { return n.lookup(lun) != nil }

// HiddenLUNs returns the mapped LUNs that are absent for this nexus; see Disks. The slice must not be modified.
func (n *Nexus) HiddenLUNs() []uint16 { return n.view.Load().hidden }

// Unit returns the current logical unit and backend at lun; ok is false if there is none.
func (n *Nexus) Unit(lun sam.LUN) (unit *lu.Unit, backend backend.Backend, ok bool) {
	a := n.lookup(lun)
	if a == nil {
		return nil, nil, false
	}
	return a.unit, a.backend, true
}

// ResetLogicalUnit performs a LOGICAL UNIT RESET on the device server. All nexuses get unit attention 29/03, and the
// others are notified through Aborted, as are the nexuses of other processes. The caller ends its own commands first.
//
// done is called once, on any goroutine, possibly before the return, when no earlier command can still take effect. It
// is not called if that remains unknown, or if lun is absent, in which case the result is false.
func (n *Nexus) ResetLogicalUnit(lun sam.LUN, done func()) bool {
	a := n.lookup(lun)
	if a == nil {
		return false
	}
	n.reset([]*attachment{a}, sense.AttentionDeviceReset, done)
	return true
}

// ResetTarget resets every logical unit of the nexus in the same way, with the unit attention 29/02.
func (n *Nexus) ResetTarget(done func()) {
	n.reset(n.view.Load().sorted, sense.AttentionTargetReset, done)
}

func (n *Nexus) reset(all []*attachment, code sense.Code, done func()) {
	one := backend.Countdown(2*len(all)+1, done)
	for _, a := range all {
		a.unit.Reset(&n.peer, code, one)
		a.broadcastReset(one)
	}
	one()
}

func (n *Nexus) lookup(lun sam.LUN) *attachment {
	number, ok := lun.Number()
	if !ok {
		return nil
	}
	return n.view.Load().byLUN[number]
}

// remap moves the nexus to new mappings. The caller holds luns.mu.
func (n *Nexus) remap(mappings []Mapping) {
	old := n.view.Load()
	next := n.build(mappings, old)
	changed := len(next.sorted) != len(old.sorted)
	for number, was := range old.byLUN {
		if now := next.byLUN[number]; now == nil || now.listener != was.listener {
			changed = true
			was.unit.Detach(&was.listener.Listener)
			was.endLegacy()
		}
	}
	n.view.Store(next)
	for number, now := range next.byLUN {
		was := old.byLUN[number]
		if was == nil || was.listener != now.listener {
			continue
		}
		if changed {
			now.Attentions.Add(sense.AttentionLUNsChanged)
		}
		if was.readOnly != now.readOnly {
			now.Attentions.Add(sense.AttentionModeChanged)
		}
		if !slices.Equal(was.groups, now.groups) {
			now.Attentions.Add(sense.AttentionAccessChanged)
		}
		if was.multiPort() != now.multiPort() {
			now.Attentions.Add(sense.AttentionInquiryChanged)
		}
	}
}

// build builds the view of mappings, keeping the listeners of unchanged logical units.
func (n *Nexus) build(mappings []Mapping, old *view) *view {
	v := &view{
		byLUN:  make(map[uint16]*attachment, len(mappings)),
		sorted: make([]*attachment, 0, len(mappings)),
	}
	for _, m := range mappings {
		accepted := n.config.Disks.Add(m.LUN, m.Unit.Identity().NAA)
		if !accepted {
			v.hidden = append(v.hidden, m.LUN)
			continue
		}

		a := &attachment{blockDevice: blockDevice{unit: m.Unit, backend: m.Backend}, readOnly: m.ReadOnly, groups: m.Groups}
		a.nonBlocking, _ = m.Backend.(backend.NonBlocking)
		if len(a.groups) == 0 {
			port := n.config.TargetPort
			a.groups = []PortGroup{{Tag: port.Group, Port: port.RelativeID, State: ActiveOptimized}}
		}
		if was := old.byLUN[m.LUN]; was != nil && was.unit == m.Unit {
			a.listener = was.listener
		} else {
			a.listener = &listener{nexus: n}
			a.LUN = m.LUN
			a.Peer = &n.peer
			if n.config.Attention != sense.NoSense {
				a.Attentions.Add(n.config.Attention)
			}
			m.Unit.Attach(&a.listener.Listener)
		}
		if limited, ok := m.Backend.(backend.Limited); ok {
			a.flow = old.flow(m.LUN, limited.Limiter())
		}
		v.byLUN[m.LUN] = a
		v.sorted = append(v.sorted, a)
	}
	return v
}

// flow returns the flow of a LUN at l: the one that v has, or a new one.
func (v *view) flow(lun uint16, l *throttle.Limiter) *throttle.Flow {
	if was := v.byLUN[lun]; was != nil && was.flow != nil && was.flow.Limiter() == l {
		return was.flow
	}
	return l.NewFlow()
}

// Execute runs c to completion on the calling goroutine and fills in its outcome. It returns nil if c has a Status. If
// it returns the error of ctx or ErrReset, the command was aborted and no status may be sent. An aborted command
// reports nothing, so its unit attention stays pending for the next command.
func (n *Nexus) Execute(ctx context.Context, c *Command) error {
	c.buffer = nil
	c.clearResult()
	if err := ctx.Err(); err != nil {
		return err
	}
	if len(c.CDB) == 0 {
		c.check(sense.Data{Code: sense.InvalidOperationCode}, false)
		return nil
	}
	a := n.lookup(c.LUN)
	if a == nil || c.remapped(a) {
		n.executeAbsent(c)
		return nil
	}
	c.unit = a.unit
	if op := a.admit(c); op != nil {
		a.perform(ctx, op, c)
	}
	if code := c.attention; code != sense.NoSense {
		if err := ctx.Err(); err != nil {
			c.clearResult()
			a.Attentions.Restore(code)
			return err
		}
	}
	return c.aborted
}

package target

import (
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
)

// Invariant: a copy does nothing that its session could not do by logging in to another target of this gateway, with
// the initiator name, the ISID and the credentials of its own login. That login must have been possible when the copy
// arrived, and still be possible before each access, with the same binding and the same write protection.

// otherTargets implements scsi.OtherTargets for the exports v.
type otherTargets struct {
	s *Session
	v *view
}

// copyVolume is a volume of another target that a session has looked up for a copy. The session keeps the reference
// to the backend, because an abort fences it after the copy has returned.
type copyVolume struct {
	backend backend.Backend
	flow    *throttle.Flow
}

// AddCredentials records the credentials of an additional connection. If they differ from those of the session, its
// copies have none from then on, because any connection may send them.
func (s *Session) AddCredentials(p login.Proof) {
	if p != s.proof {
		s.mixed.Store(true)
	}
}

// entryAt returns the access entry with which t, which may be nil, would admit the session.
func (s *Session) entryAt(t *target) (Access, bool) {
	if t == nil || t.moved != nil {
		return Access{}, false
	}
	proof := s.proof
	if s.mixed.Load() {
		proof = login.Proof{}
	}
	entry, ok := t.find(s.initiator)
	return entry, ok && proof.Satisfies(entry.Auth)
}

// Find implements scsi.OtherTargets. If several LUNs lead to the volume, it prefers a writable one, and then the first
// target by name.
func (o otherTargets) Find(kind byte, value []byte) *scsi.OtherUnit {
	var at *target
	var found LUN
	var binding uint64
	for _, t := range o.v.targets {
		if _, listed := t.find(o.s.initiator); !listed {
			continue
		}
		for _, l := range t.luns {
			moreWritable := found.ReadOnly && !l.ReadOnly
			better := at == nil || moreWritable || (found.ReadOnly == l.ReadOnly && t.name < at.name)
			if !better || !t.volumes[l.Volume].Identity.Has(kind, value) {
				continue
			}
			if entry, ok := o.s.entryAt(t); ok {
				at = t
				found = l
				binding = entry.Binding
			}
		}
	}
	if at == nil {
		return nil
	}
	return o.open(at.name, found, binding)
}

// open returns the logical unit at a LUN of a target, or nil if the session can no longer access it.
func (o otherTargets) open(name string, lun LUN, binding uint64) *scsi.OtherUnit {
	s := o.s
	r := s.r
	r.mu.Lock()
	defer r.mu.Unlock()
	unit := r.mu.units[lun.Volume]
	presentLocked := func() bool {
		now := r.now.Load()
		t := now.targets[name]
		entry, ok := s.entryAt(t)
		admitted := ok && entry.Binding == binding && slices.Contains(t.luns, lun)
		return admitted && r.mu.units[lun.Volume] == unit && r.mu.sessions[s.tsih] == s && s.checkAccess(now) == nil
	}
	if !presentLocked() {
		return nil
	}
	held := s.holdLocked(lun.Volume, backend.BoundName(s.initiator, binding))
	nexus := s.reservationNexus()
	nexus.Target = name
	return &scsi.OtherUnit{
		Unit: unit, Content: o.v.targets[name].volumes[lun.Volume].Content, Backend: held.backend, ReadOnly: lun.ReadOnly, Flow: held.flow,
		Reservation: nexus,
		Present: func() bool {
			r.mu.Lock()
			defer r.mu.Unlock()
			return presentLocked()
		},
	}
}

// holdLocked opens a backend for the session's copies. It releases those of volumes that are no longer exported. The
// caller holds Registry.mu.
func (s *Session) holdLocked(volume uint64, initiator string) copyVolume {
	r := s.r
	key := copyKey{volume, initiator}
	was, known := s.copyVolumes[key]
	now := copyVolume{backend: r.backends.Open(volume, initiator), flow: was.flow} // a revocation replaces the backend
	if known {
		r.backends.Release(was.backend)
	}
	if limited, ok := now.backend.(backend.Limited); ok && now.backend != was.backend {
		now.flow = limited.Limiter().NewFlow()
	}
	for k, v := range s.copyVolumes {
		if k != key && r.mu.units[k.volume] == nil {
			r.backends.Release(v.backend)
			delete(s.copyVolumes, k)
		}
	}
	if s.copyVolumes == nil {
		s.copyVolumes = map[copyKey]copyVolume{}
	}
	s.copyVolumes[key] = now
	return now
}

// copyKey identifies a backend by its volume and its backend.BoundName.
type copyKey struct {
	volume    uint64
	initiator string
}

package catalog

import (
	"context"
	"strings"
	"sync"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// reservationInitiatorsMax bounds the initiator ports in one request.
const reservationInitiatorsMax = 64

// reservationRecord holds the reservations of a volume. It is kept until the volume is deleted, so that versions only
// increase.
type reservationRecord struct {
	Volume layout.VolumeID   `json:"volume"`
	State  reservation.State `json:"state"`
	appliedRequests
}

// with returns a record with a new state and the same requests. r may be nil.
func (r *reservationRecord) with(volume layout.VolumeID, s *reservation.State) *reservationRecord {
	next := &reservationRecord{Volume: volume, State: *s}
	if r != nil {
		next.appliedRequests = r.appliedRequests
	}
	return next
}

// ReservationState holds the reservations of one volume and its access generation at the same instant. The caller must
// not modify State.
type ReservationState struct {
	Volume layout.VolumeID
	Access layout.AccessGeneration
	// Rights is as in VolumeRecord.
	Rights layout.AccessGeneration
	State  *reservation.State
	// Reset is the version of the reset that this call performed, or 0.
	Reset uint64
}

// Reservations holds the reservations of all volumes.
type Reservations struct {
	cat *Catalog

	mu struct {
		*sync.RWMutex // the Writer's
		// records has an entry for each volume that ever had reservations, or is older than a metadata restore.
		records map[layout.VolumeID]*reservationRecord
		// legacy has the volumes whose record has an SPC-2 reservation.
		legacy map[layout.VolumeID]bool
	}
}

func newReservations(cat *Catalog) *Reservations {
	rs := &Reservations{cat: cat}
	rs.mu.RWMutex = &cat.w.RWMutex
	rs.mu.records = map[layout.VolumeID]*reservationRecord{}
	rs.mu.legacy = map[layout.VolumeID]bool{}
	return rs
}

// load reads the records; the volumes must already be loaded. Any pending revocation may be due to a reservation
// change.
func (rs *Reservations) load(ctx context.Context) error {
	rs.cat.revoker.reserveAll()
	return metastore.LoadAll(ctx, rs.cat.o.Store, reservationTable, func(_ string, v *reservationRecord) error {
		rs.set(v)
		return nil
	})
}

// set keeps a stored record in memory. The caller holds the lock.
func (rs *Reservations) set(rec *reservationRecord) {
	rs.mu.records[rec.Volume] = rec
	if rec.State.Legacy != nil {
		rs.mu.legacy[rec.Volume] = true
	} else {
		delete(rs.mu.legacy, rec.Volume)
	}
}

// of returns the reservations of a volume. The caller holds the turn or the lock.
func (rs *Reservations) of(v *VolumeRecord) ReservationState {
	out := ReservationState{Volume: v.ID, Access: v.Access, Rights: v.Rights, State: &reservation.State{}}
	if rec := rs.mu.records[v.ID]; rec != nil {
		out.State = &rec.State
	}
	return out
}

// put adds a record to x.
func (rs *Reservations) put(x *metastore.Tx, rec *reservationRecord) {
	x.Put(reservationTable, key(uint64(rec.Volume)), rec)
	x.Apply(func() {
		rs.set(rec)
		rs.cat.changes.volumes[rec.Volume] = true
		rs.cat.Describer.changed(rec.Volume)
	})
}

// putFenced adds a state that no host has requested to x, with the next access generation. Hosts wait for that in Await.
func (rs *Reservations) putFenced(x *metastore.Tx, v *VolumeRecord, next *reservation.State) {
	rs.put(x, rs.mu.records[v.ID].with(v.ID, next))
	rs.cat.Volumes.put(x, v.raised())
	x.Apply(func() {
		rs.cat.revoker.reserve(v.ID)
		rs.cat.revoker.wake()
	})
}

// restore adds a volume's state after a metadata restore to x, with a version of at least above. A volume without a record gets
// one, because gateways may know reservations, a reset or a SANITIZE from after the backup, and ignore lower versions.
//
// described is nil or at least as new as the volume's access generation in the backup. The start of a SANITIZE raises that
// generation, so a description without one proves that the SANITIZE in the backup has ended.
func (rs *Reservations) restore(x *metastore.Tx, v *VolumeRecord, above uint64, described *Description) {
	state := rs.of(v).State
	sanitize := state.Sanitize
	if described != nil {
		sanitize = described.Sanitize
	}
	rs.put(x, rs.mu.records[v.ID].with(v.ID, state.Restored(above, sanitize)))
}

// forget adds the removal of a deleted volume's record to x.
func (rs *Reservations) forget(x *metastore.Tx, volume layout.VolumeID) {
	if rs.mu.records[volume] != nil {
		x.Delete(reservationTable, key(uint64(volume)))
		x.Apply(func() {
			delete(rs.mu.records, volume)
			delete(rs.mu.legacy, volume)
		})
	}
}

// end adds the end of the registrations and reservations of some initiators to x.
func (rs *Reservations) end(x *metastore.Tx, volume layout.VolumeID, initiators ...string) {
	if old := rs.mu.records[volume]; old != nil {
		if next := old.State.Without(initiators...); next != &old.State {
			rs.put(x, old.with(volume, next))
		}
	}
}

// registered reports whether a host is registered with a volume or has reserved it. The caller holds the turn or the
// lock.
func (rs *Reservations) registered(volume layout.VolumeID) bool {
	rec := rs.mu.records[volume]
	return rec != nil && (len(rec.State.Registrations) > 0 || rec.State.Legacy != nil)
}

// Reserve applies a request to the reservations and stores the result. If this takes rights from a host, the same
// transaction raises the volume's access generation. request identifies the call. A retry of a call that changed
// something changes nothing, and returns GOOD with the current reservations.
//
// Reserve waits like Await, even if nothing changed, so that hosts only see reservations that are in force. NexusLost,
// which originates in gateways, does not wait. After a reset, the caller waits with Access.AwaitRaised.
func (rs *Reservations) Reserve(
	ctx context.Context, volume layout.VolumeID, r *reservation.Request, request string,
) (ReservationState, reservation.Status, error) {
	if len(r.Initiators) > reservationInitiatorsMax {
		return ReservationState{}, reservation.NoResources, apierr.New(apierr.Exhausted, "the request names %d initiator ports, but the limit is %d",
			len(r.Initiators), reservationInitiatorsMax)
	}
	var out ReservationState
	var status reservation.Status
	narrowed := false
	reset := r.Action == reservation.UnitReset
	err := rs.cat.w.Update(ctx, func(x *metastore.Tx) error {
		v, err := rs.reservable(volume, r)
		if err != nil {
			return err
		}
		out = rs.of(v)
		old := rs.mu.records[volume]
		if old != nil && old.has(request) {
			return nil
		}
		res := out.State.Apply(r)
		status = res.Status
		if !res.Changed {
			return nil
		}
		next := old.with(volume, res.State)
		next.Add(r.Nexus, request)
		rs.put(x, next)
		out.State = &next.State
		if reset {
			out.Reset = next.State.Version
		}
		narrowed = res.Narrowed
		if narrowed {
			rs.cat.Volumes.put(x, v.raised())
			out.Access++
			if !reset {
				x.Apply(func() { rs.cat.revoker.reserve(volume) })
			}
		}
		return nil
	})
	switch {
	case err != nil:
		return ReservationState{}, 0, err
	case reset:
		rs.cat.revoker.wake()
		return out, status, nil
	case r.Action == reservation.NexusLost:
		return out, status, nil
	case narrowed:
		rs.cat.o.Log.Info("reservations changed", zap.Uint64("volume", uint64(volume)), zap.String("initiator", r.Nexus.Initiator),
			zap.Uint8("action", uint8(r.Action)), zap.Uint8("type", uint8(out.State.Type)))
	}
	return out, status, rs.Await(ctx, volume)
}

// Await waits until all copysets of a volume enforce its reservations. If a copyset has no quorum, it waits until ctx
// is done.
func (rs *Reservations) Await(ctx context.Context, volume layout.VolumeID) error {
	return rs.cat.revoker.awaitReserved(ctx, volume)
}

// Withdraw cancels a request that has not taken effect. Once Withdraw returns, the request either has taken effect or
// never will, however late it arrives.
func (rs *Reservations) Withdraw(ctx context.Context, volume layout.VolumeID, by reservation.Nexus, request string) (ReservationState, error) {
	var out ReservationState
	err := rs.cat.w.Update(ctx, func(x *metastore.Tx) error {
		x.Quiet = true
		v, err := rs.cat.Volumes.usable(volume)
		if err != nil {
			return err
		}
		out = rs.of(v)
		old := rs.mu.records[volume]
		if old != nil && old.has(request) {
			return nil
		}
		next := old.with(volume, out.State)
		next.Add(by, request)
		rs.put(x, next)
		return nil
	})
	return out, err
}

// reservable returns the volume of a request, provided that the initiator may use it. Requests that originate in
// gateways, such as the end of an SPC-2 reservation, skip that check, because the initiator may have been denied in the
// meantime. A reset is one of them, unless it comes from a binding, whose successor it would disturb. The caller holds the turn or the lock.
func (rs *Reservations) reservable(volume layout.VolumeID, r *reservation.Request) (*VolumeRecord, error) {
	v, err := rs.cat.Volumes.usable(volume)
	if err != nil {
		return nil, err
	}
	own := false // originates in a gateway
	switch r.Action {
	case reservation.NexusLost:
		own = true
	case reservation.UnitReset:
		own = r.Binding == 0
	}
	if !own && rs.cat.Targets.allowed(volume, r.Nexus.Initiator, r.Binding) == byNone {
		return nil, rs.cat.Access.denied(v, r.Nexus.Initiator, r.Binding)
	}
	return v, nil
}

// Show returns the reservations of a volume, provided that the initiator may use it. The initiator therefore has access
// under the returned access generation.
func (rs *Reservations) Show(volume layout.VolumeID, initiator string, binding uint64) (ReservationState, error) {
	rs.mu.RLock()
	defer rs.mu.RUnlock()
	r := reservation.Request{Nexus: reservation.Nexus{Initiator: strings.ToLower(initiator)}, Binding: binding}
	v, err := rs.reservable(volume, &r)
	if err != nil {
		return ReservationState{}, err
	}
	return rs.of(v), nil
}

package volumes

import (
	"context"
	"fmt"
	"maps"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/handoverstate"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// HoldReservations keeps the metaserver's responses from changing any logical unit until release is called.
func (v *Volumes) HoldReservations() (release func()) {
	v.reserver.applying.Lock()
	return v.reserver.applying.Unlock
}

// Freeze returns the state for a successor. No command may be running, except canceled ones. Until thaw is called, the
// backends send no request that the state does not cover, and their methods block.
func (v *Volumes) Freeze() (s *handoverstate.Volumes, thaw func()) {
	s = &handoverstate.Volumes{Limits: v.limits.state(), Space: v.spaceState(), Refused: map[uint64]uint64{}}
	s.Withdrawals, s.Queued = v.reserver.state()
	client := v.client.State()
	s.Outage = client.Outage
	for _, q := range client.Owed {
		s.Owed = append(s.Owed, &metav1.AttachRequest{Volume: uint64(q.Volume), Initiator: q.Initiator, Had: uint64(q.Had), Seen: uint64(q.Seen)})
	}
	for id, seen := range client.Refused {
		s.Refused[uint64(id)] = uint64(seen)
	}
	var frozen []*volume.Handle
	for _, b := range v.inOrderOfEviction() {
		if h, _ := b.open(); h != nil {
			s.Backends = append(s.Backends, backendMessage(b.backendKey, h.Freeze()))
			frozen = append(frozen, h)
		}
	}
	return s, func() {
		v.client.CountHang()
		for _, h := range frozen {
			h.Thaw()
		}
	}
}

// inOrderOfEviction returns all backends. Those in use come last.
func (bs *backends) inOrderOfEviction() (all []*volumeBackend) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	for e := bs.mu.unused.Front(); e != nil; e = e.Next() {
		all = append(all, e.Value.(*volumeBackend))
	}
	for _, b := range bs.mu.open {
		if b.place == nil {
			all = append(all, b)
		}
	}
	return all
}

// Restored are the backends of a predecessor. They count as in use until Resume.
type Restored struct {
	owner    *backends
	backends []*volumeBackend
	client   volume.ClientState
}

// Restore adopts the state of a predecessor. Call it after Update and SetLimits with the same exports, and before any
// Open. It sends nothing.
func (v *Volumes) Restore(s *handoverstate.Volumes) (*Restored, error) {
	r := &Restored{owner: v.backends, client: volume.ClientState{Outage: s.GetOutage(), Refused: map[layout.VolumeID]layout.AccessGeneration{}}}
	for _, m := range s.GetBackends() {
		b, err := v.restore(backendKey{layout.VolumeID(m.GetVolume()), m.GetInitiator()}, newHandleState(m))
		if err != nil {
			return nil, fmt.Errorf("the backend of %s on volume %d: %w", m.GetInitiator(), m.GetVolume(), err)
		}
		r.backends = append(r.backends, b)
	}
	for _, q := range s.GetOwed() {
		r.client.Owed = append(r.client.Owed, volume.OwedAttach{
			Volume: layout.VolumeID(q.GetVolume()), Initiator: q.GetInitiator(), Had: layout.Epoch(q.GetHad()), Seen: layout.Epoch(q.GetSeen()),
		})
	}
	for id, seen := range s.GetRefused() {
		r.client.Refused[layout.VolumeID(id)] = layout.AccessGeneration(seen)
	}
	v.reserver.restore(s.GetWithdrawals(), s.GetQueued())
	v.limits.restore(s.GetLimits())
	v.SetSpace(s.GetSpace()) // hosts already know of the volumes that are low on space
	return r, nil
}

// restore adds a backend with one reference.
func (bs *backends) restore(key backendKey, s *volume.HandleState) (*volumeBackend, error) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	v, exported := bs.mu.volumes[key.volume]
	if err := checkHandleState(s, exported, bs.mu.open[key] != nil); err != nil {
		return nil, err
	}
	b := bs.addLocked(key, s.Access, bs.client.Restore(v.Placement, key.initiator, s, bs.newProof))
	b.uses++
	return b, nil
}

// Resume starts the backends' background work. Call it when the predecessor's sessions have opened their backends, and
// before their first command. The other backends are unused from then on.
func (r *Restored) Resume() {
	r.owner.client.Resume(r.client)
	for _, b := range r.backends {
		if h, _ := b.open(); h != nil {
			h.Resume()
		}
		r.owner.Release(b)
	}
}

// state returns the withdrawals of all changes in flight, and the other queued requests. They keep their ids, so it
// does no harm if this process still sends them.
func (r *reserver) state() (withdrawals, queued []*metav1.ReserveRequest) {
	for _, m := range r.inflight.messages() {
		withdrawals = append(withdrawals, withdrawalOf(m))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(r.mu.queue)) {
		for _, e := range r.mu.queue[id] {
			if e.then == nil { // otherwise its change is in flight
				queued = append(queued, e.message)
			}
		}
	}
	return withdrawals, queued
}

// restore queues the result of state. No response waits for a reset any more, but aborts wait for the withdrawals.
func (r *reserver) restore(withdrawals, queued []*metav1.ReserveRequest) {
	for _, m := range withdrawals {
		ctx, abort := context.WithCancel(context.Background())
		name := backend.BoundName(m.GetNexus().GetInitiator(), m.GetBinding())
		w, _ := r.inflight.Begin(ctx, backendKey{layout.VolumeID(m.GetVolume()), name}) // ctx has not ended
		r.inflight.setMessage(w, m)
		abort()
		r.withdraw(m, func() { r.inflight.End(w) })
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, m := range queued {
		r.queueLocked(layout.VolumeID(m.GetVolume()), &queuedRequest{message: m})
	}
}

func (ls *limits) state() (out []*handoverstate.Limit) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for id, l := range ls.mu.all {
		if l.config != nil {
			b := l.limiter.Balances()
			out = append(out, &handoverstate.Limit{
				Volume: uint64(id), Commands: bucketMessage(b[throttle.Commands]), Bytes: bucketMessage(b[throttle.Bytes]), Reported: l.reported,
			})
		}
	}
	return out
}

func (ls *limits) restore(all []*handoverstate.Limit) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, m := range all {
		if l := ls.mu.all[layout.VolumeID(m.GetVolume())]; l != nil {
			l.reported = m.GetReported()
			l.limiter.SetBalance(throttle.Commands, newBalance(m.GetCommands()))
			l.limiter.SetBalance(throttle.Bytes, newBalance(m.GetBytes()))
		}
	}
}

func (bs *backends) spaceState() (out []*metav1.VolumeSpace) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	for id, s := range bs.mu.space {
		out = append(out, &metav1.VolumeSpace{Volume: uint64(id), Used: uint64(s.used), Available: uint64(s.available), Low: s.low})
	}
	return out
}

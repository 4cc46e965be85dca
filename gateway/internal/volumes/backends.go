package volumes

import (
	"container/list"
	"sync"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/fetch"
	"github.com/ashlar-storage/ashlar/gateway/internal/qos"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// backendKey identifies a backend.
type backendKey struct {
	volume layout.VolumeID
	// initiator is a backend.BoundName.
	initiator string
}

// bound returns a copy of a request with the backend's binding number.
func (k backendKey) bound(q *reservation.Request) *reservation.Request {
	with := *q
	_, with.Binding = backend.SplitBoundName(k.initiator)
	return &with
}

// backends is the table of backends, one per volume and initiator. Besides those that sessions are using, it caches
// unused ones that have an epoch or an epoch number, so that a returning initiator keeps its epoch.
//
//	Open ──► in use ── last Release ──► unused, at most unusedMax ── evicted ──► dropped
//	            ▲                          │          (a backend without an epoch or a number is dropped immediately)
//	            └────────── Open ──────────┘
//
// Lock order: backends.mu, volumeBackend.mu, then the lock of a volume.Handle.
type backends struct {
	client *volume.Client
	// reserver changes and reads reservations.
	reserver *reserver
	// unusedMax limits the cached backends that no session uses.
	unusedMax int
	// moves counts the paths that came back from other gateways.
	moves moves
	// newProof returns the liveness check for a new epoch.
	newProof func() volume.Proof
	// hangProof is the liveness check for commands that need no epoch.
	hangProof hangProof
	fences    fences
	// fills has the fills of the volumes.
	fills *fetch.Client
	// Meters count host I/O.
	Meters qos.Meters
	limits *limits

	mu struct {
		sync.Mutex
		volumes map[layout.VolumeID]State
		// space has the metaserver's latest report on each volume.
		space map[layout.VolumeID]volumeSpace
		open  map[backendKey]*volumeBackend
		// unused lists the *volumeBackend entries of open that no session uses, most recently used last.
		unused list.List
	}
}

// unusedMax is the number of unused backends that a gateway caches. It equals the session limit. Each takes about 2
// KiB.
const unusedMax = 4096

// State describes an exported volume.
type State struct {
	Placement *layout.Map
	// Reservations include the access generation.
	Reservations *backend.Reservations
	// Fill is nil unless the volume is being filled.
	Fill *metav1.Fill
	// allowed is set by Update.
	allowed func(layout.VolumeID, string) bool
}

// newBackends returns an empty table. inFlight limits the bytes in flight and must be at least 1.
func newBackends(doer volume.Doer, attacher volume.Attacher, inFlight int64) *backends {
	bs := &backends{unusedMax: unusedMax, newProof: func() volume.Proof { return new(backend.Proof) }}
	bs.moves.log = zap.NewNop()
	bs.hangProof.proof = &backend.Proof{Arrival: true}
	bs.client = volume.New(doer, attacher, inFlight, bs.moves.note)
	bs.client.Held = func(id layout.VolumeID, d time.Duration) { bs.Meters.Of(id).Held(d) }
	bs.useFills(fetch.New(nil, zap.NewNop()))
	bs.limits = newLimits(bs.client)
	bs.mu.volumes = map[layout.VolumeID]State{}
	bs.mu.space = map[layout.VolumeID]volumeSpace{}
	bs.mu.open = map[backendKey]*volumeBackend{}
	return bs
}

func (bs *backends) useFills(c *fetch.Client) {
	bs.fills = c
	bs.client.Fetcher = c
}

// Open implements target.Backends. The registry may still have a volume that Update has removed, and gets a closed
// backend for it.
func (bs *backends) Open(id uint64, initiator string) backend.Backend {
	key := backendKey{layout.VolumeID(id), initiator}
	if m := bs.open(key.volume, initiator); m != nil {
		return m
	}
	m := bs.newBackend(key, 0, nil)
	m.uses = 1
	m.close(volume.ErrAccessRevoked, backend.ErrAccessRevoked)
	return m
}

// open returns an initiator's backend for a volume, or nil if the volume is not exported. The backend stays in the
// table until each open has been matched by a Release, or the initiator loses access. If it has lost it already, the
// backend is closed: the registry may still have the previous exports, and a handle would get the new access generation.
func (bs *backends) open(id layout.VolumeID, initiator string) *volumeBackend {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	key := backendKey{id, initiator}
	m := bs.mu.open[key]
	if m == nil {
		v, ok := bs.mu.volumes[id]
		if !ok {
			return nil
		}
		access := layout.AccessGeneration(v.Reservations.Access)
		m = bs.addLocked(key, access, bs.client.Open(v.Placement, initiator, access, bs.newProof))
		if v.allowed(id, initiator) {
			m.mu.handle.Prepare()
		} else {
			bs.dropLocked(m, volume.ErrAccessRevoked, backend.ErrAccessRevoked)
		}
	}
	if m.place != nil {
		bs.mu.unused.Remove(m.place)
		m.place = nil
	}
	m.uses++
	return m
}

// addLocked adds a backend without a reference to the table.
func (bs *backends) addLocked(key backendKey, access layout.AccessGeneration, h *volume.Handle) *volumeBackend {
	m := bs.newBackend(key, access, h)
	bs.mu.open[key] = m
	return m
}

func (bs *backends) newBackend(key backendKey, access layout.AccessGeneration, h *volume.Handle) *volumeBackend {
	id := key.volume
	m := &volumeBackend{owner: bs, backendKey: key, meter: bs.Meters.Of(id), refreshing: make(chan struct{}, 1)}
	m.limiter = bs.limits.of(id)
	m.mu.access, m.mu.handle = access, h
	return m
}

// inUse returns the volumes that are a logical unit of a session.
func (bs *backends) inUse() map[layout.VolumeID]bool {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	out := map[layout.VolumeID]bool{}
	for key, m := range bs.mu.open {
		if m.uses > 0 {
			out[key.volume] = true
		}
	}
	return out
}

// Release implements target.Backends. It drops one reference. By the time the last one is dropped, the commands of all
// sessions that used the backend have been canceled.
func (bs *backends) Release(released backend.Backend) {
	m, _ := released.(*volumeBackend)
	if m == nil {
		return
	}
	bs.mu.Lock()
	defer bs.mu.Unlock()
	m.uses--
	switch {
	case m.uses < 0:
		panic("volumes: a backend was released more often than opened")
	case m.uses > 0 || bs.mu.open[m.backendKey] != m:
		return
	case !m.idle():
		bs.dropLocked(m, volume.ErrStaleEpoch, backend.ErrStaleEpoch)
		return
	}
	m.place = bs.mu.unused.PushBack(m)
	for bs.mu.unused.Len() > bs.unusedMax {
		oldest := bs.mu.unused.Front().Value.(*volumeBackend)
		bs.dropLocked(oldest, volume.ErrStaleEpoch, backend.ErrStaleEpoch)
	}
}

// dropLocked removes m from the table and closes it.
func (bs *backends) dropLocked(m *volumeBackend, cause, closeErr error) {
	delete(bs.mu.open, m.backendKey)
	if m.place != nil {
		bs.mu.unused.Remove(m.place)
		m.place = nil
	}
	m.close(cause, closeErr)
}

// Abort implements target.Backends. It fences an initiator's canceled commands on a volume.
func (bs *backends) Abort(id uint64, initiator string, done func()) {
	key := backendKey{layout.VolumeID(id), initiator}
	bs.mu.Lock()
	m := bs.mu.open[key]
	bs.mu.Unlock()
	if m != nil {
		m.Fence(done)
	} else {
		bs.reserver.inflight.Fence(key, done)
	}
}

// access returns the access generation under which this gateway serves a volume, or the maximum if it does not serve
// it.
func (bs *backends) access(id layout.VolumeID) layout.AccessGeneration {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if v, ok := bs.mu.volumes[id]; ok {
		return layout.AccessGeneration(v.Reservations.Access)
	}
	return layout.DeletedAccess
}

// Refused returns the access generations to report in a heartbeat; see volume.Client.Refused.
func (bs *backends) Refused() []*metav1.Refused {
	var out []*metav1.Refused
	for id, seen := range bs.client.Refused(bs.access) {
		if len(out) < refusedMax {
			out = append(out, &metav1.Refused{Volume: uint64(id), AccessGeneration: uint64(seen)})
		}
	}
	return out
}

// refusedMax limits the length of that list in one heartbeat.
const refusedMax = 100

// Update applies a part of new exports. The volumes in replaced are no longer exported unless the part has them, and
// all others stay as they are. allowed reports whether an initiator may still use a volume of the part. Afterwards the
// caller updates the mappings of the logical units, then calls CheckResets and ExportsApplied.
func (bs *backends) Update(volumes map[layout.VolumeID]State, allowed func(layout.VolumeID, string) bool, replaced ...uint64) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	removed := map[layout.VolumeID]bool{}
	for _, n := range replaced {
		id := layout.VolumeID(n)
		if _, stays := volumes[id]; !stays {
			removed[id] = true
			delete(bs.mu.volumes, id)
			bs.fills.Set(id, nil)
		}
	}
	for id, v := range volumes {
		v.allowed = allowed
		bs.mu.volumes[id] = v
		bs.fills.Set(id, v.Fill)
	}
	if len(removed) > 0 {
		bs.Meters.Keep(func(id layout.VolumeID) bool { _, ok := bs.mu.volumes[id]; return ok })
	}
	for key, m := range bs.mu.open {
		switch v, updated := volumes[key.volume]; {
		case removed[key.volume], updated && !allowed(key.volume, key.initiator):
			bs.dropLocked(m, volume.ErrAccessRevoked, backend.ErrAccessRevoked)
		case updated:
			m.update(v)
		}
	}
}

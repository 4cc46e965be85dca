package volumes

import (
	"container/list"
	"sync"
	"sync/atomic"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/qos"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"github.com/ashlar-storage/ashlar/storage/volume"
	"go.uber.org/zap"
)

// backendKey names a backend.
type backendKey struct {
	volume    layout.VolumeID
	initiator string
}

// backends is the table of backends, one per volume and initiator. It holds all backends that sessions use. It also keeps
// some unused ones that have a tenancy, or a number for one, so that a returning initiator goes on with its epoch.
//
//	Open ──► in use ── last Release ──► unused, at most unusedMax ── one more ──► dropped
//	            ▲                          │          (a backend without an epoch or a number is dropped at once)
//	            └────────── Open ──────────┘
//
// Lock order: backends.mu, volumeBackend.mu, then the lock of a volume.Handle.
type backends struct {
	client *volume.Client
	// reserver changes and reads reservations.
	reserver *reserver
	// unusedMax bounds the backends that no session uses.
	unusedMax int
	// moves counts the paths that came back from other gateways.
	moves moves
	// newProof makes the proof of a tenancy.
	newProof func() volume.Proof
	// awake is the proof of commands that need no epoch.
	awake awakeProof
	// erasures carries out the SANITIZE commands.
	erasures *erasures
	fences   fences
	// Meters count the operations of hosts.
	Meters qos.Meters
	// space is the metaserver's last report on the volumes; nil before the first.
	space atomic.Pointer[map[layout.VolumeID]volumeSpace]

	mu struct {
		sync.Mutex
		volumes map[layout.VolumeID]State
		open    map[backendKey]*volumeBackend
		// unused are the *volumeBackend of open that no session uses, the most recently used at the end.
		unused list.List
	}
}

// unusedMax is the number of backends without a session that a gateway keeps, as many as it may have sessions. Each
// has about 2 KiB.
const unusedMax = 4096

// State is an exported volume.
type State struct {
	Placement *layout.Map
	// Reservations include the access generation.
	Reservations *backend.Reservations
}

// newBackends makes a table without exports. inFlight bounds the bytes of data on their way, at least 1.
func newBackends(doer volume.Doer, attacher volume.Attacher, inFlight int64) *backends {
	bs := &backends{unusedMax: unusedMax, erasures: newErasures(), newProof: func() volume.Proof { return new(backend.Proof) }}
	bs.moves.log, bs.awake.proof = zap.NewNop(), &backend.Proof{Arrival: true}
	bs.client = volume.New(doer, attacher, inFlight, bs.moves.note)
	bs.client.Held = func(id layout.VolumeID, d time.Duration) { bs.Meters.Of(id).Held(d) }
	bs.erasures.open = bs.openForAll
	bs.mu.volumes = map[layout.VolumeID]State{}
	bs.mu.open = map[backendKey]*volumeBackend{}
	return bs
}

// Open implements target.Backends. The registry asks only for volumes that were exported to bs before.
func (bs *backends) Open(id uint64, initiator string) backend.Backend {
	return bs.open(layout.VolumeID(id), initiator)
}

// open returns the backend of a volume for an initiator, nil if the volume is not exported. The backend stays in the
// table until Release was called as often as open, or the initiator loses its access.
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
		m = &volumeBackend{owner: bs, backendKey: key, erasure: bs.erasures.of(id), meter: bs.Meters.Of(id), refreshing: make(chan struct{}, 1)}
		m.mu.access = layout.AccessGeneration(v.Reservations.Access)
		m.mu.handle = bs.client.Open(v.Placement, initiator, m.mu.access, bs.newProof)
		m.mu.handle.Prepare()
		bs.mu.open[key] = m
	}
	if m.place != nil {
		bs.mu.unused.Remove(m.place)
		m.place = nil
	}
	m.uses++
	return m
}

// openForAll returns a handle for the gateways' own access to a volume, nil if the volume is not exported.
func (bs *backends) openForAll(id layout.VolumeID, access layout.AccessGeneration) *volume.Handle {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	v, ok := bs.mu.volumes[id]
	if !ok {
		return nil
	}
	return bs.client.Open(v.Placement, reservation.SanitizeInitiator, access, nil)
}

// Release implements target.Backends: it ends one use of released. After the last one the commands of all sessions
// that used it are cancelled.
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
	case !m.rest():
		bs.dropLocked(m, volume.ErrStaleEpoch, backend.ErrStaleEpoch)
		return
	}
	m.place = bs.mu.unused.PushBack(m)
	for bs.mu.unused.Len() > bs.unusedMax {
		oldest := bs.mu.unused.Front().Value.(*volumeBackend)
		bs.dropLocked(oldest, volume.ErrStaleEpoch, backend.ErrStaleEpoch)
	}
}

// dropLocked removes m from the table and ends it; see backend.end.
func (bs *backends) dropLocked(m *volumeBackend, cause, over error) {
	delete(bs.mu.open, m.backendKey)
	if m.place != nil {
		bs.mu.unused.Remove(m.place)
		m.place = nil
	}
	m.end(cause, over)
}

// Abort implements target.Backends: it fences the cancelled commands of an initiator on a volume.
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

// access returns the access generation under which this gateway serves a volume, or the highest possible one if it does not.
func (bs *backends) access(id layout.VolumeID) layout.AccessGeneration {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if v, ok := bs.mu.volumes[id]; ok {
		return layout.AccessGeneration(v.Reservations.Access)
	}
	return layout.DeletedAccess
}

// Refused returns the access generations for the heartbeat: see volume.Client.Refused.
func (bs *backends) Refused() []*metav1.Refused {
	var out []*metav1.Refused
	for id, seen := range bs.client.Refused(bs.access) {
		if len(out) < refusedMax {
			out = append(out, &metav1.Refused{Volume: uint64(id), AccessGeneration: uint64(seen)})
		}
	}
	return out
}

// refusedMax bounds the list of one heartbeat.
const refusedMax = 100

// Update applies new exports. allowed reports whether an initiator may still use a volume. The logical units get their
// new mappings after it; Judge and Exported follow.
func (bs *backends) Update(volumes map[layout.VolumeID]State, allowed func(layout.VolumeID, string) bool) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	bs.mu.volumes = volumes
	exported := func(id layout.VolumeID) bool { _, ok := volumes[id]; return ok }
	bs.erasures.keep(exported)
	bs.Meters.Keep(exported)
	for key, m := range bs.mu.open {
		v, ok := volumes[key.volume]
		if !ok || !allowed(key.volume, key.initiator) {
			bs.dropLocked(m, volume.ErrAccessRevoked, backend.ErrAccessRevoked)
			continue
		}
		m.update(v)
	}
}

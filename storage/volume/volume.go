// Package volume is the client of one volume for one initiator. It splits I/O at chunk borders, computes the blocks'
// checksums, and routes requests to the copysets' leaders. It repeats requests without an answer, and carries the
// fencing numbers.
//
//	Handle.WriteAt ─ split ─► extent ─ number (Seq), fence, CRC32C ─► chunkclient ─► copyset leader
//	                    └───► extent ─ …
//
// # Epochs
//
// A Handle lives through epochs of its (volume, initiator). The first operation asks the Attacher for one. When a
// copyset answers that it has seen a newer epoch, another gateway has the initiator's path. An operation that is still
// wanted takes the path back:
//
//	no epoch ──first──► epoch ──a copyset has seen a newer one──► overtaken ──pause, Attach──► next epoch …
//	                     ▲  └──the handle has no user──► in doubt ──Attach: still the last one, or not──┐
//	                     └───────────────────────────────────────────────────────────────────────────────┘
//
// Only the first epoch needs an answer, unless the handle got a number before (Prepare). Without an answer the handle
// goes on with an epoch that is in doubt. It issues the first epoch, and the one after an overtaken one, itself. For
// that it uses its own number, which no other handle has (layout.Epoch).
//
// # Why old writes never land on newer ones
//
//  1. A mutation is sent to a copyset under an epoch only after the copyset has confirmed the epoch (claim). After that the
//     initiator must have shown that it wants the operation (Proof). It may have written through another gateway since it gave
//     the operation up. Such a write was refused there, or has brought a newer epoch, which refuses this one.
//  2. No mutation is sent or repeated later than lateAfter after the initiator has last shown that it wants the operation,
//     nor after the process hung. An initiator that was switched off shows nothing.
//  3. Fence tells when no operation that was cancelled before it can take effect any more, whichever initiator writes next.
//     By then each copyset that owed an answer has given it, or has confirmed the next generation.
//  4. An operation ends with an error of the store only when none of its requests can take effect any more.
//  5. When an epoch ends, an operation goes on in the next one only with pieces that provably had no effect. Such a piece was
//     not sent, or every request of it was refused. A piece with an answer is done. A piece that may have been done ends its
//     operation with ErrStaleEpoch. A read may be repeated in any case.
//
// Within an epoch the Handle raises its generation itself (Fence). Operations that are still wanted are repeated under
// the new generation with their old sequence numbers, so they take effect once. Every copyset that has seen the new
// generation refuses the cancelled ones.
//
// # Exactness
//
// Each mutation has a number of its own. A copyset remembers the outcomes of the numbers above the low-water mark, the
// lowest number that is not settled here. At most windowSize numbers are unsettled. Numbers go on over the epochs.
package volume

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/clock"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

var (
	// ErrStaleEpoch ends an operation that had requests on their way when the initiator's path moved to another
	// gateway. They may have taken effect before. It also ends every later operation of a handle without a proof.
	ErrStaleEpoch = errors.New("volume: the initiator's path moved to another gateway")
	// ErrAccessRevoked ends every command of a handle after Revoke.
	ErrAccessRevoked = errors.New("volume: the initiator's access was taken away")
	// ErrAccessChanged ends a command that was judged by reservations which may have changed. The command changed and
	// read nothing more, and its sender judges it again.
	ErrAccessChanged = errors.New("volume: the volume's reservations have changed")
	// ErrNoSpace says that the disks of a copyset are full.
	ErrNoSpace = errors.New("volume: no space left on the disks that hold this part of the volume")
	// ErrMedium says that a block is damaged on all its replicas.
	ErrMedium = errors.New("volume: a block is damaged on all its replicas")
	// ErrOutOfRange says that the range does not lie within the volume.
	ErrOutOfRange = errors.New("volume: the range does not lie within the volume")
)

// MiscompareError is the outcome of CompareAndWrite when the medium holds other data.
type MiscompareError struct {
	// Offset is the first byte of the compared data that differs.
	Offset int
}

func (e *MiscompareError) Error() string {
	return fmt.Sprintf("volume: miscompare at byte %d", e.Offset)
}

// Doer is the part of chunkclient.Router that a handle uses.
type Doer interface {
	Begin(a *chunkclient.Attempt, req *chunkwire.Request, dst []byte)
}

// sectorSize is the smallest unit of I/O, in bytes.
const sectorSize = 512

// Client opens handles. All of them share the bound on bytes in flight.
type Client struct {
	// Held gets the time for which the bound has held an operation back. It may be nil. Set it before the first Open.
	Held func(layout.VolumeID, time.Duration)

	doer     Doer
	attacher Attacher
	moved    func(Move)
	hangs    hangs
	bytes    *semaphore.Weighted
	most     int64
	cuts     sync.WaitGroup
	silence  silence
	numbers  numbers
	refused  refused
}

// New returns a client; inFlight bounds the bytes of data on their way, at least 1. moved, if it is not nil, is called
// for each move, by the operation that asked for the epoch.
func New(doer Doer, attacher Attacher, inFlight int64, moved func(Move)) *Client {
	if moved == nil {
		moved = func(Move) {}
	}
	return &Client{
		doer: doer, attacher: attacher, moved: moved, hangs: hangs{clock: clock.New()}, bytes: semaphore.NewWeighted(inFlight), most: inFlight,
	}
}

// Handle is the use of one volume by one initiator. Its methods may be called concurrently.
type Handle struct {
	client    *Client
	initiator string
	newProof  func() Proof
	asking    chan struct{} // a token: its holder may ask the attacher
	lost      chan struct{} // closed when no operation can succeed any more

	mu struct {
		sync.Mutex
		placement *layout.Map

		// Before the first tenancy fence has the number that the handle got (Prepare), or none.
		id    layout.InitiatorID
		fence layout.Fence
		// tenancy is the present one, with its proof. A tenancy before first does not count: it is of another epoch, or
		// from before a hang.
		tenancy, first tenancy
		proof          Proof
		// claims are those on the copysets that mutations were for.
		claims map[layout.CopysetID]*claim
		// overtaken: a copyset has seen a newer epoch. seen is the highest one that the handle knows of, its own at least. It is 0 before
		// the first tenancy.
		overtaken bool
		seen      layout.Epoch
		// doubts counts the calls of Doubt, and sure is the count at which the epoch was known to be the last one.
		doubts, sure uint64
		// hangs is the count of hangs at which first began.
		hangs uint64
		pace  pace

		access layout.AccessGeneration
		// accessChanged is closed, and made anew, when access rises.
		accessChanged chan struct{}
		// dead is the error that ends every command, nil while the handle is of use.
		dead error
		room *sync.Cond // in the windows of claims
		// exchanges are the compare and writes of this epoch that have ended here and keep their numbers.
		exchanges []exchange
	}
}

// Open returns a handle; it does no I/O. initiator is the initiator's name, access the volume's access generation as
// far as the caller knows it. newProof makes the proof of each tenancy. Without newProof the handle ends with its first
// epoch, because the initiator can not be asked whether it still wants an operation.
func (c *Client) Open(placement *layout.Map, initiator string, access layout.AccessGeneration, newProof func() Proof) *Handle {
	h := &Handle{
		client: c, initiator: initiator, newProof: newProof, asking: make(chan struct{}, 1), lost: make(chan struct{}),
	}
	h.mu.placement = placement
	h.mu.access = access
	h.mu.accessChanged = make(chan struct{})
	h.mu.claims = map[layout.CopysetID]*claim{}
	h.mu.room = sync.NewCond(&h.mu)
	return h
}

// Err returns the error that ended the handle: ErrStaleEpoch or the error given to Revoke. It is nil while operations
// can succeed.
func (h *Handle) Err() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.dead
}

// Revoke ends the handle: all its commands, also those under way, end with err.
func (h *Handle) Revoke(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.dieLocked(err)
}

func (h *Handle) dieLocked(err error) {
	if h.mu.dead == nil {
		h.mu.dead = err
		close(h.lost)
		h.mu.room.Broadcast()
	}
}

// SetMap replaces the placement after a resize.
func (h *Handle) SetMap(m *layout.Map) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.placement = m
}

// SetAccess tells the handle that its initiator may still use the volume under access generation a. A command that a
// copyset refused for an older one is repeated under it, unless it is bound to one (reservation.WithAccess).
func (h *Handle) SetAccess(a layout.AccessGeneration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.raiseAccessLocked(a)
}

func (h *Handle) raiseAccessLocked(a layout.AccessGeneration) {
	if a > h.mu.access {
		if a.Era() != h.mu.access.Era() {
			h.mu.doubts++ // the metaserver may give the path another initiator id, which cuts off no epochs of the old one
		}
		h.mu.access = a
		close(h.mu.accessChanged)
		h.mu.accessChanged = make(chan struct{})
	}
}

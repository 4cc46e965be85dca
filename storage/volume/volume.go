// Package volume is the client through which one initiator accesses one volume. It splits I/O at chunk boundaries,
// computes block checksums, adds the fencing numbers, routes requests to the copysets' leaders, and retries those that
// get no response.
//
//	Handle.WriteAt ─ split ─► extent ─ number (Seq), fence, CRC32C ─► chunkclient ─► copyset leader
//	                    └───► extent ─ …
//
// # Epochs
//
// A Handle goes through successive epochs of its (volume, initiator). The first operation requests one from the
// Attacher. If a copyset reports a newer epoch, another gateway has taken the initiator's path. An operation that is
// still wanted takes the path back:
//
//	no epoch ──first──► epoch ──a copyset has seen a newer one──► overtaken ──pause, Attach──► next epoch …
//	                     ▲  └──the handle has no user──► in doubt ──Attach: still the last one, or not──┐
//	                     └───────────────────────────────────────────────────────────────────────────────┘
//
// Only the first epoch needs a response from the metaserver, and not even that one if the handle already has a number
// (Prepare). Without a response, the handle keeps using an epoch that is in doubt, and issues the first epoch or the
// successor of an overtaken one itself. It derives them from its own number, which no other handle has (layout.Epoch).
// A metadata restore voids both epoch and number, so the handle then needs one more response.
//
// # Why old writes never land on newer ones
//
//  1. A mutation is sent to a copyset under an epoch only after the copyset has confirmed the epoch (claim), and a
//     later liveness check (Proof) has shown that the initiator still wants the operation. The initiator may afterwards
//     give up on the operation and write through another gateway. Such a write is either rejected there, or brings a
//     newer epoch, which rejects this one.
//  2. No mutation is sent or retried more than lateAfter after the initiator last showed that it wants the operation,
//     or after the process hung. An initiator that was powered off fails the liveness check.
//  3. Fence reports when no operation that was canceled before it can take effect any more, whichever initiator writes
//     next. By then every copyset with an outstanding request has responded to it, or has confirmed the next
//     generation.
//  4. An operation fails with an error from the store only once none of its requests can take effect any more.
//  5. When an epoch ends, an operation carries into the next one only those pieces that provably had no effect: they
//     were not sent, or all their requests were rejected. An acknowledged piece is done. A piece that may have taken
//     effect fails its operation with ErrStaleEpoch. A read can always be retried.
//
// Within an epoch, the Handle raises its generation itself (Fence). Operations that are still wanted are retried under
// the new generation with their original sequence numbers, so they take effect once. Every copyset that has seen the
// new generation rejects the canceled ones.
//
// # Exactly-once mutations
//
// Each mutation has its own sequence number. A copyset remembers the outcomes from the low-water mark on, which is the
// lowest number that the handle has not settled. At most windowSize numbers are unsettled. Numbers continue across
// epochs, and across a move of the volume to other copysets (placement.go).
package volume

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/clock"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

var (
	// ErrStaleEpoch fails an operation that had requests in flight when the initiator's path moved to another gateway.
	// They may have taken effect before the move. On a handle without a Proof, all later operations fail with it too.
	ErrStaleEpoch = errors.New("volume: the initiator's path moved to another gateway")
	// ErrAccessRevoked means that the initiator no longer has access to the volume. See Revoke.
	ErrAccessRevoked = errors.New("volume: the initiator's access was revoked")
	// ErrAccessChanged fails a command that was checked against reservations that may since have changed. The command
	// changes and reads nothing further, and its sender should check it again.
	ErrAccessChanged = errors.New("volume: the volume's reservations have changed")
	// ErrNoSpace means that the disks of a copyset are full.
	ErrNoSpace = errors.New("volume: no space left on the disks that hold this part of the volume")
	// ErrMedium means that a block is damaged on all its replicas.
	ErrMedium = errors.New("volume: a block is damaged on all its replicas")
	// ErrOutOfRange means that the range is not within the volume.
	ErrOutOfRange = errors.New("volume: the range is outside the volume")
)

// MiscompareError is returned by CompareAndWrite if the medium holds different data.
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

// Client opens handles, which share one limit on the bytes in flight.
type Client struct {
	// Held, if not nil, is called with the time for which an operation waited for that limit, or for the window of a
	// chunkserver. Set it before the first Open.
	Held func(layout.VolumeID, time.Duration)
	// Fetcher, if not nil, serves volumes that are being filled. Set it before the first Open.
	Fetcher Fetcher

	doer       Doer
	attacher   Attacher
	moved      func(Move)
	hangs      hangs
	budget     budget
	background sync.WaitGroup
	outage     outage
	numbers    numbers
	refused    refused
	weights    weights
}

// New returns a client. inFlight limits the bytes in flight of operations of 64 KiB or more, and must be at least 1. If
// moved is not nil, it is called for each Move, by the operation that requested the epoch.
func New(doer Doer, attacher Attacher, inFlight int64, moved func(Move)) *Client {
	if moved == nil {
		moved = func(Move) {}
	}
	c := &Client{
		doer: doer, attacher: attacher, moved: moved, hangs: hangs{clock: clock.New()}, budget: budget{most: inFlight},
	}
	c.outage.open, c.outage.close = context.WithCancel(context.Background())
	return c
}

// Handle gives one initiator access to one volume. It is safe for concurrent use.
type Handle struct {
	client    *Client
	volume    layout.VolumeID
	initiator string
	newProof  func() Proof
	asking    chan struct{} // held while calling the attacher
	lost      chan struct{} // closed when no operation can succeed any more

	mu struct {
		sync.Mutex
		placement *layout.Map

		// Before the first tenancy, fence holds the number from Prepare, if any.
		id    layout.InitiatorID
		fence layout.Fence
		// idEra is the era in which id was issued. In a later one, spare holds the id and the number from Prepare, if any.
		idEra uint64
		spare Attachment
		// tenancy is the current tenancy, and proof its liveness check. Tenancies before first are invalid: they belong
		// to another epoch, or predate a hang.
		tenancy, first tenancy
		proof          Proof
		// claims has an entry for each copyset that a mutation was addressed to.
		claims map[layout.CopysetID]*claim
		// overtaken is set if a copyset has seen a newer epoch. seen is the highest epoch that the handle knows of, at
		// least its own, or 0 before the first tenancy.
		overtaken bool
		seen      layout.Epoch
		// doubts counts the calls to Doubt, and sure is the count at which the epoch was last known to be the latest.
		doubts, sure uint64
		// hangs is the number of hangs at the time when first began.
		hangs uint64
		pace  pace

		access layout.AccessGeneration
		// accessChanged is closed and replaced when access increases.
		accessChanged chan struct{}
		// dead is the error with which all commands fail, or nil while the handle is usable.
		dead error
		room *sync.Cond // signals free space in a claim's window
		// exchanges are the finished compare and writes of this epoch whose sequence numbers are still unsettled.
		exchanges []exchange
		// receipts are the compare and writes whose acknowledgements are being sent.
		receipts []exchange

		waiters waiters
	}
}

// Open returns a handle, without doing any I/O. initiator is the initiator's name, and access is the volume's access
// generation as far as the caller knows. newProof creates the liveness checks. If it is nil, the handle ends with its
// first epoch, because there is no way to ask whether the initiator still wants an operation.
func (c *Client) Open(placement *layout.Map, initiator string, access layout.AccessGeneration, newProof func() Proof) *Handle {
	h := &Handle{
		client: c, volume: placement.Volume, initiator: initiator, newProof: newProof, asking: make(chan struct{}, 1), lost: make(chan struct{}),
	}
	h.mu.placement = placement
	h.mu.access = access
	h.mu.idEra = access.Era()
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

// Revoke ends the handle. All its commands, including those in flight, fail with err.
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

// SetAccess tells the handle that its initiator may still use the volume under access generation a. Commands that a
// copyset rejected for an older generation are retried under a, unless they are bound to one (reservation.WithAccess).
func (h *Handle) SetAccess(a layout.AccessGeneration) {
	h.mu.Lock()
	raised := a > h.mu.access
	h.raiseAccessLocked(a)
	h.mu.Unlock()
	if raised {
		h.replaceForgottenNumber()
	}
}

// forgottenLocked reports whether the metadata has been restored since the handle got its initiator id. Other gateways get a
// new id, whose epochs neither fence those of the old one nor recognize its compare and writes. So the handle must not use it.
func (h *Handle) forgottenLocked() bool { return h.mu.idEra < h.mu.access.Era() }

func (h *Handle) raiseAccessLocked(a layout.AccessGeneration) {
	if a > h.mu.access {
		if a.Era() != h.mu.access.Era() {
			h.mu.doubts++ // see forgottenLocked
			h.mu.spare = Attachment{}
		}
		h.mu.access = a
		close(h.mu.accessChanged)
		h.mu.accessChanged = make(chan struct{})
	}
}

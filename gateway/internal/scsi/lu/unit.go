package lu

import (
	"fmt"
	"math/bits"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/thirdparty"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/vpd"
)

// Unit is one volume as a SCSI device, shared by all nexuses of this process that see it. It is safe for concurrent
// use.
//
// Lock order: scsi.LUNMap.mu, then Unit.mu, then the lock of an AttentionQueue. None is held during I/O or a callback.
type Unit struct {
	// Buffers are scratch buffers for operations on the unit's Backends.
	Buffers backend.Buffers
	// Copies are the copies that write to this logical unit on behalf of others.
	Copies thirdparty.Copies

	config       Config
	shift        uint          // log2 of the logical block length
	blocks       atomic.Uint64 // capacity in logical blocks
	settings     atomic.Uint32 // reservation.Settings; changed under mu
	reservations atomic.Pointer[backend.Reservations]
	content      atomic.Pointer[Content] // changed under mu

	mu struct {
		sync.Mutex
		listeners map[*Listener]struct{}
	}
}

// New validates config and returns the logical unit.
func New(config Config) (*Unit, error) {
	if err := config.Validate(); err != nil {
		return nil, err
	}
	u := &Unit{config: config, shift: uint(bits.TrailingZeros(uint(config.BlockLength)))}
	u.blocks.Store(uint64(config.Capacity) >> u.shift)
	u.settings.Store(uint32(u.defaultModes()))
	u.content.Store(&config.Content)
	u.mu.listeners = make(map[*Listener]struct{})
	return u, nil
}

// Config returns the initial configuration of the logical unit; its capacity and content may have changed since.
func (u *Unit) Config() *Config { return &u.config }

// Identity returns the identity that the logical unit reports.
func (u *Unit) Identity() vpd.Identity { return u.config.Identity }

// BlockLength returns the logical block length in bytes.
func (u *Unit) BlockLength() int { return 1 << u.shift }

// Shift returns log2 of the logical block length in bytes.
func (u *Unit) Shift() uint { return u.shift }

// Blocks returns the capacity in logical blocks.
func (u *Unit) Blocks() uint64 { return u.blocks.Load() }

// SetCapacity changes the capacity, in bytes, while the logical unit is in use. Every nexus gets unit attention 2A/09.
// The Backends must already have that size. The capacity may only grow, and an unchanged one has no effect.
func (u *Unit) SetCapacity(bytes int64) error { return u.setCapacity(bytes, false) }

// ForceCapacity is like SetCapacity, but may shrink the logical unit.
func (u *Unit) ForceCapacity(bytes int64) error { return u.setCapacity(bytes, true) }

func (u *Unit) setCapacity(bytes int64, mayShrink bool) error {
	if bytes <= 0 || bytes&(1<<u.shift-1) != 0 {
		return fmt.Errorf("scsi: capacity %d is not a positive multiple of %d", bytes, 1<<u.shift)
	}
	next := uint64(bytes) >> u.shift
	u.mu.Lock()
	defer u.mu.Unlock()
	switch now := u.blocks.Load(); {
	case next < now && !mayShrink:
		return fmt.Errorf("scsi: capacity cannot shrink from %d to %d blocks", now, next)
	case next == now:
		return nil
	}
	u.blocks.Store(next)
	for l := range u.mu.listeners {
		l.Attentions.Add(sense.AttentionCapacityChanged)
	}
	return nil
}

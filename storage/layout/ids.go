// Package layout defines the identifiers, fencing numbers and offset arithmetic that all parts of ashlar share. It
// imports only the standard library and does no I/O.
//
// A volume is a range of bytes divided into chunks of equal size. Map.Locate computes the copyset of each chunk:
//
//	volume   |---- chunk 0 ----|---- chunk 1 ----|---- chunk 2 ----|---- chunk 3 ----| ...
//	range 0  copysets [7 3 9]:  7                 3                 9                 7
//	range 1  (appended by a resize) has a list of its own
//
// A chunk is divided into blocks of BlockSize bytes, the unit of checksums and of allocation.
package layout

import (
	"fmt"
	"strconv"
)

// BlockSize is the unit of allocation and of checksums, in bytes.
const BlockSize = 4096

// DefaultChunkSize is the default size of a chunk, in bytes.
const DefaultChunkSize = 16 << 20

// VolumeID identifies a volume. It is never reused, and zero means none.
type VolumeID uint64

// CopysetID identifies a raft group. It is never reused, and zero means none.
type CopysetID uint64

// ChunkserverID identifies a chunkserver: one process with one disk. It is never reused, and zero means none.
type ChunkserverID uint64

// PeerID identifies one incarnation of a copyset member, and is its raft id. A member that lost its disk returns under
// a new PeerID. Zero means none.
type PeerID uint64

// InitiatorID is the number that the metaserver assigned to an initiator name (iqn, eui or naa). Zero means none.
type InitiatorID uint64

// FirstBulkInitiator is the lowest of the ids that imports and restores write with. No host gets one of them.
const FirstBulkInitiator InitiatorID = 1<<64 - 1<<16

// Bulk reports whether i belongs to an import or a restore.
func (i InitiatorID) Bulk() bool { return i >= FirstBulkInitiator }

// Epoch is the fencing number of one (volume, initiator). It changes whenever the initiator's path moves to another
// gateway, and the highest epoch wins. Its low numberBits bits are a number that the metaserver assigns to one user of
// the path and never reuses. The high bits count rounds. A user that has a number can therefore issue epochs that no
// one else ever issues (see Above).
type Epoch uint64

// numberBits leaves 28 bits for rounds. A path that moves 60 times a second has enough numbers for 18 years, and enough
// rounds for 100 days without a metaserver.
const numberBits = 36

const numberMask Epoch = 1<<numberBits - 1

// early is set in the numbers that users get before they own the path. Early numbers have their own counter. The
// metaserver issues epochs with the next regular number.
const early Epoch = 1 << (numberBits - 1)

// EarlyNumbers is how many early numbers there are.
const EarlyNumbers = uint64(early)

// Early returns the lowest epoch with the early number n, which is below EarlyNumbers.
func Early(n uint64) Epoch { return early | Epoch(n) }

// Above returns the lowest epoch above seen that has the number of e.
func (e Epoch) Above(seen Epoch) Epoch {
	a := seen&^numberMask | e&numberMask
	if a <= seen {
		a += 1 << numberBits
	}
	return a
}

// Next returns the epoch that the metaserver issues next, given the last one it issued (e) and one that was reported to
// it (seen). The result is higher than both, and has a number that no earlier epoch had.
func (e Epoch) Next(seen Epoch) Epoch {
	return (max(e.counted(), seen.counted()) + 1).Above(max(e, seen))
}

// AtLeast returns e or, if its number is lower than the given one, the lowest epoch above e with that number. This
// keeps a metaserver with restored, older metadata from reusing a number.
func (e Epoch) AtLeast(number uint64) Epoch {
	if least := Epoch(number); e.counted() < least && least < early {
		return least.Above(e)
	}
	return e
}

// counted returns the number of e, 0 for an early one.
func (e Epoch) counted() Epoch {
	if e&early != 0 {
		return 0
	}
	return e & numberMask
}

// Generation is the fencing number within one Epoch. The gateway increases it on an abort, a reset or a session
// reinstatement.
type Generation uint64

// AccessGeneration is the fencing number of a volume's access rights. It increases whenever access is revoked: by a
// reservation, an ACL change, an unmapping or a deletion.
type AccessGeneration uint64

// Era returns the upper part of the generation, which increases only when older metadata is restored. An InitiatorID
// that was assigned in another era may have been forgotten.
func (a AccessGeneration) Era() uint64 { return uint64(a >> EraShift) }

// EraShift is the number of bits for the generations within one era.
const EraShift = 32

// DeletedAccess is the AccessGeneration of a deleted volume: no request can carry a higher one.
const DeletedAccess AccessGeneration = 1<<64 - 1

// Seq numbers the mutations of one (volume, initiator, Epoch), from 1.
type Seq uint64

// ChunkID identifies a chunk by its volume and its index in that volume.
type ChunkID struct {
	Volume VolumeID
	Index  uint32
}

func (c ChunkID) String() string { return fmt.Sprintf("%d/%d", c.Volume, c.Index) }

// Run is a run of blocks of a chunk in the same state.
type Run struct {
	// Offset and Length are in bytes, within the chunk.
	Offset, Length uint32
	// Allocated reports whether the blocks hold data. Unallocated blocks read as zeroes.
	Allocated bool
}

// Fence is the pair that orders the writers of one (volume, initiator). A higher epoch wins over any generation.
type Fence struct {
	Epoch      Epoch
	Generation Generation
}

// Compare returns -1, 0 or +1 as f is older than, equal to or newer than g.
func (f Fence) Compare(g Fence) int {
	switch {
	case f.Epoch != g.Epoch:
		if f.Epoch < g.Epoch {
			return -1
		}
		return 1
	case f.Generation != g.Generation:
		if f.Generation < g.Generation {
			return -1
		}
		return 1
	}
	return 0
}

func (f Fence) String() string { return fmt.Sprintf("%d.%d", f.Epoch, f.Generation) }

func (v VolumeID) String() string      { return strconv.FormatUint(uint64(v), 10) }
func (c CopysetID) String() string     { return strconv.FormatUint(uint64(c), 10) }
func (c ChunkserverID) String() string { return strconv.FormatUint(uint64(c), 10) }
func (p PeerID) String() string        { return strconv.FormatUint(uint64(p), 10) }

// Numbers returns ids as plain numbers, for messages and logs.
func Numbers[ID ~uint64](ids []ID) []uint64 {
	out := make([]uint64, len(ids))
	for i, id := range ids {
		out[i] = uint64(id)
	}
	return out
}

// Base is the version of a volume from which a clone, or a volume after a rollback, inherits its unchanged blocks. The
// zero value means no base.
type Base struct {
	Volume  VolumeID `json:"volume"`
	Version uint64   `json:"version"`
}

// Is reports whether there is a base.
func (b Base) Is() bool { return b.Version != 0 }

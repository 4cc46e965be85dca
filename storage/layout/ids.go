// Package layout holds the identifiers, fencing numbers and the offset arithmetic that every part of ashlar shares. It
// imports only the standard library and does no I/O.
//
// A volume is a range of bytes cut into chunks of one size; chunk i lies in the copyset that Map.Locate computes:
//
//	volume   |---- chunk 0 ----|---- chunk 1 ----|---- chunk 2 ----|---- chunk 3 ----| ...
//	range 0  copysets [7 3 9]:  7                 3                 9                 7
//	range 1  (appended by a resize) has a list of its own
//
// A chunk is cut into blocks of BlockSize bytes, the unit of checksums and of allocation.
package layout

import (
	"fmt"
	"strconv"
)

// BlockSize is the unit of allocation and of checksums, in bytes.
const BlockSize = 4096

// DefaultChunkSize is the size of a chunk unless a volume says otherwise, in bytes.
const DefaultChunkSize = 16 << 20

// VolumeID names a volume for ever: it is never given to another one. Zero is no volume.
type VolumeID uint64

// CopysetID names one raft group for ever. Zero is no copyset.
type CopysetID uint64

// ChunkserverID names a chunkserver, that is one process with one disk, for ever. Zero is no chunkserver.
type ChunkserverID uint64

// PeerID names one incarnation of a copyset's member; it is the member's raft id. A member that lost its disk
// comes back under a new PeerID. Zero is no peer.
type PeerID uint64

// InitiatorID is the number that the metaserver gave to an initiator's name (IQN, eui or naa). Zero is no initiator.
type InitiatorID uint64

// Epoch is the fencing number of one (volume, initiator). It changes whenever the initiator's path to the medium moves
// to another gateway, and the highest one wins. Its low numberBits are a number, which the metaserver gives to one user
// of the path and never again. The rest counts rounds. So a user with a number can issue epochs that no other user ever
// issues (Above).
type Epoch uint64

// numberBits leaves 28 bits to the rounds. A path that moves 60 times a second has numbers for 18 years, and rounds for 100 days without
// a metaserver.
const numberBits = 36

const numberMask Epoch = 1<<numberBits - 1

// early is set in the numbers that are given to users before they have the path. Early numbers are counted by
// themselves. An epoch is issued with the next of the other numbers, also by a metaserver that knows of no early ones.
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

// Next returns the epoch that the metaserver issues after e, the last one that it has issued, and seen, which it was
// told of. It is above both, and has a number that no epoch before had.
func (e Epoch) Next(seen Epoch) Epoch {
	return (max(e.counted(), seen.counted()) + 1).Above(max(e, seen))
}

// AtLeast returns e, or the lowest epoch above e with the given number if that of e is lower. So a metaserver whose records are older than the
// cluster gives no number again.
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

// Generation is the fencing number that a gateway raises itself below one Epoch: by an abort, a reset or the
// reinstatement of a session.
type Generation uint64

// AccessGeneration is the fencing number of a volume's access rights. Each loss of access raises it: by a reservation,
// an ACL, an unmapping or a deletion.
type AccessGeneration uint64

// Era is a part of the generation that rises only when the cluster's records were restored from older ones. An
// InitiatorID that was given in another era may have been forgotten.
func (a AccessGeneration) Era() uint64 { return uint64(a >> EraShift) }

// EraShift leaves room for the generations of one era.
const EraShift = 32

// DeletedAccess is the AccessGeneration of a deleted volume: no request can carry a higher one.
const DeletedAccess AccessGeneration = 1<<64 - 1

// Seq numbers the mutations of one (volume, initiator, Epoch), from 1.
type Seq uint64

// ChunkID names a chunk: the index-th one of a volume.
type ChunkID struct {
	Volume VolumeID
	Index  uint32
}

func (c ChunkID) String() string { return fmt.Sprintf("%d/%d", c.Volume, c.Index) }

// Run is a run of blocks of a chunk in the same state.
type Run struct {
	// Offset and Length are in bytes, within the chunk.
	Offset, Length uint32
	// Allocated says that the blocks hold data; blocks that are not allocated read as zeroes.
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

// Base is a version of a volume. A clone, or a volume after a rollback, reads there the blocks that it has not changed.
// The zero Base is none.
type Base struct {
	Volume  VolumeID `json:"volume"`
	Version uint64   `json:"version"`
}

// Is tells whether there is a base.
func (b Base) Is() bool { return b.Version != 0 }

package extent

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/bits"
	"slices"
	"sync/atomic"
	"unsafe"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// LeafBlocks is the number of blocks that a leaf maps: 256 KiB of a chunk.
	LeafBlocks = 64
	// leafVersion is the version of a leaf's encoding.
	leafVersion = 2
	// leafHeader is the length of a leaf's fixed part, and leafHistory the length that flagHistory adds.
	leafHeader  = 10
	leafHistory = 16
	// flagHistory means that born and shared are present.
	flagHistory = 1
	// flagZeroed means that zeroed is present, with a length of leafZeroed bytes.
	flagZeroed = 2
	leafZeroed = 8
	// flagWritten means that written is present.
	flagWritten = 4
	// flagDates means that the dates of blocks are present.
	flagDates = 8
	// addrMax is the highest valid address.
	addrMax = 1 << 51
	// LeafMemory is the approximate memory use of a leaf in bytes, including its entry in the cache or the overlay.
	LeafMemory = int64(unsafe.Sizeof(Leaf{})) + 96
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ZeroCRC is the checksum of a block of zeroes.
var ZeroCRC = Checksum(make([]byte, layout.BlockSize))

// Checksum returns the CRC32C of b.
func Checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// UpdateChecksum returns the result of adding b to the CRC32C crc.
func UpdateChecksum(crc uint32, b []byte) uint32 { return crc32.Update(crc, castagnoli, b) }

// Addr is the number of a block in the data file. 0 means "not allocated".
type Addr uint64

// Run is a run of consecutive blocks of the data file.
type Run struct {
	// Start is the first block, N the number of blocks.
	Start Addr
	N     uint32
}

// AppendRun appends n blocks at a to runs, merging them with the last run if they are adjacent.
func AppendRun(runs []Run, a Addr, n uint32) []Run {
	if k := len(runs) - 1; k >= 0 && runs[k].Start+Addr(runs[k].N) == a && runs[k].N+n > n {
		runs[k].N += n
		return runs
	}
	return append(runs, Run{Start: a, N: n})
}

// CountBlocks returns the number of blocks in runs.
func CountBlocks(runs []Run) (n uint64) {
	for _, r := range runs {
		n += uint64(r.N)
	}
	return n
}

// JoinRuns sorts runs and joins adjacent ones.
func JoinRuns(runs []Run) []Run {
	slices.SortFunc(runs, func(a, b Run) int { return cmp.Compare(a.Start, b.Start) })
	out := runs[:0]
	for _, r := range runs {
		out = AppendRun(out, r.Start, r.N)
	}
	return out
}

// Entry is the address and checksum of a block. If Addr is 0, the block is not allocated and CRC is meaningless.
type Entry struct {
	// Addr is the block's address in the data file, and CRC the CRC32C of its bytes.
	Addr Addr
	CRC  uint32
	// Lost means that the block is inherited from a lost base. Addr is then 0.
	Lost bool
	// Inherited means that the block comes from a base. Only lookups of the current content set it.
	Inherited bool
}

// Move is a block of a chunk that was copied to another address.
type Move struct {
	// Block is its position in the chunk.
	Block uint32
	From  Entry
	To    Addr
}

// Leaf is the map of LeafBlocks consecutive blocks of a chunk. The owner changes a leaf only while its Gen is the
// copyset's; any other leaf is immutable and may be shared with frozen overlays and images.
type Leaf struct {
	// Addr and CRC are the blocks' entries.
	Addr [LeafBlocks]Addr
	CRC  [LeafBlocks]uint32
	// Allocated has bit i set if Addr[i] is not 0. Shared has it set if the next older leaf of the same place also has
	// the block. The oldest leaf that has a block owns it.
	Allocated, Shared uint64
	// Zeroed marks the blocks that read as zeroes although the volume's base has them. A block that is neither
	// allocated nor zeroed is inherited from the base, so a missing leaf inherits all blocks, and a leaf with only
	// zeroed blocks must be kept.
	Zeroed uint64
	// Loss marks the blocks that a lost base covers, if the leaf includes what it inherits (SetLoss). It is not stored.
	Loss uint64
	// Born is the last version of the volume that had been taken when the leaf was created. That version and older ones
	// do not have the leaf.
	Born uint64
	// Written is a raft index after which no block of the leaf was written, and no earlier than the creation of the
	// leaf. A copy keeps it. 0 stands for the Horizon of the copyset's record.
	Written uint64
	// Dated marks the allocated blocks whose last write is known, and Dates has the low bits of its index (dates.go). No other
	// block was written after Undated, where 0 stands for the Horizon.
	Dated, Undated uint64
	Dates          [LeafBlocks]uint32
	// Clean marks the blocks that are as the previous checkpoint left them, so that a delta can omit them. It is 0 if
	// the leaf is new, or was changed other than by Set. It is valid only for a head's leaf in an overlay, and is not
	// stored.
	Clean uint64
	// Gen is the copyset's generation in which the leaf was created, or 0 if it was read from the index.
	Gen uint64
	// Seq is the checkpoint that makes the leaf durable, or 0 if it was read from the index.
	Seq uint64
	// Used is set by readers and cleared by the cache's clock hand.
	Used atomic.Bool
}

// Set changes block i. It returns the block's old address, and whether an older leaf shares that block.
func (l *Leaf) Set(i uint32, e Entry) (old Addr, shared bool) {
	old = l.Addr[i]
	shared = l.Shared&(1<<i) != 0
	l.Addr[i], l.CRC[i] = e.Addr, e.CRC
	l.Shared &^= 1 << i
	l.Zeroed &^= 1 << i
	l.Clean &^= 1 << i
	l.Dated &^= 1 << i
	if e.Addr == 0 {
		l.Allocated &^= 1 << i
	} else {
		l.Allocated |= 1 << i
	}
	return old, shared
}

// Empty reports whether the leaf is equivalent to a missing one.
func (l *Leaf) Empty() bool { return l.Allocated|l.Zeroed == 0 }

// Inherited returns the blocks that a reader takes from the base.
func (l *Leaf) Inherited() uint64 { return ^(l.Allocated | l.Zeroed) }

// Inherit fills in the inherited blocks from the base's leaf. The result is for readers and is never written to the
// index.
func (l *Leaf) Inherit(base *Leaf) {
	open := l.Inherited()
	for m := open & base.Allocated; m != 0; m &= m - 1 {
		i := bits.TrailingZeros64(m)
		l.Addr[i], l.CRC[i] = base.Addr[i], base.CRC[i]
	}
	l.Allocated |= open & base.Allocated
	l.Zeroed |= open & base.Zeroed
}

// SetLoss gives leaf i of a chunk, which includes all that it inherits from versions, the lost base at the end of its
// chain. loss may be zero.
func (l *Leaf) SetLoss(loss layout.Base, chunk, i uint32) {
	first := i * LeafBlocks
	l.Loss = ^(^uint64(0) << (max(loss.LostBlocks(chunk), first) - first))
}

// Lost returns the blocks that are lost, after SetLoss.
func (l *Leaf) Lost() uint64 { return l.Loss & l.Inherited() }

// Entry returns the entry of block i.
func (l *Leaf) Entry(i uint32) Entry {
	return Entry{Addr: l.Addr[i], CRC: l.CRC[i], Lost: l.Lost()>>i&1 != 0}
}

// Own returns the blocks that the leaf owns: no older leaf has them.
func (l *Leaf) Own() uint64 { return l.Allocated &^ l.Shared }

// NewLeaf returns a leaf without blocks that the owner may change in generation gen, and that checkpoint seq makes durable.
func NewLeaf(gen, seq uint64) *Leaf {
	l := &Leaf{Gen: gen, Seq: seq}
	l.Used.Store(true)
	return l
}

// Clone returns a copy that the owner may change in generation gen, and that checkpoint seq makes durable.
func (l *Leaf) Clone(gen, seq uint64) *Leaf {
	c := NewLeaf(gen, seq)
	c.Addr = l.Addr
	c.CRC = l.CRC
	c.Allocated = l.Allocated
	c.Shared = l.Shared
	c.Zeroed = l.Zeroed
	c.Born = l.Born
	c.Written = l.Written
	c.Dated = l.Dated
	c.Undated = l.Undated
	c.Dates = l.Dates
	return c
}

// AppendRuns appends the addresses of the blocks in mask to runs.
func (l *Leaf) AppendRuns(runs []Run, mask uint64) []Run {
	for m := mask; m != 0; m &= m - 1 {
		runs = AppendRun(runs, l.Addr[bits.TrailingZeros64(m)], 1)
	}
	return runs
}

// AppendTo appends the leaf's encoding to b; see the package comment.
func (l *Leaf) AppendTo(b []byte) []byte { return l.encode(b, l.Dated != 0) }

// AppendUndated is like AppendTo, but omits the dates of blocks.
func (l *Leaf) AppendUndated(b []byte) []byte { return l.encode(b, false) }

func (l *Leaf) encode(b []byte, dates bool) []byte {
	flags := byte(0)
	if l.Born != 0 || l.Shared != 0 {
		flags = flagHistory
	}
	if l.Zeroed != 0 {
		flags |= flagZeroed
	}
	if l.Written != 0 {
		flags |= flagWritten
	}
	if dates {
		flags |= flagDates
	}
	b = append(b, leafVersion, flags)
	b = binary.LittleEndian.AppendUint64(b, l.Allocated)
	if flags&flagWritten != 0 {
		b = binary.AppendUvarint(b, l.Written)
	}
	if flags&flagDates != 0 {
		b = l.appendDates(b)
	}
	if flags&flagZeroed != 0 {
		b = binary.LittleEndian.AppendUint64(b, l.Zeroed)
	}
	if flags&flagHistory != 0 {
		b = binary.LittleEndian.AppendUint64(b, l.Born)
		b = binary.LittleEndian.AppendUint64(b, l.Shared)
	}
	for m := l.Allocated; m != 0; {
		i := bits.TrailingZeros64(m)
		start := l.Addr[i]
		n := 0
		for m != 0 && bits.TrailingZeros64(m) == i+n && l.Addr[i+n] == start+Addr(n) {
			m &= m - 1
			n++
			if i+n == LeafBlocks {
				break
			}
		}
		b = append(b, 0)
		b = binary.AppendUvarint(b, uint64(start))
		b = binary.AppendUvarint(b, uint64(n))
	}
	for m := l.Allocated; m != 0; m &= m - 1 {
		b = binary.LittleEndian.AppendUint32(b, l.CRC[bits.TrailingZeros64(m)])
	}
	return b
}

// Parse fills l from the encoding b.
func (l *Leaf) Parse(b []byte) error {
	l.Addr = [LeafBlocks]Addr{}
	l.CRC = [LeafBlocks]uint32{}
	b, err := l.parseHeader(b)
	if err != nil {
		return err
	}
	if b, err = l.parseRuns(b); err != nil {
		return err
	}
	if len(b) != 4*bits.OnesCount64(l.Allocated) {
		return &CorruptError{What: fmt.Sprintf("leaf: the checksums have the wrong length (%d bytes)", len(b))}
	}
	for m := l.Allocated; m != 0; m &= m - 1 {
		l.CRC[bits.TrailingZeros64(m)] = binary.LittleEndian.Uint32(b)
		b = b[4:]
	}
	return nil
}

// parseHeader decodes the part before the runs, and returns the rest.
func (l *Leaf) parseHeader(b []byte) ([]byte, error) {
	l.Allocated = 0
	l.Shared = 0
	l.Zeroed = 0
	l.Born = 0
	l.Written = 0
	l.Dated = 0
	if isDelta(b) {
		return nil, &CorruptError{What: "leaf: a delta is damaged, or its leaf is missing"}
	}
	if len(b) < leafHeader {
		return nil, &CorruptError{What: "leaf: the value is too short"}
	}
	if b[0] != leafVersion || b[1]&^(flagHistory|flagZeroed|flagWritten|flagDates) != 0 {
		return nil, &VersionError{What: "leaf", Have: uint32(b[0]) | uint32(b[1])<<8, Knows: leafVersion}
	}
	flags := b[1]
	l.Allocated = binary.LittleEndian.Uint64(b[2:])
	b = b[leafHeader:]
	if flags&flagWritten != 0 {
		written, n := binary.Uvarint(b)
		if n <= 0 || written == 0 {
			return nil, &CorruptError{What: "leaf: the index of the last write is damaged"}
		}
		l.Written = written
		b = b[n:]
	}
	l.Undated = l.Written
	if flags&flagDates != 0 {
		rest, err := l.parseDates(b)
		if err != nil {
			return nil, err
		}
		b = rest
	}
	if flags&flagZeroed != 0 {
		if len(b) < leafZeroed {
			return nil, &CorruptError{What: "leaf: the value is too short"}
		}
		l.Zeroed = binary.LittleEndian.Uint64(b)
		b = b[leafZeroed:]
		if l.Zeroed == 0 || l.Zeroed&l.Allocated != 0 {
			return nil, &CorruptError{What: "leaf: the zeroed mask is empty or includes allocated blocks"}
		}
	}
	if flags&flagHistory == 0 {
		return b, nil
	}
	if len(b) < leafHistory {
		return nil, &CorruptError{What: "leaf: the value is too short"}
	}
	l.Born, l.Shared = binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])
	if l.Shared&^l.Allocated != 0 {
		return nil, &CorruptError{What: "leaf: the shared mask includes unallocated blocks"}
	}
	return b[leafHistory:], nil
}

// parseRuns decodes the runs, and returns the rest.
func (l *Leaf) parseRuns(b []byte) ([]byte, error) {
	m := l.Allocated
	for m != 0 {
		flags, k := binary.Uvarint(b)
		if k <= 0 {
			return nil, &CorruptError{What: "leaf: a run is damaged"}
		}
		if flags != 0 {
			return nil, &VersionError{What: "leaf run", Have: uint32(flags), Knows: 0}
		}
		start, k1 := binary.Uvarint(b[k:])
		if k1 <= 0 {
			return nil, &CorruptError{What: "leaf: a run is damaged"}
		}
		n, k2 := binary.Uvarint(b[k+k1:])
		if k2 <= 0 || n == 0 || n > LeafBlocks || start == 0 || start > addrMax {
			return nil, &CorruptError{What: "leaf: a run is damaged"}
		}
		b = b[k+k1+k2:]
		first := bits.TrailingZeros64(m)
		for j := range n {
			i := bits.TrailingZeros64(m)
			if m == 0 || uint64(i) != uint64(first)+j {
				return nil, &CorruptError{What: "leaf: a run goes beyond the allocated blocks"}
			}
			l.Addr[i] = Addr(start + j)
			m &= m - 1
		}
	}
	return b, nil
}

// LeafID identifies a leaf of a copyset.
type LeafID struct {
	// Chunk is the chunk, Index the leaf's number within it.
	Chunk layout.ChunkID
	Index uint32
	// Version is the newest version that has the leaf, or 0 for the head, the current content.
	Version uint64
}

// Head returns the ID of the head's leaf of the same place.
func (a LeafID) Head() LeafID { return LeafID{Chunk: a.Chunk, Index: a.Index} }

// Compare orders leaves as the index does: those of one place oldest first, the head's last.
func (a LeafID) Compare(b LeafID) int {
	return cmp.Or(
		cmp.Compare(a.Chunk.Volume, b.Chunk.Volume), cmp.Compare(a.Chunk.Index, b.Chunk.Index), cmp.Compare(a.Index, b.Index),
		cmp.Compare(a.Version-1, b.Version-1), // 0 sorts last
	)
}

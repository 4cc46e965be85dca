package cluster

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The used part of each chunk: AreaBlocks blocks of BlockSectors sectors, Area sectors in all.
const (
	AreaBlocks   = 24
	BlockSectors = layout.BlockSize / copyset.SectorSize
	Area         = AreaBlocks * BlockSectors
)

// twinValues is the first value whose sectors end in their own CRC32C, as ext4's superblock does. All blocks that consist of
// such sectors have the same checksum.
const twinValues = 1_000_000_000

// fill writes the sectors of value v, the number of the operation that writes them. So a read names the writer of each
// sector, and valuesOf detects bytes that no operation wrote.
func fill(p []byte, v uint32) {
	if v == 0 {
		clear(p)
		return
	}
	for i := 0; i < len(p); i += 8 {
		word := uint64(v)
		if at := i % copyset.SectorSize; at > 0 {
			word = (uint64(v) + uint64(at)) * 0x9e3779b97f4a7c15
		}
		binary.LittleEndian.PutUint64(p[i:], word)
	}
	if v < twinValues {
		return
	}
	const end = copyset.SectorSize - 4
	for sector := range slices.Chunk(p, copyset.SectorSize) {
		binary.LittleEndian.PutUint32(sector[end:], layout.CRC(sector[:end]))
	}
}

// valuesOf returns the values that fill wrote; ok is false when p has other bytes.
func valuesOf(p []byte) (vs []uint32, ok bool) {
	var want [copyset.SectorSize]byte
	for ; len(p) > 0; p = p[copyset.SectorSize:] {
		v := uint32(binary.LittleEndian.Uint64(p))
		fill(want[:], v)
		if want != [copyset.SectorSize]byte(p) {
			return nil, false
		}
		vs = append(vs, v)
	}
	return vs, true
}

// Operation is one operation of a client on sectors of a chunk.
type Operation struct {
	Kind     copyset.Op // 0: a read
	First, N int        // sectors
	Value    uint32     // the written value
	Expect   []uint32   // the values that a compare and write compares with
	Maybe    bool       // it was abandoned: it took effect before Ret, or never will
	Call     uint64
	Ret      uint64
	// The answer.
	Seen []uint32 // of a read
	Out  copyset.Outcome
	// HeldBy are the cuts that have refused the mutation before.
	HeldBy []uint64
}

// Offset is the place of the operation in its chunk, in bytes.
func (o *Operation) Offset() uint32 { return uint32(o.First * copyset.SectorSize) }

// String returns the operation as traces show it: the steps of its call and of its return, then the sectors.
func (o *Operation) String() string {
	s := fmt.Sprintf("[%d %d] ", o.Call, o.Ret)
	switch o.Kind {
	case 0:
		s += fmt.Sprintf("read %d+%d", o.First, o.N)
		if o.Seen != nil {
			s += fmt.Sprintf(", saw %v", o.Seen)
		}
	case copyset.OpWrite:
		s += fmt.Sprintf("write %d to %d+%d", o.Value, o.First, o.N)
	case copyset.OpDiscard:
		s += fmt.Sprintf("discard %d+%d", o.First, o.N)
	case copyset.OpWriteZeroes:
		s += fmt.Sprintf("write zeroes to %d+%d", o.First, o.N)
	case copyset.OpCompareAndWrite:
		s += fmt.Sprintf("write %d to %d+%d if it has %v: %v at %d", o.Value, o.First, o.N, o.Expect, o.Out.Code, o.Out.Offset)
	}
	if o.Maybe {
		s += ", abandoned"
	}
	return s
}

// drawOperation returns a random operation. With unaligned, large writes may have partial blocks.
func drawOperation(rng *rand.Rand, unaligned bool) *Operation {
	o := &Operation{}
	blocks := func(most int) {
		o.N = (1 + rng.IntN(most)) * BlockSectors
		o.First = rng.IntN((Area-o.N)/BlockSectors+1) * BlockSectors
	}
	sectors := func(most int) {
		o.N = 1 + rng.IntN(most)
		o.First = rng.IntN(Area - o.N + 1)
	}
	switch k := rng.IntN(100); {
	case k < 28:
		o.Kind = copyset.OpWrite
		blocks(3)
	case k < 44:
		o.Kind = copyset.OpWrite
		sectors(12)
	case k < 52 && unaligned:
		o.Kind = copyset.OpWrite
		o.N = 16*BlockSectors + rng.IntN(BlockSectors)
		o.First = rng.IntN(Area - o.N + 1)
	case k < 54: // large enough for a sidecar
		o.Kind = copyset.OpWrite
		o.N = 16 * BlockSectors
		o.First = rng.IntN(AreaBlocks-16+1) * BlockSectors
	case k < 66:
		o.Kind = copyset.OpCompareAndWrite
		sectors(BlockSectors)
	case k < 70:
		o.Kind = copyset.OpDiscard
		sectors(40)
	case k < 74:
		o.Kind = copyset.OpWriteZeroes
		sectors(40)
	default:
		sectors(Area)
	}
	return o
}

// Command encodes a mutation. The sender adds the chunk, its initiator, its fence and a sequence number.
func (o *Operation) Command() copyset.Command {
	cmd := copyset.Command{Op: o.Kind, Offset: uint32(o.First * copyset.SectorSize), Length: uint32(o.N * copyset.SectorSize)}
	switch o.Kind {
	case copyset.OpWrite:
		cmd.Payload = make([]byte, cmd.Length)
		fill(cmd.Payload, o.Value)
		first := (layout.BlockSize - cmd.Offset%layout.BlockSize) % layout.BlockSize
		for i := range copyset.WholeBlocks(cmd.Offset, cmd.Length) {
			at := int(first) + i*layout.BlockSize
			cmd.CRCs = append(cmd.CRCs, layout.CRC(cmd.Payload[at:at+layout.BlockSize]))
		}
	case copyset.OpCompareAndWrite:
		cmd.Payload = make([]byte, 2*cmd.Length)
		for i, v := range o.Expect {
			fill(cmd.Payload[i*copyset.SectorSize:(i+1)*copyset.SectorSize], v)
		}
		fill(cmd.Payload[cmd.Length:], o.Value)
	}
	return cmd
}

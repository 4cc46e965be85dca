package copyset

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/internal/base/payload"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Op is a command's operation. Ops shared with the data protocol have the same numbers.
type Op uint8

// The ops that go through the log.
const (
	OpWrite           Op = 2
	OpDiscard         Op = 3
	OpWriteZeroes     Op = 4
	OpCompareAndWrite Op = 5
	OpRaise           Op = 7
	OpRaiseAccess     Op = 8
	OpDeleteVolume    Op = 9
	// OpDigest is internal to chunkservers: every replica that applies it computes a digest for comparison. It is
	// encoded as an OpRaise without a volume. Old logs may contain its own number.
	OpDigest Op = 10
	// The steps of a cut (cut.go). Only leaders originate OpAbandon.
	OpHold    Op = 11
	OpKeep    Op = 12
	OpDrop    Op = 13
	OpAbandon Op = 14
	// The ops of clones and rollbacks (base.go).
	OpRebase Op = 15
	OpDetach Op = 16
	OpFill   Op = 17
	// OpLose marks data as lost (lost.go).
	OpLose Op = 18
	// OpOpen lets hosts use a copyset after a salvage (salvage.go).
	OpOpen Op = 19
	// The steps of a move (move.go).
	OpPause Op = 22
	OpSeal  Op = 23
	// OpDescribe stores the description of a volume (description.go).
	OpDescribe Op = 24
	// OpSupply gives unfilled blocks their content (unfilled.go).
	OpSupply Op = 25
)

// Mutates reports whether the op changes data on behalf of an initiator.
func (o Op) Mutates() bool { return o >= OpWrite && o <= OpCompareAndWrite }

// CarriesBlocks reports whether the op's payload, if it has one, is data for its range.
func (o Op) CarriesBlocks() bool { return o == OpWrite || o == OpSupply }

// Limits of a command.
const (
	// WriteMax limits the length of a write, in bytes.
	WriteMax = 16 << 20
	// compareMax limits the length of a compare and write to one logical block, in bytes.
	compareMax = layout.BlockSize
	// chunkSizeMax bounds offset plus length, in bytes.
	chunkSizeMax = 1 << 30
	// SectorSize divides all offsets and lengths, in bytes.
	SectorSize = 512
)

const (
	commandVersion = 1
	commandHeader  = 96
	flagExact      = 1
	// flagUnfilled makes a release without fills stop at their OpLose, which it would otherwise skip as invalid.
	flagUnfilled = 2
)

// ErrVersion means that an entry was written by a newer release. The replica cannot continue until it is upgraded.
var ErrVersion = errors.New("copyset: entry of a newer version")

// Command is a decoded mutation. The package comment describes the fields.
type Command struct {
	Op        Op
	Chunk     layout.ChunkID
	Offset    uint32
	Length    uint32
	Initiator layout.InitiatorID
	Fence     layout.Fence
	Access    layout.AccessGeneration
	Seq       layout.Seq
	LowWater  layout.Seq
	// Proposer and Proposal name the waiter for the outcome.
	Proposer layout.PeerID
	Proposal uint64
	// Exact, on a compare and write, has it remembered as an exchange. On a raise, it means that the initiator has
	// received the response to the exchange with Fence.Epoch and Seq. The proposer sets Exact once all members support
	// exchanges.
	Exact bool
	// CRCs holds the CRC32C of each whole block that is written; nil when there is none or they are to be computed.
	CRCs []uint32
	// Payload is borrowed by AppendTo until it returns. After Decode it aliases the input.
	Payload []byte
	// Buffer may be set if Payload is in it and nothing before Payload is still needed. A proposal then retains the
	// buffer instead of copying the payload.
	Buffer *payload.Buffer
}

// WholeBlocks returns the number of blocks that the range covers completely.
func WholeBlocks(offset, length uint32) int {
	first := (uint64(offset) + layout.BlockSize - 1) / layout.BlockSize
	end := (uint64(offset) + uint64(length)) / layout.BlockSize
	if end <= first {
		return 0
	}
	return int(end - first)
}

// CheckRange returns an error unless the range is non-empty, aligned to SectorSize and within a chunk.
func CheckRange(offset, length uint32) error {
	if length == 0 || offset%SectorSize != 0 || length%SectorSize != 0 || uint64(offset)+uint64(length) > chunkSizeMax {
		return fmt.Errorf("range of %d bytes at %d", length, offset)
	}
	return nil
}

// Validate returns an error if the command breaks a rule.
func (c *Command) Validate() error {
	if c.Op == OpOpen {
		return c.validateOpen()
	}
	if c.Op.IsCutOp() {
		return c.validateCut()
	}
	if c.Op == OpSupply {
		return c.validateSupply()
	}
	if c.Op.IsBaseOp() {
		return c.validateBase()
	}
	if c.Op.IsMoveOp() {
		return c.validateMove()
	}
	if c.Op == OpDescribe {
		return c.validateDescribe()
	}
	if c.Chunk.Volume == 0 && c.Op != OpDigest {
		return errors.New("no volume")
	}
	if c.Chunk.Volume != 0 && c.Op == OpDigest {
		return errors.New("digest of a volume")
	}
	if c.Access == layout.DeletedAccess && c.Op != OpDeleteVolume {
		return errors.New("access generation of a deleted volume")
	}
	want := uint64(0)
	sequenced := true
	switch c.Op {
	case OpWrite:
		want = uint64(c.Length)
	case OpCompareAndWrite:
		want = 2 * uint64(c.Length)
		if c.Length > compareMax {
			return fmt.Errorf("compare and write of %d bytes", c.Length)
		}
	case OpDiscard, OpWriteZeroes:
	case OpRaise, OpRaiseAccess, OpDeleteVolume, OpDigest:
		sequenced = false
	default:
		return fmt.Errorf("op %d", c.Op)
	}
	if sequenced {
		if err := CheckRange(c.Offset, c.Length); err != nil {
			return err
		}
	}
	switch {
	case want > 2*WriteMax || want != uint64(len(c.Payload)):
		return fmt.Errorf("payload of %d bytes, want %d", len(c.Payload), want)
	case len(c.CRCs) != 0 && len(c.CRCs) != c.blocks():
		return fmt.Errorf("%d checksums for %d whole blocks", len(c.CRCs), c.blocks())
	case sequenced && c.Seq == 0:
		return errors.New("mutation without a sequence number")
	case (sequenced || c.Op == OpRaise) && (c.Fence.Epoch == 0 || c.Initiator == 0):
		return errors.New("no fence")
	}
	return nil
}

// blocks is the number of whole blocks that the command writes.
func (c *Command) blocks() int {
	if c.Op != OpWrite && c.Op != OpCompareAndWrite {
		return 0
	}
	return WholeBlocks(c.Offset, c.Length)
}

// Size returns the length of the encoding, in bytes.
func (c *Command) Size() int { return commandHeader + 4*len(c.CRCs) + len(c.Payload) }

// AppendTo appends the encoding to dst.
func (c *Command) AppendTo(dst []byte) []byte { return append(c.AppendHead(dst), c.Payload...) }

// AppendHead appends the part of the encoding that precedes the payload.
func (c *Command) AppendHead(dst []byte) []byte {
	le := binary.LittleEndian
	var h [commandHeader]byte
	h[0], h[1] = commandVersion, byte(c.Op)
	if c.Op == OpDigest {
		h[1] = byte(OpRaise)
	}
	if c.Exact {
		le.PutUint16(h[2:], flagExact)
	}
	if c.startsFill() {
		le.PutUint16(h[2:], flagUnfilled)
	}
	le.PutUint32(h[4:], c.Chunk.Index)
	le.PutUint64(h[8:], uint64(c.Chunk.Volume))
	le.PutUint64(h[16:], uint64(c.Initiator))
	le.PutUint64(h[24:], uint64(c.Fence.Epoch))
	le.PutUint64(h[32:], uint64(c.Fence.Generation))
	le.PutUint64(h[40:], uint64(c.Access))
	le.PutUint64(h[48:], uint64(c.Seq))
	le.PutUint64(h[56:], uint64(c.LowWater))
	le.PutUint32(h[64:], c.Offset)
	le.PutUint32(h[68:], c.Length)
	le.PutUint64(h[72:], uint64(c.Proposer))
	le.PutUint64(h[80:], c.Proposal)
	le.PutUint32(h[88:], uint32(len(c.CRCs)))
	le.PutUint32(h[92:], uint32(len(c.Payload)))
	dst = append(dst, h[:]...)
	for _, crc := range c.CRCs {
		dst = le.AppendUint32(dst, crc)
	}
	return dst
}

// IsWrite reports whether an encoded command is a write.
func IsWrite(data []byte) bool {
	return len(data) >= commandHeader && data[0] == commandVersion && Op(data[1]) == OpWrite
}

// Header returns the start of an encoded command: all fields but the checksums and the payload.
func Header(data []byte) []byte { return data[:commandHeader] }

// RangeOf returns the bytes that an entry's data changes for an initiator or a fill, without decoding or validating the rest.
func RangeOf(data []byte) (ch layout.ChunkID, off, n uint32, ok bool) {
	if len(data) < commandHeader || data[0] != commandVersion || !Op(data[1]).Mutates() && Op(data[1]) != OpSupply {
		return ch, 0, 0, false
	}
	le := binary.LittleEndian
	ch = layout.ChunkID{Volume: layout.VolumeID(le.Uint64(data[8:])), Index: le.Uint32(data[4:])}
	return ch, le.Uint32(data[64:]), le.Uint32(data[68:]), true
}

// MayChange reports whether an entry may change the content of a range. data need not include the payload.
func MayChange(data []byte, ch layout.ChunkID, off, n uint32) bool {
	if len(data) == 0 {
		return false
	}
	if len(data) < commandHeader || data[0] != commandVersion {
		return true
	}
	written, first, length, mutates := RangeOf(data)
	if mutates {
		return written == ch && first < off+n && off < first+length
	}
	op := Op(data[1])
	volume := layout.VolumeID(binary.LittleEndian.Uint64(data[8:]))
	return volume == ch.Volume && (op == OpDeleteVolume || op.IsBaseOp() && op != OpFill)
}

// flagsOf returns the flags that a command may have.
func flagsOf(op Op) uint16 {
	switch op {
	case OpCompareAndWrite, OpRaise:
		return flagExact
	case OpLose:
		return flagUnfilled
	}
	return 0
}

// Decode parses an entry's data into c. The payload aliases data. crcs is scratch space for the checksums and may be
// nil. Decode returns ErrVersion for an entry from a newer release; any other error is the same on every replica.
func (c *Command) Decode(data []byte, crcs []uint32) error {
	if len(data) == 0 {
		return errors.New("copyset: empty command")
	}
	if data[0] != commandVersion {
		return fmt.Errorf("%w: %d", ErrVersion, data[0])
	}
	if len(data) < commandHeader {
		return fmt.Errorf("copyset: command of %d bytes", len(data))
	}
	le := binary.LittleEndian
	flags := le.Uint16(data[2:])
	if flags&^flagsOf(Op(data[1])) != 0 {
		return fmt.Errorf("%w: flags %#x", ErrVersion, flags)
	}
	*c = Command{
		Op:        Op(data[1]),
		Chunk:     layout.ChunkID{Volume: layout.VolumeID(le.Uint64(data[8:])), Index: le.Uint32(data[4:])},
		Initiator: layout.InitiatorID(le.Uint64(data[16:])),
		Fence: layout.Fence{
			Epoch: layout.Epoch(le.Uint64(data[24:])), Generation: layout.Generation(le.Uint64(data[32:])),
		},
		Access:   layout.AccessGeneration(le.Uint64(data[40:])),
		Seq:      layout.Seq(le.Uint64(data[48:])),
		LowWater: layout.Seq(le.Uint64(data[56:])),
		Offset:   le.Uint32(data[64:]),
		Length:   le.Uint32(data[68:]),
		Proposer: layout.PeerID(le.Uint64(data[72:])),
		Proposal: le.Uint64(data[80:]),
		Exact:    flags&flagExact != 0,
	}
	n, p := uint64(le.Uint32(data[88:])), uint64(le.Uint32(data[92:]))
	if uint64(len(data)) != commandHeader+4*n+p {
		return fmt.Errorf("copyset: command of %d bytes with %d checksums and %d bytes", len(data), n, p)
	}
	crcs = crcs[:0]
	for i := range n {
		crcs = append(crcs, le.Uint32(data[commandHeader+4*i:]))
	}
	if n > 0 {
		c.CRCs = crcs
	}
	if p > 0 {
		c.Payload = data[commandHeader+4*n:]
	}
	switch c.Op {
	case OpWrite, OpDiscard, OpWriteZeroes, OpCompareAndWrite, OpRaise, OpRaiseAccess, OpDeleteVolume, OpDigest, OpOpen:
	case OpHold, OpKeep, OpDrop, OpAbandon, OpRebase, OpDetach, OpFill, OpLose, OpPause, OpSeal, OpDescribe, OpSupply:
	default:
		return fmt.Errorf("%w: op %d", ErrVersion, data[1])
	}
	if c.Op == OpRaise && c.Chunk.Volume == 0 {
		c.Op = OpDigest
	}
	if err := c.Validate(); err != nil {
		return fmt.Errorf("copyset: %w", err)
	}
	return nil
}

package image

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Error means that an image stream is damaged, truncated or for another copyset. Nothing was changed.
type Error struct {
	// What describes the fault.
	What string
}

func (e *Error) Error() string { return "blockstore: image: " + e.What }

// Run is a run of consecutive blocks of a chunk in an image.
type Run struct {
	Chunk layout.ChunkID
	// First is the number of the first block within the chunk.
	First uint32
	// CRCs holds the CRC32C of each block, Data their bytes.
	CRCs []uint32
	Data []byte
}

const (
	// StateMax is the maximum size of a copyset's state, in bytes.
	StateMax = 256 << 20
	// chunkBlocksMax is the maximum number of blocks in a chunk: the range of a 32-bit offset.
	chunkBlocksMax = 1 << 32 / layout.BlockSize
)

const (
	// frameHeader is the length of a frame's header, in bytes.
	frameHeader = 12

	// KindHeader is the kind of the first frame.
	KindHeader = 1
	// KindState is the kind of a frame with a part of the state.
	KindState = 2
	// KindBlocks is the kind of a frame with blocks.
	KindBlocks = 3
	// KindEnd is the kind of the last frame.
	KindEnd = 4
	// KindVersions is the kind of a frame with a volume's versions.
	KindVersions = 5
	// KindLeaf is the kind of a frame that begins a leaf.
	KindLeaf = 6
	// KindLeaves is the kind of a frame that begins several leaves of a difference, one after the other.
	KindLeaves = 7

	imageMagic   = "ashlarim"
	imageVersion = 2
	plainVersion = 1 // for an image without versions
	imageHeader  = 48
	// The stream of a difference has a longer header.
	differenceVersion = 3
	differenceHeader  = imageHeader + 8
	blocksPayload     = 24 // before the checksums
	leafPayload       = 40

	// endPayload is the length of the payload of the last frame, in bytes.
	endPayload = 8

	// payloadMax is the maximum length of a payload: that of extent.LeafBlocks blocks.
	payloadMax = blocksPayload + extent.LeafBlocks*(4+layout.BlockSize)

	// FrameMax is the maximum length of one frame of an image stream, in bytes.
	FrameMax = frameHeader + payloadMax
)

// BeginFrame appends a frame header, to be completed by EndFrame.
func BeginFrame(b []byte, kind byte) []byte {
	return append(b, 0, 0, 0, 0, kind, 0, 0, 0, 0, 0, 0, 0)
}

// EndFrame completes the frame in b. Its last plain bytes are excluded from the checksum.
func EndFrame(b []byte, plain int) []byte {
	binary.LittleEndian.PutUint32(b, uint32(len(b)-frameHeader))
	binary.LittleEndian.PutUint32(b[8:], frameCRC(b, plain))
	return b
}

// frameCRC returns the checksum of a frame without its last plain bytes.
func frameCRC(b []byte, plain int) uint32 {
	crc := extent.Checksum(b[:8])
	return extent.UpdateChecksum(crc, b[frameHeader:len(b)-plain])
}

// AppendHeader appends the first frame of a stream to b, which must be empty. plain means that no volume has or had
// versions.
func AppendHeader(b []byte, id layout.CopysetID, index, term uint64, state int, plain bool) []byte {
	version := uint16(imageVersion)
	if plain {
		version = plainVersion
	}
	return EndFrame(beginHeader(b, version, id, index, term, state), 0)
}

// appendDifferenceHeader is like AppendHeader, for a difference with the given number of blocks.
func appendDifferenceHeader(b []byte, src *Source, blocks uint64) []byte {
	b = beginHeader(b, differenceVersion, src.Copyset, src.Index, src.Term, len(src.State))
	return EndFrame(binary.LittleEndian.AppendUint64(b, blocks), 0)
}

func beginHeader(b []byte, version uint16, id layout.CopysetID, index, term uint64, state int) []byte {
	b = BeginFrame(b, KindHeader)
	b = append(b, imageMagic...)
	b = binary.LittleEndian.AppendUint16(b, version)
	b = append(b, 0, 0, 0, 0, 0, 0)
	b = binary.LittleEndian.AppendUint64(b, uint64(id))
	b = binary.LittleEndian.AppendUint64(b, index)
	b = binary.LittleEndian.AppendUint64(b, term)
	return binary.LittleEndian.AppendUint64(b, uint64(state))
}

// AppendBlocks appends a frame with a run of blocks to b, which must be empty. If the run has no Data, the frame is
// complete except for that.
func AppendBlocks(b []byte, r Run) []byte {
	b = BeginFrame(b, KindBlocks)
	b = binary.LittleEndian.AppendUint64(b, uint64(r.Chunk.Volume))
	b = binary.LittleEndian.AppendUint32(b, r.Chunk.Index)
	b = binary.LittleEndian.AppendUint32(b, r.First)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(r.CRCs)))
	b = append(b, 0, 0, 0, 0)
	for _, c := range r.CRCs {
		b = binary.LittleEndian.AppendUint32(b, c)
	}
	binary.LittleEndian.PutUint32(b, uint32(len(b)-frameHeader+len(r.CRCs)*layout.BlockSize))
	binary.LittleEndian.PutUint32(b[8:], frameCRC(b, 0))
	return append(b, r.Data...)
}

// appendVersions appends a frame with the versions of a volume to b, which must be empty.
func appendVersions(b []byte, v layout.VolumeID, n extent.Versions) []byte {
	b = binary.LittleEndian.AppendUint64(BeginFrame(b, KindVersions), uint64(v))
	return EndFrame(n.AppendTo(b), 0)
}

// parseVersions decodes the payload of a frame of versions.
func parseVersions(p []byte) (layout.VolumeID, extent.Versions, error) {
	if len(p) < 8 {
		return 0, extent.Versions{}, &Error{What: "a versions frame is too short"}
	}
	n, err := extent.ParseVersions(p[8:])
	var damaged *extent.CorruptError
	if errors.As(err, &damaged) {
		err = &Error{What: damaged.What}
	}
	return layout.VolumeID(binary.LittleEndian.Uint64(p)), n, err
}

// appendLeaf appends the frame that starts a leaf to b, which must be empty.
func appendLeaf(b []byte, id extent.LeafID, l *extent.Leaf) []byte {
	b = binary.LittleEndian.AppendUint64(BeginFrame(b, KindLeaf), uint64(id.Chunk.Volume))
	b = binary.LittleEndian.AppendUint32(b, id.Chunk.Index)
	b = binary.LittleEndian.AppendUint32(b, id.Index)
	b = binary.LittleEndian.AppendUint64(b, id.Version)
	b = binary.LittleEndian.AppendUint64(b, l.Born)
	b = binary.LittleEndian.AppendUint64(b, l.Shared)
	if l.Zeroed != 0 {
		b = binary.LittleEndian.AppendUint64(b, l.Zeroed)
	}
	return EndFrame(b, 0)
}

// parseLeaf decodes the payload of a frame that starts a leaf. It takes the shared blocks from older, the previous
// leaf, whose ID is before.
func parseLeaf(p []byte, before extent.LeafID, older *extent.Leaf) (id extent.LeafID, l *extent.Leaf, err error) {
	if len(p) != leafPayload && len(p) != leafPayload+8 {
		return id, nil, &Error{What: "a leaf frame has the wrong length"}
	}
	id.Chunk = layout.ChunkID{Volume: layout.VolumeID(binary.LittleEndian.Uint64(p)), Index: binary.LittleEndian.Uint32(p[8:])}
	id.Index, id.Version = binary.LittleEndian.Uint32(p[12:]), binary.LittleEndian.Uint64(p[16:])
	l = extent.NewLeaf(0, 0)
	l.Born = binary.LittleEndian.Uint64(p[24:])
	l.Shared = binary.LittleEndian.Uint64(p[32:])
	if len(p) > leafPayload {
		l.Zeroed = binary.LittleEndian.Uint64(p[leafPayload:])
	}
	if err := takeShared(id, l, before, older); err != nil {
		return id, nil, err
	}
	return id, l, nil
}

// takeShared gives a new leaf the blocks in its mask Shared. older is the previous leaf, whose ID is before.
func takeShared(id extent.LeafID, l *extent.Leaf, before extent.LeafID, older *extent.Leaf) error {
	shared := l.Shared
	canShare := older != nil && before.Head() == id.Head() && shared&^older.Allocated == 0
	if id.Index >= chunkBlocksMax/extent.LeafBlocks || (shared != 0 && !canShare) {
		return &Error{What: fmt.Sprintf("chunk %v leaf %d shares blocks that the previous leaf does not have", id.Chunk, id.Index)}
	}
	if l.Zeroed&shared != 0 {
		return &Error{What: fmt.Sprintf("chunk %v leaf %d shares blocks that are zeroed", id.Chunk, id.Index)}
	}
	for m := shared; m != 0; m &= m - 1 {
		i := uint32(bits.TrailingZeros64(m))
		l.Set(i, older.Entry(i))
	}
	l.Shared = shared
	return nil
}

// frameLen returns the length of the frame at the start of b, which must have at least frameHeader bytes.
func frameLen(b []byte) (int, error) {
	n := binary.LittleEndian.Uint32(b)
	if n > payloadMax {
		return 0, &Error{What: fmt.Sprintf("a frame has %d bytes, the limit is %d", n, payloadMax)}
	}
	return frameHeader + int(n), nil
}

// frameSizes returns the lengths of the frame at the start of b without its block data, and of that data.
func frameSizes(b []byte) (head, data int, err error) {
	if len(b) < frameHeader {
		return 0, 0, &Error{What: "the header of a frame is incomplete"}
	}
	all, err := frameLen(b)
	if err != nil || b[4] != KindBlocks {
		return all, 0, err
	}
	if min(all, len(b)) < frameHeader+blocksPayload {
		return 0, 0, &Error{What: "a blocks frame is too short"}
	}
	n := binary.LittleEndian.Uint32(b[frameHeader+16:])
	if n == 0 || n > extent.LeafBlocks || all != frameHeader+blocksPayload+int(n)*(4+layout.BlockSize) {
		return 0, 0, &Error{What: fmt.Sprintf("a frame of %d blocks has the wrong length", n)}
	}
	return all - int(n)*layout.BlockSize, int(n) * layout.BlockSize, nil
}

// parseFrame checks a frame without its block data, and returns its kind and payload.
func parseFrame(b []byte) (kind byte, payload []byte, err error) {
	if b[5]|b[6]|b[7] != 0 {
		return 0, nil, &Error{What: "the header of a frame is damaged"}
	}
	if binary.LittleEndian.Uint32(b[8:]) != frameCRC(b, 0) {
		return 0, nil, &Error{What: "the checksum of a frame does not match"}
	}
	return b[4], b[frameHeader:], nil
}

// parseHeader decodes the payload of the first frame.
func parseHeader(p []byte) (id layout.CopysetID, r extent.Record, state uint64, err error) {
	if len(p) < 10 || string(p[:8]) != imageMagic {
		return 0, extent.Record{}, 0, &Error{What: "the stream is not an image"}
	}
	length := imageHeader
	switch v := binary.LittleEndian.Uint16(p[8:]); v {
	case plainVersion, imageVersion:
	case differenceVersion:
		length = differenceHeader
	default:
		return 0, extent.Record{}, 0, &extent.VersionError{What: "image", Have: uint32(v), Knows: differenceVersion}
	}
	if len(p) != length {
		return 0, extent.Record{}, 0, &Error{What: "the header of the image has the wrong length"}
	}
	id = layout.CopysetID(binary.LittleEndian.Uint64(p[16:]))
	r.Index = binary.LittleEndian.Uint64(p[24:])
	r.Term = binary.LittleEndian.Uint64(p[32:])
	state = binary.LittleEndian.Uint64(p[40:])
	if state > StateMax {
		return 0, extent.Record{}, 0, &Error{What: fmt.Sprintf("the state has %d bytes, the limit is %d", state, StateMax)}
	}
	return id, r, state, nil
}

// parseBlocks decodes the payload of a blocks frame, whose length frameSizes has checked. It does not verify the
// data. crcs is a buffer for the checksums.
func parseBlocks(p, data []byte, crcs []uint32) (Run, error) {
	r := Run{
		Chunk: layout.ChunkID{
			Volume: layout.VolumeID(binary.LittleEndian.Uint64(p)),
			Index:  binary.LittleEndian.Uint32(p[8:]),
		},
		First: binary.LittleEndian.Uint32(p[12:]),
	}
	n := binary.LittleEndian.Uint32(p[16:])
	if uint64(r.First)+uint64(n) > chunkBlocksMax || r.First/extent.LeafBlocks != (r.First+n-1)/extent.LeafBlocks {
		return r, &Error{What: fmt.Sprintf("%d blocks starting at block %d are not in one leaf", n, r.First)}
	}
	p = p[blocksPayload:]
	r.Data = data
	r.CRCs = crcs[:0]
	for i := range n {
		r.CRCs = append(r.CRCs, binary.LittleEndian.Uint32(p[4*i:]))
	}
	return r, nil
}

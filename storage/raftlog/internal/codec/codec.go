// Package codec encodes and decodes the segments of the log.
//
// All numbers are little endian, and all checksums are CRC32C. The checksums of batches and records are seeded with the
// checksum of the log's identity and the segment's number, so bytes from another log, or left over in a reused file,
// never verify.
//
//	segment   | header, 4096 bytes | batch | batch | ... | zeros or stale bytes |
//
//	header    0 magic "ashlrlog"     8 version u32         12 crc u32 (of the other 60 bytes)
//	(first    16 identity [16]       32 number u64         40 prev u64: last batch of the previous segment
//	64 bytes) 48 floor u64           56 size u64           these 64 bytes mean the same in all versions
//
//	batch     0 magic u32            4 crc u32 (of 8..64)  8 length u32, this header included
//	(64)      12 records u32         16 seq u64            24 prev u64: the previous batch
//	          32 durable u64         40 floor u64          48 digest u32: checksum of all record headers
//	          52 flags u32 (0)       56 offset u64: where in the segment the batch starts
//
//	record    0 crc u32 (of 4.. to the payload's end)      4 length u32 of the payload
//	(40)      8 type u8   9 raft entry type u8             10 flags u16 (1: moved)
//	          12 low half of the batch's seq u32           16 copyset u64
//	          24 index u64           32 term u64           40 payload, padded with zeros to 8 bytes
//
//	type 1 entry     index, term and payload are the entry's
//	type 2 state     the log starts after index, which has that term; payload: term u64, vote u64, commit u64
//	type 3 reset     like state, and drops all entries before this record
//	type 4 remove    removes the copyset. For copyset 0, which does not exist: copies of headers of segment index, or padding (index 0).
//	                 Payload: a sequence of items, each the first 64 bytes of the segment, or a batch header followed by its record headers.
//	                 With index 0 and term 1 it is a summary. Payload, for each copyset:
//	                 0 copyset u64   8 term, vote, commit u64   32 index, term u64 of its checkpoint   48 last index u64
//	                 56 crc u32 of the places (segment u64, offset u32) of the entries after the checkpoint
//	type 5 side      index and term as in type 1; the sidecar stores the end of the data, its tail. Payload:
//	                 0 length of the tail u32      4 crc u32 of the tail   8 extents u32
//	                 12 extents × (first block u64, blocks u32)            the rest: the data before the tail
//
// Version 2 adds type 5. Version 1 can still be read.
//
// Other record types, record flags and batch flags are reserved for later versions. A release that finds an unknown one
// rejects the log, whatever the version of the segment.
package codec

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// Version is the version of the segments that this release writes, and the highest that it reads.
	Version = 2
	// HeaderBlock is the length of a segment's header with its padding, in bytes; the first batch follows.
	HeaderBlock = 4096
	// HeaderBytes is the length of a segment's header without padding.
	HeaderBytes = 64
	// BatchHeader is the length of the header of a batch, in bytes.
	BatchHeader = 64
	// RecordHeader is the length of the header of a record, in bytes.
	RecordHeader = 40
	// StatePayload is the length of the payload of a state or reset, in bytes.
	StatePayload = 24
	// RecordAlign is the alignment of records, in bytes.
	RecordAlign = 8

	segmentMagic = "ashlrlog"
	batchMagic   = 0x7461_6c61 // "alat"
)

// Type is the type of a record.
type Type uint8

// The types of records.
const (
	Entry  Type = 1
	State  Type = 2
	Reset  Type = 3
	Remove Type = 4
	Side   Type = 5
)

// Moved is the flag of an entry that compaction has rewritten.
const Moved = 1

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	le         = binary.LittleEndian
)

// Segment is the header of a segment.
type Segment struct {
	Version  uint32
	Identity [16]byte
	Number   uint64
	Prev     uint64
	Floor    uint64
	Size     uint64
}

// AppendTo appends the header, padded to HeaderBlock.
func (h *Segment) AppendTo(b []byte) []byte {
	at := len(b)
	b = append(b, make([]byte, HeaderBlock)...)
	p := b[at : at+HeaderBytes]
	copy(p, segmentMagic)
	le.PutUint32(p[8:], h.Version)
	copy(p[16:], h.Identity[:])
	le.PutUint64(p[32:], h.Number)
	le.PutUint64(p[40:], h.Prev)
	le.PutUint64(p[48:], h.Floor)
	le.PutUint64(p[56:], h.Size)
	le.PutUint32(p[12:], headerCRC(p))
	return b
}

func headerCRC(p []byte) uint32 {
	return crc32.Update(crc32.Checksum(p[:12], castagnoli), castagnoli, p[16:HeaderBytes])
}

// ParseSegment decodes a segment header. ok reports whether its magic and checksum are valid.
func ParseSegment(p []byte) (h Segment, ok bool) {
	if len(p) < HeaderBytes || string(p[:8]) != segmentMagic || le.Uint32(p[12:]) != headerCRC(p) {
		return h, false
	}
	h.Version = le.Uint32(p[8:])
	copy(h.Identity[:], p[16:])
	h.Number = le.Uint64(p[32:])
	h.Prev = le.Uint64(p[40:])
	h.Floor = le.Uint64(p[48:])
	h.Size = le.Uint64(p[56:])
	return h, true
}

// Seed returns the seed of the checksums in one segment of one log.
func Seed(identity [16]byte, number uint64) uint32 {
	var b [24]byte
	copy(b[:], identity[:])
	le.PutUint64(b[16:], number)
	return crc32.Checksum(b[:], castagnoli)
}

// Batch is the header of a batch.
type Batch struct {
	Length  uint32
	Records uint32
	Seq     uint64
	Prev    uint64
	Durable uint64
	Floor   uint64
	Digest  uint32
	Flags   uint32
	Offset  uint64
}

// Put writes the header into p[:BatchHeader].
func (h *Batch) Put(p []byte, seed uint32) {
	le.PutUint32(p[0:], batchMagic)
	le.PutUint32(p[8:], h.Length)
	le.PutUint32(p[12:], h.Records)
	le.PutUint64(p[16:], h.Seq)
	le.PutUint64(p[24:], h.Prev)
	le.PutUint64(p[32:], h.Durable)
	le.PutUint64(p[40:], h.Floor)
	le.PutUint32(p[48:], h.Digest)
	le.PutUint32(p[52:], h.Flags)
	le.PutUint64(p[56:], h.Offset)
	le.PutUint32(p[4:], crc32.Update(seed, castagnoli, p[8:BatchHeader]))
}

// ParseBatch decodes the batch header at offset pos of the segment seg. ok reports whether it is a valid header for
// this segment and offset.
func ParseBatch(seg []byte, pos int, seed uint32) (h Batch, ok bool) {
	if len(seg)-pos < BatchHeader || le.Uint32(seg[pos:]) != batchMagic {
		return h, false
	}
	p := seg[pos : pos+BatchHeader]
	if le.Uint32(p[4:]) != crc32.Update(seed, castagnoli, p[8:]) {
		return h, false
	}
	h = Batch{
		Length: le.Uint32(p[8:]), Records: le.Uint32(p[12:]), Seq: le.Uint64(p[16:]), Prev: le.Uint64(p[24:]),
		Durable: le.Uint64(p[32:]), Floor: le.Uint64(p[40:]), Digest: le.Uint32(p[48:]), Flags: le.Uint32(p[52:]),
		Offset: le.Uint64(p[56:]),
	}
	return h, h.Offset == uint64(pos)
}

// Digest returns the number of records in a complete batch and the checksum of their headers.
func Digest(b []byte) (records, digest uint32) {
	for at := BatchHeader; at < len(b); {
		digest = crc32.Update(digest, castagnoli, b[at:at+RecordHeader])
		at += RecordSize(int(le.Uint32(b[at+4:])))
		records++
	}
	return records, digest
}

// Record is the header of a record.
type Record struct {
	Length  uint32
	Type    Type
	Entry   uint8 // raftpb.EntryType
	Flags   uint16
	Batch   uint32
	Copyset layout.CopysetID
	Index   uint64
	Term    uint64
}

// RecordSize returns the length of a record with a payload of n bytes.
func RecordSize(n int) int { return (RecordHeader + n + RecordAlign - 1) &^ (RecordAlign - 1) }

// Append appends the record. It copies the payload.
func (r *Record) Append(b []byte, payload []byte, seed uint32) []byte {
	at := len(b)
	var h [RecordHeader]byte
	le.PutUint32(h[4:], uint32(len(payload)))
	h[8], h[9] = uint8(r.Type), r.Entry
	le.PutUint16(h[10:], r.Flags)
	le.PutUint32(h[12:], r.Batch)
	le.PutUint64(h[16:], uint64(r.Copyset))
	le.PutUint64(h[24:], r.Index)
	le.PutUint64(h[32:], r.Term)
	b = append(append(b, h[:]...), payload...)
	le.PutUint32(b[at:], crc32.Update(seed, castagnoli, b[at+4:]))
	var pad [RecordAlign]byte
	return append(b, pad[:at+RecordSize(len(payload))-len(b)]...)
}

// ParseRecord decodes the record at the start of b and returns its payload, which aliases b. ok reports whether the
// record is complete and its checksum is valid.
func ParseRecord(b []byte, seed uint32) (r Record, payload []byte, ok bool) {
	if len(b) < RecordHeader {
		return r, nil, false
	}
	r = headerOf(b)
	if uint64(r.Length) > uint64(len(b)-RecordHeader) {
		return r, nil, false
	}
	end := RecordHeader + int(r.Length)
	if le.Uint32(b) != crc32.Update(seed, castagnoli, b[4:end]) {
		return r, nil, false
	}
	return r, b[RecordHeader:end:end], true
}

// headerOf decodes a record header without verifying it.
func headerOf(b []byte) Record {
	return Record{
		Length: le.Uint32(b[4:]), Type: Type(b[8]), Entry: b[9], Flags: le.Uint16(b[10:]),
		Batch: le.Uint32(b[12:]), Copyset: layout.CopysetID(le.Uint64(b[16:])),
		Index: le.Uint64(b[24:]), Term: le.Uint64(b[32:]),
	}
}

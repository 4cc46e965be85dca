package extent

import (
	"encoding/binary"
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The kinds of keys; see the package comment.
const (
	KeyStore   = 0x01
	KeyCopyset = 0x02
	KeyLeaf    = 0x03
	KeyVolume  = 0x04
	// KeyStagedLeaf and KeyStaging belong to package image.
	KeyStagedLeaf = 0x05
	KeyStaging    = 0x06
)

const (
	// CopysetKeyLen is the length of a copyset's key, in bytes.
	CopysetKeyLen = 1 + 8
	// LeafKeyLen is the length of a leaf's key, in bytes.
	LeafKeyLen    = 1 + 8 + 8 + 4 + 4 + 8
	recordVersion = 1
	recordHeader  = 2 + 8 + 8 + 8
	// flagHorizon means that a record has a horizon.
	flagHorizon = 1

	// StoreRecordVersion is the format of the store record, its first byte.
	StoreRecordVersion = 1
	// StoreRecordLen is the length of the store record, in bytes.
	StoreRecordLen = 1 + 16
)

// StoreKey returns the key of the store record.
func StoreKey() []byte { return []byte{KeyStore} }

// AppendCopysetKey appends the key of a copyset record.
func AppendCopysetKey(b []byte, id layout.CopysetID) []byte {
	return binary.BigEndian.AppendUint64(append(b, KeyCopyset), uint64(id))
}

// AppendIncarnationKey appends the prefix of an incarnation's keys of one kind (KeyLeaf, KeyVolume). The prefix of the
// next incarnation is the end of their range.
func AppendIncarnationKey(b []byte, kind byte, incarnation uint64) []byte {
	return binary.BigEndian.AppendUint64(append(b, kind), incarnation)
}

// appendVolumeKey appends the prefix of a volume's leaves. The prefix of the next volume is the end of their range.
func appendVolumeKey(b []byte, incarnation uint64, v layout.VolumeID) []byte {
	return binary.BigEndian.AppendUint64(AppendIncarnationKey(b, KeyLeaf, incarnation), uint64(v))
}

// AppendVersionsKey appends the key of a volume's versions.
func AppendVersionsKey(b []byte, incarnation uint64, v layout.VolumeID) []byte {
	return binary.BigEndian.AppendUint64(AppendIncarnationKey(b, KeyVolume, incarnation), uint64(v))
}

// ParseVersionsKey decodes the key of a volume's versions.
func ParseVersionsKey(k []byte) (incarnation uint64, v layout.VolumeID, err error) {
	if len(k) != 1+8+8 || k[0] != KeyVolume {
		return 0, 0, &CorruptError{What: fmt.Sprintf("index: key %x is not valid", k)}
	}
	return binary.BigEndian.Uint64(k[1:]), layout.VolumeID(binary.BigEndian.Uint64(k[9:])), nil
}

// KeyIncarnation returns the incarnation of a key of the kinds KeyLeaf and KeyVolume.
func KeyIncarnation(k []byte) (uint64, error) {
	if len(k) < 1+8 {
		return 0, &CorruptError{What: fmt.Sprintf("index: key %x is not valid", k)}
	}
	return binary.BigEndian.Uint64(k[1:]), nil
}

// VolumeRange returns the range of the keys of a volume's leaves.
func VolumeRange(incarnation uint64, v layout.VolumeID) (from, to []byte) {
	if v+1 == 0 {
		return appendVolumeKey(nil, incarnation, v), AppendIncarnationKey(nil, KeyLeaf, incarnation+1)
	}
	return appendVolumeKey(nil, incarnation, v), appendVolumeKey(nil, incarnation, v+1)
}

// AppendLeafKey appends the key of a leaf.
func AppendLeafKey(b []byte, incarnation uint64, id LeafID) []byte {
	b = appendVolumeKey(b, incarnation, id.Chunk.Volume)
	b = binary.BigEndian.AppendUint32(b, id.Chunk.Index)
	b = binary.BigEndian.AppendUint32(b, id.Index)
	return binary.BigEndian.AppendUint64(b, id.Version-1) // so that the head, 0, comes last
}

// ParseLeafKey decodes a leaf's key.
func ParseLeafKey(k []byte) (incarnation uint64, id LeafID, err error) {
	if len(k) != LeafKeyLen || k[0] != KeyLeaf {
		return 0, LeafID{}, &CorruptError{What: fmt.Sprintf("index: key %x is not valid", k)}
	}
	id.Chunk.Volume = layout.VolumeID(binary.BigEndian.Uint64(k[9:]))
	id.Chunk.Index = binary.BigEndian.Uint32(k[17:])
	id.Index = binary.BigEndian.Uint32(k[21:])
	id.Version = binary.BigEndian.Uint64(k[25:]) + 1
	return binary.BigEndian.Uint64(k[1:]), id, nil
}

// Record is the durable state of a copyset.
type Record struct {
	Incarnation, Index, Term uint64
	// Horizon is the last index whose writes may be missing from Leaf.Written.
	Horizon uint64
	State   []byte
}

// AppendTo appends the record's encoding to b.
func (r *Record) AppendTo(b []byte) []byte {
	flags := byte(0)
	if r.Horizon != r.Index {
		flags = flagHorizon
	}
	b = append(b, recordVersion, flags)
	b = binary.LittleEndian.AppendUint64(b, r.Incarnation)
	b = binary.LittleEndian.AppendUint64(b, r.Index)
	b = binary.LittleEndian.AppendUint64(b, r.Term)
	if flags == flagHorizon {
		b = binary.LittleEndian.AppendUint64(b, r.Horizon)
	}
	return append(b, r.State...)
}

// ParseRecord decodes a copyset record; its state is a copy.
func ParseRecord(b []byte) (Record, error) {
	if len(b) < recordHeader {
		return Record{}, &CorruptError{What: "copyset record: the value is too short"}
	}
	if b[0] != recordVersion || b[1]&^flagHorizon != 0 {
		return Record{}, &VersionError{What: "copyset record", Have: uint32(b[0]) | uint32(b[1])<<8, Knows: recordVersion}
	}
	r := Record{
		Incarnation: binary.LittleEndian.Uint64(b[2:]),
		Index:       binary.LittleEndian.Uint64(b[10:]),
		Term:        binary.LittleEndian.Uint64(b[18:]),
	}
	r.Horizon = r.Index
	state := b[recordHeader:]
	if b[1] == flagHorizon {
		if len(state) < 8 {
			return Record{}, &CorruptError{What: "copyset record: the value is too short"}
		}
		r.Horizon = binary.LittleEndian.Uint64(state)
		state = state[8:]
	}
	if len(state) > 0 {
		r.State = append([]byte(nil), state...)
	}
	return r, nil
}

// ParseCopysetKey decodes the key of a copyset record. The caller must have checked its length.
func ParseCopysetKey(k []byte) layout.CopysetID {
	return layout.CopysetID(binary.BigEndian.Uint64(k[1:]))
}

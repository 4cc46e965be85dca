package extent

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Each version has two change lists: the places at which a leaf ends with the version, and those at which a leaf begins
// after it. Sweeps, comparisons and counts visit only these places. Keys have no values, except for the marker:
//
//	0x08 incarnation:8 volume:8 version:8 kind:1 chunk:4 leaf:4    a place on a list
//	0x09 incarnation:8 volume:8                                    the lists of the volume are complete
//	0x04 1<<62:8 0:8                                               marker: versions whose "last" is the format, 1
//
// Invariants. They hold after every batch, because a leaf and its entries are in the same one.
//
//  1. If a volume's lists are complete, each leaf that is stored under a version is on that version's Stored list.
//     A head's leaf that belongs to an end is not, until it is stored under the end's number.
//  2. If a volume's lists are complete, each leaf is on the Born list of the newest version up to its Born, if there is
//     one. Dropped versions count until they are swept.
//  3. A list may have other places too. Entries are only added, and the lists of a version are deleted with its number.
//     So a version never has more than two keys for each place.
//  4. The lists are valid only with the marker. See stored_old.go in package blockstore for stores without it.
//
// The lists of a volume are complete from the moment that it takes a version while it has none. Otherwise a pass over its
// leaves completes them. Until then, all places have to be visited.

const (
	// KeyList is the kind of the keys of list entries.
	KeyList = 0x08
	// KeyListed is the kind of the keys that declare a volume's lists complete.
	KeyListed = 0x09
	// ListsMarker is the incarnation in the marker's key. No copyset has it.
	ListsMarker = 1 << 62

	listsFormat  = 1
	volumeKeyLen = 1 + 8 + 8
	listKeyLen   = volumeKeyLen + 8 + 1 + 8
)

// ListKind distinguishes the two lists of a version.
type ListKind byte

// The kinds of lists.
const (
	// Stored lists the places that have a leaf under the version's number.
	Stored ListKind = 1
	// Born lists the places that have a leaf that was created after the version, and before the next one.
	Born ListKind = 2
)

// List identifies a change list of a volume.
type List struct {
	Version uint64
	Kind    ListKind
}

// Place is a place within a volume: the chunk in the upper half, and the leaf's number in the lower one.
type Place uint64

// PlaceOf returns the place of a leaf.
func PlaceOf(id LeafID) Place { return Place(id.Chunk.Index)<<32 | Place(id.Index) }

// Chunk returns the index of the place's chunk.
func (p Place) Chunk() uint32 { return uint32(p >> 32) }

// Head returns the ID of the head's leaf at the place.
func (p Place) Head(v layout.VolumeID) LeafID {
	return LeafID{Chunk: layout.ChunkID{Volume: v, Index: p.Chunk()}, Index: uint32(p)}
}

// ListEntry is a place on a list.
type ListEntry struct {
	List
	Place Place
}

// UpTo returns the newest existing version that is not above n, or 0.
func (v Versions) UpTo(n uint64) uint64 { return v.Before(n + 1) }

// AppendEntries appends the list entries that a leaf needs, which is stored as id and is not empty.
func (v Versions) AppendEntries(to []ListEntry, id LeafID, l *Leaf) []ListEntry {
	if id.Version != 0 {
		to = append(to, ListEntry{List{id.Version, Stored}, PlaceOf(id)})
	}
	if n := v.UpTo(l.Born); n != 0 {
		to = append(to, ListEntry{List{n, Born}, PlaceOf(id)})
	}
	return to
}

// Lists returns the lists of one kind of the versions in [from, to).
func (v Versions) Lists(kind ListKind, from, to uint64) (lists []List) {
	for _, n := range v.From(from) {
		if n < to {
			lists = append(lists, List{n, kind})
		}
	}
	return lists
}

// Between returns lists that have all places at which the existing versions a and b of volume id differ, including
// inherited blocks. Either may be Now. It returns false if the lists cannot tell, because the versions do not descend
// from the same content.
func (v Versions) Between(id layout.VolumeID, a, b uint64) (lists []List, ok bool) {
	if v.IsLost(a) || v.IsLost(b) {
		return nil, false
	}
	newest := max(a, b)
	for {
		a, b = min(a, b), max(a, b)
		ended := slices.ContainsFunc(v.Ends, func(n uint64) bool { return a <= n && n < b })
		base := v.BaseOf(b)
		if !ended && base == v.BaseOf(a) {
			return append(v.Lists(Stored, a, b), v.Lists(Born, a, newest)...), true
		}
		if base.Volume != id || !v.Has(base.Version) {
			return nil, false
		}
		// After a rollback, b differs from its base only in its own leaves, and all of those were born later.
		b = base.Version
	}
}

// ListsMarkerKey returns the key without which no list is valid.
func ListsMarkerKey() []byte { return AppendVersionsKey(nil, ListsMarker, 0) }

// ListsMarkerValue returns the value of the marker.
func ListsMarkerValue() []byte { return Versions{Last: listsFormat}.AppendTo(nil) }

// AppendListedKey appends the key that declares the lists of a volume complete.
func AppendListedKey(b []byte, incarnation uint64, v layout.VolumeID) []byte {
	return binary.BigEndian.AppendUint64(AppendIncarnationKey(b, KeyListed, incarnation), uint64(v))
}

// ParseListedKey decodes a key of AppendListedKey.
func ParseListedKey(k []byte) (incarnation uint64, v layout.VolumeID, err error) {
	if len(k) != volumeKeyLen {
		return 0, 0, &CorruptError{What: fmt.Sprintf("index: key %x is not valid", k)}
	}
	return binary.BigEndian.Uint64(k[1:]), layout.VolumeID(binary.BigEndian.Uint64(k[9:])), nil
}

// AppendListKey appends the prefix of a list's keys. The prefix of the next kind is the end of their range.
func AppendListKey(b []byte, incarnation uint64, v layout.VolumeID, l List) []byte {
	b = binary.BigEndian.AppendUint64(AppendIncarnationKey(b, KeyList, incarnation), uint64(v))
	return append(binary.BigEndian.AppendUint64(b, l.Version), byte(l.Kind))
}

// AppendEntryKey appends the key of a list entry.
func AppendEntryKey(b []byte, incarnation uint64, v layout.VolumeID, e ListEntry) []byte {
	return binary.BigEndian.AppendUint64(AppendListKey(b, incarnation, v, e.List), uint64(e.Place))
}

// ParseEntryKey decodes the key of a list entry, without its incarnation and volume.
func ParseEntryKey(k []byte) (ListEntry, error) {
	if len(k) != listKeyLen {
		return ListEntry{}, &CorruptError{What: fmt.Sprintf("index: key %x is not valid", k)}
	}
	k = k[volumeKeyLen:]
	return ListEntry{List{binary.BigEndian.Uint64(k), ListKind(k[8])}, Place(binary.BigEndian.Uint64(k[9:]))}, nil
}

// ListsRange returns the range of the keys of the lists of a volume's versions in [first, end).
func ListsRange(incarnation uint64, v layout.VolumeID, first, end uint64) (from, to []byte) {
	return AppendListKey(nil, incarnation, v, List{Version: first}), AppendListKey(nil, incarnation, v, List{Version: end})
}

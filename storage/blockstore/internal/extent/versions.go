package extent

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math/bits"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// VersionsMax is the maximum number of versions of a volume in a copyset.
	VersionsMax = 1024
	// versionsPlain is the encoding version for Versions without bases and ends, and versionsBased for all others.
	versionsPlain  = 1
	versionsBased  = 2
	versionsHeader = 2 + 8
	// flagLost means that a base is lost, and flagUnfilled that the content's is also unfilled.
	flagLost     = 1
	flagUnfilled = 2
	// baseLen is the length of a base in the encoding, and basedLen that of a version with its base, in bytes.
	baseLen  = 16
	basedLen = 8 + baseLen + 1
)

// Versions lists the versions of a volume in a copyset. The zero value has none. A Versions is immutable.
type Versions struct {
	// Last is the last version ever taken, or 0. Numbers lists the existing versions in ascending order. Version
	// numbers only increase.
	Last    uint64
	Numbers []uint64
	// Base is the base of the current content. Bases has the base of each version that has one. That includes the lost
	// versions, which are not in Numbers because they have no leaves.
	Base  layout.Base
	Bases map[uint64]layout.Base
	// Ends lists, in ascending order, the versions at which a rollback ended the content. A head leaf that was born
	// before an end belongs to that end and not to the current content, so a rollback changes no leaf.
	Ends []uint64
}

// BaseOf returns the base of version n, or of Now.
func (v Versions) BaseOf(n uint64) layout.Base {
	if n == Now {
		return v.Base
	}
	return v.Bases[n]
}

// End returns the end that a head leaf belongs to, or 0 if it belongs to the current content.
func (v Versions) End(l *Leaf) uint64 {
	for _, n := range v.Ends {
		if l.Born < n {
			return n
		}
	}
	return 0
}

// Link pairs a leaf from the index or an overlay with the ID of the newest version that has it.
func (v Versions) Link(id LeafID, l *Leaf) Link {
	if id.Version != 0 {
		return Link{ID: id, Leaf: l}
	}
	id.Version = v.End(l)
	return Link{ID: id, Leaf: l, Ended: id.Version != 0}
}

// Newest returns the newest existing version, or 0.
func (v Versions) Newest() uint64 {
	if len(v.Numbers) == 0 {
		return 0
	}
	return v.Numbers[len(v.Numbers)-1]
}

// Has reports whether version n exists.
func (v Versions) Has(n uint64) bool {
	_, ok := slices.BinarySearch(v.Numbers, n)
	return ok
}

// IsLost reports whether n is a lost version.
func (v Versions) IsLost(n uint64) bool { return v.Bases[n].OfLostVersion() }

// LostNumbers returns the lost versions, in no particular order.
func (v Versions) LostNumbers() (lost []uint64) {
	for n := range v.Bases {
		if v.IsLost(n) {
			lost = append(lost, n)
		}
	}
	return lost
}

// TakeLost returns v with the lost version n, the newest.
func (v Versions) TakeLost(n uint64, base layout.Base) Versions {
	bases := map[uint64]layout.Base{n: base}
	maps.Copy(bases, v.Bases)
	v.Last, v.Bases = n, bases
	return v
}

// Before returns the version before n, 0 for none.
func (v Versions) Before(n uint64) uint64 {
	if i, _ := slices.BinarySearch(v.Numbers, n); i > 0 {
		return v.Numbers[i-1]
	}
	return 0
}

// From returns the versions from n on. The slice is shared.
func (v Versions) From(n uint64) []uint64 {
	i, _ := slices.BinarySearch(v.Numbers, n)
	return v.Numbers[i:]
}

// Take returns v with version n, the newest.
func (v Versions) Take(n uint64) Versions {
	v.Last = n
	v.Numbers = append(slices.Clone(v.Numbers), n)
	if v.Base.Is() {
		bases := map[uint64]layout.Base{n: v.Base.OfVersion()}
		maps.Copy(bases, v.Bases)
		v.Bases = bases
	}
	return v
}

// Rebase returns v with its content ended as version n, and a new content that inherits all blocks from base.
func (v Versions) Rebase(n uint64, base layout.Base) Versions {
	v = v.Take(n)
	v.Base = base
	v.Ends = append(slices.Clone(v.Ends), n)
	return v
}

// Drop returns v without version n.
func (v Versions) Drop(n uint64) Versions {
	if !v.Has(n) && !v.IsLost(n) {
		return v
	}
	v.Numbers = slices.DeleteFunc(slices.Clone(v.Numbers), func(o uint64) bool { return o == n })
	v.Bases = maps.Clone(v.Bases)
	v.Ends = slices.DeleteFunc(slices.Clone(v.Ends), func(end uint64) bool { return end == n })
	delete(v.Bases, n)
	return v
}

// Plain reports whether the volume has no bases and no ends, which allows a shorter encoding.
func (v Versions) Plain() bool { return !v.Base.Is() && len(v.Bases)+len(v.Ends) == 0 }

// AppendTo appends the encoding to b; see the package comment.
func (v Versions) AppendTo(b []byte) []byte {
	le := binary.LittleEndian
	if v.Plain() {
		b = le.AppendUint64(append(b, versionsPlain, 0), v.Last)
		for _, n := range v.Numbers {
			b = le.AppendUint64(b, n)
		}
		return b
	}
	flags := byte(0)
	if v.Base.Lost() || slices.ContainsFunc(slices.Collect(maps.Values(v.Bases)), layout.Base.Lost) {
		flags = flagLost
	}
	if v.Base.Unfilled() {
		flags |= flagUnfilled
	}
	b = appendBase(le.AppendUint64(append(b, versionsBased, flags), v.Last), v.Base)
	for _, n := range slices.Sorted(slices.Values(append(v.LostNumbers(), v.Numbers...))) {
		end := byte(0)
		if slices.Contains(v.Ends, n) {
			end = 1
		}
		b = append(appendBase(le.AppendUint64(b, n), v.Bases[n]), end)
	}
	return b
}

func appendBase(b []byte, base layout.Base) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, uint64(base.Volume)), base.Version)
}

func parseBase(b []byte) layout.Base {
	return layout.Base{Volume: layout.VolumeID(binary.LittleEndian.Uint64(b)), Version: binary.LittleEndian.Uint64(b[8:])}
}

// ParseVersions decodes a Versions.
func ParseVersions(b []byte) (Versions, error) {
	header := versionsHeader
	each := 8
	if len(b) >= 2 {
		knownFormat := b[0] >= versionsPlain && b[0] <= versionsBased
		knownFlags := b[1] == 0 || (b[1]&^flagUnfilled == flagLost && b[0] == versionsBased)
		if !knownFormat || !knownFlags {
			return Versions{}, &VersionError{What: "versions", Have: uint32(b[0]) | uint32(b[1])<<8, Knows: versionsBased}
		}
	}
	based := len(b) > 0 && b[0] == versionsBased
	if based {
		header = versionsHeader + baseLen
		each = basedLen
	}
	if len(b) < header || (len(b)-header)%each != 0 {
		return Versions{}, &CorruptError{What: fmt.Sprintf("versions: invalid length of %d bytes", len(b))}
	}
	v := Versions{Last: binary.LittleEndian.Uint64(b[2:])}
	if based {
		v.Base, v.Bases = parseBase(b[versionsHeader:]), map[uint64]layout.Base{}
	}
	before := uint64(0)
	for b = b[header:]; len(b) > 0; b = b[each:] {
		n := binary.LittleEndian.Uint64(b)
		tooMany := len(v.Numbers) == VersionsMax && !(based && parseBase(b[8:]).OfLostVersion())
		if n <= before || n > v.Last || tooMany {
			return Versions{}, &CorruptError{What: fmt.Sprintf("versions: version %d follows version %d", n, before)}
		}
		v.Numbers = append(v.Numbers, n)
		before = n
		if !based {
			continue
		}
		switch base := parseBase(b[8:]); {
		case base.OfLostVersion():
			v.Numbers = v.Numbers[:len(v.Numbers)-1]
			v.Bases[n] = base
		case !base.Before(n):
			return Versions{}, &CorruptError{What: fmt.Sprintf("versions: version %d is not above its base, version %d", n, base.Version)}
		case base.Is():
			v.Bases[n] = base
		}
		if b[each-1] != 0 {
			v.Ends = append(v.Ends, n)
		}
	}
	return v, nil
}

// Lineage checks that the leaves of each place, in index order, are consistent with each other. The zero value is ready
// to use.
type Lineage struct {
	inc uint64
	id  LeafID
	old *Leaf // the last leaf that was not a head's
}

// Next checks the next leaf of the index, which is borrowed. It returns *CorruptError if the leaf shares a block that
// its predecessor does not have, or belongs to a version that cannot have it.
func (c *Lineage) Next(incarnation uint64, id LeafID, l *Leaf) error {
	if c.old != nil && (c.inc != incarnation || c.id.Head() != id.Head()) {
		c.old = nil
	}
	if id.Version != 0 && l.Born >= id.Version {
		return &CorruptError{What: fmt.Sprintf("leaf: created after version %d, but belongs to version %d", l.Born, id.Version)}
	}
	for m := l.Shared; m != 0; m &= m - 1 {
		i := bits.TrailingZeros64(m)
		if c.old == nil || c.old.Addr[i] != l.Addr[i] || c.old.CRC[i] != l.CRC[i] {
			return &CorruptError{What: fmt.Sprintf("leaf: shared block %d is missing from the previous leaf", i)}
		}
	}
	if id.Version != 0 {
		c.inc = incarnation
		c.id = id
		c.old = l.Clone(0, 0)
	}
	return nil
}

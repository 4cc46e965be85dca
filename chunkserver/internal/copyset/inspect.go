package copyset

import (
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// VolumeInfo is a copy of the part of a volume's state that a metaserver compares with restored metadata.
type VolumeInfo struct {
	ID     layout.VolumeID
	Access layout.AccessGeneration
	// Last is the highest number of a version that was taken or dropped. Rebased is the number of the last OpRebase.
	Last, Rebased uint64
	// Base is zero for a lost base. Lost means that the chain of bases ends in one.
	Base layout.Base
	Lost bool
	// Unfilled means that the base is that of the fill Rebased. It does not count as Lost.
	Unfilled bool
	Versions []VersionInfo
	// Successor is the copy that the volume's seal names, or 0.
	Successor layout.VolumeID
	// Exchanges identifies the compare and writes whose responses the initiators may not have received.
	Exchanges []uint64
	// Description must not be modified. It is empty if the copyset has none. Described is the fence of its OpDescribe.
	Description []byte
	Described   layout.Fence
}

// VersionInfo describes a version. Kept is false while its cut holds the volume, and after it was dropped.
type VersionInfo struct {
	Number uint64
	Base   layout.Base
	Kept   bool
	// Lost is as in VolumeInfo. Missed means that it is a lost version.
	Lost, Missed bool
	Temporary    bool
}

// inspectUnit is the part of a description that counts as one item for the limit of Inspect, in bytes.
const inspectUnit = 64

// Inspect returns the volumes from first on, by id, until it has returned limit items: volumes, versions and parts of
// descriptions. next is the volume to continue with, 0 when none is left.
func (s *State) Inspect(first layout.VolumeID, limit int) (out []VolumeInfo, next layout.VolumeID) {
	for _, id := range slices.Sorted(maps.Keys(s.volumes)) {
		if id < first {
			continue
		}
		if limit <= 0 {
			return out, id
		}
		v := s.volumes[id]
		info := VolumeInfo{ID: id, Access: v.access, Last: v.cuts.last, Rebased: v.cuts.rebased, Successor: v.seal.successor}
		info.Description, info.Described = v.description.data, v.description.fence
		for i := range v.exchanges {
			info.Exchanges = append(info.Exchanges, v.exchanges[i].id())
		}
		info.Base, info.Lost = s.describe(v.cuts.base)
		info.Unfilled = v.cuts.base.Unfilled()
		for _, x := range v.cuts.versions {
			one := VersionInfo{Number: x.number, Kept: !x.dropped && s.holds[id] != x.number, Missed: x.lost(), Temporary: x.temporary}
			one.Base, one.Lost = s.describe(x.base)
			info.Versions = append(info.Versions, one)
		}
		out = append(out, info)
		limit -= 1 + len(info.Versions) + len(info.Description)/inspectUnit
	}
	return out, 0
}

// describe returns the version that a base names, if any, and whether its chain ends in a lost base.
func (s *State) describe(b layout.Base) (version layout.Base, lost bool) {
	if b.Lost() {
		return layout.Base{}, !b.Unfilled()
	}
	return b, s.lossOf(b).Is()
}

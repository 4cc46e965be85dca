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
	Base          layout.Base
	Versions      []VersionInfo
}

// VersionInfo describes a version. Kept is false while its cut holds the volume, and after it was dropped.
type VersionInfo struct {
	Number uint64
	Base   layout.Base
	Kept   bool
}

// Inspect returns the volumes from first on, by id, until it has returned limit volumes and versions together. next is the
// volume to continue with, 0 when none is left.
func (s *State) Inspect(first layout.VolumeID, limit int) (out []VolumeInfo, next layout.VolumeID) {
	for _, id := range slices.Sorted(maps.Keys(s.volumes)) {
		if id < first {
			continue
		}
		if limit <= 0 {
			return out, id
		}
		v := s.volumes[id]
		info := VolumeInfo{ID: id, Access: v.access, Last: v.cuts.last, Rebased: v.cuts.rebased, Base: v.cuts.base}
		for _, x := range v.cuts.versions {
			info.Versions = append(info.Versions, VersionInfo{Number: x.number, Base: x.base, Kept: !x.dropped && s.holds[id] != x.number})
		}
		out, limit = append(out, info), limit-1-len(info.Versions)
	}
	return out, 0
}

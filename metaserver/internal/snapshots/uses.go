package snapshots

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Uses counts the records that need each version of each volume. The Writer's lock guards it.
type Uses map[layout.VolumeID]map[uint64]int

// Change updates the counts when the versions that a record needs change from was to now.
func (u Uses) Change(was, now []layout.Base) {
	for _, b := range now {
		if u[b.Volume] == nil {
			u[b.Volume] = map[uint64]int{}
		}
		u[b.Volume][b.Version]++
	}
	for _, b := range was {
		u[b.Volume][b.Version]--
		if u[b.Volume][b.Version] == 0 {
			delete(u[b.Volume], b.Version)
		}
		if len(u[b.Volume]) == 0 {
			delete(u, b.Volume)
		}
	}
}

// Has reports whether any record needs a version.
func (u Uses) Has(b layout.Base) bool { return u[b.Volume][b.Version] > 0 }

// trashRemedy returns a suffix for an error message, about the volumes in the trash that keep deleted snapshots of a
// volume alive. The caller holds the turn or the lock.
func (s *Snapshots) trashRemedy(id layout.VolumeID) string {
	deleted := func(b layout.Base) bool {
		return b.Volume == s.copyOf(id) && !slices.ContainsFunc(s.of(id), func(r *Record) bool { return r.Cut == b.Version && r.State == Ready })
	}
	var ids []string
	for _, clone := range slices.Sorted(slices.Values(s.o.Volumes.Trashed())) {
		if slices.ContainsFunc(s.o.Volumes.Get(clone).Bases, deleted) ||
			slices.ContainsFunc(s.of(clone), func(r *Record) bool { return slices.ContainsFunc(r.Bases, deleted) }) {
			ids = append(ids, strconv.FormatUint(uint64(clone), 10))
		}
	}
	if len(ids) == 0 {
		return " (with --now, because a clone in the trash counts too)"
	}
	return fmt.Sprintf(". Clones in the trash count too (%d, with ids %s): purge them (ashlar volume purge %s), and delete short-lived clones with --now",
		len(ids), format.Few(ids, namedMax), ids[0])
}

package snapshots

import "github.com/ashlar-storage/ashlar/storage/layout"

// Uses counts the records that need each version of each volume. The Writer's lock guards it.
type Uses map[layout.VolumeID]map[uint64]int

// Change follows a record that needed the versions was, and now needs the versions now.
func (u Uses) Change(was, now []layout.Base) {
	for _, b := range now {
		if u[b.Volume] == nil {
			u[b.Volume] = map[uint64]int{}
		}
		u[b.Volume][b.Version]++
	}
	for _, b := range was {
		if u[b.Volume][b.Version]--; u[b.Volume][b.Version] == 0 {
			delete(u[b.Volume], b.Version)
		}
		if len(u[b.Volume]) == 0 {
			delete(u, b.Volume)
		}
	}
}

// Has tells whether a record needs a version.
func (u Uses) Has(b layout.Base) bool { return u[b.Volume][b.Version] > 0 }

package topology

import (
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// A drive may be erased only if the tombstone of its chunkserver says so. All of these hold then:
//
//  1. RemoveDisk has begun the removal of a drive that ashlar has formatted, and no request has asked to keep its data.
//  2. When the chunkserver became Removing, it was up with a working disk and reported no replica. Each copyset that it had left
//     had stored that, and had all its blocks elsewhere. So a disk that failed, was missing or was given up is never erased.
//  3. Its id can never register again, so no cancellation or salvage can come back to it.
//
// Anything else, such as a metaserver of the previous release that drops the field, leaves the drive as it is.

// chooseErasure sets rec.Erase for a request to remove s. Only the first request can turn it on. The caller holds the lock.
func (ss *Chunkservers) chooseErasure(s *server, rec *ChunkserverRecord, keepData bool) {
	switch {
	case keepData:
		rec.Erase = false
	case !s.rec.BeingRemoved():
		rec.Erase = ss.formatted(s) && (!rec.Removing || ss.vacated(s))
	}
}

// formatted reports whether ashlar has formatted the drive of s, and the feature level allows erasing it.
func (ss *Chunkservers) formatted(s *server) bool {
	return ss.t.o.Level >= level.Safeguards && s.rec.DiskUUID != ""
}

// vacated reports whether rule 2 holds now. The caller holds the lock.
func (ss *Chunkservers) vacated(s *server) bool {
	return s.up && s.diskError == "" && s.strays == 0 && unneeded(s, ss.t.state())
}

// Erasable reports whether a chunkserver has been drained, so that RemoveDisk would have its drive erased.
func (ss *Chunkservers) Erasable(id layout.ChunkserverID) bool {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	s := ss.get(id)
	if s == nil || s.rec.BeingRemoved() {
		return s != nil && s.rec.Erase
	}
	return s.rec.Draining && ss.formatted(s) && ss.vacated(s)
}

// Erases reports whether the drive of a chunkserver that may stop, or has been removed, is to be erased after the removal.
func (ss *Chunkservers) Erases(id layout.ChunkserverID) bool {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	if s := ss.get(id); s != nil {
		return s.rec.Removing && s.rec.Erase
	}
	return ss.mu.removed[id].Erase
}

package snapshots

import (
	"cmp"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A move gives a volume a new copy, with the same snapshots under the same numbers (package moves). Records, holds and
// schedules name the volume. Bases and requests to copysets name a copy, whose id is the volume's until its first move.

// CopyID returns the copy that has the snapshot.
func (r *Record) CopyID() layout.VolumeID { return cmp.Or(r.Copy, r.Volume) }

// Base returns the snapshot as a base for volumes.
func (r *Record) Base() layout.Base { return layout.Base{Volume: r.CopyID(), Version: r.Cut} }

// InCopy returns the record for the snapshot in a later copy, where it has no bases and is in the first range.
func (r *Record) InCopy(id layout.VolumeID) *Record {
	if r.CopyID() >= id {
		return r
	}
	next := *r
	next.Copy = id
	next.Ranges = 1
	next.Absent = nil
	next.Lost = nil
	next.Bases = nil
	return &next
}

// SetCopy records the copy of a volume that has moved. The snapshots follow in memory only, and again in each term, so a
// move ends in one transaction however many there are. The caller holds the Writer's lock.
func (s *Snapshots) SetCopy(volume, id layout.VolumeID) {
	old := s.copyOf(volume)
	if old == id {
		return
	}
	delete(s.mu.owners, old)
	s.mu.copies[volume] = id
	s.mu.owners[id] = volume
	for _, r := range s.of(volume) {
		s.setLocked(r.InCopy(id), true)
	}
}

// ForgetCopy undoes SetCopy for a volume whose record is gone. The caller holds the Writer's lock.
func (s *Snapshots) ForgetCopy(volume layout.VolumeID) {
	delete(s.mu.owners, s.mu.copies[volume])
	delete(s.mu.copies, volume)
}

// copyOf returns the current copy of a volume. The caller holds the turn or the lock.
func (s *Snapshots) copyOf(volume layout.VolumeID) layout.VolumeID {
	return cmp.Or(s.mu.copies[volume], volume)
}

// OwnerOf returns the volume whose current copy has the given id. For a former copy the result names no volume. The
// caller holds the turn or the lock.
func (s *Snapshots) OwnerOf(id layout.VolumeID) layout.VolumeID {
	if s.mu.copies[id] != 0 {
		return 0
	}
	return cmp.Or(s.mu.owners[id], id)
}

// AddTemporary adds the record of a version that a move is about to take, with a number no lower than least. The record
// is being deleted from the start, so the version goes as soon as it is no longer in Volume.Pinned.
func (s *Snapshots) AddTemporary(x *metastore.Tx, volume layout.VolumeID, least uint64) *Record {
	v := s.o.Volumes.Get(volume)
	s.RaiseNextCut(x, least)
	r := &Record{
		Volume: volume, Copy: v.Map.Copy, Cut: s.Number(x), State: Deleting, Temporary: true, Size: v.Map.Size, Ranges: len(v.Map.Ranges),
		Bases: v.Bases,
	}
	s.put(x, r)
	return r
}

// Unpinned resumes the deletion of versions that are no longer in Volume.Pinned, without the usual delay. The caller holds
// the Writer's lock.
func (s *Snapshots) Unpinned(cuts []uint64) {
	d := s.deleter
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, n := range cuts {
		if c := d.mu.cuts[n]; c != nil {
			c.last = time.Time{}
		}
	}
	d.wake()
}

// Numbered returns the record of a volume with the given cut, or nil. The caller holds the turn or the lock.
func (s *Snapshots) Numbered(id layout.VolumeID, cut uint64) *Record { return s.numbered(id, cut) }

// MoveGrant returns the grant with which a move writes to its copy. It revokes the earlier ones in each copyset that
// sees it. The caller holds the turn or the lock.
func (c *Imports) MoveGrant(id layout.VolumeID, access layout.AccessGeneration) Grant {
	g := c.NextGrant(id, access)
	g.Initiator = Mover
	return g
}

// Mover is the initiator id with which a move writes its copy. Copysets may have stored the next lower id too, so it
// stays unused.
const Mover = flagInitiator - 1 - grantInitiators

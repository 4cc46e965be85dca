package blockstore

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// VolumeSpace is the space of a volume, in bytes.
type VolumeSpace = extentmap.VolumeSpace

// Space breaks down the data file by use, in bytes. While the store is idle,
//
//	File = one block (the header) + Content and Versions of all Volumes + Incoming + Logged + Reclaimable + Spare + Holes
type Space struct {
	// File is the length of the data file. All of it except Holes has disk space allocated.
	File int64
	// Volumes is the space of each volume that has any.
	Volumes map[layout.VolumeID]VolumeSpace
	// Incoming is the space of images that are not installed yet, and of defragmentation copies that are not exchanged
	// yet.
	Incoming int64
	// Logged is the space that only the raft log holds: large payloads of entries that were not applied, or were
	// overwritten since.
	Logged int64
	// Reclaimable is the space of freed blocks that wait for a checkpoint, a reader or an image.
	Reclaimable int64
	// Spare and Holes are free space. Index is the size of the index, which is not part of File.
	Spare, Holes, Index int64
}

// Space returns an exact breakdown of the data file. Usage is cheaper.
func (s *Store) Space() Space {
	n := s.file.Counts()
	u := Space{
		File: n.File * layout.BlockSize, Volumes: make(map[layout.VolumeID]VolumeSpace), Incoming: s.incoming.Load() * layout.BlockSize,
		Logged: n.Logged * layout.BlockSize, Reclaimable: (n.Pending - n.Logged) * layout.BlockSize,
		Spare: n.Free * layout.BlockSize, Holes: n.Holes * layout.BlockSize, Index: s.index.Size(),
	}
	for _, c := range s.all() {
		c.AddSpace(u.Volumes)
	}
	return u
}

// RestoreReserve deallocates free blocks of the data file if the file system has less free space than Options.Reserve,
// for example because the raft log or the index has grown. The work of one call is bounded, so call it regularly.
func (s *Store) RestoreReserve() {
	if s.ready() == nil {
		s.file.RestoreReserve()
	}
}

// GiveBack returns the data file's surplus disk space to the file system. It deallocates empty 1 MiB areas as long as
// there are more than twice as many free blocks as blocks in use, and returns the number of bytes deallocated.
func (s *Store) GiveBack() int64 {
	if s.ready() != nil {
		return 0
	}
	s.reclaim()
	return s.file.GiveBack() * layout.BlockSize
}

package topology

import (
	"context"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// SetDiskUUID stores the UUID of a chunkserver's disk. It does nothing for a chunkserver that does not exist.
func (ss *Chunkservers) SetDiskUUID(ctx context.Context, id layout.ChunkserverID, uuid string) error {
	return ss.t.w.Update(ctx, func(x *metastore.Tx) error {
		ss.mu.RLock()
		defer ss.mu.RUnlock()
		s := ss.mu.servers[id]
		if s == nil || s.rec.DiskUUID == uuid {
			return nil
		}
		rec := *s.rec
		rec.DiskUUID = uuid
		x.Put(chunkserverTable, key(uint64(id)), &rec)
		x.Apply(func() { s.rec = &rec })
		return nil
	})
}

// WithDisk returns the chunkserver, which may be a removed one, whose disk has a UUID and is on a drive. It returns 0 if there
// is none. A file system that was emptied and added again belongs to the newest of its chunkservers.
//
// Old records have no UUID until their disk has reported it. The disks of a machine that failed before that are known by
// their drives.
func (ss *Chunkservers) WithDisk(uuid string, drive blockdev.Drive) layout.ChunkserverID {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	var newest layout.ChunkserverID
	var onDrive []*ChunkserverRecord
	for id, s := range ss.mu.servers {
		if s.rec.DiskUUID == uuid {
			newest = max(newest, id)
		}
		if isOnlyDrive(s.rec.Location, drive) {
			onDrive = append(onDrive, s.rec)
		}
	}
	for id, removed := range ss.mu.removed {
		if removed.DiskUUID == uuid {
			newest = max(newest, id)
		}
	}
	if newest == 0 && len(onDrive) == 1 && onDrive[0].DiskUUID == "" {
		return onDrive[0].ID
	}
	return newest
}

// isOnlyDrive reports whether a location has one drive, with the model and the serial number of another.
func isOnlyDrive(l *blockdev.Location, drive blockdev.Drive) bool {
	return l != nil && drive.Serial != "" && l.Serials() == drive.Serial && l.Models() == drive.Model
}

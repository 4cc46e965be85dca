package placement

import (
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// trashMax bounds the volumes in the trash, and the attachments that are kept for them.
const trashMax = 10_000

const (
	// purgingMax is how long space that copysets have not freed yet is still expected to become free.
	purgingMax = 30 * time.Second
	// purgingGrace is how far a replica may lag behind its copyset in freeing space.
	purgingGrace = time.Second
)

// DiskBytes is a number of bytes per disk, either used or needed.
type DiskBytes map[layout.ChunkserverID]uint64

// less subtracts bytes from a disk.
func (s DiskBytes) less(disk layout.ChunkserverID, bytes uint64) {
	if s[disk] <= bytes {
		delete(s, disk)
	} else {
		s[disk] -= bytes
	}
}

// TrashedVolume is a deleted volume that can still be undeleted.
type TrashedVolume struct {
	ID layout.VolumeID
	// Left is the time until the volume expires.
	Left time.Duration
	// Attachments is the number of attachments that are kept for the volume.
	Attachments int
}

// DueForPurge returns the volumes to purge. all lists the volumes in the trash, oldest first. over is the space that
// disks need to free, and held returns the space that a volume uses.
func DueForPurge(all []TrashedVolume, over DiskBytes, held func(layout.VolumeID) DiskBytes) []layout.VolumeID {
	volumes, attachments := len(all), 0
	for _, v := range all {
		attachments += v.Attachments
	}
	var out []layout.VolumeID
	for _, v := range all {
		goes := v.Left <= 0 || volumes > trashMax || attachments > trashMax && v.Attachments > 0
		var on DiskBytes
		if len(over) > 0 {
			on = held(v.ID)
		}
		for disk := range on {
			goes = goes || over[disk] > 0
		}
		if !goes {
			continue
		}
		out = append(out, v.ID)
		volumes, attachments = volumes-1, attachments-v.Attachments
		for disk, bytes := range on {
			over.less(disk, bytes)
		}
	}
	return out
}

// Purging holds recently purged volumes, whose space may still show up in disk usage.
type Purging map[layout.VolumeID]*purgingVolume

type purgingVolume struct {
	on DiskBytes
	// until is when the space should be free. Disk usage measured before then may still include it.
	until time.Time
	acked bool
}

// Add adds a volume that is being purged.
func (l Purging) Add(id layout.VolumeID, on DiskBytes, now time.Time) {
	l[id] = &purgingVolume{on: on, until: now.Add(purgingMax)}
}

// Needed returns the space that disks need to free beyond what is about to become free. acked reports whether all
// copysets of a volume have been notified of its deletion.
func (l Purging) Needed(nearlyFull map[layout.ChunkserverID]NearlyFullDisk, now time.Time, acked func(layout.VolumeID) bool) DiskBytes {
	over := DiskBytes{}
	for disk, c := range nearlyFull {
		over[disk] = c.Over
	}
	for id, v := range l {
		if !v.acked && acked(id) {
			v.acked = true
			if rest := now.Add(purgingGrace); rest.Before(v.until) {
				v.until = rest
			}
		}
		for disk, bytes := range v.on {
			if nearlyFull[disk].At.Before(v.until) {
				over.less(disk, bytes)
			}
		}
		if now.Sub(v.until) > purgingMax {
			delete(l, id)
		}
	}
	return over
}

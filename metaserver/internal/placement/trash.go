package placement

import (
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// trashMax bounds the volumes in the trash, and the attachments that are kept for them.
const trashMax = 10_000

const (
	// purgingMax is the time for which space counts as coming back that copysets have not freed yet.
	purgingMax = 30 * time.Second
	// purgingGrace is the time by which a replica may be behind its copyset in freeing space.
	purgingGrace = time.Second
)

// DiskBytes is a number of bytes for each disk: held there, or needed there.
type DiskBytes map[layout.ChunkserverID]uint64

// less subtracts bytes from a disk.
func (s DiskBytes) less(disk layout.ChunkserverID, bytes uint64) {
	if s[disk] <= bytes {
		delete(s, disk)
	} else {
		s[disk] -= bytes
	}
}

// TrashedVolume is a deleted volume that can come back.
type TrashedVolume struct {
	ID layout.VolumeID
	// Left is the time for which the volume may stay.
	Left time.Duration
	// Attachments is the number of attachments that are kept for the volume.
	Attachments int
}

// DueForPurge returns the volumes to purge. all are the volumes in the trash, oldest first. over is the space that disks
// need; held returns the space of a volume.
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

// Purging are the volumes that were purged recently, whose space disks may still count.
type Purging map[layout.VolumeID]*purgingVolume

type purgingVolume struct {
	on DiskBytes
	// until is when the space has to be free. Disks whose usage was measured before may still count it.
	until time.Time
	acked bool
}

// Add adds a volume that is being purged.
func (l Purging) Add(id layout.VolumeID, on DiskBytes, now time.Time) {
	l[id] = &purgingVolume{on: on, until: now.Add(purgingMax)}
}

// Needed returns the space that disks need beyond the space that is about to become free. told tells whether all
// copysets of a volume know its deletion.
func (l Purging) Needed(crowds map[layout.ChunkserverID]NearlyFullDisk, now time.Time, told func(layout.VolumeID) bool) DiskBytes {
	over := DiskBytes{}
	for disk, c := range crowds {
		over[disk] = c.Over
	}
	for id, v := range l {
		if !v.acked && told(id) {
			v.acked = true
			if rest := now.Add(purgingGrace); rest.Before(v.until) {
				v.until = rest
			}
		}
		for disk, bytes := range v.on {
			if crowds[disk].At.Before(v.until) {
				over.less(disk, bytes)
			}
		}
		if now.Sub(v.until) > purgingMax {
			delete(l, id)
		}
	}
	return over
}

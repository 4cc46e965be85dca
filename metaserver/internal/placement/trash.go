package placement

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// trashMax bounds the volumes in the trash, and the attachments that are kept for them.
const trashMax = 10_000

const (
	// purgingMax is how long space that copysets have not freed yet is still expected to become free.
	purgingMax = 30 * time.Second
	// purgingGrace is how long after a copyset has freed space writes may still be reported as waiting for it.
	purgingGrace = 3 * time.Second
)

const (
	// PurgeShare is the percentage of a full disk that a purge frees at least. Less would soon delay the hosts again.
	PurgeShare = 1
	// purgeGrowthMax bounds the factor by which a purge grows for hosts that have just used up earlier ones.
	purgeGrowthMax = 5
)

// NearlyFullDisk is a disk on which hosts may soon need the space of the trash.
type NearlyFullDisk struct {
	// Needed is the number of bytes to free, or 0 unless a host's write would fail otherwise.
	Needed uint64
	// At is when that write was last reported.
	At time.Time
}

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
	// Owner is the prefix of the limited user whose volume it is, or empty.
	Owner string
	// Left is the time until the volume expires.
	Left time.Duration
	// Attachments is the number of attachments that are kept for the volume.
	Attachments int
}

// Holding is space that only the trash holds.
type Holding struct {
	// Of is the volume that has the blocks. It is not in the trash if they belong to a base of volumes that are.
	Of layout.VolumeID
	// Volumes all have to be purged to free the space.
	Volumes []layout.VolumeID
	On      DiskBytes
}

// DueForPurge returns the volumes to purge, and the holdings that this frees. all lists the volumes in the trash, oldest
// first. over is the space that disks need to free; what will be freed is subtracted from it. A holding is as old as its
// youngest volume.
func DueForPurge(all []TrashedVolume, over DiskBytes, holdings []Holding) (volumes []layout.VolumeID, freed []Holding) {
	due := overdue(all)
	position := map[layout.VolumeID]int{}
	for i, v := range all {
		position[v.ID] = i + 1
	}
	byAge := make([][]Holding, 1+len(all)) // those that are freed in any case come first
	for _, h := range holdings {
		if slices.ContainsFunc(h.Volumes, func(id layout.VolumeID) bool { return position[id] == 0 }) {
			continue // undeleted in the meantime
		}
		youngest := 0
		for _, id := range h.Volumes {
			if !due[id] {
				youngest = max(youngest, position[id])
			}
		}
		byAge[youngest] = append(byAge[youngest], h)
	}
	for _, h := range slices.Concat(byAge...) {
		goes := !slices.ContainsFunc(h.Volumes, func(id layout.VolumeID) bool { return !due[id] })
		for disk, bytes := range h.On {
			goes = goes || bytes > 0 && over[disk] > 0
		}
		if !goes {
			continue
		}
		freed = append(freed, h)
		for _, id := range h.Volumes {
			due[id] = true
		}
		for disk, bytes := range h.On {
			over.less(disk, bytes)
		}
	}
	for _, v := range all {
		if due[v.ID] {
			volumes = append(volumes, v.ID)
		}
	}
	return volumes, freed
}

// overdue returns the volumes that have expired, or exceed the limits of the trash.
func overdue(all []TrashedVolume) map[layout.VolumeID]bool {
	due := map[layout.VolumeID]bool{}
	for _, v := range all {
		if v.Left <= 0 {
			due[v.ID] = true
		}
	}
	addExcess(due, all, func(v TrashedVolume) int { return v.Attachments })
	addExcess(due, all, func(TrashedVolume) int { return 1 })
	return due
}

// addExcess adds volumes to due until the weight of the others is at most trashMax. Each is the oldest one of the owner
// with the most weight, so that no owner displaces the volumes of one who has less.
func addExcess(due map[layout.VolumeID]bool, all []TrashedVolume, weight func(TrashedVolume) int) {
	var owners []string // in the order of their oldest volumes, which breaks ties
	volumes := map[string][]TrashedVolume{}
	weights := map[string]int{}
	total := 0
	for _, v := range all {
		if due[v.ID] || weight(v) == 0 {
			continue
		}
		if volumes[v.Owner] == nil {
			owners = append(owners, v.Owner)
		}
		volumes[v.Owner] = append(volumes[v.Owner], v)
		weights[v.Owner] += weight(v)
		total += weight(v)
	}
	for total > trashMax {
		owner := slices.MaxFunc(owners, func(a, b string) int { return weights[a] - weights[b] })
		v := volumes[owner][0]
		due[v.ID] = true
		volumes[owner] = volumes[owner][1:]
		weights[owner] -= weight(v)
		total -= weight(v)
	}
}

// Purging holds recently purged volumes, whose space may not be free yet.
type Purging map[layout.VolumeID]*purgingVolume

type purgingVolume struct {
	on DiskBytes
	// until is when the space should be free. Writes that were reported before then may have got it since.
	until time.Time
	acked bool
}

// Add adds space that the purge of a volume frees.
func (l Purging) Add(id layout.VolumeID, on DiskBytes, now time.Time) {
	if l[id] == nil {
		l[id] = &purgingVolume{on: DiskBytes{}, until: now.Add(purgingMax)}
	}
	for disk, bytes := range on {
		l[id].on[disk] += bytes
	}
}

// Needed returns the space that disks need to free beyond what is about to become free. acked reports whether all
// copysets of a volume have been notified of its deletion.
//
// A disk that has already used up what it gained recently needs that much more. With small gains, one write could lose
// each of them to the others until it fails.
func (l Purging) Needed(nearlyFull map[layout.ChunkserverID]NearlyFullDisk, now time.Time, acked func(layout.VolumeID) bool) DiskBytes {
	coming, used := DiskBytes{}, DiskBytes{}
	for id, v := range l {
		if !v.acked && acked(id) {
			v.acked = true
			if rest := now.Add(purgingGrace); rest.Before(v.until) {
				v.until = rest
			}
		}
		if now.Sub(v.until) > purgingMax {
			delete(l, id)
			continue
		}
		for disk, bytes := range v.on {
			if nearlyFull[disk].At.Before(v.until) {
				coming[disk] += bytes
			} else if v.acked {
				used[disk] += bytes
			}
		}
	}
	over := DiskBytes{}
	for disk, d := range nearlyFull {
		over[disk] = min(d.Needed+used[disk], d.Needed*purgeGrowthMax)
		over.less(disk, coming[disk])
	}
	return over
}

// Frees reports whether a disk is about to gain space, or has just gained some.
func (l Purging) Frees(disk layout.ChunkserverID, now time.Time) bool {
	for _, v := range l {
		if v.on[disk] > 0 && now.Sub(v.until) < purgingGrace {
			return true
		}
	}
	return false
}

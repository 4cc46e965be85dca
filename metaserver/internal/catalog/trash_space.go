package catalog

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// countWait bounds how long one check of the trash waits for the space of versions to be counted.
const countWait = 500 * time.Millisecond

// purgeable reports whether a volume may be purged to free space.
func purgeable(v *VolumeRecord) bool { return v.Trash != nil && !v.Trash.Restored && !v.reconciling() }

// holdings returns the space that only the trash holds, if a disk is short of space. complete is false if some of it is
// still being counted. The caller holds neither the turn nor the lock.
func (t *Trash) holdings(ctx context.Context) (out []placement.Holding, complete bool) {
	if t.count.Load() == 0 {
		return nil, true
	}
	if len(t.cat.o.Space.NearlyFull()) == 0 {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, countWait)
	defer cancel()
	count := func(sc *StoredCopy) *snapshots.SpaceCount { return t.cat.Count(ctx, sc) }
	storedCopies := t.cat.StoredCopies()
	complete = true
	for _, id := range slices.Sorted(maps.Keys(storedCopies)) {
		sc := storedCopies[id]
		deleted, volumes := sc.Purged(purgeable)
		if len(volumes) == 0 {
			continue
		}
		copysets := sc.copysets()
		sc.Content, sc.Kept = t.cat.o.Space.Stored(id, copysets)
		freed, known := sc.Freed(deleted, count)
		complete = complete && known
		if freed == 0 {
			continue
		}
		held := placement.Holding{On: t.cat.o.Space.Held(id, copysets)}
		if sc.Record != nil {
			held.Of = sc.Record.ID
		}
		for disk, bytes := range held.On {
			held.On[disk] = uint64(float64(bytes) * float64(freed) / float64(sc.Content+sc.Kept))
		}
		for _, v := range volumes {
			held.Volumes = append(held.Volumes, v.ID)
		}
		out = append(out, held)
	}
	return out, complete
}

// due returns the volumes to purge. holdings and complete are from Trash.holdings. The caller holds the turn.
func (t *Trash) due(holdings []placement.Holding, complete bool) (out []*VolumeRecord) {
	nearlyFull := t.cat.o.Space.NearlyFull()
	now := t.cat.o.Now()
	over := t.leaving.Needed(nearlyFull, now, func(id layout.VolumeID) bool { return t.cat.Volumes.get(id) == nil })
	var all []placement.TrashedVolume
	owners := t.cat.o.Owners()
	for _, v := range t.confirmed() {
		if left := v.Trash.Until - t.clock(); purgeable(v) || left <= 0 && !v.reconciling() && !v.Trash.Unconfirmed {
			all = append(all, placement.TrashedVolume{
				ID: v.ID, Owner: ownerOf(v.Name, owners), Left: left, Attachments: t.cat.Attachments.count(v.ID),
			})
		}
	}
	volumes, freed := placement.DueForPurge(all, over, holdings)
	for _, id := range volumes {
		out = append(out, t.mu.volumes[id])
	}
	for _, h := range freed {
		if !slices.Contains(h.Volumes, h.Of) { // Trash.gone adds a volume's own space
			t.leaving.Add(h.Volumes[0], h.On, now)
		}
	}
	next := &purgeOutlook{purging: len(t.leaving) > 0 || len(out) > 0, exhausted: map[layout.ChunkserverID]bool{}}
	everything := placement.DiskBytes{}
	for disk := range nearlyFull {
		next.exhausted[disk] = complete && !t.leaving.Frees(disk, now)
		everything[disk] = math.MaxUint64
	}
	_, possible := placement.DueForPurge(all, everything, holdings)
	for _, h := range possible {
		maps.DeleteFunc(next.exhausted, func(disk layout.ChunkserverID, _ bool) bool { return h.On[disk] > 0 })
	}
	t.outlook.Store(next)
	return out
}

// confirmed returns the volumes in the trash in order of expiry, without those in an unreported copyset. The metadata
// may be older than the cluster, and lack that they were undeleted. The caller holds the turn.
func (t *Trash) confirmed() []*VolumeRecord {
	all := t.oldest()
	if len(all) == 0 {
		return nil
	}
	unreported := t.cat.o.Unreported()
	if len(unreported) == 0 {
		return all
	}

	isUnreported := func(id layout.CopysetID) bool { return unreported[id] }
	return slices.DeleteFunc(all, func(v *VolumeRecord) bool { return v.Uses(isUnreported) })
}

// purgeOutlook is the result of a check of the trash.
type purgeOutlook struct {
	// purging is true if volumes were purged recently.
	purging bool
	// exhausted is true for the nearly full disks on which purging frees nothing more.
	exhausted map[layout.ChunkserverID]bool
}

// PurgePossible reports whether purging may free space on a disk, or is freeing it. It does not block.
func (t *Trash) PurgePossible(disk layout.ChunkserverID) bool {
	last := t.outlook.Load()
	return (t.count.Load() > 0 || last.purging) && !last.exhausted[disk]
}

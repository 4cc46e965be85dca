package health

import (
	"maps"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// OversizedPools remembers the pools with oversized copysets during one term, because the alarm ends at a smaller size
// than it starts. The zero value is ready, and safe for concurrent use.
type OversizedPools struct {
	mu struct {
		sync.Mutex
		last map[string]placement.Oversize
	}
}

// update returns the pools with oversized copysets in a view. o may be nil.
func (o *OversizedPools) update(p *cluster) map[string]placement.Oversize {
	if o == nil {
		o = &OversizedPools{}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.last = placement.Oversized(p.Cluster.Placement, placement.Volumes{Staying: p.stayingVolumes, Stored: p.storedIn}, o.mu.last)
	return o.mu.last
}

// stayingVolumes is placement.Volumes.Staying.
func (p *cluster) stayingVolumes(pool string) (out []placement.Volume) {
	stored := func(id layout.VolumeID) uint64 { return p.Cluster.Usage[id] + p.Cluster.Kept[id].Bytes }
	for _, v := range p.Catalog.Volumes {
		if v.Pool != pool || v.Deleting || v.Move.Running() {
			continue
		}
		var bases []layout.VolumeID
		var inherited uint64
		for _, b := range v.Clone.Bases() {
			if b.Volume != v.CopyID() && !slices.Contains(bases, b.Volume) {
				bases = append(bases, b.Volume)
				inherited += stored(b.Volume)
			}
		}
		out = append(out, placement.Volume{
			ID: v.CopyID(), Map: v.Content().Map, Bases: bases, Bytes: stored(v.CopyID()) + min(inherited, uint64(v.Size)),
			Fixed: v.Clone.Preparing() || v.Clone.Filling() || len(v.Clone.Lost) > 0 || v.DataEnd != 0,
		})
	}
	return out
}

// storedIn is placement.Volumes.Stored.
func (p *cluster) storedIn(id layout.CopysetID) map[layout.VolumeID]uint64 {
	c := p.copysets[id]
	stored := make(map[layout.VolumeID]uint64, len(c.Usage))
	maps.Copy(stored, c.Usage)
	for volume, kept := range c.Kept {
		stored[volume] += kept.Bytes
	}
	return stored
}

// oversizeProblems raises the alarm about each pool whose oversized copysets would shrink if volumes moved.
func (p *problems) oversizeProblems() {
	pools := p.m.Oversized.update(p.cluster)
	for _, pool := range slices.Sorted(maps.Keys(pools)) {
		o := pools[pool]
		p.raise(alarm.CopysetsOversized, alarm.With{
			"pool": pool, "copysets": copysets(o.Copysets), "size": format.RoundedSize(o.Largest), "percent": 100 * o.Largest / o.Disk,
		})
		moves, templates := p.volumeNames(o.Moves), p.volumeNames(first(o.Templates, listMax))
		p.about("volume", slices.Concat(templates, moves)...)
		p.advise(moveRemedy(moves, templates))
	}
}

// volumeNames returns the names of the volumes that have the given copies.
func (p *cluster) volumeNames(ids []layout.VolumeID) (out []string) {
	for _, id := range ids {
		out = append(out, p.copies[id].Name)
	}
	return out
}

// moveRemedy proposes the moves of templates, and the first of the other moves.
func moveRemedy(moves, templates []string) action.Remedy {
	commands := func(names []string) action.Text {
		var all []action.Text
		for _, name := range first(names, listMax) {
			all = append(all, action.VolumeMove.With(name))
		}
		return action.Join(all, "; ")
	}
	steps := action.Remedy{action.Format("Move this volume to a better placement, while hosts keep running: %s.", commands(first(moves, 1)))}
	if len(moves) > 1 {
		steps = append(steps, action.Format("Then do the same for the next: %s.", commands(first(moves, listMax)[1:])))
	}
	if rest := len(moves) - listMax; rest > 0 {
		steps = append(steps, action.Format("The status then names the next ones, about %d more.", rest))
	}
	if len(templates) > 0 {
		steps = append(steps, action.Format("New clones of %s would get the same placement, so move %s too: %s.",
			phrase("volume", templates), one(len(templates), "it", "them"), commands(templates)))
	}
	return steps
}

package placement

import (
	"cmp"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A copyset moves as a whole, so a few very large ones keep a pool from being balanced, and may fit on no disk for a
// rebuild. They shrink only if volumes move to other copysets. Three sizes, relative to the pool's limit, decide that:
//
//   - Above the limit, a copyset is oversized.
//   - It stays so until it is down to goalShare.
//   - Above largeShare, it gets no new volumes.
//
// A volume is worth moving if it adds no more than largeShare to each of its new copysets, which then stay within
// goalShare, or if it gets at least twice as many as it has. Either way, it does not have to move again until it or the
// pool has grown.

const (
	// limitDiskShare is the limit as a percentage of the pool's median disk. Copysets of one size can leave disks as
	// far apart as they are large, so it is the spread that rebalancing promises.
	limitDiskShare = 5
	// limitMeans is the least limit, as a multiple of the pool's mean copyset. Moving volumes cannot shrink copysets that
	// are all about equally large.
	limitMeans = 5
	// goalShare and largeShare are percentages of the limit. With limitMeans, fewer than half of the copysets are large.
	goalShare, largeShare = 80, 40
)

// sizeLimit is the limit of one pool.
type sizeLimit struct {
	// bytes is the size above which a copyset is oversized, and disk the capacity of the median disk.
	bytes, disk uint64
}

func (l sizeLimit) goal() uint64  { return l.bytes / 100 * goalShare }
func (l sizeLimit) large() uint64 { return l.bytes / 100 * largeShare }

// sizeLimits returns the limit of each pool that has copysets, and a disk of known capacity.
func sizeLimits(c *Cluster) map[string]sizeLimit {
	disks := map[string][]uint64{}
	for _, s := range c.Servers {
		if s.Capacity > 0 && !s.Draining && s.Successor == 0 {
			disks[s.Pool] = append(disks[s.Pool], s.Capacity)
		}
	}
	bytes, count := map[string]uint64{}, map[string]uint64{}
	for _, s := range c.Copysets {
		bytes[s.Record.Pool] += s.Taken()
		count[s.Record.Pool]++
	}
	out := map[string]sizeLimit{}
	for pool, sizes := range disks {
		if count[pool] > 0 {
			slices.Sort(sizes)
			disk := sizes[(len(sizes)-1)/2]
			out[pool] = sizeLimit{max(disk/100*limitDiskShare, bytes[pool]/count[pool]*limitMeans), disk}
		}
	}
	return out
}

// Volume is what the choice of volumes to move needs to know about one.
type Volume struct {
	// ID is the id under which the copysets report its data.
	ID  layout.VolumeID
	Map *layout.Map
	// Bases are the other volumes from which it inherits blocks.
	Bases []layout.VolumeID
	// Bytes estimates what it takes after a move, with its snapshots and what it inherits.
	Bytes uint64
	// Fixed is true if it cannot be moved.
	Fixed bool
}

// Volumes describes the data in the copysets. It is asked only about pools with a copyset that may be oversized.
type Volumes struct {
	// Staying returns the volumes of a pool, except those that are deleted or being moved. The data of any other volume
	// counts as gone, unless one of these inherits from it.
	Staying func(pool string) []Volume
	// Stored returns the bytes that each volume has in a copyset, including its snapshots.
	Stored func(layout.CopysetID) map[layout.VolumeID]uint64
}

// Oversize describes the oversized copysets of a pool, and the moves that end that.
type Oversize struct {
	// Copysets are sorted by id.
	Copysets []layout.CopysetID
	// Largest is the size of the largest one, and Disk the capacity of the pool's median disk.
	Largest, Disk uint64
	// Moves are the volumes to move, the most helpful first. There is at least one.
	Moves []layout.VolumeID
	// Templates are the other volumes in those copysets of which Moves has several clones. Moving one frees nothing, but
	// keeps its future clones away.
	Templates []layout.VolumeID
}

// Oversized returns the pools with oversized copysets that moves can bring within the limit. before is the previous
// result.
func Oversized(c *Cluster, volumes Volumes, before map[string]Oversize) map[string]Oversize {
	limits := sizeLimits(c)
	above := map[string][]*CopysetState{}
	for _, s := range c.Copysets {
		if l, ok := limits[s.Record.Pool]; ok && s.Bytes > l.goal() {
			above[s.Record.Pool] = append(above[s.Record.Pool], s)
		}
	}
	out := map[string]Oversize{}
	for pool, sets := range above {
		limit := limits[pool]
		start := limit.bytes
		if _, ok := before[pool]; ok {
			start = limit.goal()
		}
		if !slices.ContainsFunc(sets, func(s *CopysetState) bool { return s.Bytes > start }) {
			continue
		}
		var stored []map[layout.VolumeID]uint64
		for _, s := range sets {
			stored = append(stored, volumes.Stored(s.Record.ID))
		}
		candidates, _ := Candidates(c, pool)
		r := newRelief(volumes.Staying(pool), stored, limit, spreadWidth(eligible(candidates)))
		for i, s := range sets {
			r.add(s, stored[i])
		}
		if slices.ContainsFunc(r.sets, func(s *reliefSet) bool { return s.remaining > start }) {
			out[pool] = r.plan()
		}
	}
	return out
}

// relief chooses the volumes to move out of the oversized copysets of a pool.
type relief struct {
	limit sizeLimit
	// sets are the copysets that are above the goal, and that moves can bring within the limit.
	sets   []*reliefSet
	owners map[layout.VolumeID]*owner
}

// reliefSet is a copyset in a relief.
type reliefSet struct {
	*CopysetState
	// remaining is its size once deleted volumes are gone, and the running and the chosen moves are done.
	remaining uint64
}

// owner is a volume that stays, or one from which such a volume inherits.
type owner struct {
	id layout.VolumeID
	// volume is nil for a volume that does not stay.
	volume *Volume
	// users are the volumes that have to move before the owner's data is freed: itself and its clones.
	users []*owner
	// stuck is true if one of them cannot move, or is not worth moving.
	stuck bool
	// parts is its data in the oversized copysets.
	parts []part
	moved bool
}

// part is the data of one volume in one copyset.
type part struct {
	set   *reliefSet
	bytes uint64
}

// newRelief returns a relief without copysets. stored has the content of those above the goal, and width is the number
// of copysets that a new volume can get.
func newRelief(volumes []Volume, stored []map[layout.VolumeID]uint64, limit sizeLimit, width int) *relief {
	// A volume whose data is in a few chunks has much more than its average in one copyset, wherever it is placed.
	concentrated := map[layout.VolumeID]bool{}
	for _, in := range stored {
		for id, bytes := range in {
			if bytes > limit.large() {
				concentrated[id] = true
			}
		}
	}
	r := &relief{limit: limit, owners: map[layout.VolumeID]*owner{}}
	get := func(id layout.VolumeID) *owner {
		if r.owners[id] == nil {
			r.owners[id] = &owner{id: id}
		}
		return r.owners[id]
	}
	for i, v := range volumes {
		user := get(v.ID)
		user.volume = &volumes[i]
		chunks := uint32(layout.ChunksFor(v.Map.Size, v.Map.ChunkSize, v.Map.StripeCount))
		copysets := min(width, rangeCopysets(chunks, v.Map.ChunkSize))
		worthwhile := v.Bytes <= uint64(copysets)*limit.large() && !concentrated[v.ID] || copysets >= 2*len(v.Map.Copysets())
		for _, id := range append([]layout.VolumeID{user.id}, v.Bases...) {
			o := get(id)
			o.users = append(o.users, user)
			o.stuck = o.stuck || v.Fixed || !worthwhile
		}
	}
	return r
}

// add adds a copyset, unless it needs no moves or they are not enough.
func (r *relief) add(s *CopysetState, stored map[layout.VolumeID]uint64) {
	set := &reliefSet{CopysetState: s}
	var stuck uint64
	for id, bytes := range stored {
		if o := r.owners[id]; o != nil {
			set.remaining += bytes
			if o.stuck {
				stuck += bytes
			}
		}
	}
	if set.remaining <= max(r.limit.goal(), stuck) || stuck > r.limit.bytes {
		return
	}
	r.sets = append(r.sets, set)
	for id, bytes := range stored {
		if o := r.owners[id]; o != nil && !o.stuck {
			o.parts = append(o.parts, part{set, bytes})
		}
	}
}

// gain returns the bytes above the goal that freeing an owner's data removes.
func (r *relief) gain(o *owner) (sum uint64) {
	for _, p := range o.parts {
		sum += min(p.bytes, p.set.remaining-min(p.set.remaining, r.limit.goal()))
	}
	return sum
}

// plan frees the data of the owners with the highest gain for each move, as long as that helps.
func (r *relief) plan() Oversize {
	out := Oversize{Disk: r.limit.disk}
	for _, s := range r.sets {
		out.Copysets = append(out.Copysets, s.Record.ID)
		out.Largest = max(out.Largest, s.Bytes)
	}
	type ranked struct {
		*owner
		merit uint64
	}
	var order []ranked
	for _, o := range r.owners {
		order = append(order, ranked{o, r.gain(o) / uint64(len(o.users))})
	}
	slices.SortFunc(order, func(a, b ranked) int { return cmp.Or(cmp.Compare(b.merit, a.merit), cmp.Compare(a.id, b.id)) })
	for _, o := range order {
		if r.gain(o.owner) == 0 {
			continue
		}
		for _, user := range o.users {
			if !user.moved {
				user.moved = true
				out.Moves = append(out.Moves, user.id)
			}
			user.free()
		}
		o.free()
	}
	for _, o := range order {
		if r.template(o.owner, out.Copysets) {
			out.Templates = append(out.Templates, o.id)
		}
	}
	return out
}

// free removes the owner's data from its copysets.
func (o *owner) free() {
	for _, p := range o.parts {
		p.set.remaining -= p.bytes
	}
	o.parts = nil
}

// template reports whether an owner belongs in Oversize.Templates.
func (r *relief) template(o *owner, oversized []layout.CopysetID) bool {
	moved := 0
	for _, user := range o.users {
		if user.moved {
			moved++
		}
	}
	if moved < 2 || o.moved || o.volume == nil || o.stuck {
		return false
	}
	return slices.ContainsFunc(o.volume.Map.Copysets(), func(id layout.CopysetID) bool {
		_, found := slices.BinarySearch(oversized, id)
		return found
	})
}

package content

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// NoChunk is the chunk after the last one of any volume.
const NoChunk = ^uint32(0)

// Places reads the union of some change lists of a volume; see package extent. Like a Walk, it keeps the entries that
// were not durable when it was created.
type Places struct {
	index       *disk.Index
	incarnation uint64
	volume      layout.VolumeID
	// stored are the lists to read from the index, and added the places of the entries that are newer.
	stored []extent.List
	added  []extent.Place
}

// placesLocked returns the union of lists of a volume, or nil if its lists are not complete.
func (c *Content) placesLocked(v layout.VolumeID, lists []extent.List) *Places {
	if !c.mu.Listed(v) {
		return nil
	}
	src := c.sourceLocked(v)
	p := &Places{index: src.index, incarnation: src.incarnation, volume: v}
	if !src.void {
		p.stored = lists
	}
	wanted := make(map[extent.List]bool, len(lists))
	for _, l := range lists {
		wanted[l] = true
	}
	for _, o := range src.overlays {
		changes := o.Lists[v]
		if changes == nil {
			continue
		}
		for _, e := range changes.Added {
			if wanted[e.List] {
				p.added = append(p.added, e.Place)
			}
		}
	}
	return p
}

// Step says which places one call of Places.Read returns.
type Step struct {
	// First is the first place, and End the chunk before which the step ends at the latest.
	First extent.Place
	End   uint32
	// The step ends after the chunk in which it reaches Places places, but not before the chunk Least.
	Places int
	Least  uint32
}

// endsAt reports whether the step ends before place p, after n places of which the last one is in the given chunk.
func (s *Step) endsAt(p extent.Place, n int, chunk uint32) bool {
	return p.Chunk() >= s.End || n > 0 && n >= s.Places && p.Chunk() != chunk && p.Chunk() >= s.Least
}

// cut sorts places, and removes duplicates and those beyond the step. It lowers End to the first chunk that it removes.
func (s *Step) cut(places []extent.Place) []extent.Place {
	slices.Sort(places)
	places = slices.Compact(places)
	var chunk uint32
	for i, p := range places {
		if s.endsAt(p, i, chunk) {
			s.End = min(s.End, p.Chunk())
			return places[:i]
		}
		chunk = p.Chunk()
	}
	return places
}

// Read returns the places of a step in order, and the chunk at which to continue: s.End if none are left before it.
func (p *Places) Read(s Step) (places []extent.Place, next uint32, err error) {
	places = s.cut(slices.DeleteFunc(slices.Clone(p.added), func(at extent.Place) bool { return at < s.First }))
	for _, l := range p.stored {
		before := len(places)
		var chunk uint32
		err := p.index.EachPlace(p.incarnation, p.volume, l, s.First, func(at extent.Place) bool {
			beyond := s.endsAt(at, len(places)-before, chunk)
			places = append(places, at) // if it is beyond the step, cut finds the end by it
			chunk = at.Chunk()
			return !beyond
		})
		if err != nil {
			return nil, 0, err
		}
		if len(places) > before {
			places = s.cut(places)
		}
	}
	return places, s.End, nil
}

// Between returns the places at which two versions of a volume may differ, or nil if all places have to be compared.
// Both versions must exist.
func (m Moment) Between(v layout.VolumeID, a, b uint64) *Places {
	lists, ok := m.c.mu.Versions[v].Between(v, a, b)
	if !ok {
		return nil
	}
	return m.c.placesLocked(v, lists)
}

// Changed returns the places at which any version of a volume may have another leaf than the current content, or nil if
// that may be all places.
func (m Moment) Changed(v layout.VolumeID) *Places {
	all := m.c.mu.Versions[v]
	if len(all.Ends) > 0 {
		return nil
	}
	return m.c.placesLocked(v, append(all.Lists(extent.Stored, 0, extent.Now), all.Lists(extent.Born, 0, extent.Now)...))
}

// sweptLocked returns the places that the sweep of version n has to visit, or nil for all.
func (c *Content) sweptLocked(v layout.VolumeID, n uint64) *Places {
	all := c.mu.Versions[v]
	if slices.Contains(all.Ends, n) {
		return nil
	}
	lists := []extent.List{{Version: n, Kind: extent.Stored}}
	if all.Before(n) != 0 { // that version takes over the other list
		lists = append(lists, extent.List{Version: n, Kind: extent.Born})
	}
	return c.placesLocked(v, lists)
}

// Unlisted returns the volumes whose lists are not complete, ascending.
func (c *Content) Unlisted() (volumes []layout.VolumeID) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for v := range c.mu.Versions {
		if !c.mu.Listed(v) {
			volumes = append(volumes, v)
		}
	}
	slices.Sort(volumes)
	return volumes
}

// ListChanges performs one step of completing a volume's lists, visiting about the given number of leaves. Owner only.
func (c *Content) ListChanges(v layout.VolumeID, leaves int) error {
	c.mu.RLock()
	listed := c.mu.Listed(v)
	from := c.mu.Listing[v].Head(v)
	c.mu.RUnlock()
	if listed {
		return nil
	}
	chains, next, err := c.walk(from).take(leaves)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.removed {
		return ErrRemoved
	}
	c.mu.ListChains(v, chains, next)
	return nil
}

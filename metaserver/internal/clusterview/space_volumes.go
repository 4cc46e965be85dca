package clusterview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// flattensMax is the number of volumes beyond which flattening them all is not considered a way to free their base.
const flattensMax = 8

// SpaceCounter gets the sizes that heartbeats do not carry.
type SpaceCounter interface {
	// Count returns the space of a volume's versions, or nil if it is not known in time.
	Count(sc *catalog.StoredCopy) *snapshots.SpaceCount
	// Inherited returns the bytes that a flatten would copy in each copyset, or nil if that is not known in time.
	Inherited(v *catalog.VolumeRecord) map[layout.CopysetID]uint64
	// Excess returns a disk on which a job has no space for more bytes in each replica of some copysets.
	Excess(more map[layout.CopysetID]uint64) placement.Shortage
}

// spacePart is a part of a row. Its item is built only for the largest parts, because that may need a count.
type spacePart struct {
	bytes uint64
	items func() []spacePart // set if the part is to be divided further
	item  func() *metav1.SpaceItem
}

func largest(parts []spacePart) []spacePart {
	parts = slices.DeleteFunc(parts, func(p spacePart) bool { return p.bytes == 0 })
	slices.SortStableFunc(parts, func(a, b spacePart) int { return cmp.Compare(b.bytes, a.bytes) })
	return first(parts, listMax)
}

func inTrash(v *catalog.VolumeRecord) bool { return v.Trash != nil }

// raw converts bytes of a volume from one replica to all.
func (r *spaceReport) raw(id layout.VolumeID, bytes uint64) uint64 {
	return uint64(float64(bytes) * r.scale[id])
}

func (r *spaceReport) count(sc *catalog.StoredCopy) *snapshots.SpaceCount {
	c := r.counter.Count(sc)
	r.uncounted = r.uncounted || c == nil
	return c
}

// freed is StoredCopy.Freed for all replicas.
func (r *spaceReport) freed(sc *catalog.StoredCopy, deleted func(uint64) bool) uint64 {
	bytes, _ := sc.Freed(deleted, r.count)
	return r.raw(sc.ID, bytes)
}

// addVolumes fills the rows of volumes, snapshots, deleted bases and the trash. A block belongs to the first of these
// that has it, except that it belongs to the trash only if purging frees it, and to a volume's move if the end of that
// frees it. It returns the bytes that it has added.
func (r *spaceReport) addVolumes(restored bool) (sum uint64) {
	var parts [rowMoving + 1][]spacePart
	for _, id := range r.weigh() {
		sc := r.storedCopies[id]
		if sc == nil {
			row, part := r.unknownVolume(id, restored)
			parts[row] = append(parts[row], part)
			continue
		}
		sc.Content = r.Cluster.Usage[id]
		sc.Kept = r.Cluster.Kept[id].Bytes
		var trash uint64
		deleted, purged := sc.Purged(inTrash)
		if len(purged) > 0 {
			trash = r.freed(sc, deleted)
		}
		bases := r.raw(id, sc.Content+sc.Kept)
		if sc.Record != nil && !inTrash(sc.Record) {
			bases = max(trash, r.freed(sc, func(n uint64) bool { return len(sc.Dependents[n]) > 0 && sc.Snapshot(n) == nil }))
			kept := r.raw(id, sc.Kept) - bases
			moving := min(kept, r.freed(sc, func(n uint64) bool { return slices.Contains(sc.Moving, n) }))
			kept -= moving
			parts[rowMoving] = append(parts[rowMoving], spacePart{bytes: moving, item: func() *metav1.SpaceItem {
				return moveItem(sc.Record, moving, "overwritten blocks that its move keeps")
			}})
			row := rowSnapshots
			if len(sc.Snapshots) == 0 && !restored {
				row = rowFreeing
			}
			parts[row] = append(parts[row], spacePart{bytes: kept, items: func() []spacePart { return r.snapshotParts(sc, kept) }})
			parts[rowVolumes] = append(parts[rowVolumes], spacePart{bytes: r.raw(id, sc.Content), item: func() *metav1.SpaceItem { return r.volumeItem(sc) }})
		}
		bases -= trash
		parts[rowBases] = append(parts[rowBases], spacePart{bytes: bases, item: func() *metav1.SpaceItem { return r.baseItem(sc, bases) }})
		parts[rowTrash] = append(parts[rowTrash], spacePart{bytes: trash, item: func() *metav1.SpaceItem { return r.trashItem(sc, purged, trash) }})
	}
	for row, all := range parts {
		for _, p := range all {
			r.rows[row].Bytes = r.rows[row].GetBytes() + p.bytes
			sum += p.bytes
		}
		if row != rowFreeing {
			r.rows[row].Items = spaceItems(all)
		}
	}
	return sum
}

// spaceItems returns the items of the largest parts.
func spaceItems(all []spacePart) (out []*metav1.SpaceItem) {
	var parts []spacePart
	for _, p := range largest(all) {
		if p.items != nil {
			parts = append(parts, p.items()...)
		} else {
			parts = append(parts, p)
		}
	}
	for _, p := range largest(parts) {
		item := p.item()
		item.Bytes = p.bytes
		out = append(out, item)
	}
	return out
}

// unknownVolume returns the row and the part of a volume that has data, but neither a record nor dependents.
func (r *spaceReport) unknownVolume(id layout.VolumeID, restored bool) (row int, part spacePart) {
	part.bytes = r.raw(id, r.Cluster.Usage[id]+r.Cluster.Kept[id].Bytes)
	if v := r.targets[id]; v != nil {
		part.item = func() *metav1.SpaceItem { return moveItem(v, part.bytes, "the copy that a move is filling") }
		return rowVolumes, part
	}
	if !restored || r.copies[id] != nil || r.Cluster.Usage[id] == 0 && r.Cluster.Kept[id].Versions == 0 {
		return rowFreeing, part
	}
	item := &metav1.SpaceItem{
		Name: fmt.Sprintf("volume %d", id), Commands: []string{fmt.Sprintf("ashlar volume purge %d", id)}, Frees: part.bytes,
		Note: "not in the restored metadata",
	}
	part.item = func() *metav1.SpaceItem { return item }
	return rowVolumes, part
}

// moveItem returns the item for space that the running move of a volume takes.
func moveItem(v *catalog.VolumeRecord, bytes uint64, note string) *metav1.SpaceItem {
	return &metav1.SpaceItem{Name: v.Name, Note: note, Frees: bytes, Commands: []string{"ashlar volume move " + v.Name + " --cancel"}}
}

func (r *spaceReport) volumeItem(sc *catalog.StoredCopy) *metav1.SpaceItem {
	item := &metav1.SpaceItem{Name: sc.Record.Name}
	if mapped := r.Catalog.Mapped[sc.Record.ID]; len(mapped) > 0 {
		item.Note = "mapped as " + mapped[0]
		return item
	}
	item.Frees = r.freed(sc, func(n uint64) bool {
		return !slices.ContainsFunc(sc.Dependents[n], func(u catalog.Dependent) bool { return u.Volume.ID != sc.Record.ID })
	})
	command := "ashlar volume delete " + sc.Record.Name + " --now"
	switch {
	case item.GetFrees() == 0:
		item.Note = "clones inherit its data"
	case len(sc.Snapshots) > 0:
		item.Commands = []string{command + " --with-snapshots"}
	default:
		item.Commands = []string{command}
	}
	return item
}

func deleteSnapshot(v *catalog.VolumeRecord, s *snapshots.Record) string {
	return "ashlar volume snapshot delete " + v.Name + "@" + s.Name
}

// snapshotParts divides the space of a volume's snapshots, which is all. Snapshots that mostly share their blocks form
// one part, because deleting only one of them frees little.
func (r *spaceReport) snapshotParts(sc *catalog.StoredCopy, all uint64) (parts []spacePart) {
	together := &metav1.SpaceItem{Frees: r.freed(sc, func(n uint64) bool { return sc.Snapshot(n) != nil && len(sc.Dependents[n]) == 0 })}
	if len(sc.Snapshots) == 0 {
		together.Name = "unrecorded snapshots of " + sc.Record.Name
		together.Frees = all
		together.Commands = []string{"ashlar volume snapshot delete " + sc.Record.Name + " --unrecorded"}
		return []spacePart{{bytes: all, item: func() *metav1.SpaceItem { return together }}}
	}
	var single []spacePart
	var unique uint64
	counted := cmp.Or(r.count(sc), &snapshots.SpaceCount{})
	for _, s := range sc.Snapshots {
		bytes := min(r.raw(sc.ID, counted.Space[s.Cut].Unique), all)
		item := &metav1.SpaceItem{Name: sc.Record.Name + "@" + s.Name, Commands: []string{deleteSnapshot(sc.Record, s)}, Frees: bytes}
		if dependents := sc.Dependents[s.Cut]; len(dependents) > 0 {
			parts = append(parts, spacePart{bytes: bytes, item: func() *metav1.SpaceItem { return r.release(item, dependents) }})
			continue
		}
		together.Commands = append(together.Commands, item.GetCommands()...)
		unique += bytes
		single = append(single, spacePart{bytes: bytes, item: func() *metav1.SpaceItem { return item }})
	}
	if together.GetFrees() <= 2*unique {
		return append(parts, single...)
	}
	together.Name = fmt.Sprintf("%d %s of %s", len(single), one(len(single), "snapshot", "snapshots"), sc.Record.Name)
	return append(parts, spacePart{bytes: together.GetFrees(), item: func() *metav1.SpaceItem { return together }})
}

// baseName names the deleted snapshots of a volume.
func baseName(sc *catalog.StoredCopy) string {
	var names []string
	for version, dependents := range sc.Dependents {
		for _, u := range dependents {
			if o := &u.Volume.Clone.Origin; o.Base() == (layout.Base{Volume: sc.ID, Version: version}) && (sc.Snapshot(version) == nil || inTrash(sc.Record)) {
				names = append(names, o.Name)
			}
		}
	}
	slices.Sort(names)
	switch {
	case len(names) > 0:
		return format.Few(slices.Compact(names), listMax)
	case sc.Record != nil:
		return "snapshots of " + sc.Record.Name
	}
	return fmt.Sprintf("snapshots of volume %d", sc.ID)
}

func (r *spaceReport) baseItem(sc *catalog.StoredCopy, bytes uint64) *metav1.SpaceItem {
	item := &metav1.SpaceItem{Name: baseName(sc), Frees: bytes}
	trashed := sc.Record != nil && inTrash(sc.Record)
	if trashed {
		item.Commands = []string{r.purge(sc.Record)}
	}
	var dependents []catalog.Dependent
	for _, version := range slices.Sorted(maps.Keys(sc.Dependents)) {
		if trashed || sc.Snapshot(version) == nil {
			dependents = append(dependents, sc.Dependents[version]...)
		}
	}
	return r.release(item, dependents)
}

func (r *spaceReport) trashItem(sc *catalog.StoredCopy, purged []*catalog.VolumeRecord, bytes uint64) *metav1.SpaceItem {
	item := &metav1.SpaceItem{Name: baseName(sc), Frees: bytes}
	if sc.Record != nil && inTrash(sc.Record) {
		item.Name = sc.Record.Name
	}
	for _, v := range purged {
		item.Commands = append(item.Commands, r.purge(v))
	}
	return item
}

// purge returns the command that purges a volume. It uses the name if that is unambiguous.
func (r *spaceReport) purge(v *catalog.VolumeRecord) string {
	_, err := strconv.ParseUint(v.Name, 10, 64) // a number may be the id of another volume, even an unrecorded one
	if err == nil || slices.ContainsFunc(r.Catalog.Trash, func(o *catalog.VolumeRecord) bool { return o.ID != v.ID && o.Name == v.Name }) {
		return "ashlar volume purge " + v.ID.String()
	}
	return "ashlar volume purge " + v.Name
}

// release adds the commands that remove the dependents of a base to its item, and subtracts the data that flattens copy. If
// nothing is gained, or that data does not fit, it replaces the commands with a note.
func (r *spaceReport) release(item *metav1.SpaceItem, dependents []catalog.Dependent) *metav1.SpaceItem {
	commands := item.GetCommands()
	heirs := map[string]*catalog.VolumeRecord{}
	for _, u := range dependents {
		switch {
		case inTrash(u.Volume):
			commands = append(commands, r.purge(u.Volume))
		case u.Snapshot != nil:
			commands = append(commands, deleteSnapshot(u.Volume, u.Snapshot))
		default:
			heirs[u.Volume.Name] = u.Volume
		}
	}
	slices.Sort(commands)
	item.Commands = slices.Compact(commands)
	if len(heirs) == 0 {
		return item
	}
	names := slices.Sorted(maps.Keys(heirs))
	copies, known := r.inherited(heirs)
	var cost uint64
	for id, bytes := range copies {
		cost += uint64(float64(bytes) * r.replicas[id])
	}
	item.Note = "base of " + format.Few(names, listMax)
	item.Frees = item.GetFrees() - min(cost, item.GetFrees())
	switch short := r.counter.Excess(copies); {
	case !known && len(heirs) == 1:
		item.Note = item.GetNote() + "; a flatten frees only the blocks that have been overwritten"
		item.Frees = 0
	case !known || item.GetFrees() == 0:
		item.Commands = nil
		item.Frees = 0
		return item
	case short.Disk != 0:
		item.Note += fmt.Sprintf("; a flatten first needs %s more on chunkserver %d", format.EstimatedSize(short.Need-short.Free), short.Disk)
		item.Commands = nil
		item.Frees = 0
		return item
	}
	for _, name := range names {
		item.Commands = append(item.Commands, "ashlar volume flatten "+name+" --wait")
	}
	return item
}

// inherited returns the bytes that flattening some volumes would copy in each copyset.
func (r *spaceReport) inherited(volumes map[string]*catalog.VolumeRecord) (sum map[layout.CopysetID]uint64, known bool) {
	if len(volumes) > flattensMax {
		return nil, false
	}
	sum = map[layout.CopysetID]uint64{}
	for _, v := range volumes {
		copies := r.counter.Inherited(v)
		if copies == nil {
			return nil, false
		}
		for id, bytes := range copies {
			sum[id] += bytes
		}
	}
	return sum, true
}

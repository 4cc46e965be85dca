package clusterview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The rows of a pool's space, in order.
const (
	rowVolumes = iota
	rowOwed
	rowSnapshots
	rowBases
	rowTrash
	rowFreeing
	rowMoving
	rowLogs
	rowIndex
	rowReserve
	rowOther
	rowOverLimit
	rowUnusable
	rowFree
	rowCount
)

var spaceRows = [rowCount]struct{ kind, title, remedy string }{
	rowVolumes:   {"volumes", "Volumes", "Discard unused blocks on the hosts (fstrim), or delete volumes."},
	rowOwed:      {"reserved-volumes", "Reserved, unwritten", "Make volumes thin (ashlar volume set NAME --reserve=false)."},
	rowSnapshots: {"snapshots", "Snapshots", "Delete snapshots, or keep fewer with their schedule."},
	rowBases:     {"deleted-bases", "Deleted bases", "Flatten or delete the volumes that inherit from these deleted snapshots."},
	rowTrash:     {"trash", "Trash", "Purge it. That is automatic only when a host's write would fail otherwise."},
	rowFreeing:   {"freeing", "Being freed", "Deleted and overwritten data is freed automatically."},
	rowMoving:    {"moving", "Moving replicas", "Freed automatically when the moves finish (ashlar cluster tasks)."},
	rowLogs:      {"logs", "Raft logs", "Their size follows log-bytes on the chunkservers."},
	rowIndex:     {"index", "Index", "It shrinks with the data and the snapshots."},
	rowReserve:   {"reserve", "Reserve", "It keeps full disks working, and follows reserve-bytes on the chunkservers."},
	rowOther:     {"other-files", "Other files", "Remove other files from these file systems. Their own overhead counts here too."},
	rowOverLimit: {"over-limit", "Beyond the limit", "Raise capacity-bytes on the chunkservers."},
	rowUnusable:  {"unusable", "Free, but unusable", "Other zones have no space for the replicas."},
	rowFree:      {"free", "Free", ""},
}

// spaceReport builds the account of one pool.
type spaceReport struct {
	*View
	counter      SpaceCounter
	storedCopies map[layout.VolumeID]*catalog.StoredCopy
	rows         [rowCount]*metav1.SpaceRow
	disks        []topology.Chunkserver
	// replicas is the number of each copyset's replicas on the disks. A replica that is behind counts in part.
	replicas map[layout.CopysetID]float64
	// scale converts the bytes of a volume from one replica to all.
	scale map[layout.VolumeID]float64
	// uncounted is true if a count was missing or partial.
	uncounted bool
}

// PoolSpace accounts for every byte on a pool's disks. The totals come from the disks, and the copyset leaders' reports
// divide up their data. restored is true if older metadata was ever restored.
func (p *View) PoolSpace(u *metav1.UsableSpace, storedCopies map[layout.VolumeID]*catalog.StoredCopy, c SpaceCounter, restored bool) *metav1.PoolSpace {
	r := &spaceReport{View: p, counter: c, storedCopies: storedCopies}
	out := &metav1.PoolSpace{Usable: u}
	for i, row := range spaceRows {
		r.rows[i] = &metav1.SpaceRow{Kind: row.kind, Title: row.title, Remedy: row.remedy}
	}
	var missing []string
	for _, d := range p.Cluster.Chunkservers {
		switch {
		case d.Pool != u.GetPool() || Retired(d):
		case d.Up && d.DiskError == "":
			r.disks = append(r.disks, d)
		default:
			missing = append(missing, d.ID.String())
		}
	}
	data := r.addDisks()
	attributed := r.addVolumes(restored)
	r.rows[rowMoving].Bytes += data - min(attributed, data) // replicas that are no longer members
	r.splitFree(u)
	for _, row := range r.rows {
		out.Rows = append(out.Rows, row)
		out.Total = out.GetTotal() + row.GetBytes()
	}
	if len(missing) > 0 {
		out.Notes = append(out.Notes, fmt.Sprintf("Chunkservers that are down or have failed are left out: %s.", format.Few(missing, listMax)))
	}
	if r.uncounted {
		out.Notes = append(out.Notes, "Some snapshots have not been counted yet, so their space may be in the wrong row. Try again in a moment.")
	}
	return out
}

// dataOf returns the space of volumes and their versions on a disk.
func dataOf(d topology.Chunkserver) uint64 {
	if d.Space.DataFile == 0 { // not reported
		return d.Used
	}
	return d.Space.Content + d.Space.Versions
}

// addDisks fills the rows that do not depend on volumes, and returns the space that does.
func (r *spaceReport) addDisks() (data uint64) {
	shared := map[uint64][]topology.Chunkserver{}
	for _, d := range r.disks {
		data += dataOf(d)
		if d.Space.FileSystem == 0 {
			r.addFileSystem([]topology.Chunkserver{d})
		} else {
			shared[d.Space.FileSystem] = append(shared[d.Space.FileSystem], d)
		}
	}
	for _, disks := range shared {
		r.addFileSystem(disks)
	}
	return data
}

// addFileSystem adds the disks of the chunkservers that share one file system.
func (r *spaceReport) addFileSystem(disks []topology.Chunkserver) {
	var size, empty, spare, files, free, owed, reserve uint64
	for _, d := range disks {
		s := d.Space
		state := r.Cluster.Placement.Servers[d.ID]
		header := min(layout.BlockSize, s.DataFile)
		known := header + dataOf(d) + s.Incoming + s.Logged + s.Spare + s.Holes
		freeing := s.DataFile - min(known, s.DataFile) // more than Reclaimable while deleted blocks are being looked up
		r.rows[rowFreeing].Bytes += freeing
		r.rows[rowMoving].Bytes += s.Incoming
		r.rows[rowLogs].Bytes += s.RaftLog + s.Logged
		r.rows[rowIndex].Bytes += s.Index + header
		files += known - s.Spare - s.Holes + freeing + s.RaftLog + s.Index
		_, writable := state.Space()
		free += writable - min(freeing+s.Logged, writable)
		owed += state.Owed
		size = s.FileSystemSize
		empty = s.FileSystemFree
		spare += s.Spare
		reserve = max(reserve, s.Reserved)
	}
	empty += spare
	if size == 0 { // it has not been reported
		empty = free + owed + reserve
	}
	empty = min(empty, cmp.Or(size-min(files, size), empty)) // the numbers were not sampled at one instant
	reserve = min(reserve, empty)
	owed = min(owed, empty-reserve)
	free = min(free, empty-reserve-owed)
	r.rows[rowOwed].Bytes += owed
	r.rows[rowFree].Bytes += free
	r.rows[rowOther].Bytes += size - min(files+empty, size)

	// The chunkservers set 1 % of the free space aside for their indexes.
	rest := empty - free - owed - reserve
	forIndex := min(rest, (empty-reserve)/100)
	r.rows[rowReserve].Bytes += reserve + forIndex
	if empty < spare+reserve { // the data files have yet to return free blocks to the file system
		r.rows[rowFreeing].Bytes += rest - forIndex
	} else {
		r.rows[rowOverLimit].Bytes += rest - forIndex
	}
}

// splitFree moves the free space that hosts cannot use to its own row, and names the zones that limit them.
func (r *spaceReport) splitFree(u *metav1.UsableSpace) {
	zones := map[string]uint64{}
	all := r.rows[rowFree].GetBytes()
	for _, d := range r.disks {
		_, free := r.Cluster.Placement.Servers[d.ID].Space()
		if !d.Draining {
			zones[d.Zone] += free
		}
	}
	r.rows[rowFree].Bytes = min(all, u.GetFree()*min(uint64(u.GetReplicas()), uint64(len(zones))))
	r.rows[rowUnusable].Bytes = all - r.rows[rowFree].GetBytes()
	var small []string
	for _, zone := range slices.Sorted(maps.Keys(zones)) {
		if zones[zone] <= u.GetFree()+u.GetFree()/10 {
			small = append(small, zone)
		}
	}
	if len(small) > 0 && len(small) < len(zones) {
		r.rows[rowUnusable].Remedy += fmt.Sprintf(" Add disks to %s %s.", one(len(small), "zone", "zones"), strings.Join(first(small, listMax), ", "))
	} else if len(small) == 0 {
		r.rows[rowUnusable].Remedy = "It is on draining disks, or needed for replicas that are missing (ashlar cluster status)."
	}
}

// weigh sets replicas and scale, and returns the volumes that have data on the disks, largest first.
func (r *spaceReport) weigh() []layout.VolumeID {
	expected := map[layout.ChunkserverID]uint64{}
	sizes := map[layout.CopysetID]uint64{}
	for _, c := range r.Cluster.Copysets {
		sizes[c.Record.ID] = c.Allocated
		for _, k := range c.Kept {
			sizes[c.Record.ID] += k.Bytes
		}
		for _, p := range c.Record.Peers {
			expected[p.Chunkserver] += sizes[c.Record.ID]
		}
	}
	present := map[layout.ChunkserverID]float64{}
	for _, d := range r.disks {
		present[d.ID] = min(float64(dataOf(d))/float64(max(expected[d.ID], 1)), 1)
	}
	r.replicas = map[layout.CopysetID]float64{}
	r.scale = map[layout.VolumeID]float64{}
	raw := map[layout.VolumeID]float64{}
	for _, c := range r.Cluster.Copysets {
		for _, p := range c.Record.Peers {
			r.replicas[c.Record.ID] += present[p.Chunkserver]
		}
		for id, bytes := range c.Usage {
			raw[id] += float64(bytes+c.Kept[id].Bytes) * r.replicas[c.Record.ID]
		}
	}
	maps.DeleteFunc(raw, func(_ layout.VolumeID, bytes float64) bool { return bytes == 0 })
	for id, bytes := range raw {
		r.scale[id] = bytes / float64(r.Cluster.Usage[id]+r.Cluster.Kept[id].Bytes)
	}
	return slices.SortedFunc(maps.Keys(raw), func(a, b layout.VolumeID) int { return cmp.Or(cmp.Compare(raw[b], raw[a]), cmp.Compare(a, b)) })
}

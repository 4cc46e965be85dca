package clusterview

import (
	"maps"
	"math"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Spaces returns the space that each volume uses, and what hosts can still write to it, both per replica. A volume is
// omitted while the capacity of one of its chunkservers is unknown.
func Spaces(cluster *topology.View, volumes []*catalog.VolumeRecord) []*metav1.VolumeSpace {
	copysets := map[layout.CopysetID]*placement.Copyset{}
	for _, c := range cluster.Placement.Copysets {
		copysets[c.Record.ID] = c.Record
	}
	usable := placement.UsableSpace(cluster.Placement)
	var out []*metav1.VolumeSpace
	for _, v := range volumes {
		if v.Deleting {
			continue
		}
		if s := spaceOf(v, cluster.Placement.Servers, copysets); s != nil {
			s.Used = cluster.Usage[v.CopyID()]
			s.Available = min(s.GetAvailable(), usable[v.Pool].Free)
			if v.Reserved() {
				s.Available, s.Low = uint64(v.Size)-min(s.GetUsed(), uint64(v.Size)), false
			}
			out = append(out, s)
		}
	}
	return out
}

// spaceOf returns what fits into a volume's own copysets, or nil if that is unknown. A write needs space on every
// replica that is working, so the disk that fills first decides.
func spaceOf(
	v *catalog.VolumeRecord, disks map[layout.ChunkserverID]*placement.Server, copysets map[layout.CopysetID]*placement.Copyset,
) *metav1.VolumeSpace {
	s := &metav1.VolumeSpace{Volume: uint64(v.ID), Available: math.MaxUint64}
	replicas := map[layout.ChunkserverID]int{}
	for _, r := range v.Ranges {
		clear(replicas)
		for _, id := range r.Copysets {
			if copysets[id] == nil {
				return nil
			}
			for _, p := range copysets[id].Peers {
				replicas[p.Chunkserver]++
			}
		}
		for id, n := range replicas {
			switch d := disks[id]; {
			case d == nil || !d.Up || d.DiskError != "":
			case d.Capacity == 0:
				return nil
			default:
				_, free := d.Space()
				s.Available = min(s.GetAvailable(), placement.Writable(free, v.ChunkSize, len(r.Copysets), n))
				s.Low = s.GetLow() || d.Reaches(placement.WarnShare)
			}
		}
	}
	if s.GetAvailable() == math.MaxUint64 {
		return nil
	}
	return s
}

// Usable returns the usable space of each pool, by name. It returns none until the disks have had time to report.
// forecasts may be nil.
func (p *View) Usable(forecasts *Forecasts) (out []*metav1.UsableSpace) {
	if p.young {
		return nil
	}
	provisioned := map[string]uint64{}
	usable := placement.LastingSpace(p.Cluster.Placement)
	trash := p.trashByPool()
	for _, v := range p.Catalog.Volumes {
		if !v.Deleting {
			provisioned[v.Pool] += uint64(v.Size)
		}
	}
	for _, pool := range slices.Sorted(maps.Keys(usable)) {
		u, healing := usable[pool], p.Healing(pool)
		out = append(out, &metav1.UsableSpace{
			Pool: pool, Replicas: uint32(u.Replicas), Free: u.Free, Capacity: u.Capacity, Provisioned: provisioned[pool],
			Trend: forecasts.trend(pool, u.Free+trash[pool], healing), Unknown: p.usableUnknown(pool, u.Capacity), Healing: healing,
		})
	}
	return out
}

// trashByPool returns the space of the volumes in the trash, per replica. It omits volumes that are inherited from,
// because purging them may free nothing.
func (p *View) trashByPool() map[string]uint64 {
	out := map[string]uint64{}
	for _, v := range p.Catalog.Trash {
		if p.Catalog.Snapshots[v.CopyID()].Bases == 0 {
			out[v.Pool] += p.Cluster.Usage[v.CopyID()] + p.Cluster.Kept[v.CopyID()].Bytes
		}
	}
	return out
}

package clusterview

import (
	"fmt"
	"maps"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Until returns when a volume in the trash will be purged, in Unix milliseconds.
func Until(cat *catalog.Catalog, v *catalog.VolumeRecord) int64 {
	return time.Now().Add(cat.Trash.Left(v)).UnixMilli()
}

// Deleted returns the API message of a volume in the trash.
func (p *View) Deleted(cat *catalog.Catalog, v *catalog.VolumeRecord) *metav1.Volume {
	m := p.Volume(v, nil)
	m.DeletedUnixMs, m.UntilUnixMs = v.Trash.DeletedUnixMs, Until(cat, v)
	return m
}

// trash adds the space of deleted volumes to the status, and the time until it is freed.
func (p *View) trash(out *metav1.ClusterStatusReply, cat *catalog.Catalog) {
	var left time.Duration
	for _, v := range p.Catalog.Trash {
		out.DeletedBytes += p.Cluster.Usage[v.CopyID()] + p.Cluster.Kept[v.CopyID()].Bytes
		left = max(left, cat.Trash.Left(v))
	}
	out.DeletedVolumes = uint32(len(p.Catalog.Trash))
	if out.DeletedBytes > 0 {
		addNotes(out, action.Format("Deleted volumes hold %s per replica. The space is freed within %s, or when a disk needs it "+
			"(%s).", format.EstimatedSize(out.DeletedBytes), hours(left), action.VolumeListDeleted))
	}
}

// unrecordedVolumes returns the volumes that have data but are not in the restored metadata.
func (p *View) unrecordedVolumes() (ids []layout.VolumeID) {
	known := map[layout.VolumeID]bool{}
	for _, v := range p.Catalog.Trash {
		known[v.CopyID()] = true
		known[v.ID] = true // its first copy may be left over, but volume purge would take that id for the volume itself
	}
	for _, id := range slices.Sorted(maps.Keys(p.Cluster.Usage)) {
		k := p.Cluster.Kept[id]
		if p.copies[id] == nil && p.targets[id] == nil && !known[id] && (p.Cluster.Usage[id] > 0 || k.Based || k.Versions > p.Catalog.Snapshots[id].Bases) {
			ids = append(ids, id)
		}
	}
	return ids
}

// unrecordedProblems raises the alarm about the data that a metadata restore has left without a volume.
func (p *problems) unrecordedProblems() {
	if len(p.Catalog.Unrecorded) == 0 {
		return
	}
	if slices.ContainsFunc(slices.Concat(p.Catalog.Volumes, p.Catalog.Trash), (*catalog.VolumeRecord).MayHaveMoved) {
		return
	}
	var ids []string
	var bytes uint64
	for _, id := range p.unrecordedVolumes() {
		if _, found := slices.BinarySearch(p.Catalog.Unrecorded, id); found {
			bytes += p.Cluster.Usage[id] + p.Cluster.Kept[id].Bytes
			ids = append(ids, id.String())
		}
	}
	if len(ids) > 0 {
		p.raise(alarm.VolumeUnrecorded, alarm.With{"amount": format.EstimatedSize(bytes), "ids": format.Few(ids, listMax)})
	}
}

// hours formats a duration, rounded up, such as "23h" or "5m".
func hours(d time.Duration) string {
	switch {
	case d > time.Hour:
		return fmt.Sprintf("%dh", (d+time.Hour-1)/time.Hour)
	case d > time.Minute:
		return fmt.Sprintf("%dm", (d+time.Minute-1)/time.Minute)
	}
	return fmt.Sprintf("%ds", (d+time.Second-1)/time.Second)
}

package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// restoreProblems raises the alarms about volumes that need an administrator after a metadata restore.
func (p *problems) restoreProblems() {
	var stuck []string
	var cause string
	for _, v := range p.Catalog.Volumes {
		why := p.Catalog.ReconcileErrors[v.ID]
		switch {
		case v.Deleting:
		case v.Restore.Pending != "":
			if why != "" && (cause == "" || why == cause) {
				stuck = append(stuck, v.Name)
				cause = why
			}
		case snapshots.Truncated(v.Size, v.DataEnd):
			p.raise(alarm.VolumeTruncated, alarm.With{"volume": v.Name, "size": fmt.Sprintf("%dKiB", v.DataEnd>>10)})
		case v.ImportUnknown():
			p.raise(alarm.ImportUnknown, alarm.With{"volume": v.Name})
		}
	}
	if len(stuck) > 0 {
		p.raise(alarm.VolumeUnreconciled, alarm.With{"volumes": one(len(stuck), "volume ", "volumes ") + format.Few(stuck, listMax), "volume": stuck[0], "cause": cause})
		p.about("volume", stuck...)
	}
	p.unconfirmedDeletions()
	p.unrecordedProblems()
	p.suspendedHosts()
}

// suspendedHosts raises the alarms about access entries that may have been revoked in the lost metadata.
func (p *problems) suspendedHosts() {
	for _, t := range p.Catalog.Targets {
		var hosts []string
		for _, g := range t.SuspendedGrants() {
			hosts = append(hosts, cmp.Or(g.ReadableName(), g.Name))
		}
		if len(hosts) > 0 {
			p.raise(alarm.HostsSuspended, alarm.With{"target": t.Name(), "hosts": format.Few(hosts, listMax)})
		}
	}
}

// unconfirmedDeletions raises the alarm about volumes in the trash that may have been undeleted in the lost metadata.
func (p *problems) unconfirmedDeletions() {
	var names []string
	for _, v := range p.Catalog.Trash {
		if v.Trash.Unconfirmed {
			names = append(names, v.Name)
		}
	}
	if len(names) > 0 {
		p.raise(alarm.DeletionUnknown, alarm.With{"volumes": one(len(names), "volume ", "volumes ") + format.Few(names, listMax)})
	}
}

// restoreNotes adds what a recent metadata restore has changed, and what it keeps from being deleted.
func (p *cluster) restoreNotes(out *metav1.ClusterStatusReply) {
	var reconciling, discovered, updated, recovered, trashed []string
	var until time.Time
	for _, v := range p.Catalog.Volumes {
		if v.Deleting {
			continue
		}
		if v.Restore.Pending != "" {
			reconciling = append(reconciling, v.Name)
		}
		switch {
		case !v.Restore.Recent(p.Cluster.Now):
		case v.Restore.Discovered:
			discovered = append(discovered, v.Name)
		case v.Restore.Updated:
			updated = append(updated, v.Name)
		}
		if s := p.Catalog.Snapshots[v.CopyID()]; v.Restore.Recent(p.Cluster.Now) && s.Ready+s.Incomplete > 0 {
			until = v.Restore.Until()
			if s.Recovered > 0 {
				recovered = append(recovered, v.Name)
			}
		}
	}
	for _, v := range p.Catalog.Trash {
		if v.Trash.Restored && !v.Trash.Unconfirmed {
			trashed = append(trashed, v.Name)
		}
	}
	if len(reconciling) > 0 {
		addNotes(out, action.Format("After the metadata restore, these volumes are still being compared with the disks: %s.", format.Few(reconciling, listMax)))
	}
	if len(discovered) > 0 {
		addNotes(out, action.Format("These volumes were created after the metadata backup, and have been recovered from the disks: %s. "+
			"Set their schedules again.", format.Few(discovered, listMax)))
	}
	if len(updated) > 0 {
		addNotes(out, action.Format("These volumes have got their newer name, LUNs, hosts or settings from the disks: %s.", format.Few(updated, listMax)))
	}
	if len(recovered) > 0 {
		addNotes(out, action.Format("Snapshots taken after the metadata backup were recovered under new names, for %s (%s). To delete them: %s",
			format.Few(recovered, listMax), action.SnapshotListAny, action.DeleteUnrecordedAny))
	}
	if len(trashed) > 0 {
		addNotes(out, action.Format("These volumes were deleted before the metadata restore: %s. Their time in the trash has started again, and "+
			"a full disk does not purge them. To free the space now: %s", format.Few(trashed, listMax), action.VolumePurgeAnyName.If(action.Checked)))
	}
	if !until.IsZero() {
		addNotes(out, action.Format("For another %s, schedules delete no snapshot from before the metadata restore. "+
			"Check that their rules are still the ones that you want.", hours(until.Sub(p.Cluster.Now))))
	}
}

// unrecordedVolumes returns the volumes that have data but are not in the restored metadata.
func (p *cluster) unrecordedVolumes() (ids []layout.VolumeID) {
	known := map[layout.VolumeID]bool{}
	for _, v := range p.Catalog.Trash {
		known[v.CopyID()] = true
		known[v.ID] = true // its first copy may be left over, but volume purge would take that id for the volume itself
	}
	for _, v := range p.Catalog.Volumes {
		known[v.CopyID()] = true
		if v.Move.Running() {
			known[v.Move.ID] = true
		}
	}
	for _, id := range slices.Sorted(maps.Keys(p.Cluster.Usage)) {
		k := p.Cluster.Kept[id]
		if !known[id] && (p.Cluster.Usage[id] > 0 || k.Based || k.Versions > p.Catalog.Snapshots[id].Bases) {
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

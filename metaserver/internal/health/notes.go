package health

import (
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
)

// reportsLate is how long copysets may keep reporting the old versions after a volume's snapshots have changed.
const reportsLate = 15 * time.Second

// snapshotNotes adds a note to the status about snapshots that copysets hold and the metadata lacks.
func (p *cluster) snapshotNotes(out *metav1.ClusterStatusReply) {
	var unrecorded []string
	for _, v := range p.Catalog.Volumes {
		if s := p.Catalog.Snapshots[v.CopyID()]; !v.Deleting && p.Cluster.Kept[v.CopyID()].Versions > s.Records+s.Retained && p.Cluster.Now.Sub(s.Changed) > reportsLate {
			unrecorded = append(unrecorded, v.Name)
		}
	}
	if len(unrecorded) > 0 {
		addNotes(out, action.Format("The disks hold snapshots of %s that are not in the metadata. They were taken after the "+
			"metadata backup that was restored, and cannot be read. To free their space: %s", format.Few(unrecorded, listMax), action.DeleteUnrecordedAny))
	}
}

// cloneNotes adds a note to the status about the space that clones still use from deleted volumes.
func (p *cluster) cloneNotes(out *metav1.ClusterStatusReply) {
	var held uint64
	for id, s := range p.Catalog.Snapshots {
		if s.Gone {
			held += p.Cluster.Kept[id].Bytes
		}
	}
	if held > 0 {
		addNotes(out, action.Format("Clones still use %s per replica from deleted or moved volumes. Clones in the trash count too. "+
			"To see which they are and how to free the space: %s", format.EstimatedSize(held), action.Space))
	}
}

// failedMoveNoted is how long the status has a note about a move that has failed.
const failedMoveNoted = 24 * time.Hour

// moveNotes adds notes about the moves that are waiting or have failed recently. One that is stuck has an alarm instead.
func (p *cluster) moveNotes(out *metav1.ClusterStatusReply) {
	var notes []action.Text
	for _, v := range p.Catalog.Volumes {
		m := &v.Move
		trouble := p.Catalog.MoveTroubles[m.ID]
		failedRecently := m.State == catalog.MoveFailed && p.Cluster.Now.Sub(time.UnixMilli(m.EndedUnixMs)) < failedMoveNoted
		switch {
		case trouble.Text != "" && !trouble.Stuck:
			notes = append(notes, action.Format("The move of volume %s is waiting: %s.", v.Name, trouble.Text))
		case failedRecently && !v.Deleting:
			notes = append(notes, action.Format("The move of volume %s to pool %s has failed, and the volume is unchanged: %s.", v.Name, m.Pool, m.Failure))
		}
	}

	addNotes(out, first(notes, listMax)...)
	if len(notes) > listMax {
		addNotes(out, action.Format("The moves of %d more volumes are waiting or have failed.", len(notes)-listMax))
	}
}

// trashNotes adds a note about the space of deleted volumes, and the time until it is freed.
func (p *cluster) trashNotes(out *metav1.ClusterStatusReply, cat *catalog.Catalog) {
	if out.GetDeletedBytes() == 0 {
		return
	}
	var left time.Duration
	for _, v := range p.Catalog.Trash {
		left = max(left, cat.Trash.Left(v))
	}
	addNotes(out, action.Format("Deleted volumes hold %s per replica. The space is freed within %s, or when a host's write needs it. "+
		"To free it now for a rebuild or a job, list them (%s), and purge some (%s).",
		format.EstimatedSize(out.GetDeletedBytes()), hours(left), action.VolumeListDeleted, action.VolumePurgeAnyName.If(action.Checked)))
}

// standbyNotes adds a note if there is only one metaserver, except in a cluster that is not meant to last.
func (p *cluster) standbyNotes(out *metav1.ClusterStatusReply) {
	if p.devDir == "" && len(out.GetMetaservers())+len(out.GetDownMetaservers()) < 2 {
		addNotes(out, action.Format("There is only one metadata service. If it stops, volumes cannot be created or "+
			"attached until it restarts. %s", p.addMetaserver()))
	}
}

// addMetaserver says how to get a standby metaserver.
func (p *cluster) addMetaserver() action.Text {
	if p.supervised() {
		return action.Format("Set up more machines for failover (%s).", action.MachineToken)
	}
	return action.Words("Start a second one for fast failover.")
}

package clusterview

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// addRestore adds the effects of a metadata restore to the message of a volume.
func addRestore(out *metav1.Volume, v *catalog.VolumeRecord) {
	if v.Deleting {
		return
	}
	out.Reconciling = v.Restore.Pending != ""
	if v.Restore.Hold && out.GetState() == metav1.VolumeState_VOLUME_STATE_ROLLING_BACK {
		out.State = metav1.VolumeState_VOLUME_STATE_RECONCILING
	}
	if !out.Reconciling && snapshots.Truncated(v.Size, v.DataEnd) {
		out.DataEnd = uint64(v.DataEnd)
	}
}

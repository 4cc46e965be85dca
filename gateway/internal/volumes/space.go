package volumes

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// volumeSpace is a volume's used and available space, in bytes. low is set beyond the soft threshold.
type volumeSpace struct {
	used, available int64
	low             bool
}

var _ backend.SpaceReporter = (*volumeBackend)(nil)

// Space implements backend.SpaceReporter, from the metaserver's last report.
func (b *volumeBackend) Space(context.Context) (used, available int64) {
	if all := b.owner.space.Load(); all != nil {
		if s, ok := (*all)[b.volume]; ok {
			return s.used, s.available
		}
	}
	return -1, -1
}

// SetSpace stores a space report and returns the volumes that have become low on space. A volume that is missing from
// the report keeps its previous values.
func (bs *backends) SetSpace(reply []*metav1.VolumeSpace) (crossed []layout.VolumeID) {
	var before map[layout.VolumeID]volumeSpace
	if p := bs.space.Load(); p != nil {
		before = *p
	}
	next := make(map[layout.VolumeID]volumeSpace, len(reply))
	bs.mu.Lock()
	for id, s := range before {
		if _, exported := bs.mu.volumes[id]; exported {
			next[id] = s
		}
	}
	bs.mu.Unlock()
	for _, s := range reply {
		id := layout.VolumeID(s.GetVolume())
		next[id] = volumeSpace{used: int64(s.GetUsed()), available: int64(s.GetAvailable()), low: s.GetLow()}
		if s.GetLow() && !before[id].low {
			crossed = append(crossed, id)
		}
	}
	bs.space.Store(&next)
	return crossed
}

package clusterview

import (
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
)

// Until returns when a volume in the trash will be purged, in Unix milliseconds, or 0 if only a command purges it.
func Until(cat *catalog.Catalog, v *catalog.VolumeRecord) int64 {
	if v.Trash.Unconfirmed {
		return 0
	}
	return time.Now().Add(cat.Trash.Left(v)).UnixMilli()
}

// Deleted returns the API message of a volume in the trash.
func (p *View) Deleted(cat *catalog.Catalog, v *catalog.VolumeRecord) *metav1.Volume {
	m := p.Volume(v, nil)
	m.DeletedUnixMs, m.UntilUnixMs = v.Trash.DeletedUnixMs, Until(cat, v)
	return m
}

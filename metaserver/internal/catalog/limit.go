package catalog

import (
	"context"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limit returns the HostLimit of a volume. It is zero for a volume that is unknown or in the trash.
func (vs *Volumes) Limit(id layout.VolumeID) qos.Limit {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	if v := vs.get(id); v != nil {
		return v.HostLimit()
	}
	return qos.Limit{}
}

// ChangeLimit replaces the I/O limit of a volume with the result of change. It writes nothing if that is the same.
func (vs *Volumes) ChangeLimit(ctx context.Context, name string, change func(qos.Limit) (qos.Limit, error)) (*VolumeRecord, error) {
	return vs.change(ctx, name, func(x *metastore.Tx, old *VolumeRecord) (_ *VolumeRecord, err error) {
		rec := new(*old)
		if rec.Limit, err = change(old.Limit); err == nil && rec.Limit != old.Limit {
			vs.put(x, rec)
		}
		return rec, err
	})
}

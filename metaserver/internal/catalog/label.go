package catalog

import (
	"context"
	"maps"

	"github.com/ashlar-storage/ashlar/internal/control/labels"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// CheckLabels returns an error if a volume cannot have these labels.
func CheckLabels(all map[string]string) error {
	if err := labels.Check(all); err != nil {
		return apierr.New(apierr.Invalid, "%v", err)
	}
	return nil
}

// Label sets and removes labels of a volume. It writes nothing if they stay the same.
func (vs *Volumes) Label(ctx context.Context, name string, set map[string]string, remove []string) (*VolumeRecord, error) {
	return vs.change(ctx, name, func(x *metastore.Tx, old *VolumeRecord) (_ *VolumeRecord, err error) {
		rec := new(*old)
		if rec.Labels, err = labels.Change(old.Labels, set, remove); err != nil {
			return nil, apierr.New(apierr.Invalid, "%v", err)
		}
		if !maps.Equal(rec.Labels, old.Labels) {
			vs.Reselecting(x, old, rec)
			vs.put(x, rec)
		}
		return rec, nil
	})
}

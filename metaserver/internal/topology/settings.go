package topology

import (
	"context"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// settingTable has one record for each setting of the cluster that was ever stored.
const settingTable = "setting"

// hideMetricNamesKey is stored together with the id of a new cluster. Clusters with old metadata lack it, and so keep the
// names in their metrics.
const hideMetricNamesKey = "hide-metric-names"

func (t *Topology) loadSettings(ctx context.Context) error {
	return t.o.Store.Load(ctx, settingTable, func(key string, record []byte) error {
		if key != hideMetricNamesKey {
			return nil
		}
		return metastore.Decode(record, &t.hideMetricNames)
	})
}

// HidesMetricNames reports whether metrics have the ids of volumes in place of their names.
func (t *Topology) HidesMetricNames() bool {
	t.w.RLock()
	defer t.w.RUnlock()
	return t.hideMetricNames
}

// HideMetricNames changes the result of HidesMetricNames.
func (t *Topology) HideMetricNames(ctx context.Context, hide bool) error {
	return t.w.Update(ctx, func(x *metastore.Tx) error {
		if hide != t.hideMetricNames {
			x.Put(settingTable, hideMetricNamesKey, hide)
			x.Apply(func() { t.hideMetricNames = hide })
		}
		return nil
	})
}

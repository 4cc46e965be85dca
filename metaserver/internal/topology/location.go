package topology

import (
	"context"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// storeLocations stores the disk locations that have arrived in heartbeats. A chunkserver that starts before the
// metaservers does not register, and its device may have another name after the reboot.
func (ss *Chunkservers) storeLocations(ctx context.Context) error {
	return ss.t.w.Update(ctx, func(x *metastore.Tx) error {
		ss.mu.RLock()
		defer ss.mu.RUnlock()
		for id, s := range ss.mu.servers {
			if s.location.Equal(s.rec.Location) || x.Len() >= recordsMax {
				continue
			}
			rec := *s.rec
			rec.Location = s.location
			x.Put(chunkserverTable, key(uint64(id)), &rec)
			x.Apply(func() { s.rec = &rec })
		}
		return nil
	})
}

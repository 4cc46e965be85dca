package topology

import (
	"context"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Release gives up the chunkservers and gateways of a machine that is being removed. It only marks their records, so it
// does not wait for daemons, and can be repeated. Tick removes each gateway once it is down, and each chunkserver once
// its replicas are rebuilt. Until then, a daemon that calls from another machine is taken back.
func (t *Topology) Release(ctx context.Context, machine string, chunkservers []layout.ChunkserverID) error {
	defer t.wake()
	for more := true; more; {
		err := t.w.Update(ctx, func(x *metastore.Tx) error {
			t.w.RLock()
			defer t.w.RUnlock()
			for _, id := range chunkservers {
				if s := t.Chunkservers.get(id); s != nil && !s.rec.Orphaned && x.Len() < recordsMax {
					rec := t.Chunkservers.drained(s, DrainOptions{Remove: true})
					rec.Orphaned = true
					rec.Erase = false // no agent would learn of it
					t.Chunkservers.put(x, s, &rec)
				}
			}
			for _, g := range t.Gateways.mu.gateways {
				if rec := *g.rec; rec.Machine == machine && !rec.Removing && x.Len() < recordsMax {
					rec.Removing = true
					x.Put(gatewayTable, key(rec.ID), &rec)
					x.Apply(func() { g.rec = &rec })
				}
			}
			more = x.Len() == recordsMax
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// TakeBack undoes Release for a chunkserver that runs on a machine of the cluster again.
func (ss *Chunkservers) TakeBack(ctx context.Context, id layout.ChunkserverID) error {
	ss.mu.RLock()
	s := ss.get(id)
	orphaned := s != nil && s.rec.Orphaned
	ss.mu.RUnlock()
	if !orphaned {
		return nil
	}
	ss.t.o.Log.Info("the chunkserver of a removed machine is back", zap.Uint64("chunkserver", uint64(id)))
	return ss.Drain(ctx, id, true)
}

// removeReleased removes the gateways of removed machines that are down.
func (gs *Gateways) removeReleased(ctx context.Context) error {
	var names []string
	err := gs.t.w.Update(ctx, func(x *metastore.Tx) error {
		gs.mu.RLock()
		defer gs.mu.RUnlock()
		for id, g := range gs.mu.gateways {
			if g.rec.Removing && !gs.mayServe(g, gs.t.o.Now()) && x.Len() < recordsMax {
				names = append(names, g.rec.Name)
				x.Delete(gatewayTable, key(id))
				x.Apply(func() { delete(gs.mu.gateways, id) })
			}
		}
		return nil
	})
	if err == nil && names != nil {
		gs.t.o.Log.Info("gateways of a removed machine removed", zap.Strings("gateways", names))
		gs.t.o.Changed()
	}
	return err
}

package metaserver

import (
	"context"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/salvage"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// salvager returns the worker that salvages and retires copysets.
func (t *term) salvager() *salvage.Salvager {
	return salvage.New(salvage.Options{
		Salvages: t.topology.Salvages, Volumes: t.catalog.Volumes, RestoredBelow: t.history.RestoredBelow(), Log: t.s.log, Now: t.s.o.Identity.Now,
		Copysets: closedCopysets{copysetClient{t.router}, t.replicas, t.catalog.Clones},
	})
}

// closedCopysets implements salvage.Copysets.
type closedCopysets struct {
	copysetClient
	replicas *snapshots.Replicas
	clones   *snapshots.Clones
}

func (r closedCopysets) Stored(ctx context.Context, c topology.ClosedCopyset) (out []layout.VolumeID, err error) {
	if r.r == nil {
		return nil, errNoCopysets
	}
	inv, err := r.replicas.InspectClosed(ctx, c.ID)
	for id, in := range inv {
		if in[c.ID].Access != layout.DeletedAccess {
			out = append(out, id)
		}
	}
	return out, err
}

func (r closedCopysets) Repair(ctx context.Context, c topology.ClosedCopyset, volumes []layout.VolumeID) error {
	return r.clones.Salvaged(ctx, r.replicas, snapshots.Salvage{Copyset: c.ID, Number: c.Number, Empty: placement.LostData(c.Number), Volumes: volumes})
}

func (r closedCopysets) Open(ctx context.Context, c topology.ClosedCopyset) error {
	q := &chunkwire.Request{Op: chunkwire.Open, Copyset: c.ID, Seq: layout.Seq(c.Number)}
	resp, err := r.r.Do(ctx, q, nil)
	return outcome(q, &resp, err)
}

package catalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// repairSalvaged handles the copysets that were salvaged while the metadata did not know that the volume uses them. The
// volume then needs an acceptance. If such a copyset had no survivor, its blocks are marked as lost, or else they would read
// as zeroes.
func (r *reconciliation) repairSalvaged(ctx context.Context) error {
	if r.described == nil || r.deleted() || r.old.Restore.Pending != Restored {
		return nil
	}

	for _, c := range r.old.copysets() {
		number, known := r.cat.o.Topology.SalvageOf(c)
		if !known {
			return fmt.Errorf("no replica of copyset %d has reported, see ashlar copyset show %[1]d", c)
		}
		run := placement.SalvageRun(number)
		if run <= r.described.LastSalvage { // the metadata knew the volume during that salvage
			continue
		}
		r.withhold = r.withhold || run > r.old.Salvage.Number
		if placement.LostData(number) {
			if err := r.markLost(ctx, c, number); err != nil {
				return err
			}
		}
	}
	return nil
}

// markLost does for one volume what the salvage of a copyset has done for the others, unless that copyset has any content of
// the volume. It returns errChanged if it has changed the copyset.
func (r *reconciliation) markLost(ctx context.Context, c layout.CopysetID, number uint64) error {
	in := r.states[c]
	handled := in.Last >= r.old.Restore.Above // the copyset has had a step of the volume since the restore
	rebased := in.Base.Is() || (in.Rebased != 0 && !in.Lost)
	versioned := slices.ContainsFunc(slices.Collect(maps.Values(in.Versions)), func(v snapshots.VersionState) bool { return !v.Missed })
	if handled || rebased || versioned {
		return nil
	}
	chunks, err := r.cat.o.Replicas.Chunks(ctx, r.old.CopyID(), []layout.CopysetID{c}, 0)
	if err != nil || len(chunks) > 0 {
		return err
	}

	q := snapshots.Salvage{Copyset: c, Number: number, Empty: true, Volumes: []layout.VolumeID{r.old.ID}}
	return cmp.Or(r.cat.Clones.Salvaged(ctx, openInspector{r.cat.o.Replicas}, q), errChanged)
}

// openInspector is a snapshots.Inspector for copysets that are open again.
type openInspector struct{ Replicas }

func (o openInspector) InspectClosed(ctx context.Context, c layout.CopysetID) (snapshots.Inventory, error) {
	inv := snapshots.Inventory{}
	return inv, o.Inspect(ctx, []layout.CopysetID{c}, inv)[c]
}

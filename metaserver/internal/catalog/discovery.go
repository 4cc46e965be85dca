package catalog

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// discoverEvery is the interval between searches.
	discoverEvery = time.Second
	// unrecordedMax bounds discoveryRecord.Unrecorded.
	unrecordedMax = 10_000
	// discoveryKey is the only key of discoveryTable.
	discoveryKey = "state"
)

// discoveryRecord is the progress of the search after the last restore. Its lists are sorted, and never modified.
type discoveryRecord struct {
	// Below is Options.RestoredBelow, which identifies the restore.
	Below    uint64             `json:"below"`
	Searched []layout.CopysetID `json:"searched,omitempty"`
	// Unrecorded are the copies that these copysets had, and the metadata lacked.
	Unrecorded []layout.VolumeID `json:"unrecorded,omitempty"`
}

// Discovery finds the volumes that restored metadata lacks, by their descriptions. It searches each copyset from before the
// restore once, whenever that copyset first responds, so the order in which machines return does not matter.
//
// Invariants:
//
//  1. A copyset counts as searched only when each of its descriptions is in the metadata, or is being reconciled.
//  2. A volume that was found is reconciled like one from the backup, and no host can use it before that.
//  3. A volume that is deleted during a search is not found again.
//  4. A partial description counts only with a seal that shows the switch (discovery_switch.go).
type Discovery struct {
	cat *Catalog
	// switches belongs to Run.
	switches switchEvidence

	mu struct {
		*sync.RWMutex // the Writer's
		rec           discoveryRecord
	}
}

func newDiscovery(cat *Catalog) *Discovery {
	d := &Discovery{cat: cat, switches: newSwitchEvidence()}
	d.mu.RWMutex = &cat.w.RWMutex
	if cat.o.Descriptions != nil {
		d.mu.rec.Below = cat.o.RestoredBelow
	}
	return d
}

func (d *Discovery) load(ctx context.Context) error {
	return metastore.LoadAll(ctx, d.cat.o.Store, discoveryTable, func(_ string, r *discoveryRecord) error {
		if r.Below == d.mu.rec.Below {
			d.mu.rec = *r
		}
		return nil
	})
}

// unsearchedError names a copyset that may have newer descriptions than the metadata.
type unsearchedError layout.CopysetID

func (e unsearchedError) Error() string {
	return fmt.Sprintf("copyset %d has not responded yet, see ashlar copyset show %[1]d", uint64(e))
}

// unsearched returns one of the copysets that has yet to be searched, or 0. The caller holds the turn or the lock.
func (d *Discovery) unsearched(copysets []layout.CopysetID) layout.CopysetID {
	for _, c := range copysets {
		if _, searched := slices.BinarySearch(d.mu.rec.Searched, c); !searched && uint64(c) < d.mu.rec.Below {
			return c
		}
	}
	return 0
}

// Run searches copysets until ctx is done or the store has failed permanently.
func (d *Discovery) Run(ctx context.Context) error {
	return metastore.Loop{
		Every: discoverEvery, StepFirst: true, Step: d.search,
		Log: d.cat.o.Log, Failure: "cannot recover volumes from their copysets, retrying",
	}.Run(ctx)
}

// due returns the copysets to search.
func (d *Discovery) due() []layout.CopysetID {
	if d.cat.o.Descriptions == nil || d.cat.o.RestoredBelow == 0 {
		return nil
	}
	all := d.cat.o.Topology.CopysetIDs()
	d.mu.RLock()
	defer d.mu.RUnlock()
	return slices.DeleteFunc(all, func(c layout.CopysetID) bool { return d.unsearched([]layout.CopysetID{c}) == 0 })
}

// recorded returns the ids of all volumes and copies in the metadata.
// A volume that has moved has the id of its first copy, which may be left over.
func (d *Discovery) recorded() (volumes, copies map[layout.VolumeID]bool) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	volumes, copies = map[layout.VolumeID]bool{}, map[layout.VolumeID]bool{}
	for v := range d.cat.Volumes.all() {
		volumes[v.ID] = true
		copies[v.CopyID()] = true
	}
	return volumes, copies
}

// search searches the copysets that are due and respond.
func (d *Discovery) search(ctx context.Context) error {
	due := d.due()
	if len(due) == 0 && !d.Lacking() {
		return nil
	}
	volumes, copies := d.recorded()
	inv := snapshots.Inventory{}
	failed := d.cat.o.Replicas.Inspect(ctx, due, inv)
	searched := slices.DeleteFunc(due, func(c layout.CopysetID) bool { return failed[c] != nil })

	var complete []*Description
	unrecorded := map[layout.VolumeID]bool{}
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(inv))) { // the latest copy of a volume comes first
		if uint64(id) >= d.cat.o.RestoredBelow {
			continue
		}
		found := newestDescription(inv[id])
		if found != nil && !found.Partial {
			complete = append(complete, found)
		}
		if !copies[id] && !deletedIn(inv[id]) {
			unrecorded[id] = true
		}
	}

	// The recorded volumes come first, because a new one may need an identity that one of them has given up.
	for _, wasRecorded := range []bool{true, false} {
		for _, found := range complete {
			if volumes[found.Volume.ID] != wasRecorded {
				continue
			}
			if err := d.take(ctx, found, wasRecorded); err != nil {
				return err
			}
		}
	}
	if err := d.record(ctx, searched, unrecorded); err != nil {
		return err
	}
	return d.takeSwitched(ctx)
}

// record adds the result of a search to the discoveryRecord, and removes the copies that have got a record.
func (d *Discovery) record(ctx context.Context, searched []layout.CopysetID, unrecorded map[layout.VolumeID]bool) error {
	_, recorded := d.recorded()
	return d.cat.w.Update(ctx, func(x *metastore.Tx) error {
		next := d.mu.rec
		if len(searched) > 0 {
			next.Searched = slices.Sorted(slices.Values(slices.Concat(next.Searched, searched)))
		}
		for _, id := range next.Unrecorded {
			unrecorded[id] = true
		}
		next.Unrecorded = slices.DeleteFunc(slices.Sorted(maps.Keys(unrecorded)), func(id layout.VolumeID) bool { return recorded[id] })
		next.Unrecorded = next.Unrecorded[:min(len(next.Unrecorded), unrecordedMax)]

		if len(searched) == 0 && len(next.Unrecorded) == len(d.mu.rec.Unrecorded) {
			return nil
		}

		x.Quiet = true
		x.Put(discoveryTable, discoveryKey, next)
		x.Apply(func() { d.mu.rec = next })
		return nil
	})
}

// take puts a description into the metadata without waiting for the volume's reconciliation, which an administrator can skip
// at any time. wasRecorded is true if the metadata had the volume before the description was read.
func (d *Discovery) take(ctx context.Context, found *Description, wasRecorded bool) error {
	if err := d.takeLayout(ctx, found, wasRecorded); err != nil {
		return err
	}
	return d.cat.adopt(ctx, found)
}

// takeLayout adds the volume of a description to the metadata, or gives an outdated record its layout. A reconciliation that
// was skipped then begins again.
func (d *Discovery) takeLayout(ctx context.Context, found *Description, wasRecorded bool) error {
	return d.cat.w.Update(ctx, func(x *metastore.Tx) error {
		old := d.cat.Volumes.any(found.Volume.ID)
		if old == nil && !wasRecorded {
			d.add(x, d.newRecord(x, found), found)
			return nil
		}
		if old == nil || old.Deleting || !outgrown(old, found) {
			return nil
		}

		next := new(*old)
		if !old.reconciling() {
			if err := d.cat.Admit(old, OpReconcile); err != nil {
				return err
			}
			next = d.reconcileAgain(old)
		}
		if found.Volume.CopyID() == old.CopyID() {
			next.growTo(found.Volume)
		} else {
			next.moveTo(found.Volume)
		}
		d.cat.Reconciler.putRelocated(x, old, next)
		return nil
	})
}

// add adds a result of newRecord to x. A gateway that was cut off may still know the volume's former reservations.
func (d *Discovery) add(x *metastore.Tx, v *VolumeRecord, found *Description) {
	d.cat.Volumes.write(x, v)
	d.cat.Reservations.restore(x, v, d.cat.o.RestoredBelow, found)
}

// reconcileAgain returns a record whose hosts wait for another reconciliation.
func (d *Discovery) reconcileAgain(old *VolumeRecord) *VolumeRecord {
	return d.cat.Reconciler.begin(old, d.cat.o.RestoredBelow, false)
}

// newRecord returns the record for a described volume that the metadata lacks. Its adoption follows, which decides
// about its name and its LUNs. The caller holds the turn.
func (d *Discovery) newRecord(x *metastore.Tx, found *Description) *VolumeRecord {
	vs := d.cat.Volumes
	v := *found.Volume
	v.Stamps = VolumeStamps{Adopted: found.Stamp, WithoutLists: found.stampsLists()}
	v.Restore = Restore{Discovered: true, Access: v.Access}
	if found.Reserved {
		v.NeedsConfirmation = ConfirmAccess
	}
	if found.InTrash {
		v.Trash = &TrashEntry{DeletedUnixMs: d.cat.o.Now().UnixMilli()}
	}

	// The job or standby that wrote to the volume is not in the metadata either.
	v.Clone.Inbound.Owner = 0
	if v.Clone.Inbound.Kind == snapshots.InboundRestore {
		v.Clone.Inbound = snapshots.Inbound{} // leaves an import that an administrator has to accept
		v.Clone.Failure = ""
	}

	if v.Trash == nil {
		if _, taken := vs.mu.names[v.Name]; taken {
			v.Name = vs.freeName(&v)
		}
		if twin := vs.get(vs.mu.naas[v.NAA]); twin != nil && twin.NeedsConfirmation == ConfirmDeleted {
			purged := new(*twin)
			purged.NAA, purged.Serial = vs.identity()
			vs.write(x, purged)
		} else {
			vs.avoidTwin(&v)
		}
	}

	// Its copysets get the new generation from the reconciliation, which first compares theirs with the description.
	v.Access = max(v.Access+1, layout.AccessGeneration(d.cat.o.RestoredBelow))
	v.Rights = v.Access
	v.Pending = nil
	d.cat.o.Log.Warn("recovering a volume that the metadata lacks", zap.String("volume", v.Name), zap.Uint64("id", uint64(v.ID)))
	return d.reconcileAgain(&v)
}

// Lacking reports whether copysets are known to have volumes that the metadata lacks.
func (d *Discovery) Lacking() bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return len(d.mu.rec.Unrecorded) > 0
}

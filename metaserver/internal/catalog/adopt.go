package catalog

import (
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// adoption gives restored metadata the name, trash state, settings, LUNs and access lists in one description of a volume.
//
// Invariants:
//
//  1. A description replaces exactly what has an older Stamp. So descriptions may arrive in any order and repeatedly, and
//     undo no change that an administrator has made since the restore.
//  2. Of two volumes that claim a name or a LUN, the one with the newer Stamp has it.
//  3. A description with a lower access generation than the restored record changes nothing.
//  4. No host uses a volume before the newest description in its copysets is adopted, unless an administrator accepts it.
type adoption struct {
	cat *Catalog
	// x is the last transaction of the change. Memory follows only after the whole change is built.
	x     *metastore.Tx
	found *Description
	// old is the volume's record, and next replaces it.
	old, next *VolumeRecord
	// revokedSince means that the description has a higher access generation than the restored record. Otherwise the volume
	// has neither lost a LUN nor been deleted since the backup.
	revokedSince bool
	// serving is false until the term has raised all access generations, which makes a revocation unnecessary.
	serving bool
}

// adopt takes over a description of a volume, after RecoverAfterRestore.
func (cat *Catalog) adopt(ctx context.Context, found *Description) error {
	return cat.w.Update(ctx, func(x *metastore.Tx) error {
		v := cat.Volumes.any(found.Volume.ID)
		if v != nil && v.awaitsDescriptions() {
			a := &adoption{cat: cat, x: x, found: found, old: v, serving: true}
			a.run(v.Restore.Access)
		}
		return nil
	})
}

// awaitsDescriptions reports whether a copyset may have a description that is newer than the record. Of old records that
// are still unreconciled, that applies only to the discovered ones: the later changes of the others have no stamps.
func (v *VolumeRecord) awaitsDescriptions() bool {
	return v.Restore.Access != 0 || v.Restore.Discovered && v.Restore.Pending == Restored
}

// run builds the change. restored is the access generation that the volume had in the restored metadata.
func (a *adoption) run(restored layout.AccessGeneration) {
	if a.old.Deleting || !a.found.supersedes(a.old, restored) {
		return
	}
	differs := a.cat.differs(a.old, a.found)
	if !differs && !a.found.stampsLists() && a.old.Stamps.Adopted == a.found.Stamp {
		return
	}
	a.revokedSince = a.found.Volume.Access > restored
	a.next = new(*a.old)
	a.next.Stamps.Adopted = a.found.Stamp
	a.next.Stamps.WithoutLists = a.found.stampsLists()
	if differs && a.old.Stamps.Adopted != a.found.Stamp {
		a.next.Restore.Updated = true
		a.cat.o.Log.Warn("a volume has changed since the metadata backup, and gets its state from its copysets",
			zap.Uint64("id", uint64(a.old.ID)), zap.String("was", a.old.Name), zap.String("volume", a.found.Volume.Name))
	}

	// The order keeps a volume in the trash without LUNs, also if the change is interrupted.
	a.takeName()
	a.takeSettings()
	a.leaveTargets()
	a.cat.Volumes.write(a.x, a.next)
	a.then()
	if a.next.Trash == nil {
		a.joinTargets()
	}
	a.x.Apply(a.cat.revoker.wake)
}

// supersedes reports whether a description may be newer than what the record v has come from.
func (d *Description) supersedes(v *VolumeRecord, restored layout.AccessGeneration) bool {
	return d.Volume.Access >= restored && !older(d.Stamp, v.Stamps.Adopted)
}

// differs reports whether a description has anything to adopt. The caller holds the turn.
func (cat *Catalog) differs(v *VolumeRecord, found *Description) bool {
	luns, _ := describeLUNs(v.ID, cat.Targets.mapping(v.ID))
	return v.Name != found.Volume.Name || (v.Trash != nil) != found.InTrash || !slices.EqualFunc(luns, found.LUNs, sameLUN) ||
		v.Limit != found.Volume.Limit || v.ReservedSize != found.Volume.ReservedSize || !maps.Equal(v.Labels, found.Volume.Labels)
}

// sameLUN reports whether two LUNs are equal, apart from what only one of them says about the access list.
func sameLUN(a, b DescribedLUN) bool {
	sameList := a.ListOmitted || b.ListOmitted || reflect.DeepEqual(a.Grants, b.Grants)
	return a.Target == b.Target && a.LUN == b.LUN && a.ReadOnly == b.ReadOnly && sameList
}

// replaces reports whether the description is newer than all these stamps.
func (a *adoption) replaces(stamps ...Stamp) bool { return older(newest(stamps...), a.found.Stamp) }

// then starts the next transaction.
func (a *adoption) then() { a.x = a.x.Then() }

// takeName takes the name and the trash state.
func (a *adoption) takeName() {
	if !a.replaces(a.old.Stamps.Name) {
		return
	}
	v := a.next
	outdatedName := v.Name != a.found.Volume.Name || a.found.InTrash
	if outdatedName && v.Restore.Hold && v.NeedsConfirmation == "" && a.old.Stamps.Adopted != a.found.Stamp && a.mappedLater() {
		v.NeedsConfirmation = ConfirmAccess // that command may have meant the volume that has this name now
	}
	v.Name = a.found.Volume.Name
	switch {
	case !a.found.InTrash:
		v.Trash = nil
	case v.Trash == nil && a.revokedSince && !a.mappedLater():
		v.Trash = a.cat.Trash.restoredEntry(TrashEntry{DeletedUnixMs: a.cat.o.Now().UnixMilli()})
	}
	if v.Trash != nil {
		return
	}

	vs := a.cat.Volumes
	if other := vs.get(vs.mu.names[v.Name]); other != nil && other.ID != v.ID {
		if a.replaces(other.Stamps.Name, other.Stamps.Adopted) {
			displaced := new(*other)
			displaced.Name = vs.freeName(other)
			displaced.Restore.Updated = true
			vs.write(a.x, displaced)
			a.then()
		} else {
			v.Name = vs.freeName(v)
		}
	}
	vs.avoidTwin(v)
}

func (a *adoption) takeSettings() {
	if a.replaces(a.old.Stamps.Settings) {
		a.next.Labels = a.found.Volume.Labels
		a.next.Limit = a.found.Volume.Limit
		a.next.ReservedSize = a.found.Volume.ReservedSize
	}
}

// inUse reports whether hosts may have used a volume since the restore.
func (a *adoption) inUse(v *VolumeRecord) bool { return a.serving && v != nil && !v.Restore.Hold }

// avoidTwin gives a record a new identity if another volume outside the trash has its own. One of the two was restored from a
// backup of the other. The caller holds the turn.
func (vs *Volumes) avoidTwin(v *VolumeRecord) {
	if other, taken := vs.mu.naas[v.NAA]; taken && other != v.ID {
		vs.cat.o.Log.Warn("a recovered volume gets a new identity, because another volume has its own",
			zap.String("volume", v.Name), zap.String("naa", hex.EncodeToString(v.NAA[:])))
		v.NAA, v.Serial = vs.identity()
	}
	if other := vs.withForeignIdentity(v.Identity); other != nil && other.ID != v.ID && other.Trash == nil && other.NeedsConfirmation != ConfirmDeleted {
		vs.cat.o.Log.Warn("a recovered volume loses the identity of its LUN, because another volume has it", zap.String("volume", v.Name))
		v.Identity = nil
	}
}

// freeName returns a name that no other volume has, and that begins like that of v, and so has the same owner. The caller
// holds the turn.
func (vs *Volumes) freeName(v *VolumeRecord) string {
	stem := v.Name
	for n := uint64(v.ID); ; n++ {
		suffix := fmt.Sprint("-recovered-", n)
		for stem != "" && names.Volume(stem+suffix) != nil {
			stem = stem[:len(stem)-1]
		}
		if other, taken := vs.mu.names[stem+suffix]; !taken || other == v.ID {
			return stem + suffix
		}
	}
}

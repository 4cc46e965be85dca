package catalog

import (
	"context"
	"maps"
	"reflect"
	"slices"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// listingVolumes is the number of a target's volumes whose descriptions have its access list: the oldest ones, which restored
// metadata is most likely to know. The others have only ListStamps.Revoked, so a new host changes none of them.
const listingVolumes = 3

// ListStamps let restored metadata tell whether an access list lacks a revocation, from a description without the list.
//
// Invariants:
//
//  1. Once Revoked is set, each removal or change of an entry gives it a new value. So does a change of Missed. A description
//     with that value, or with Restored, thus knows of no revocation that the record lacks.
//  2. Any other description suspends the entries that are older than its value, unless a list from after that was adopted.
//  3. A suspended entry allows no host, and is in no description. It stays until an administrator or a list decides about it.
type ListStamps struct {
	// Revoked is zero while the descriptions of all volumes have the list.
	Revoked Stamp `json:"revoked,omitzero"`
	// Restored is the value that Revoked had at the last metadata restore.
	Restored Stamp `json:"restored,omitzero"`
	// Adopted is the newest description from which the list was taken, of those with VolumeStamps.WithoutLists.
	Adopted Stamp `json:"adopted,omitzero"`
	// Missed is the newest revocation that the list may lack.
	Missed Stamp `json:"missed,omitzero"`
}

// Suspends reports whether an entry allows no host, because it may have been revoked since the metadata backup.
func (t *TargetRecord) Suspends(g SealedGrant) bool { return older(g.Allowed, t.List.Missed) }

// ActiveGrants returns the entries that are not suspended. The caller must not modify them.
func (t *TargetRecord) ActiveGrants() []SealedGrant {
	if len(t.SuspendedGrants()) == 0 {
		return t.Grants
	}
	return slices.DeleteFunc(slices.Clone(t.Grants), t.Suspends)
}

// SuspendedGrants returns the other entries.
func (t *TargetRecord) SuspendedGrants() []SealedGrant {
	if t.List.Missed == (Stamp{}) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(t.Grants), func(g SealedGrant) bool { return !t.Suspends(g) })
}

// listsWith reports whether the description of one of the target's volumes should have the access list.
func (t *TargetRecord) listsWith(id layout.VolumeID) bool {
	if t.List.Revoked == (Stamp{}) {
		return true
	}
	earlier := 0
	for _, l := range t.LUNs {
		if l.Volume < id {
			earlier++
		}
	}
	return earlier < listingVolumes && len(t.SuspendedGrants()) == 0
}

// stampList keeps invariant 1 for a record that replaces the current one. The caller holds the turn.
func (d *Describer) stampList(t *TargetRecord) {
	old := d.cat.Targets.get(t.IQN)
	if old == nil {
		old = &TargetRecord{}
	}
	stamped := t.List.Revoked != Stamp{}
	switch {
	case t.List.Missed == Stamp{} && d.cat.o.Store.Level() < level.ListStamps: // a restore can lower the level
		t.List.Revoked = Stamp{}
	case t.List.Missed != old.List.Missed, stamped && !t.keepsEntries(old), !stamped && len(t.LUNs) > listingVolumes:
		t.List.Revoked = d.stamp()
	}
}

// keepsEntries reports whether t has all entries of an earlier record, unchanged.
func (t *TargetRecord) keepsEntries(old *TargetRecord) bool {
	if len(old.Grants) > 0 && len(old.Grants) == len(t.Grants) && &old.Grants[0] == &t.Grants[0] { // a shared list
		return true
	}
	return !slices.ContainsFunc(old.Grants, func(g SealedGrant) bool {
		i, found := t.search(g.Name)
		return !found || !reflect.DeepEqual(g, t.Grants[i])
	})
}

// noteRestoredLists sets ListStamps.Restored, so that a revocation after the restore makes no description look unknown.
func (ts *Targets) noteRestoredLists(ctx context.Context) error {
	for _, iqn := range slices.Sorted(maps.Keys(ts.mu.targets)) {
		if list := ts.get(iqn).List; list.Restored == list.Revoked {
			continue
		}
		err := ts.cat.w.Update(ctx, func(x *metastore.Tx) error {
			t := ts.get(iqn).clone()
			t.List.Restored = t.List.Revoked
			ts.put(x, t)
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkList keeps invariant 2 for a described LUN without a list.
func (a *adoption) checkList(t *TargetRecord, l DescribedLUN) {
	if l.Revoked == t.List.Revoked || l.Revoked == t.List.Restored || !older(newest(t.List.Adopted, t.List.Missed), l.Revoked) {
		return
	}
	active := len(t.ActiveGrants())
	t.List.Missed = l.Revoked
	if len(t.ActiveGrants()) < active {
		a.cat.o.Log.Warn("a host may have been denied since the metadata backup: suspending older access entries until the current list is found",
			zap.String("target", t.IQN))
		a.revokeAll(t)
	}
}

// tookList records that t has got a described list, which decides about the entries that were suspended before.
func (a *adoption) tookList(t *TargetRecord) {
	if a.found.stampsLists() {
		t.List.Adopted = newest(t.List.Adopted, a.found.Stamp)
	}
	if !older(a.found.Stamp, t.List.Missed) {
		t.List.Missed = Stamp{}
	}
}

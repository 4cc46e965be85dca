package catalog

import (
	"reflect"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// mappedLater reports whether the volume has got a LUN since the description.
func (a *adoption) mappedLater() bool {
	return slices.ContainsFunc(a.cat.Targets.mapping(a.old.ID), func(t *TargetRecord) bool {
		return !a.replaces(t.LUNs[t.indexOf(a.old.ID)].Changed)
	})
}

// mayGrant reports whether the description may give the volume a LUN or hosts in a target. It may not if a later command has
// taken the volume out of that.
func (a *adoption) mayGrant(t *TargetRecord) bool {
	unmapped := older(a.found.Stamp, t.unmappedAt(a.old.ID))
	unbound := t.IQN == a.old.BindingTarget() && older(a.found.Stamp, a.old.Stamps.Unbound)
	return !unmapped && !unbound && a.next.NAA == a.found.Volume.NAA
}

// leaveTargets unmaps the volume from the targets that the description lacks.
func (a *adoption) leaveTargets() {
	ts := a.cat.Targets
	for _, t := range ts.mapping(a.old.ID) {
		i := t.indexOf(a.old.ID)
		absent := a.found.lunIn(t.IQN) == nil && !a.found.mayOmit(a.old.ID, t)
		if !absent || !a.revokedSince || !a.replaces(t.LUNs[i].Changed) {
			continue
		}
		t = t.clone()
		ts.unmap(t, i, Stamp{})
		if a.inUse(a.old) {
			v := a.old.raised()
			v.Rights = v.Access
			a.cat.Volumes.write(a.x, v)
			a.next.Access, a.next.Rights, a.next.Pending = v.Access, v.Rights, v.Pending
		}

		// A volume's own target ends with its last binding. Entries that stayed would return with the next one.
		allowedLater := slices.ContainsFunc(t.Grants, func(g SealedGrant) bool { return !a.replaces(g.Allowed) })
		if t.IQN == a.old.BindingTarget() && len(t.LUNs) == 0 && len(t.Raise) == 0 && !allowedLater {
			t.Freed = slices.DeleteFunc(t.Freed, func(l LUN) bool { return l.LUN == 0 && l.Volume == a.old.ID })
			ts.lists.deleteAll(a.x, t)
			ts.forget(a.x, t, Stamp{})
		} else {
			ts.put(a.x, t)
		}
		a.then()
	}
}

// joinTargets takes the described LUNs and their access lists, and creates the targets that the metadata lacks.
func (a *adoption) joinTargets() {
	ts := a.cat.Targets
	for _, l := range a.found.LUNs {
		old := ts.get(l.Target)
		t := ts.newRecord(l.Target)
		t.Created = Stamp{}
		if old != nil {
			t = old.clone()
		}
		if a.isReplaced(t) || (old == nil && !a.mayGrant(t)) {
			continue
		}
		if l.ListOmitted {
			a.checkList(t, l)
		} else if old == nil || a.hasNewestList(old) {
			a.takeList(t, l.Grants)
			a.tookList(t)
		}
		a.takeLUN(t, l)
		if old == nil || !reflect.DeepEqual(old, t) {
			ts.put(a.x, t)
			a.then()
		}
	}
}

// isReplaced reports whether the described target with the name of t has been deleted or created again since.
func (a *adoption) isReplaced(t *TargetRecord) bool {
	last := t.Created
	if deleted := a.cat.Targets.mu.deleted[t.IQN]; deleted != nil {
		last = newest(last, deleted.Deleted)
	}
	return older(a.found.Stamp, last)
}

// takeLUN gives the volume a described LUN of t, unless that LUN or the volume's own in t is newer.
func (a *adoption) takeLUN(t *TargetRecord, l DescribedLUN) {
	want := LUN{LUN: l.LUN, Volume: a.old.ID, ReadOnly: l.ReadOnly, Changed: a.found.Stamp}
	if i := t.indexOf(want.Volume); i >= 0 {
		if t.LUNs[i].same(want) || !a.revokedSince || !a.replaces(t.LUNs[i].Changed) {
			return
		}
		a.revoke(t, want.Volume)
		a.cat.Targets.removeLUN(t, i)
	}
	if !a.mayGrant(t) {
		return
	}

	if i := slices.IndexFunc(t.LUNs, func(other LUN) bool { return other.LUN == l.LUN }); i >= 0 {
		other := t.LUNs[i]
		if !a.replaces(a.claim(other)) {
			a.cat.o.Log.Warn("a recovered volume does not get its LUN back, because a later one has it",
				zap.String("volume", a.next.Name), zap.String("target", t.IQN), zap.Uint32("lun", l.LUN))
			return
		}
		a.revoke(t, other.Volume)
		a.cat.Targets.unmap(t, i, Stamp{})
	}
	t.addLUN(want)
}

// claim returns the last time at which a LUN is known to have had its volume.
func (a *adoption) claim(l LUN) Stamp {
	if v := a.cat.Volumes.any(l.Volume); v != nil {
		return newest(l.Changed, v.Stamps.Adopted)
	}
	return l.Changed
}

// revoke has the access generation of a volume in t raised, if hosts may be using it.
func (a *adoption) revoke(t *TargetRecord, id layout.VolumeID) {
	if i, listed := slices.BinarySearch(t.Raise, id); !listed && a.inUse(a.cat.Volumes.get(id)) {
		t.Raise = slices.Insert(t.Raise, i, id)
	}
}

// hasNewestList reports whether the access list of t has not come from a newer description of another volume.
func (a *adoption) hasNewestList(t *TargetRecord) bool {
	var known Stamp
	for _, l := range t.LUNs {
		if l.Volume != a.old.ID {
			known = newest(known, a.cat.Targets.listKnownBy(l))
		}
	}
	return a.replaces(known) && !older(a.found.Stamp, t.List.Adopted)
}

// listKnownBy returns the Stamp of the adopted description that has a LUN, and with it the access list of its target. It is
// zero if there is none. The caller holds the turn.
func (ts *Targets) listKnownBy(l LUN) Stamp {
	if v := ts.cat.Volumes.any(l.Volume); v != nil && !v.Stamps.WithoutLists && !older(v.Stamps.Adopted, l.Changed) {
		return v.Stamps.Adopted
	}
	return Stamp{}
}

// takeList gives t a described access list, except for the entries that were allowed or denied later.
func (a *adoption) takeList(t *TargetRecord, described []SealedGrant) {
	lists := &a.cat.Targets.lists
	find := func(list []SealedGrant, name string) (int, bool) {
		return slices.BinarySearchFunc(list, name, func(g SealedGrant, name string) int { return strings.Compare(g.Name, name) })
	}
	makeRoom := func() {
		if a.x.Len() >= raiseBatch {
			a.cat.Targets.put(a.x, t.clone()) // a removal must not be stored without its revocation
			a.then()
		}
	}

	mayAdd := a.mayGrant(t) && !older(a.found.Stamp, t.Denied) && !a.exposesOthers(t)
	for _, g := range t.Grants {
		if !a.replaces(g.Allowed) {
			mayAdd = mayAdd && t.IQN != a.old.BindingTarget() // a later binding may exclude the described ones
		} else if _, kept := find(described, g.Name); !kept {
			i, _ := t.search(g.Name)
			lists.delete(a.x, t, slices.Delete(slices.Clone(t.Grants), i, i+1), g.Name)
			t.Denied = newest(t.Denied, a.found.Stamp)
			a.revokeAll(t)
			makeRoom()
		}
	}

	for _, g := range described {
		g.Allowed = a.found.Stamp
		i, exists := t.search(g.Name)
		switch {
		case !exists && mayAdd:
			lists.put(a.x, t, slices.Insert(slices.Clone(t.Grants), i, g), g)
		case exists && a.replaces(t.Grants[i].Allowed) && a.cat.Targets.secrets.improves(t.IQN, t.Grants[i], g):
			if t.Grants[i].Binding.Number != g.Binding.Number { // the name has passed to another host
				a.revokeAll(t)
			}
			lists.put(a.x, t, slices.Replace(slices.Clone(t.Grants), i, i+1, g), g)
		}
		makeRoom()
	}
}

// exposesOthers reports whether the described hosts would get other volumes of t, although nobody has checked them. The
// description of a volume that waits for an administrator may have a denied host from an earlier restore.
func (a *adoption) exposesOthers(t *TargetRecord) bool {
	unchecked := a.found.Volume.NeedsConfirmation == ConfirmAccess
	return unchecked && slices.ContainsFunc(t.LUNs, func(l LUN) bool { return l.Volume != a.old.ID })
}

func (a *adoption) revokeAll(t *TargetRecord) {
	for _, l := range t.LUNs {
		a.revoke(t, l.Volume)
	}
}

// improves reports whether a later version of an access entry should replace the current one. It does not if only the key of
// its secrets differs. One whose secrets cannot be decrypted does all the same, because the current secrets may be revoked.
func (s grantSealer) improves(iqn string, current, later SealedGrant) bool {
	later.Allowed = current.Allowed
	if reflect.DeepEqual(current, later) {
		return false
	}
	was, errCurrent := s.open(iqn, current)
	now, errLater := s.open(iqn, later)
	return errCurrent != nil || errLater != nil || was != now
}

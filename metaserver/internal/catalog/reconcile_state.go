package catalog

import (
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// takeState adopts the newest description of a volume whose copysets have all responded. If that may not be the volume's
// last state, the volume waits for an administrator.
func (r *reconciliation) takeState(ctx context.Context) error {
	if r.old.Restore.Pending != Restored || r.deleted() {
		return nil
	}
	if r.described != nil {
		if err := r.cat.adopt(ctx, r.described); err != nil {
			return err
		}
	}

	return r.cat.w.Update(ctx, func(x *metastore.Tx) error {
		old := r.cat.Volumes.any(r.old.ID)
		if old == nil || !old.reconciling() || !old.Restore.Hold { // RecoverAfterRestore has checked the other volumes
			return nil
		}
		enforced := old.enforcedInLostMetadata(r.states)
		if old.Restore.Discovered && r.sealedForDeletedCopy() {
			enforced = layout.DeletedAccess
		}
		if v := new(*old); r.cat.flagUnknownState(v, r.described, enforced) {
			r.cat.Volumes.put(x, v)
		}
		return nil
	})
}

// keepEnforced stores the access generation that a copyset has for a held volume, before the revoker overwrites it. That may
// be the only trace of a revocation in the lost metadata.
func (rc *Reconciler) keepEnforced(ctx context.Context, id layout.VolumeID, c layout.CopysetID) error {
	rc.mu.RLock()
	v := rc.cat.Volumes.any(id)
	rc.mu.RUnlock()
	if v == nil || !v.Restore.Hold {
		return nil
	}
	has, err := rc.cat.o.Raiser.RaiseAccess(ctx, c, v.CopyID(), 0)
	if err != nil {
		return err
	}
	return rc.cat.w.Update(ctx, func(x *metastore.Tx) error {
		old := rc.cat.Volumes.any(id)
		if old == nil || !old.Restore.Hold {
			return nil
		}
		next := new(*old)
		next.Restore.Enforced = old.enforcedInLostMetadata(snapshots.CopysetStates{c: {Access: has}})
		if next.Restore.Enforced > max(old.Restore.Enforced, old.Restore.Access) {
			rc.cat.Volumes.put(x, next)
		}
		return nil
	})
}

// sealedForDeletedCopy reports whether the volume may have been used and deleted in a later copy.
func (r *reconciliation) sealedForDeletedCopy() bool {
	for _, in := range r.states {
		if deletedIn(r.inv[in.Successor]) {
			return true
		}
	}
	return false
}

// enforcedInLostMetadata returns the highest access generation that the copysets of a volume have reported, other than those
// that it has got since its last recovery.
func (v *VolumeRecord) enforcedInLostMetadata(states snapshots.CopysetStates) layout.AccessGeneration {
	var highest layout.AccessGeneration
	if v.Restore.Hold {
		highest = v.Restore.Enforced
	}
	for _, in := range states {
		sinceRecovery := uint64(in.Access) >= v.Restore.Above && in.Access <= v.Access
		if !sinceRecovery && in.Access != layout.DeletedAccess {
			highest = max(highest, in.Access)
		}
	}
	return highest
}

// flagUnknownState makes a volume wait for an administrator if its copysets enforce a revocation that is neither in the
// restored metadata nor in their newest description, which may be nil. It reports whether it has changed v. The caller holds
// the turn.
func (cat *Catalog) flagUnknownState(v *VolumeRecord, found *Description, enforced layout.AccessGeneration) bool {
	known := v.Restore.Access
	omitted := func(t *TargetRecord) bool { return found.mayOmit(v.ID, t) }
	if found != nil && !slices.ContainsFunc(cat.Targets.mapping(v.ID), omitted) {
		known = max(known, found.Volume.Access)
	}

	switch {
	case v.Trash != nil:
		// Without descriptions, an undeletion may have left no trace in the copysets.
		confirmed := found != nil && !found.Unconfirmed && enforced <= known
		if confirmed || !v.Trash.Restored || v.Trash.Unconfirmed {
			return false
		}
		entry := *v.Trash
		entry.Unconfirmed = true
		v.Trash = &entry
	case enforced <= known, v.NeedsConfirmation != "", v.Clone.Inbound.Kind != "" && len(cat.Targets.mapping(v.ID)) == 0:
		return false
	default:
		v.NeedsConfirmation = ConfirmAccess
	}
	return true
}

package catalog

import (
	"context"
	"slices"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// restoreAccess gives a discovered volume its LUNs back, from its newest description. The volume needs confirmation if its
// hosts had reservations, or if a copyset has seen a later revocation than the description. It also does if its seal names a
// deleted copy, which may have been in use. restoreAccess runs before the copysets get the new access generation.
func (r *reconciliation) restoreAccess(ctx context.Context) error {
	if !r.old.Restore.Unmapped || r.described == nil || r.deleted() {
		return nil
	}
	if err := r.leaveTrash(ctx); err != nil {
		return err
	}

	doubted := r.described.Reserved
	for _, in := range r.states {
		doubted = doubted || in.Access > r.described.Volume.Access || deletedIn(r.inv[in.Successor])
	}
	return r.cat.Discovery.mapAgain(ctx, r.described, doubted)
}

// leaveTrash undeletes a discovered volume that only an outdated description has put into the trash.
func (r *reconciliation) leaveTrash(ctx context.Context) error {
	if r.described.InTrash || r.old.Trash == nil {
		return nil
	}
	return r.cat.w.Update(ctx, func(x *metastore.Tx) error {
		old := r.cat.Volumes.any(r.old.ID)
		if old == nil || old.Trash == nil || !old.Trash.Restored {
			return nil
		}
		v := new(*old)
		v.Trash = nil
		v.Name = r.described.Volume.Name
		r.cat.Discovery.avoidConflicts(v)
		r.cat.Volumes.put(x, v)
		return nil
	})
}

// mapAgain gives a volume the LUNs in its description. doubted makes its hosts wait for a confirmation.
func (d *Discovery) mapAgain(ctx context.Context, found *Description, doubted bool) error {
	change := func(f func(x *metastore.Tx, v *VolumeRecord)) error {
		return d.cat.w.Update(ctx, func(x *metastore.Tx) error {
			if v := d.cat.Volumes.any(found.Volume.ID); v != nil && !v.Deleting {
				f(x, new(*v))
			}
			return nil
		})
	}
	for _, l := range found.LUNs {
		err := change(func(x *metastore.Tx, v *VolumeRecord) {
			if v.Trash != nil || v.NAA != found.Volume.NAA {
				return
			}
			if doubted && v.NeedsConfirmation == "" {
				v.NeedsConfirmation = ConfirmReserved
				d.cat.Volumes.put(x, v)
				x = x.Then()
			}
			d.mapLUN(x, v, l)
		})
		if err != nil {
			return err
		}
	}
	return change(func(x *metastore.Tx, v *VolumeRecord) {
		v.Restore.Unmapped = false
		d.cat.Volumes.put(x, v)
	})
}

// mapLUN adds a described LUN to x, with its target if the metadata lacks that. It changes no access list, so it skips a
// target that admits other hosts or secrets than the description says. It also skips a LUN that is in use.
func (d *Discovery) mapLUN(x *metastore.Tx, v *VolumeRecord, l DescribedLUN) {
	ts := d.cat.Targets
	t := ts.get(l.Target)
	switch {
	case t == nil:
		t = ts.newRecord(l.Target)
		for _, g := range l.Grants { // the entries count only once the target has a record
			ts.lists.put(x, t, l.Grants, g)
			if x.Len() >= raiseBatch {
				x = x.Then()
			}
		}
	case t.indexOf(v.ID) >= 0:
		return
	case !l.fits(t, ts.secrets):
		d.cat.o.Log.Warn("a recovered volume does not get its LUN back, because the target has changed",
			zap.String("volume", v.Name), zap.String("target", t.IQN), zap.Uint32("lun", l.LUN))
		return
	default:
		t = t.clone()
	}
	t.addLUN(LUN{LUN: l.LUN, Volume: v.ID, ReadOnly: l.ReadOnly})
	ts.put(x, t)
}

// fits reports whether the LUN is free in a target, and whoever can log in to the target had access to it.
func (l *DescribedLUN) fits(t *TargetRecord, secrets grantSealer) bool {
	if slices.ContainsFunc(t.LUNs, func(other LUN) bool { return other.LUN == l.LUN }) {
		return false
	}
	described := map[string]SealedGrant{}
	for _, g := range l.Grants {
		described[g.Name] = g
	}
	for _, g := range t.Grants {
		was, admitted := described[g.Name]
		if !admitted || !acceptsAllOf(secrets, t.IQN, was, g) {
			return false
		}
	}
	return true
}

// acceptsAllOf reports whether the access entry a of a target accepts each login that its entry b does.
func acceptsAllOf(secrets grantSealer, iqn string, a, b SealedGrant) bool {
	if a.ChapSecret == nil {
		return true
	}
	wide, errA := secrets.open(iqn, a)
	narrow, errB := secrets.open(iqn, b)
	if errA != nil || errB != nil {
		return false
	}
	valid := func(secret string) bool {
		return secret != "" && (secret == wide.ChapSecret || secret == wide.ChapOldSecret)
	}
	return narrow.ChapUser == wide.ChapUser && valid(narrow.ChapSecret) && (narrow.ChapOldSecret == "" || valid(narrow.ChapOldSecret))
}

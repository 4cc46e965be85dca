package catalog

import (
	"context"
	mrand "math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ConfirmReason is the reason why a volume needs confirmation after a metadata restore before any host may use it. It
// is empty for other volumes.
type ConfirmReason string

const (
	// ConfirmAccess means that a host may have lost its access since the backup, and the metadata does not show which one.
	// That applies to reservations, which are not described, and to a revocation that no description has.
	ConfirmAccess ConfirmReason = "reserved"
	// ConfirmDeleted means that the volume was deleted after the backup, and its data is gone.
	ConfirmDeleted ConfirmReason = "deleted"
)

// Limits for probing restored volumes.
const (
	// probeTimeout bounds the probe of all volumes; probeConcurrency is the number of volumes probed concurrently.
	probeTimeout, probeConcurrency = 10 * time.Second, 64
	// probeCopysets bounds the copysets queried per volume. One response is enough, because every new generation is
	// sent to all copysets.
	probeCopysets = 3
)

// confirmReasons compares the access generations in the metadata with those in the copysets. A higher generation in a
// copyset means that a host was fenced or the volume was deleted. inv is what the copysets have reported.
func (vs *Volumes) confirmReasons(ctx context.Context, inv snapshots.Inventory) map[layout.VolumeID]ConfirmReason {
	out := map[layout.VolumeID]ConfirmReason{}
	if vs.cat.o.Raiser == nil {
		return out
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(probeConcurrency)
	for v := range vs.all() {
		if v.Deleting {
			continue
		}
		g.Go(func() error {
			if d := vs.confirmReason(ctx, v, inv[v.CopyID()]); d != "" {
				mu.Lock()
				defer mu.Unlock()
				out[v.ID] = d
			}
			return nil
		})
	}
	_ = g.Wait()
	return out
}

// registeredSinceBackup reports whether a description, which may be nil, shows registered hosts that the restored metadata
// lacks. Without their reservation, a host that was preempted could write again.
func (vs *Volumes) registeredSinceBackup(v *VolumeRecord, d *Description) bool {
	if d == nil || vs.cat.Reservations.registered(v.ID) {
		return false
	}
	// An earlier restore may have dropped the registrations, and nobody has accepted the volume since.
	return d.Reserved || d.Volume.NeedsConfirmation == ConfirmAccess
}

// movedReason is confirmReason for a volume that may have moved, so that its recorded copysets prove nothing.
func (vs *Volumes) movedReason(v *VolumeRecord) ConfirmReason {
	if vs.cat.Reservations.registered(v.ID) {
		return ConfirmAccess
	}
	return ""
}

func (vs *Volumes) confirmReason(ctx context.Context, v *VolumeRecord, states snapshots.CopysetStates) ConfirmReason {
	if sealedIn(states) {
		return vs.movedReason(v)
	}
	reserved := vs.cat.Reservations.registered(v.ID) || vs.registeredSinceBackup(v, newestDescription(states))
	copysets := v.copysets()
	mrand.Shuffle(len(copysets), func(i, j int) { copysets[i], copysets[j] = copysets[j], copysets[i] })
	for _, c := range copysets[:min(len(copysets), probeCopysets)] {
		attempt, cancel := context.WithTimeout(ctx, revokeTimeout)
		has, err := vs.cat.o.Raiser.RaiseAccess(attempt, c, v.CopyID(), v.Access)
		cancel()
		switch {
		case err != nil:
			continue
		case has == layout.DeletedAccess:
			return ConfirmDeleted
		case has <= v.Access:
			return ""
		case reserved:
			return ConfirmAccess
		}
		return ""
	}
	if reserved {
		return ConfirmAccess
	}
	return ""
}

// Access returns the stored access generation of a volume, or layout.DeletedAccess if hosts cannot use the volume.
func (vs *Volumes) Access(id layout.VolumeID) layout.AccessGeneration {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	if v := vs.mu.records[id]; v != nil && !v.Deleting && !v.AwaitsAcceptance() {
		return v.Access
	}
	return layout.DeletedAccess
}

// AwaitsAcceptance reports whether hosts must not use the volume before Accept.
func (v *VolumeRecord) AwaitsAcceptance() bool {
	return v.NeedsConfirmation != "" || v.Salvage.Withheld
}

// Accept makes a salvaged or restored volume available to its hosts. Each call clears one blocker, because each needs
// its own decision: first a salvage, then ConfirmAccess, then a reconciliation that cannot finish, then an import, then a
// SANITIZE. A volume without blockers is left unchanged.
func (vs *Volumes) Accept(ctx context.Context, name string) (*VolumeRecord, error) {
	var rec *VolumeRecord
	err := vs.cat.w.Update(ctx, func(x *metastore.Tx) error {
		old, err := vs.named(name)
		if err != nil {
			return err
		}
		if err := vs.cat.Admit(old, OpAccept); err != nil {
			return err
		}
		next := *old
		rec = old
		reserved := vs.cat.Reservations.of(old).State
		switch {
		case old.Salvage.Withheld:
			next.Salvage.Withheld = false
		case old.NeedsConfirmation != "":
			next.NeedsConfirmation = ""
		case old.reconciling():
			if err := vs.cat.Reconciler.skip(&next); err != nil {
				return err
			}
		case old.ImportUnknown():
			next = *vs.cat.Access.nextRights(old.ID)
			next.Clone.Work = snapshots.Work{}
			x.Apply(vs.cat.revoker.wake)
		case reserved.Sanitize != nil && !reserved.Sanitize.Runs():
			vs.cat.Reservations.putFenced(x, old, reserved.WithSanitize(nil))
			rec = old.raised()
			return nil
		default:
			return nil
		}
		rec = &next
		vs.put(x, rec)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return rec, nil
}

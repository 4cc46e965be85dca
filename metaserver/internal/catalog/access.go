package catalog

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// raiseBatch is the number of changes at which a transaction takes no further volumes.
const raiseBatch = 80

// Access decides who may use a volume, and revokes access by raising access generations and having all copysets
// notified.
type Access struct {
	cat *Catalog

	mu struct {
		*sync.RWMutex // the Writer's
		// unraised maps each target whose TargetRecord.Raise list cannot be processed to the reason.
		unraised map[string]string
	}
}

func newAccess(cat *Catalog) *Access {
	a := &Access{cat: cat}
	a.mu.RWMutex = &cat.w.RWMutex
	a.mu.unraised = map[string]string{}
	return a
}

// right returns an initiator's right to use a volume, or an error if it has none. binding is the number under which it
// logged in, or 0. The caller holds the turn.
func (a *Access) right(volume layout.VolumeID, initiator string, binding uint64) (accessRight, error) {
	v, err := a.cat.Volumes.usable(volume)
	if err != nil {
		return accessRight{}, err
	}
	if err := a.cat.Admit(v, OpAttach); err != nil {
		return accessRight{}, err
	}
	by := a.cat.Targets.allowed(volume, initiator, binding)
	if by == byNone {
		return accessRight{}, a.denied(v, initiator, binding)
	}
	return accessRight{Volume: v.Name, Access: v.Access, Any: by == byAny}, nil
}

// denied returns the error for an initiator that no target allows.
func (a *Access) denied(v *VolumeRecord, initiator string, binding uint64) error {
	if binding != 0 {
		return apierr.New(apierr.Precondition, "binding %d of initiator %s to volume %q has ended", binding, initiator, v.Name)
	}
	return apierr.New(apierr.Precondition, "initiator %s is not allowed in any target that maps volume %q: allow it first (ashlar target allow)",
		initiator, v.Name)
}

// revoke raises the access generations of volumes to which t revokes access. Volumes that do not fit into x stay in
// t.Raise. The caller must add t to x afterwards.
func (a *Access) revoke(x *metastore.Tx, t *TargetRecord, volumes ...layout.VolumeID) {
	t.Raise = append(t.Raise, volumes...)
	a.raiseListed(x, t)
}

// raiseListed adds the next access generation of the volumes in t.Raise to x, and removes them from that list. It stops
// early to leave space in x for t, which is added next.
func (a *Access) raiseListed(x *metastore.Tx, t *TargetRecord) {
	slices.Sort(t.Raise) // the list is a set, but old records may have duplicates
	t.Raise = slices.Compact(t.Raise)
	bytes := x.Bytes() + sizeOf(t)
	for ; len(t.Raise) > 0; t.Raise = t.Raise[1:] {
		next := a.nextRights(t.Raise[0])
		if next == nil {
			continue
		}
		bytes += sizeOf(next)
		if bytes > metastore.BytesMax || x.Len() >= raiseBatch {
			return
		}
		a.cat.Volumes.put(x, next)
	}
}

// nextRights returns a volume's record with the next access generation, after a change of mappings or access lists.
// It returns nil for a deleted volume.
func (a *Access) nextRights(id layout.VolumeID) *VolumeRecord {
	old := a.cat.Volumes.get(id)
	if old == nil || old.Deleting {
		return nil
	}
	next := old.raised()
	next.Rights = next.Access
	return next
}

// sizeOf returns the size of a record in a transaction, in bytes, without its key.
func sizeOf(record any) int {
	b, _ := metastore.Encode(record) // Batch.Put reports the error
	return len(b)
}

// await waits up to RaiseWait for the copysets of volumes to be notified, and returns those that have not been.
// Catalog.Run keeps notifying them in the background. An error means that the term is over.
func (a *Access) await(ctx context.Context, volumes ...layout.VolumeID) ([]layout.CopysetID, error) {
	a.cat.revoker.wake()
	if a.cat.o.Raiser == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, a.cat.o.RaiseWait)
	defer cancel()
	if err := a.raiseTargets(ctx); metastore.Final(err) {
		return nil, err
	}
	a.cat.revoker.wake()
	defer awaited.On(ctx, func(context.Context) string {
		return awaited.List("copyset", a.pendingCopysets(volumes), func(c layout.CopysetID) string { return strconv.FormatUint(uint64(c), 10) })
	})()
	a.cat.revoker.await(ctx, volumes)
	return a.pendingCopysets(volumes), nil
}

// pendingCopysets returns the copysets of volumes that have yet to be notified, sorted by id.
func (a *Access) pendingCopysets(volumes []layout.VolumeID) []layout.CopysetID {
	a.mu.RLock()
	defer a.mu.RUnlock()
	later := map[layout.VolumeID]bool{}
	for _, list := range a.cat.Targets.listed() {
		for _, id := range list {
			later[id] = true
		}
	}
	var out []layout.CopysetID
	for _, id := range volumes {
		if v := a.cat.Volumes.any(id); v != nil && later[id] {
			out = append(out, v.copysets()...)
		} else {
			out = append(out, a.cat.revoker.pendingCopysets(id)...)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// AwaitRaised waits up to RaiseWait for the copysets of a volume to acknowledge its access generation, and reports
// whether all have.
func (a *Access) AwaitRaised(ctx context.Context, volume layout.VolumeID) (all bool, err error) {
	pending, err := a.await(ctx, volume)
	return err == nil && len(pending) == 0, err
}

// recordAcks records that copysets have acknowledged the access generation of v, unless it has been superseded. It
// reports whether it must be called again.
func (a *Access) recordAcks(ctx context.Context, v Revocation, copysets map[layout.CopysetID]bool) (again bool, err error) {
	err = a.cat.w.Update(ctx, func(x *metastore.Tx) error {
		now := a.cat.Volumes.any(v.ID)
		if now.Access != v.Access {
			return nil
		}
		next := *now
		next.Pending = slices.DeleteFunc(slices.Clone(now.Pending), func(c layout.CopysetID) bool { return copysets[c] })
		switch {
		case next.Deleting && len(next.Pending) == 0:
			again = a.forget(x, &next)
		case len(next.Pending) < len(now.Pending):
			a.cat.Volumes.put(x, &next)
		}
		return nil
	})
	return again, err
}

// forget adds the removal of a deleted volume to x. If the attachments do not all fit into one transaction, it removes
// some and returns true, and must be called again.
func (a *Access) forget(x *metastore.Tx, v *VolumeRecord) (again bool) {
	if a.cat.Attachments.forget(x, v.ID, metastore.BatchMax-3) {
		a.cat.Volumes.put(x, v)
		return true
	}
	a.cat.Volumes.forget(x, v.ID)
	a.cat.Reservations.forget(x, v.ID)
	x.Apply(func() { a.cat.revoker.forget(v.ID) })
	a.cat.o.Log.Info("volume deleted", zap.Uint64("volume", uint64(v.ID)), zap.String("name", v.Name))
	return false
}

// Pending returns the revocations that have not reached all copysets, sorted by volume id.
func (a *Access) Pending() []Revocation { return a.cat.revoker.pending() }

// raiseTargets processes the volumes that did not fit into earlier transactions (TargetRecord.Raise). A failing target
// does not block the others. It returns an error only if ctx is done or the store has failed permanently. The
// revoker calls it in each round, so it must not wake the revoker.
func (a *Access) raiseTargets(ctx context.Context) error {
	a.mu.RLock()
	listed := a.cat.Targets.listed()
	a.mu.RUnlock()
	for iqn := range listed {
		for more := true; more; {
			var err error
			more, err = a.raiseTarget(ctx, iqn)
			if metastore.Final(err) || ctx.Err() != nil {
				return err
			}
			a.noteTarget(iqn, err)
		}
	}
	return nil
}

// raiseTarget raises the access generation of at least one volume in a target's Raise list, and reports whether it must
// be called again.
func (a *Access) raiseTarget(ctx context.Context, iqn string) (more bool, err error) {
	err = a.cat.w.Update(ctx, func(x *metastore.Tx) error {
		t := a.cat.Targets.get(iqn)
		if t == nil || len(t.Raise) == 0 {
			return nil
		}
		next := t.clone()
		a.raiseListed(x, next)
		if v := next.Raise; x.Len() == 0 && len(v) > 0 {
			// The first volume does not fit into one transaction with the target, so store the volume first and the
			// shortened list second. The turn excludes other writers in between. If the second transaction fails, the
			// generation is raised once more.
			a.cat.Volumes.put(x, a.nextRights(v[0]))
			next.Raise = v[1:]
			a.cat.Targets.put(x.Then(), next)
		} else {
			a.cat.Targets.put(x, next)
		}
		more = len(next.Raise) > 0
		return nil
	})
	return more && err == nil, err
}

// noteTarget records an error in processing a target's Raise list, and logs it once. A nil error clears it.
func (a *Access) noteTarget(iqn string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case err == nil:
		delete(a.mu.unraised, iqn)
	case a.mu.unraised[iqn] != err.Error():
		a.mu.unraised[iqn] = err.Error()
		a.cat.o.Log.Error("access revocation for a target has not reached all copysets, retrying",
			zap.String("target", iqn), zap.Error(err))
	}
}

// Unraised maps each target whose TargetRecord.Raise list cannot be processed to the reason.
func (a *Access) Unraised() map[string]string {
	a.mu.RLock()
	defer a.mu.RUnlock()
	out := maps.Clone(a.mu.unraised)
	listed := a.cat.Targets.listed()
	maps.DeleteFunc(out, func(iqn, _ string) bool { return len(listed[iqn]) == 0 })
	return out
}

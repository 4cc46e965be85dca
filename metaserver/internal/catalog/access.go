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
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// raiseBatch is the most changes that a transaction may have before another volume is added to it.
const raiseBatch = 80

// Access knows who may use a volume, and takes access away: it raises access generations, and has all copysets told.
type Access struct {
	cat *Catalog

	mu struct {
		*sync.RWMutex // the Writer's
		// unraised has the targets whose list (Raise) can not be worked off, each with the reason.
		unraised map[string]string
	}
}

func newAccess(cat *Catalog) *Access {
	a := &Access{cat: cat}
	a.mu.RWMutex = &cat.w.RWMutex
	a.mu.unraised = map[string]string{}
	return a
}

// right returns the right of an initiator to use a volume, or the refusal. The caller holds the turn.
func (a *Access) right(volume layout.VolumeID, initiator string) (accessRight, error) {
	v, err := a.cat.Volumes.usable(volume)
	if err != nil {
		return accessRight{}, err
	}
	if v.NeedsConfirmation != "" {
		return accessRight{}, apierr.New(apierr.Precondition, "volume %q has to be accepted first (ashlar volume accept %s)", v.Name, v.Name)
	}
	by := a.cat.Targets.allowed(volume, initiator)
	if initiator == reservation.SanitizeInitiator && a.cat.Reservations.sanitizes(volume) {
		by = byName
	}
	if by == byNone {
		return accessRight{}, a.denied(v, initiator)
	}
	return accessRight{Volume: v.Name, Access: v.Access, Any: by == byAny}, nil
}

// denied returns the refusal for an initiator that no target lets in.
func (a *Access) denied(v *VolumeRecord, initiator string) error {
	return apierr.New(apierr.Precondition, "initiator %s is allowed in no target that maps volume %q: allow the initiator first (ashlar target allow)",
		initiator, v.Name)
}

// revoke raises the access generations of volumes, because t takes access to them away. x stores t afterwards.
// Volumes that do not fit into x stay on the target's list.
func (a *Access) revoke(x *metastore.Tx, t *TargetRecord, volumes ...layout.VolumeID) {
	t.Raise = append(t.Raise, volumes...)
	a.raiseListed(x, t)
}

// raiseListed adds the next access generation of the volumes on a target's list to x and shortens the list. It stops
// when x would have no room for t, which follows.
func (a *Access) raiseListed(x *metastore.Tx, t *TargetRecord) {
	slices.Sort(t.Raise) // the list is a set, but earlier releases have written volumes twice
	t.Raise = slices.Compact(t.Raise)
	bytes := x.Bytes() + sizeOf(t)
	for ; len(t.Raise) > 0; t.Raise = t.Raise[1:] {
		next := a.nextRights(t.Raise[0])
		if next == nil {
			continue
		}
		if bytes += sizeOf(next); bytes > metastore.BytesMax || x.Len() >= raiseBatch {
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

// await waits, for RaiseWait at most, until the copysets of volumes were told, and returns the others. Run goes on
// telling them in the background. An error means that the term is over.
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
	defer awaited.On(ctx, func(context.Context) string {
		return awaited.List("copyset", a.pendingCopysets(volumes), func(c layout.CopysetID) string { return strconv.FormatUint(uint64(c), 10) })
	})()
	a.cat.revoker.await(ctx, volumes)
	return a.pendingCopysets(volumes), nil
}

// pendingCopysets returns the copysets of volumes that are still to be told, by id.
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

// AwaitRaised waits, for RaiseWait at most, until the copysets of a volume know its access generation. It returns
// whether all do.
func (a *Access) AwaitRaised(ctx context.Context, volume layout.VolumeID) (all bool, err error) {
	untold, err := a.await(ctx, volume)
	return err == nil && len(untold) == 0, err
}

// recordAcks stores that copysets know the access generation of v, unless there is a later one. It returns whether it has to
// be called again.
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

// forget adds the removal of a deleted volume to x. If one transaction does not hold all its attachments it removes
// some and returns true, and has to be called again.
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

// Pending returns the volumes with copysets that do not know of lost access, by id.
func (a *Access) Pending() []Revocation { return a.cat.revoker.pending() }

// raiseTargets works off the lists of volumes (TargetRecord.Raise) that did not fit into earlier transactions. A
// target that fails does not block others. The error is that of ctx or of a store that is of no more use.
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
		a.cat.revoker.wake()
	}
	return nil
}

// raiseTarget raises at least one volume on a target's list, and returns whether it has to be called again.
func (a *Access) raiseTarget(ctx context.Context, iqn string) (more bool, err error) {
	err = a.cat.w.Update(ctx, func(x *metastore.Tx) error {
		t := a.cat.Targets.get(iqn)
		if t == nil || len(t.Raise) == 0 {
			return nil
		}
		next := t.clone()
		a.raiseListed(x, next)
		if v := next.Raise; x.Len() == 0 && len(v) > 0 {
			// The first volume does not fit into one transaction with the target. So its record is stored first, and
			// the shorter list next. The turn excludes other writers in between. If the second transaction fails the
			// volume is raised once more.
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

// noteTarget records the error of work on a target's list, and logs it once. A nil error clears it.
func (a *Access) noteTarget(iqn string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case err == nil:
		delete(a.mu.unraised, iqn)
	case a.mu.unraised[iqn] != err.Error():
		a.mu.unraised[iqn] = err.Error()
		a.cat.o.Log.Error("access to volumes of a target was taken away, and not all copysets can be told, trying again",
			zap.String("target", iqn), zap.Error(err))
	}
}

// Unraised returns the targets whose lists can not be worked off, each with the reason.
func (a *Access) Unraised() map[string]string {
	a.mu.RLock()
	defer a.mu.RUnlock()
	out, listed := maps.Clone(a.mu.unraised), a.cat.Targets.listed()
	maps.DeleteFunc(out, func(iqn, _ string) bool { return len(listed[iqn]) == 0 })
	return out
}

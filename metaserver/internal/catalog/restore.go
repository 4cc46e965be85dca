package catalog

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// restoreGrace is the minimum time after a restore during which neither a schedule nor the trash deletes anything
	// from before it.
	restoreGrace = 24 * time.Hour
	// reconcileEvery is the delay between attempts to reconcile volumes.
	reconcileEvery = 250 * time.Millisecond
	// reconcileRetry is the delay after a failed attempt.
	reconcileRetry = 2 * time.Second
	// reconcileConcurrency is the number of volumes that are reconciled at a time.
	reconcileConcurrency = 16
)

// ReconcileCause is the reason why a volume has to be reconciled.
type ReconcileCause string

const (
	// Restored means that the metadata is older than the cluster.
	Restored ReconcileCause = "restored"
	// Contradicted means that a copyset rejected a step of a clone, rollback or flatten.
	Contradicted ReconcileCause = "contradicted"
)

// Restore is the part of a volume's record about the last metadata restore.
type Restore struct {
	// Pending is set until the volume has been reconciled.
	Pending ReconcileCause `json:"pending,omitempty"`
	// Unsafe means that hosts might read wrong data until then. Hold makes them wait. Only old records have one without the
	// other.
	Unsafe bool `json:"unsafe,omitempty"`
	Hold   bool `json:"hold,omitempty"`
	// UnixMs is the time of the restore. Above is higher than the number of any earlier cut.
	UnixMs int64  `json:"unix_ms,omitempty"`
	Above  uint64 `json:"above,omitempty"`
	// Grace is the end of the grace period as a metastore.Uptime. The previous release omits it.
	Grace time.Duration `json:"grace,omitempty"`
	// Former are the copies that the volume has left since the backup. The end of the reconciliation deletes them.
	Former []layout.VolumeID `json:"former,omitempty"`
	// Access is the volume's access generation in the restored metadata, until all its copysets have been compared with that.
	// Enforced is the highest one from the lost metadata that a copyset had before it got the new one.
	Access   layout.AccessGeneration `json:"access,omitempty"`
	Enforced layout.AccessGeneration `json:"enforced,omitempty"`
	// Discovered means that the metadata lacked the volume, and Updated that it lacked a change of its state.
	Discovered bool `json:"discovered,omitempty"`
	Updated    bool `json:"updated,omitempty"`
}

// Until returns the end of the grace period, in which an administrator is expected to check the restored metadata.
func (r *Restore) Until() time.Time { return time.UnixMilli(r.UnixMs).Add(restoreGrace) }

// Recent reports whether now is within the grace period of a restore.
func (r *Restore) Recent(now time.Time) bool { return r.UnixMs != 0 && now.Before(r.Until()) }

func (r *Restore) end() {
	r.Pending = ""
	r.Unsafe = false
	r.Hold = false
	r.Former = nil
	r.Enforced = 0
}

func (v *VolumeRecord) reconciling() bool { return v.Restore.Pending != "" && !v.Deleting }

// restoredAccess returns the access generation of the state that a restored record has. An earlier recovery may have raised
// Access without having seen all descriptions.
func (v *VolumeRecord) restoredAccess() layout.AccessGeneration {
	return cmp.Or(v.Restore.Access, v.Access)
}

// MayHaveMoved reports whether the volume may have a later copy than its record, until it is reconciled.
func (v *VolumeRecord) MayHaveMoved() bool { return v.reconciling() && v.Restore.Unsafe }

// ImportUnknown reports whether the volume has an import from before a restore, which may have finished since.
func (v *VolumeRecord) ImportUnknown() bool { return v.importing() && v.Restore.UnixMs != 0 }

// Replicas reads what copysets hold. *snapshots.Replicas implements it.
type Replicas interface {
	Inspect(ctx context.Context, copysets []layout.CopysetID, inv snapshots.Inventory) map[layout.CopysetID]error
	Chunks(ctx context.Context, volume layout.VolumeID, copysets []layout.CopysetID, first uint32) ([]snapshots.Chunk, error)
	End(ctx context.Context, v snapshots.Version, offset int64) (int64, error)
}

// Reconciler reconciles volumes after a metadata restore. The copysets have the data, so a volume's record is made to
// match them: its placement, base, snapshots and operation in progress.
//
// Invariants:
//
//  1. Until a volume is reconciled, nothing changes its versions, base or placement. It can only be deleted.
//  2. A volume is reconciled only after every copyset in its newest description has responded. One without a description
//     may have grown into any copyset of its pool, so it waits for all that are known or have a stray replica.
//  3. Each chunk of a volume has data in at most one copyset, and the placement lists every copyset that has versions
//     or a base of the volume. Reconciliation preserves this, so it also holds for a later restore of any backup.
//  4. Reconciliation deletes no data that anything could still read.
//  5. A volume that has moved gets its latest copy (reconcile_layout.go). No layout of a copy is ever guessed.
type Reconciler struct {
	cat *Catalog
	// requested holds the volumes that were marked for reconciliation in this term because of a contradiction. The turn
	// guards it.
	requested map[layout.VolumeID]bool

	mu struct {
		*sync.RWMutex // the Writer's
		// errors maps each volume whose last attempt failed to the reason. The map is replaced, never modified.
		errors map[layout.VolumeID]string
	}
}

func newReconciler(cat *Catalog) *Reconciler {
	rc := &Reconciler{cat: cat, requested: map[layout.VolumeID]bool{}}
	rc.mu.RWMutex = &cat.w.RWMutex
	return rc
}

// probe is what the copysets report right after a restore, before access generations are raised.
type probe struct {
	inv snapshots.Inventory
	// safe has the volumes that hosts can use before their reconciliation.
	safe map[layout.VolumeID]bool
	// failbacks is the result of Reconciler.failbacks.
	failbacks map[layout.VolumeID]bool
}

// probe asks the copysets that the restored metadata knows.
func (rc *Reconciler) probe(ctx context.Context) (p probe) {
	if rc.cat.o.Replicas == nil {
		return p
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	used := map[layout.CopysetID]bool{}
	pools := map[string]bool{}
	for v := range rc.cat.Volumes.all() {
		for _, c := range v.copysets() {
			used[c] = true
		}
		if !pools[v.Pool] { // a rollback may have reached only copysets into which the volume has grown
			candidates, _ := rc.cat.o.Space.Candidates(v.Pool)
			for _, r := range candidates {
				used[r.ID] = true
			}
		}
		pools[v.Pool] = true
	}

	p.inv = snapshots.Inventory{}
	p.safe = map[layout.VolumeID]bool{}
	failed := rc.cat.o.Replicas.Inspect(ctx, slices.Collect(maps.Keys(used)), p.inv)
	for v := range rc.cat.Volumes.all() {
		states := p.inv[v.CopyID()]
		p.safe[v.ID] = !v.Restore.Unsafe && servable(v, states, failed) && !rc.mayRollBack(v, states) && !outgrown(v, newestDescription(states))
	}
	return p
}

// mayRollBack reports whether copysets show the start of a rollback that is missing from the metadata: a fence and a
// new snapshot, with no REBASE after it. Copysets that are unresponsive or newer than the backup may have that REBASE.
// Reconciliation would then finish the rollback, overwriting everything that hosts wrote in the meantime.
func (rc *Reconciler) mayRollBack(v *VolumeRecord, states snapshots.CopysetStates) bool {
	numbers := states.Numbers()
	if len(numbers) == 0 {
		return false
	}
	newest := numbers[len(numbers)-1]
	last, _ := lastRebase(states)
	recorded := slices.ContainsFunc(rc.cat.Snapshots.Records(v.ID), func(r *snapshots.Record) bool { return r.Cut == newest })
	fenced := func(c layout.CopysetID) bool { return states[c].Access > v.Access }
	return newest > last && !recorded && slices.ContainsFunc(v.copysets(), fenced)
}

// servable reports whether the copysets in a restored record show that it gives hosts the right data. That is not the
// case in the middle of a rollback, after a move, or if the volume has grown or moved and another restore may since have
// placed its chunks elsewhere.
func servable(v *VolumeRecord, states snapshots.CopysetStates, failed map[layout.CopysetID]error) bool {
	grownOrMoved := len(v.Ranges) > 1 || v.Copy != 0
	for _, c := range v.copysets() {
		if failed[c] != nil {
			return false
		}
		sealed := states[c].Successor != 0
		restoredSince := states[c].Access.Era() > v.Access.Era()
		if sealed || (grownOrMoved && restoredSince) {
			return false
		}
	}

	last, _ := lastRebase(states)
	return !halfDone(states, last) && !unfinished(v, states) && !fillDiffers(v, states)
}

// takesOver reports whether a restored record is the deletion of a copy (Moves.discard) that no copyset is known to have
// carried out. Another restore may have put that copy into use, so findUnused decides about it again. A copy without a
// description is left to the administrator.
func (rc *Reconciler) takesOver(v *VolumeRecord) bool {
	discardsCopy := v.Deleting && v.Size == 0 && v.Copy != 0
	return discardsCopy && len(v.Pending) >= len(v.copysets()) && rc.cat.o.Replicas != nil
}

// mayBeRevived reports whether a restored record is a permanent deletion that no copyset is known to have carried out.
// Another restore may have brought that volume back.
func (rc *Reconciler) mayBeRevived(v *VolumeRecord) bool {
	return rc.cat.o.Replicas != nil && v.Size != 0 && len(v.Pending) >= len(v.copysets())
}

// begin returns the record of a volume that has to be reconciled after a restore.
func (rc *Reconciler) begin(old *VolumeRecord, above uint64, safe bool) *VolumeRecord {
	next := *old
	if next.Trash != nil {
		next.Trash = rc.cat.Trash.restoredEntry(*next.Trash)
	}
	next.Clone.RestartFill()
	next.Restore.UnixMs = rc.cat.o.Now().UnixMilli()
	next.Restore.Above = above
	next.Restore.Grace = rc.cat.o.Store.Uptime.Now() + restoreGrace
	if rc.cat.o.Replicas != nil {
		next.Restore.Pending = Restored
		next.Restore.Unsafe = !safe
		next.Restore.Hold = !safe
	}
	return &next
}

// request marks a volume for reconciliation because a copyset contradicts its record. It does so at most once per term.
func (rc *Reconciler) request(ctx context.Context, id layout.VolumeID) {
	err := rc.cat.w.Update(ctx, func(x *metastore.Tx) error {
		old := rc.cat.Volumes.get(id)
		if rc.cat.o.Replicas == nil || rc.requested[id] || old == nil || old.Deleting || old.reconciling() {
			return nil
		}
		if err := rc.cat.Admit(old, OpReconcile); err != nil {
			return err
		}
		next := *old
		next.Restore.Pending = Contradicted
		rc.cat.Volumes.put(x, &next)
		x.Apply(func() { rc.requested[id] = true })
		return nil
	})
	if err != nil { // the operation will fail and call request again
		rc.cat.o.Log.Debug("cannot mark volume for reconciliation", zap.Uint64("volume", uint64(id)), zap.Error(err))
	}
}

// skip abandons the reconciliation of a volume, provided that an attempt has failed. The caller holds the turn.
func (rc *Reconciler) skip(v *VolumeRecord) error {
	rc.mu.RLock()
	failed := rc.mu.errors[v.ID] != ""
	rc.mu.RUnlock()
	if v.Clone.Inbound.Kind != "" {
		return errReconciling(v) // only the copysets know whether hosts have used it
	}
	if !failed {
		return apierr.New(apierr.Precondition, "volume %q is still being compared with its copysets, and no action is needed: see ashlar cluster status", v.Name)
	}

	v.Restore.end()
	v.Pending = v.copysets()
	if v.Move.Running() { // its copy stays, because the move may have finished
		rc.cat.Moves.endAfterRestore(v)
	}
	if v.Clone.Work.Kind == snapshots.WorkRollback && !v.Clone.Work.Decided {
		v.Clone.GiveUp(metadataRestored)
	}
	return nil
}

// mayHaveMoved reports whether any volume may have a copy that its record lacks. The caller holds the turn or the lock.
func (rc *Reconciler) mayHaveMoved() bool {
	for v := range rc.cat.Volumes.all() {
		if v.MayHaveMoved() {
			return true
		}
	}
	return false
}

// pending returns the volumes to reconcile.
func (rc *Reconciler) pending() (out []*VolumeRecord) {
	rc.mu.RLock()
	defer rc.mu.RUnlock()
	for v := range rc.cat.Volumes.all() {
		if v.reconciling() {
			out = append(out, v)
		}
	}
	return out
}

// Run reconciles volumes until ctx is done.
func (rc *Reconciler) Run(ctx context.Context) error {
	var s survey
	for {
		pause := reconcileEvery
		pending := rc.pending()
		switch {
		case len(pending) == 0:
			s = survey{}
			pause = time.Second
		case rc.cat.o.Space.Complete():
			if slices.ContainsFunc(pending, func(v *VolumeRecord) bool { return !s.volumes[v.ID] }) {
				s = newSurvey()
			}
			if !rc.attempt(ctx, &s, pending) {
				pause = reconcileRetry
			}
		}
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// errChanged means that a volume or its copysets have changed during an attempt. The next one begins with a new survey.
var errChanged = errors.New("the volume has changed during the comparison")

// attempt reconciles the pending volumes, and reports whether none of them has failed.
func (rc *Reconciler) attempt(ctx context.Context, s *survey, pending []*VolumeRecord) bool {
	rc.ask(ctx, s, pending)
	s.completeFlags = sync.OnceValues(func() (map[uint64]bool, error) { return rc.completeFlags(ctx, s.inv) })

	errs := make([]error, len(pending))
	var g errgroup.Group
	g.SetLimit(reconcileConcurrency)
	for i, v := range pending {
		g.Go(func() error { errs[i] = rc.reconcile(ctx, v.ID, s); return nil })
	}
	_ = g.Wait() // each volume has its own error

	// A volume that leaves s.volumes and is still pending makes Run start a new survey.
	failed := map[layout.VolumeID]string{}
	for i, v := range pending {
		if errs[i] != nil && !errors.Is(errs[i], errChanged) {
			failed[v.ID] = errs[i].Error()
		} else {
			delete(s.volumes, v.ID)
		}
	}

	rc.mu.Lock()
	first := len(rc.mu.errors) == 0
	rc.mu.errors = failed
	rc.mu.Unlock()
	if first && len(failed) > 0 && ctx.Err() == nil {
		rc.cat.o.Log.Warn("cannot compare volumes with their copysets, retrying", zap.Int("volumes", len(failed)), zap.Error(cmp.Or(errs...)))
	}
	return len(failed) == 0
}

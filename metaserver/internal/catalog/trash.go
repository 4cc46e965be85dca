package catalog

import (
	"cmp"
	"context"
	"encoding/hex"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// trashEvery is the interval between checks of the trash.
const trashEvery = time.Second

// clockKey is the key in trashTable of the trash clock. The other keys are volume ids.
const clockKey = "clock"

// TrashEntry describes a deleted volume that can still be undeleted.
type TrashEntry struct {
	// DeletedUnixMs is for display only.
	DeletedUnixMs int64 `json:"deleted_unix_ms,omitempty"`
	// Until is when the volume expires, on the trash clock.
	Until time.Duration `json:"until,omitempty"`
	// Request identifies the call that deleted the volume.
	Request string `json:"request,omitempty"`
	// Restored is true if the deletion is from before a metadata restore. The volume is then never purged early.
	Restored bool `json:"restored,omitempty"`
	// Unconfirmed means that the volume may have been undeleted in the lost metadata. Only a command purges it.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
}

// trashRecord is a volume in the trash, or the record under clockKey.
type trashRecord struct {
	Volume *VolumeRecord `json:"volume,omitempty"`
	TrashEntry
	// Clock is a value of the trash clock, and Uptime the cluster's uptime at that time. The previous release omits Uptime.
	Clock  time.Duration `json:"clock,omitempty"`
	Uptime time.Duration `json:"uptime,omitempty"`
}

// Trash holds the deleted volumes that can still be undeleted.
type Trash struct {
	// Deleting is called with the turn held when a call deletes a volume, and may add to its transaction. It must be set
	// before the catalog is shared.
	Deleting func(x *metastore.Tx, v *VolumeRecord)

	cat *Catalog
	// behind is how far the trash clock is behind the uptime. The turn guards behindStored.
	behind       time.Duration
	behindStored bool
	// leaving is the space that permanently deleted volumes are about to free.
	leaving placement.Purging
	// count is the number of volumes, and outlook the result of the last check. Heartbeats read them.
	count   atomic.Int64
	outlook atomic.Pointer[purgeOutlook]

	mu struct {
		*sync.RWMutex // the Writer's
		volumes       map[layout.VolumeID]*VolumeRecord
	}
}

func newTrash(cat *Catalog) *Trash {
	t := &Trash{cat: cat, leaving: placement.Purging{}}
	t.outlook.Store(&purgeOutlook{})
	t.mu.RWMutex = &cat.w.RWMutex
	t.mu.volumes = map[layout.VolumeID]*VolumeRecord{}
	return t
}

// Left returns how much longer a volume in the trash can be undeleted.
func (t *Trash) Left(v *VolumeRecord) time.Duration { return max(v.Trash.Until-t.clock(), 0) }

// Keep returns Options.TrashKeep.
func (t *Trash) Keep() time.Duration { return t.cat.o.TrashKeep }

// load reads the records of deleted volumes, and the clock.
func (t *Trash) load(ctx context.Context) error {
	var clock trashRecord
	err := metastore.LoadAll(ctx, t.cat.o.Store, trashTable, func(key string, r *trashRecord) error {
		if key == clockKey {
			clock = *r
			return nil
		}
		v := r.Volume
		v.Rights = v.Access
		v.Trash = &r.TrashEntry
		t.cat.Volumes.setLocked(v)
		return nil
	})

	// After a downgrade, the previous release continues from the stored clock, however far the uptime has advanced since.
	uptime := &t.cat.o.Store.Uptime
	uptime.AtLeast(clock.Uptime)
	t.behind = cmp.Or(clock.Uptime, uptime.Now()) - clock.Clock
	t.behindStored = clock.Uptime != 0
	return err
}

// setLocked updates memory for a volume that enters, stays in or leaves the trash.
func (t *Trash) setLocked(v *VolumeRecord) {
	if v.Trash != nil {
		t.mu.volumes[v.ID] = v
	} else {
		delete(t.mu.volumes, v.ID)
	}
	t.count.Store(int64(len(t.mu.volumes)))
}

// clock returns the trash clock. It advances with the cluster's uptime, so a jump of the wall clock purges no volume.
func (t *Trash) clock() time.Duration { return t.cat.o.Store.Uptime.Now() - t.behind }

// putClock adds the trash clock to x.
func (t *Trash) putClock(x *metastore.Tx) {
	uptime := t.cat.o.Store.Uptime.Now()
	x.Put(trashTable, clockKey, trashRecord{Clock: uptime - t.behind, Uptime: uptime})
	x.Apply(func() { t.behindStored = true })
}

// DeleteResult is the result of a deletion.
type DeleteResult struct {
	// Volume is the volume's record if it can be undeleted, and nil otherwise.
	Volume *VolumeRecord
	// Pending lists the copysets that have not been notified of the deletion yet. The volume's space there stays in use
	// until they are.
	Pending []layout.CopysetID
}

// DeleteRequest asks for the deletion of a volume.
type DeleteRequest struct {
	Name string
	// Now bypasses the trash. WithSnapshots allows deleting a volume that has snapshots; they are deleted and undeleted
	// with it. Scheduled snapshots need it only for a permanent deletion.
	Now, WithSnapshots bool
	// Request identifies the call.
	Request string
}

// Delete deletes an unmapped volume. Its name becomes available immediately. Unless Now is set, the volume can be
// undeleted for Options.TrashKeep.
func (t *Trash) Delete(ctx context.Context, q DeleteRequest) (DeleteResult, error) {
	var next *VolumeRecord
	err := t.cat.w.Update(ctx, func(x *metastore.Tx) error {
		old, err := t.cat.Volumes.named(q.Name)
		if err != nil {
			return err
		}
		name := old.Name
		if old.Clone.Inbound.Kind != "" && t.cat.Inbound.Deleting != nil {
			if err := t.cat.Inbound.Deleting(x, old); err != nil {
				return err
			}
		}
		if m := t.cat.Targets.mapped(old.ID); len(m) > 0 {
			iqn, lun, _ := strings.Cut(m[0], "/")
			return apierr.New(apierr.Precondition, "volume %q is mapped as %s: unmap it first (ashlar target unmap %s --lun %s)", name, m[0], iqn, lun)
		}
		worthless := old.Clone.Preparing() && !old.ImportUnknown() && !old.reconciling() && old.Clone.Inbound.Kind != snapshots.InboundStandby
		permanent := q.Now || worthless || t.cat.o.TrashKeep == 0 || old.NeedsConfirmation == ConfirmDeleted
		s := t.cat.Snapshots.Summary(old.ID)
		if kept := s.Ready - s.ForBackup; !q.WithSnapshots && (kept > s.Scheduled || kept > 0 && permanent) {
			return apierr.New(apierr.Precondition, "volume %q has snapshots (%d): delete them first (ashlar volume snapshot list %s), or delete them with the volume (--with-snapshots)",
				name, kept, name)
		}
		op := OpDelete
		if q.Now {
			op = OpDeleteNow
		}
		if err := t.cat.Admit(old, op); err != nil {
			return err
		}
		if t.Deleting != nil {
			t.Deleting(x, old)
		}
		if permanent {
			next = t.gone(old)
		} else {
			next = t.moveToTrash(x, old, q.Request)
		}
		t.cat.Volumes.put(x, next)
		return nil
	})
	if err != nil {
		return DeleteResult{}, err
	}
	pending, err := t.cat.Access.await(ctx, next.ID)
	if next.Trash == nil {
		next = nil
	}
	return DeleteResult{next, pending}, err
}

// moveToTrash returns the record of a volume that moves to the trash.
func (t *Trash) moveToTrash(x *metastore.Tx, v *VolumeRecord, request string) *VolumeRecord {
	t.putClock(x)
	next := v.raised()
	next.Rights = next.Access
	next.Trash = &TrashEntry{DeletedUnixMs: t.cat.o.Now().UnixMilli(), Until: t.clock() + t.cat.o.TrashKeep, Request: request}
	return next
}

// restoredEntry returns the entry for a deletion from before a metadata restore, whose time in the trash starts again.
func (t *Trash) restoredEntry(e TrashEntry) *TrashEntry {
	e.Until = t.clock() + max(t.cat.o.TrashKeep, restoreGrace)
	e.Restored = true
	return &e
}

// takeBack turns a permanent deletion in restored metadata into one that can be undone. Such a record has lost its access
// generation, so only its Stamp can show that a description is newer.
func (t *Trash) takeBack(v *VolumeRecord) {
	stamped := v.Stamps.Name != Stamp{}
	v.Deleting = false
	v.Trash = &TrashEntry{DeletedUnixMs: t.cat.o.Now().UnixMilli(), Unconfirmed: !stamped}
	if stamped {
		v.Restore.Access = firstAccess
	}
}

// gone returns the record of v after its permanent deletion.
func (t *Trash) gone(v *VolumeRecord) *VolumeRecord {
	next := *v
	next.Trash = nil
	next.Deleting = true
	next.Access = layout.DeletedAccess
	next.Pending = slices.Compact(slices.Sorted(slices.Values(append(v.copysets(), t.cat.o.Space.Holding(v.CopyID())...))))
	t.leaving.Add(v.ID, t.cat.o.Space.Held(v.CopyID(), next.Pending), t.cat.o.Now())
	return &next
}

// undelete is one attempt of Undelete. With thin, the volume loses its reservation.
func (t *Trash) undelete(ctx context.Context, which, as, request string, thin bool) (*VolumeRecord, error) {
	if as != "" {
		if err := names.Volume(as); err != nil {
			return nil, err
		}
	}
	var rec *VolumeRecord
	err := t.cat.w.Update(ctx, func(x *metastore.Tx) error {
		rec = t.undeleted(request)
		if rec != nil {
			return nil
		}
		old, err := t.find(which)
		if err != nil {
			return err
		}
		if err := t.cat.Admit(old, OpUndelete); err != nil {
			return err
		}
		if twin := t.cat.Inbound.WithIdentity(old.NAA); twin != nil && twin.Trash == nil { // a metadata restore has revived old
			name := twin.Name
			if t.cat.scope != nil { // the twin may be outside the caller's Scope
				name = naaPrefix + hex.EncodeToString(old.NAA[:])
			}
			return apierr.New(apierr.Exists, "volume %q was restored from a backup with the identity of this one: delete it first", name)
		}
		// With the next generation, each copyset shows after a metadata restore that a description of the deleted volume is stale.
		next := *old.raised()
		next.Rights = next.Access
		next.Trash = nil
		next.Name = cmp.Or(as, old.Name)
		next.Request = request
		if _, taken := t.cat.Volumes.mu.names[next.Name]; taken {
			return apierr.New(apierr.Exists, "volume %q already exists: undelete this one under another name (ashlar volume undelete %s --as NAME)", next.Name, which)
		}
		if err := cmp.Or(t.cat.Volumes.checkLimit(next.Name), t.cat.Volumes.checkOvercommit(old.Pool, old.Size)); err != nil {
			return err
		}
		if thin {
			next.ReservedSize = 0
		} else if next.Reserved() {
			if err := t.cat.requireHold(&next); err != nil {
				return err
			}
		}
		rec = &next
		t.cat.Volumes.put(x, rec)
		x.Apply(t.cat.revoker.wake)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return rec, nil
}

// undeleted returns the volume that an earlier attempt of a call restored, or nil.
func (t *Trash) undeleted(request string) *VolumeRecord {
	if request == "" {
		return nil
	}
	for _, v := range t.cat.Volumes.mu.records {
		if v.Request == request && !v.Deleting {
			return v
		}
	}
	return nil
}

// unrecorded returns a new record if which is the id of a volume that has data in copysets but no record, and nil
// otherwise. Restored metadata lacks the volumes created after the backup.
func (t *Trash) unrecorded(which string) *VolumeRecord {
	number, err := strconv.ParseUint(which, 10, 64)
	id := layout.VolumeID(number)
	if err != nil || t.mu.volumes[id] != nil {
		return nil
	}
	for v := range t.cat.Volumes.all() {
		if v.CopyID() == id || v.Move.Running() && v.Move.ID == id {
			return nil
		}
	}
	copysets := t.cat.o.Space.Holding(id)
	if len(copysets) == 0 {
		return nil
	}
	return &VolumeRecord{ID: id, Name: which, Ranges: []layout.Range{{Chunks: uint32(len(copysets)), Copysets: copysets}}}
}

// Purge permanently deletes a volume in the trash, or frees the space of a volume that is missing from the metadata.
// which is its name or id. Purge returns the copysets that have not freed the space yet.
func (t *Trash) Purge(ctx context.Context, which string) ([]layout.CopysetID, error) {
	var id layout.VolumeID
	err := t.cat.w.Update(ctx, func(x *metastore.Tx) error {
		v := t.unrecorded(which)
		if v != nil && t.cat.Reconciler.mayHaveMoved() {
			return apierr.New(apierr.Precondition, "volume %s may hold the data of a volume that has moved, and is still being compared with its "+
				"copysets: see ashlar cluster status", which)
		}
		if v != nil && t.cat.Volumes.any(v.ID) != nil { // the first copy of a volume that has moved
			v.Copy = v.ID
			v.ID = t.cat.Volumes.newID(x)
		}
		if v == nil {
			var err error
			if v, err = t.find(which); err != nil {
				return err
			}
		}
		id = v.ID
		t.cat.Volumes.put(x, t.gone(v))
		return nil
	})
	if err != nil {
		return nil, err
	}
	return t.cat.Access.await(ctx, id)
}

// matching returns the volumes in the trash with the given name, id or naa:HEX. The caller holds the turn or the lock.
func (t *Trash) matching(which string) (found []*VolumeRecord) {
	naa, isNAA := parseNAA(which)
	for _, v := range t.mu.volumes {
		if v.Name == which || isNAA && v.NAA == naa || strconv.FormatUint(uint64(v.ID), 10) == which {
			found = append(found, v)
		}
	}
	return found
}

func errNotInTrash(which string) error {
	return apierr.New(apierr.NotFound, "volume %q is not in the trash: see ashlar volume list --deleted", which)
}

// find returns the only volume in the trash that matches. The caller holds the turn.
func (t *Trash) find(which string) (*VolumeRecord, error) {
	found := t.matching(which)
	switch len(found) {
	case 0:
		return nil, errNotInTrash(which)
	case 1:
		return found[0], nil
	}
	slices.SortFunc(found, func(a, b *VolumeRecord) int { return cmp.Compare(a.ID, b.ID) })
	var ids []string
	for _, v := range found {
		ids = append(ids, strconv.FormatUint(uint64(v.ID), 10))
	}
	return nil, apierr.New(apierr.Precondition, "%q matches %d deleted volumes: choose one of the ids %s (see ashlar volume list --deleted)",
		which, len(found), format.Few(ids, 10))
}

// oldest returns the volumes in the trash in order of expiry. The caller holds the turn or the lock.
func (t *Trash) oldest() []*VolumeRecord {
	return slices.SortedFunc(maps.Values(t.mu.volumes), func(a, b *VolumeRecord) int {
		return cmp.Or(cmp.Compare(a.Trash.Until, b.Trash.Until), cmp.Compare(a.ID, b.ID))
	})
}

// Run purges expired volumes, and the oldest ones when a host's write waits for space. It returns when ctx is done or the store has
// failed permanently.
func (t *Trash) Run(ctx context.Context) error {
	return metastore.Loop{
		Every: trashEvery, StepFirst: true, Step: t.empty,
		Log: t.cat.o.Log, Failure: "cannot purge deleted volumes, retrying",
	}.Run(ctx)
}

func (t *Trash) empty(ctx context.Context) error {
	var due []*VolumeRecord
	holdings, complete := t.holdings(ctx)
	err := t.cat.w.Update(ctx, func(x *metastore.Tx) error {
		x.Quiet = true
		due = t.due(holdings, complete)
		if len(t.mu.volumes) > 0 && !t.behindStored {
			t.putClock(x)
		}
		return nil
	})
	for i := 0; err == nil && i < len(due); i++ {
		err = t.cat.w.Update(ctx, func(x *metastore.Tx) error {
			v := t.mu.volumes[due[i].ID]
			if v == nil || v.Trash != due[i].Trash {
				return nil // undeleted in the meantime
			}
			t.cat.o.Log.Info("purging deleted volume", zap.Uint64("volume", uint64(v.ID)), zap.String("name", v.Name),
				zap.Duration("before_its_time", max(v.Trash.Until-t.clock(), 0)))
			t.cat.Volumes.put(x, t.gone(v))
			return nil
		})
		t.cat.revoker.wake()
	}
	return err
}

package catalog

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The times of the trash.
const (
	// trashEvery is the time between two checks of the trash.
	trashEvery = time.Second
	// clockEvery is the time between two stores of the trash's clock. Each one causes a copy of the records to
	// chunkservers.
	clockEvery = time.Hour
)

// clockKey is the key of the trash's clock in trashTable. The other keys are ids of volumes.
const clockKey = "clock"

// TrashEntry describes a deleted volume that can come back.
type TrashEntry struct {
	// DeletedUnixMs is for display only.
	DeletedUnixMs int64 `json:"deleted_unix_ms,omitempty"`
	// Until is the end of the volume's time in the trash, on the trash's clock.
	Until time.Duration `json:"until,omitempty"`
	// Request names the call that deleted the volume.
	Request string `json:"request,omitempty"`
	// Restored: the deletion is that of restored metadata, and the volume may have come back since. It stays for its whole time.
	Restored bool `json:"restored,omitempty"`
}

// trashRecord is a volume in the trash, or the trash's clock.
type trashRecord struct {
	Volume *VolumeRecord `json:"volume,omitempty"`
	TrashEntry
	Clock time.Duration `json:"clock,omitempty"`
}

// Trash has the deleted volumes that can come back. The turn guards its clock.
type Trash struct {
	cat *Catalog
	// The clock was at passed when the term began. Time without an active metaserver does not count. A wall clock that
	// jumps purges no volume.
	began  time.Time
	passed time.Duration
	// kept is the time on record.
	kept time.Duration
	// leaving is the space that volumes deleted for good will free.
	leaving placement.Purging

	mu struct {
		*sync.RWMutex // the Writer's
		volumes       map[layout.VolumeID]*VolumeRecord
	}
}

func newTrash(cat *Catalog) *Trash {
	t := &Trash{cat: cat, began: cat.o.Now(), leaving: placement.Purging{}}
	t.mu.RWMutex = &cat.w.RWMutex
	t.mu.volumes = map[layout.VolumeID]*VolumeRecord{}
	return t
}

// Left returns the time for which a volume in the trash can still come back.
func (t *Trash) Left(v *VolumeRecord) time.Duration { return max(v.Trash.Until-t.clock(), 0) }

// Keep returns Options.TrashKeep.
func (t *Trash) Keep() time.Duration { return t.cat.o.TrashKeep }

// load reads the records of deleted volumes, and the clock.
func (t *Trash) load(ctx context.Context) error {
	return metastore.LoadAll(ctx, t.cat.o.Store, trashTable, func(key string, r *trashRecord) error {
		if key == clockKey {
			t.passed, t.kept = r.Clock, r.Clock
			return nil
		}
		v := r.Volume
		v.Rights, v.Trash = v.Access, &r.TrashEntry
		t.cat.Volumes.setLocked(v)
		return nil
	})
}

// setLocked takes over the record of a volume that goes to the trash, is in it, or leaves it.
func (t *Trash) setLocked(v *VolumeRecord) {
	if v.Trash != nil {
		t.mu.volumes[v.ID] = v
	} else {
		delete(t.mu.volumes, v.ID)
	}
}

// clock returns the time of the trash.
func (t *Trash) clock() time.Duration { return t.passed + t.cat.o.Now().Sub(t.began) }

// putClock stores the time of the trash.
func (t *Trash) putClock(x *metastore.Tx) {
	now := t.clock()
	x.Put(trashTable, clockKey, trashRecord{Clock: now})
	x.Apply(func() { t.kept = now })
}

// DeleteResult is the result of a deletion.
type DeleteResult struct {
	// Volume is the record of the volume if it can come back, else nil.
	Volume *VolumeRecord
	// Pending are the copysets that do not know the deletion yet. The volume's space there stays in use until they do.
	Pending []layout.CopysetID
}

// DeleteRequest asks for the deletion of a volume.
type DeleteRequest struct {
	Name string
	// Now: the volume can not come back. WithSnapshots: it may have snapshots, which share its fate.
	Now, WithSnapshots bool
	// Request names the call.
	Request string
}

// Delete deletes a volume without mappings. Its name is free at once. Unless Now is set the volume can come back for
// Options.TrashKeep.
func (t *Trash) Delete(ctx context.Context, q DeleteRequest) (DeleteResult, error) {
	var next *VolumeRecord
	name := q.Name
	err := t.cat.w.Update(ctx, func(x *metastore.Tx) error {
		old, err := t.cat.Volumes.named(name)
		if err != nil {
			return err
		}
		if m := t.cat.Targets.mapped(old.ID); len(m) > 0 {
			iqn, lun, _ := strings.Cut(m[0], "/")
			return apierr.New(apierr.Precondition, "volume %q is mapped as %s: unmap it first (ashlar target unmap %s --lun %s)", name, m[0], iqn, lun)
		}
		if n := t.cat.Snapshots.Summary(old.ID).Ready; n > 0 && !q.WithSnapshots {
			return apierr.New(apierr.Precondition, "volume %q has snapshots (%d): delete them first (ashlar volume snapshot list %s), or with the volume (--with-snapshots)",
				name, n, name)
		}
		if err := cmp.Or(t.cat.uncut(old), t.cat.unawaited(old, q.Now), t.cat.Snapshots.Holds.Unheld(old.ID)); err != nil {
			return err
		}
		if q.Now || old.Clone.Preparing() && !old.ImportUnknown() && !old.reconciling() || t.cat.o.TrashKeep == 0 || old.NeedsConfirmation == ConfirmDeleted {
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
	untold, err := t.cat.Access.await(ctx, next.ID)
	if next.Trash == nil {
		next = nil
	}
	return DeleteResult{next, untold}, err
}

// moveToTrash returns the record of a volume that moves to the trash.
func (t *Trash) moveToTrash(x *metastore.Tx, v *VolumeRecord, request string) *VolumeRecord {
	t.putClock(x)
	next := v.raised()
	next.Rights = next.Access
	next.Trash = &TrashEntry{DeletedUnixMs: t.cat.o.Now().UnixMilli(), Until: t.clock() + t.cat.o.TrashKeep, Request: request}
	return next
}

// gone returns the record of a volume that is deleted for good.
func (t *Trash) gone(v *VolumeRecord) *VolumeRecord {
	next := *v
	next.Trash, next.Deleting, next.Access = nil, true, layout.DeletedAccess
	next.Pending = slices.Compact(slices.Sorted(slices.Values(append(v.copysets(), t.cat.o.Space.Holding(v.ID)...))))
	t.leaving.Add(v.ID, t.cat.o.Space.Held(v.ID, next.Pending), t.cat.o.Now())
	return &next
}

// Undelete restores a volume from the trash. which: its name or id. as: its new name, empty for the old one.
// request: the name of the call.
func (t *Trash) Undelete(ctx context.Context, which, as, request string) (*VolumeRecord, error) {
	if as != "" {
		if err := names.Volume(as); err != nil {
			return nil, err
		}
	}
	var rec *VolumeRecord
	err := t.cat.w.Update(ctx, func(x *metastore.Tx) error {
		if rec = t.undeleted(request); rec != nil {
			return nil
		}
		old, err := t.find(which)
		if err != nil {
			return err
		}
		if old.NeedsConfirmation == ConfirmDeleted {
			return apierr.New(apierr.Precondition, "volume %q went for good after the records were saved, and its data are gone", old.Name)
		}
		next := *old
		next.Trash, next.Name, next.Request = nil, cmp.Or(as, old.Name), request
		if _, taken := t.cat.Volumes.mu.names[next.Name]; taken {
			return apierr.New(apierr.Exists, "there is a volume %q already: give this one another name (ashlar volume undelete %s --as NAME)", next.Name, which)
		}
		if err := t.cat.Volumes.checkLimit(); err != nil {
			return err
		}
		rec = &next
		t.cat.Volumes.put(x, rec)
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

// unrecorded returns a new record for a volume that has data in copysets but no record, and nil for any other. which:
// its id. Restored records lack the volumes that were made after the backup.
func (t *Trash) unrecorded(which string) *VolumeRecord {
	number, err := strconv.ParseUint(which, 10, 64)
	id := layout.VolumeID(number)
	if err != nil || t.cat.Volumes.any(id) != nil {
		return nil
	}
	copysets := t.cat.o.Space.Holding(id)
	if len(copysets) == 0 {
		return nil
	}
	return &VolumeRecord{ID: id, Name: which, Ranges: []layout.Range{{Chunks: uint32(len(copysets)), Copysets: copysets}}}
}

// Purge deletes a volume in the trash for good, or frees the space of a volume that is not on record. which:
// its name or id. It returns the copysets that have not freed the space yet.
func (t *Trash) Purge(ctx context.Context, which string) ([]layout.CopysetID, error) {
	var id layout.VolumeID
	err := t.cat.w.Update(ctx, func(x *metastore.Tx) error {
		v := t.unrecorded(which)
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

// find returns the volume in the trash with a name or an id. The caller holds the turn.
func (t *Trash) find(which string) (*VolumeRecord, error) {
	var found []*VolumeRecord
	for _, v := range t.mu.volumes {
		if v.Name == which || strconv.FormatUint(uint64(v.ID), 10) == which {
			found = append(found, v)
		}
	}
	switch len(found) {
	case 0:
		return nil, apierr.New(apierr.NotFound, "there is no deleted volume %q: see ashlar volume list --deleted", which)
	case 1:
		return found[0], nil
	}
	slices.SortFunc(found, func(a, b *VolumeRecord) int { return cmp.Compare(a.ID, b.ID) })
	var ids []string
	for _, v := range found {
		ids = append(ids, strconv.FormatUint(uint64(v.ID), 10))
	}
	return nil, apierr.New(apierr.Precondition, "%q stands for %d deleted volumes: choose one by its id, %s (see ashlar volume list --deleted)",
		which, len(found), strings.Join(ids, " or "))
}

// oldest returns the volumes in the trash, the next to be purged first. The caller holds the turn or the lock.
func (t *Trash) oldest() []*VolumeRecord {
	return slices.SortedFunc(maps.Values(t.mu.volumes), func(a, b *VolumeRecord) int {
		return cmp.Or(cmp.Compare(a.Trash.Until, b.Trash.Until), cmp.Compare(a.ID, b.ID))
	})
}

// Run purges volumes until ctx ends: each one whose time is over, and the oldest ones when space is short. The
// error is that of ctx or of a store that is of no more use.
func (t *Trash) Run(ctx context.Context) error {
	tick := time.NewTicker(trashEvery)
	defer tick.Stop()
	for failing := false; ; {
		err := t.empty(ctx)
		if metastore.Final(err) || ctx.Err() != nil {
			return err
		}
		if err != nil && !failing {
			t.cat.o.Log.Error("deleted volumes can not go for good, trying again", zap.Error(err))
		}
		failing = err != nil
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

func (t *Trash) empty(ctx context.Context) error {
	var due []*VolumeRecord
	err := t.cat.w.Update(ctx, func(x *metastore.Tx) error {
		x.Quiet = true
		due = t.due()
		if len(t.mu.volumes) > 0 && t.clock()-t.kept >= clockEvery {
			t.putClock(x)
		}
		return nil
	})
	for i := 0; err == nil && i < len(due); i++ {
		err = t.cat.w.Update(ctx, func(x *metastore.Tx) error {
			v := t.mu.volumes[due[i].ID]
			if v == nil || v.Trash != due[i].Trash {
				return nil // it was restored meanwhile
			}
			t.cat.o.Log.Info("a deleted volume goes for good", zap.Uint64("volume", uint64(v.ID)), zap.String("name", v.Name),
				zap.Duration("before_its_time", max(v.Trash.Until-t.clock(), 0)))
			t.cat.Volumes.put(x, t.gone(v))
			return nil
		})
		t.cat.revoker.wake()
	}
	return err
}

// due returns the volumes to purge. The caller holds the turn.
func (t *Trash) due() []*VolumeRecord {
	over := t.leaving.Needed(t.cat.o.Space.NearlyFull(), t.cat.o.Now(), func(id layout.VolumeID) bool { return t.cat.Volumes.get(id) == nil })
	var all []placement.TrashedVolume
	for _, v := range t.oldest() {
		if left := v.Trash.Until - t.clock(); !v.reconciling() && (left <= 0 || !v.Trash.Restored) {
			all = append(all, placement.TrashedVolume{ID: v.ID, Left: left, Attachments: t.cat.Attachments.count(v.ID)})
		}
	}
	var out []*VolumeRecord
	for _, id := range placement.DueForPurge(all, over, func(id layout.VolumeID) placement.DiskBytes {
		return t.cat.o.Space.Held(id, t.mu.volumes[id].copysets())
	}) {
		out = append(out, t.mu.volumes[id])
	}
	return out
}

package catalog

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limits on targets.
const (
	targetsMax = 10_000
	// lunMax is the highest LUN: every initiator supports single-level LUNs up to it.
	lunMax = 255
	// grantsMax bounds the access list of a target.
	grantsMax = 4096
	// targetBytesMax bounds the record. The rest of an etcd request is reserved for the list of volumes that is written
	// when an initiator is denied.
	targetBytesMax = metastore.RequestMax - 64<<10
)

// LUN is a volume in a target.
type LUN struct {
	LUN      uint32          `json:"lun"`
	Volume   layout.VolumeID `json:"volume"`
	ReadOnly bool            `json:"read_only,omitempty"`
	// Shared means that a request has allowed other writers. It only keeps the status quiet, so its loss is harmless.
	Shared bool `json:"shared,omitempty"`
	// Changed is when the LUN was mapped or, in TargetRecord.Freed, when a command has unmapped it.
	Changed Stamp `json:"changed,omitzero"`
}

// same reports whether two LUNs give hosts the same access.
func (l LUN) same(other LUN) bool {
	return l.LUN == other.LUN && l.Volume == other.Volume && l.ReadOnly == other.ReadOnly
}

// TargetRecord is the record of a target in etcd.
type TargetRecord struct {
	IQN  string `json:"iqn"`
	LUNs []LUN  `json:"luns,omitempty"` // sorted by LUN
	// Freed has the last volume of each LUN that was ever unmapped, in the order of the unmaps. The LUN may be in use again.
	// That includes the LUNs of a deleted target with the same name.
	Freed []LUN `json:"freed,omitempty"`
	// EarlierUnmaps has, for each volume, the last entry that Freed has lost to a later unmap of the same LUN.
	EarlierUnmaps []LUN `json:"earlier_unmaps,omitempty"`
	// Grants are the access entries, sorted by name. A shared list is never modified.
	Grants []SealedGrant `json:"-"`
	// Listed holds the same entries in old records; see stored_old.go. Otherwise each entry is a grantRecord.
	Listed []SealedGrant `json:"grants,omitempty"`
	// Redirects are the target's redirects, sorted by gateway name.
	Redirects     []Redirect `json:"redirects,omitempty"`
	CreatedUnixMs int64      `json:"created_unix_ms"`
	// Request identifies the call that created the target.
	Request string `json:"request,omitempty"`
	// Raise lists the volumes whose access generation has yet to be raised after a revocation, because they did not all
	// fit into one transaction. It is sorted by id and has no duplicates.
	Raise []layout.VolumeID `json:"raise,omitempty"`
	// Created is zero for a target that has come from a description. Denied is the last time at which an access entry may
	// have been removed, as far as that matters since a metadata restore.
	Created Stamp `json:"created,omitzero"`
	Denied  Stamp `json:"denied,omitzero"`
	// List tells restored metadata whether the access list is outdated.
	List ListStamps `json:"list,omitzero"`
}

func (t *TargetRecord) clone() *TargetRecord {
	c := *t
	c.LUNs, c.Raise = slices.Clone(t.LUNs), slices.Clone(t.Raise)
	c.Redirects = slices.Clone(t.Redirects)
	c.Freed, c.EarlierUnmaps = slices.Clone(t.Freed), slices.Clone(t.EarlierUnmaps)
	return &c
}

// Name returns the target's short name, or else its iSCSI name.
func (t *TargetRecord) Name() string { return cmp.Or(names.Short(t.IQN), t.IQN) }

// Targets holds the targets, with their LUNs, access lists and redirects.
type Targets struct {
	cat     *Catalog
	lists   accessLists
	secrets grantSealer

	mu struct {
		*sync.RWMutex // the Writer's
		targets       map[string]*TargetRecord
		index         targetIndex
		deleted       map[string]*deletedTarget
	}
}

func newTargets(cat *Catalog) *Targets {
	ts := &Targets{cat: cat, lists: accessLists{store: cat.o.Store, log: cat.o.Log}, secrets: grantSealer{Sealer: cat.o.Sealer}}
	ts.mu.RWMutex = &cat.w.RWMutex
	ts.mu.targets = map[string]*TargetRecord{}
	ts.mu.deleted = map[string]*deletedTarget{}
	ts.mu.index = targetIndex{byVolume: map[layout.VolumeID][]string{}, raise: map[string][]layout.VolumeID{}}
	return ts
}

// load reads the records of targets and their access lists.
func (ts *Targets) load(ctx context.Context) error {
	err := metastore.LoadAll(ctx, ts.cat.o.Store, targetTable, func(_ string, v *TargetRecord) error {
		ts.setLocked(v.IQN, v)
		return nil
	})
	if err != nil {
		return err
	}
	err = ts.loadDeleted(ctx)
	if err != nil {
		return err
	}
	return ts.lists.load(ctx, ts.mu.targets)
}

// get returns the target with the given case-folded name, or nil. The caller holds the turn or the lock.
func (ts *Targets) get(iqn string) *TargetRecord { return ts.mu.targets[iqn] }

// named returns the target with an iSCSI name or a short name. The caller holds the turn or the lock.
func (ts *Targets) named(name string) (*TargetRecord, error) {
	low, err := names.TargetOrShort(name)
	if err != nil {
		return nil, err
	}
	found := ts.matching(low)
	switch len(found) {
	case 0:
		return nil, NoTarget(low)
	case 1:
		return ts.mu.targets[found[0]], nil
	}
	return nil, apierr.New(apierr.Invalid, "several targets have the short name %s: specify one of %s", low, strings.Join(found, ", "))
}

// matching returns the sorted iSCSI names of the targets that a case-folded name refers to. Several have one short name
// only after a recovery from another cluster. The caller holds the turn or the lock.
func (ts *Targets) matching(name string) []string {
	if ts.mu.targets[name] != nil {
		return []string{name}
	}
	if !names.IsShort(name) {
		return nil
	}
	var found []string
	for iqn := range ts.mu.targets {
		if names.Short(iqn) == name {
			found = append(found, iqn)
		}
	}
	slices.Sort(found)
	return found
}

// Resolve returns the iSCSI name of the target with an iSCSI name or a short name.
func (ts *Targets) Resolve(name string) (string, error) {
	ts.mu.RLock()
	defer ts.mu.RUnlock()
	t, err := ts.named(name)
	if err != nil {
		return "", err
	}
	return t.IQN, nil
}

// Find returns the target with an iSCSI name or a short name, or nil. The caller must not modify it.
func (ts *Targets) Find(name string) *TargetRecord {
	ts.mu.RLock()
	defer ts.mu.RUnlock()
	t, _ := ts.named(name) // t is nil after an error
	return t
}

// NoTarget returns the error for a target that does not exist.
func NoTarget(name string) error {
	return apierr.New(apierr.NotFound, "there is no target %s: see ashlar target list", strings.ToLower(name))
}

// change applies f to a copy of the target iqn and stores it, unless safeguard rejects the result. f returns false when
// there is nothing to change.
func (ts *Targets) change(ctx context.Context, iqn string, c Consent, f func(*metastore.Tx, *TargetRecord) (bool, error)) (*TargetRecord, error) {
	var out *TargetRecord
	err := ts.cat.w.Update(ctx, func(x *metastore.Tx) error {
		old, err := ts.named(iqn)
		if err != nil {
			return err
		}
		next := old.clone()
		changed, err := f(x, next)
		if err != nil {
			return err
		}
		out = old
		if !changed {
			return nil
		}
		if err := ts.safeguard(old, next, c); err != nil {
			return err
		}
		out = next
		ts.put(x, next)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// put adds a target's record to x. It skips the write if only access entries have changed.
func (ts *Targets) put(x *metastore.Tx, t *TargetRecord) {
	ts.cat.Describer.stampLUNs(t)
	ts.cat.Describer.stampList(t)
	if old := ts.mu.targets[t.IQN]; old == nil || !sameRecord(old, t) {
		x.Put(targetTable, t.IQN, t)
	}
	x.Apply(func() {
		ts.cat.Describer.stamped()
		ts.setLocked(t.IQN, t)
	})
}

// sameRecord reports whether two records encode to the same bytes.
func sameRecord(a, b any) bool {
	x, errA := metastore.Encode(a)
	y, errB := metastore.Encode(b)
	return errA == nil && errB == nil && bytes.Equal(x, y)
}

// Create creates a target with no LUNs and an empty access list. name is an iSCSI name or a short name.
func (ts *Targets) Create(ctx context.Context, name, request string) (*TargetRecord, error) {
	return ts.create(ctx, name, request, func(*metastore.Tx, *TargetRecord) error { return nil })
}

// create creates a target, which fill completes in the same transaction.
func (ts *Targets) create(ctx context.Context, name, request string, fill func(*metastore.Tx, *TargetRecord) error) (*TargetRecord, error) {
	low, err := names.TargetOrShort(name)
	if err != nil {
		return nil, err
	}
	iqn := low
	if names.IsShort(low) {
		iqn = names.Derive(low)
	}
	var rec *TargetRecord
	err = ts.cat.w.Update(ctx, func(x *metastore.Tx) error {
		if found := ts.matching(low); len(found) > 0 {
			rec = ts.mu.targets[found[0]]
			if request == "" || rec.Request != request {
				return apierr.New(apierr.Exists, "target %s already exists: choose another name, or add hosts to it with ashlar target allow", low)
			}
			return nil
		}
		if len(ts.mu.targets) >= targetsMax {
			return apierr.New(apierr.Exhausted, "the cluster has reached the limit of %d targets: map the volume to an existing target", len(ts.mu.targets))
		}
		rec = ts.newRecord(iqn)
		rec.Request = request
		if err := fill(x, rec); err != nil {
			return err
		}
		ts.put(x, rec)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return rec, nil
}

// Delete deletes a target, which must have no LUNs.
func (ts *Targets) Delete(ctx context.Context, iqn string) error {
	return ts.cat.w.Update(ctx, func(x *metastore.Tx) error {
		t, err := ts.named(iqn)
		if err != nil {
			return err
		}
		if len(t.LUNs) > 0 {
			return apierr.New(apierr.Precondition, "target %s still has mapped volumes (%d): unmap them first (ashlar target unmap %s --lun %d)",
				t.Name(), len(t.LUNs), t.Name(), t.LUNs[0].LUN)
		}
		if len(t.Raise) > 0 {
			return apierr.New(apierr.Precondition, "access to volumes of target %s is still being revoked: try again in a moment", t.IQN)
		}
		ts.endReservations(x, t, t.Grants...)
		ts.lists.deleteAll(x, t.clone())
		ts.forget(x, t, ts.cat.Describer.stampAfterRestore())
		return nil
	})
}

// MapOptions are the options of a new mapping.
type MapOptions struct {
	ReadOnly bool
	Consent
}

// MapLUN maps a volume to a LUN of a target. It is idempotent.
func (ts *Targets) MapLUN(ctx context.Context, iqn string, lun uint32, volume string, o MapOptions) (*TargetRecord, error) {
	if lun > lunMax {
		return nil, apierr.New(apierr.Invalid, "a LUN must be a number from 0 to %d, not %d", lunMax, lun)
	}
	return ts.change(ctx, iqn, o.Consent, func(_ *metastore.Tx, t *TargetRecord) (bool, error) {
		v, err := ts.cat.Volumes.named(volume)
		if err != nil {
			return false, err
		}
		if err := ts.cat.Admit(v, OpMap); err != nil {
			return false, err
		}
		want := LUN{LUN: lun, Volume: v.ID, ReadOnly: o.ReadOnly}
		for i, l := range t.LUNs {
			switch {
			case l.same(want):
				return t.share(i, o.Consent), nil
			case l.LUN == lun:
				return false, apierr.New(apierr.Exists, "LUN %d of %s is in use by volume %q%s: unmap it first, or choose another LUN",
					lun, t.IQN, ts.cat.Volumes.nameOf(l.Volume), readOnlyNote(l.ReadOnly))
			case l.Volume == v.ID:
				return false, apierr.New(apierr.Exists, "volume %q is already LUN %d of %s: unmap it first to change its LUN", volume, l.LUN, t.IQN)
			}
		}
		t.addLUN(want)
		return true, nil
	})
}

// UnmapLUN removes a volume from a target and raises its access generation. It returns the copysets that have not been
// notified yet.
func (ts *Targets) UnmapLUN(ctx context.Context, iqn string, lun uint32) (*TargetRecord, []layout.CopysetID, error) {
	var raised []layout.VolumeID
	t, err := ts.change(ctx, iqn, Consent{}, func(x *metastore.Tx, t *TargetRecord) (bool, error) {
		i := slices.IndexFunc(t.LUNs, func(l LUN) bool { return l.LUN == lun })
		if i < 0 {
			return false, apierr.New(apierr.NotFound, "target %s has no LUN %d: see ashlar target show %s", t.Name(), lun, t.Name())
		}
		raised = append(raised, t.LUNs[i].Volume)
		ts.unmap(t, i, ts.cat.Describer.stamp())
		ts.cat.Access.revoke(x, t, raised...)
		return true, nil
	})
	if err != nil {
		return nil, nil, err
	}
	pending, err := ts.cat.Access.await(ctx, raised...)
	return t, pending, err
}

// unmap removes t.LUNs[i]. The target takes over what the volume's description has shown about its access list.
func (ts *Targets) unmap(t *TargetRecord, i int, at Stamp) {
	t.Denied = newest(t.Denied, ts.listKnownBy(t.LUNs[i]))
	ts.removeLUN(t, i)
	t.Freed[len(t.Freed)-1].Changed = at
}

func readOnlyNote(readOnly bool) string {
	if readOnly {
		return " (read-only)"
	}
	return ""
}

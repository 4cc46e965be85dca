package catalog

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Scope is the part of the catalog that a limited user may use: the volumes whose names begin with Prefix.
//
// Invariants of a change that is made with the context of Catalog.Within:
//
//  1. Its Subjects are in the scope when it commits.
//  2. Every volume whose record it writes is in the scope, before and after.
//  3. It does not raise the provisioned size of the scope above Quota, or the size of its labels and bindings above
//     scopeTextMax.
//  4. Its errors do not depend on whether a volume outside the scope exists, or on the secrets of one.
type Scope struct {
	User, Prefix string
	// Quota is in bytes. 0 means no limit.
	Quota uint64
}

// Covers reports whether a volume with this name is in the scope.
func (s *Scope) Covers(name string) bool { return strings.HasPrefix(name, s.Prefix) }

// Subjects are the volumes that a request refers to. Empty strings are ignored.
type Subjects struct {
	// Volumes are names or naa:HEX, and NewName is a name that a volume is to get.
	Volumes []string
	NewName string
	// NewNames are further such names.
	NewNames []string
	IDs      []layout.VolumeID
	// Trashed is a name, an id or naa:HEX in the trash.
	Trashed string
	// Binds is true if the request changes the bindings of Volumes.
	Binds bool
}

// AdmitScope is CheckScope for the start of a call. It also rejects a volume that does not exist, with the error that
// one outside the scope gets. Otherwise the call's other errors would distinguish the two.
func (cat *Catalog) AdmitScope(s *Scope, q *Subjects) error {
	cat.w.RLock()
	defer cat.w.RUnlock()
	return cat.checkScope(s, q, true)
}

// CheckScope returns an error if a request refers to a volume outside a scope. The caller holds neither the turn nor the
// lock.
func (cat *Catalog) CheckScope(s *Scope, q *Subjects) error {
	cat.w.RLock()
	defer cat.w.RUnlock()
	return cat.checkScope(s, q, false)
}

func (cat *Catalog) checkScope(s *Scope, q *Subjects, mustExist bool) error {
	for _, name := range q.Volumes {
		v, _ := cat.Volumes.named(name) // v is nil after an error
		err := s.checkName(name)
		switch {
		case err != nil, name == "", v == nil && !mustExist:
		case v == nil || !s.Covers(v.Name):
			err = errNoVolume(name)
		case q.Binds:
			err = cat.checkOwnTarget(s, v)
		}
		if err != nil {
			return err
		}
	}
	for _, id := range q.IDs {
		if v := cat.Volumes.any(id); v == nil || !s.Covers(v.Name) {
			return apierr.New(apierr.NotFound, "there is no volume %d", id)
		}
	}
	for _, name := range q.NewNames {
		if err := s.checkName(name); err != nil {
			return err
		}
	}
	return cmp.Or(s.checkName(q.NewName), cat.checkTrashed(s, q.Trashed, mustExist))
}

// checkName rejects a name outside the scope. It accepts naa:HEX, which is not a name.
func (s *Scope) checkName(name string) error {
	if name == "" || s.Covers(name) || strings.HasPrefix(name, naaPrefix) {
		return nil
	}
	return apierr.New(apierr.Denied, "user %s is limited to volumes whose names begin with %q, and %.140q does not: "+
		"use such a name, or another user's token", s.User, s.Prefix, name)
}

// checkOwnTarget returns an error if a volume's own target also gives access to a volume outside the scope.
func (cat *Catalog) checkOwnTarget(s *Scope, v *VolumeRecord) error {
	if t := cat.Targets.get(v.BindingTarget()); t != nil && !cat.coversLUNs(s, t) {
		return apierr.New(apierr.Denied, "the target of volume %q also has a volume outside the prefix %q: "+
			"ask an operator without a prefix to unmap that one (ashlar target show %s)", v.Name, s.Prefix, t.IQN)
	}
	return nil
}

// coversLUNs reports whether a target maps no volume outside the scope.
func (cat *Catalog) coversLUNs(s *Scope, t *TargetRecord) bool {
	return !slices.ContainsFunc(t.LUNs, func(l LUN) bool {
		v := cat.Volumes.any(l.Volume)
		return v == nil || !s.Covers(v.Name)
	})
}

// checkTrashed returns an error if Trash.Undelete or Trash.Purge could take which for a volume outside the scope.
func (cat *Catalog) checkTrashed(s *Scope, which string, mustExist bool) error {
	if which == "" {
		return nil
	}
	found := cat.Trash.matching(which)
	outside := func(v *VolumeRecord) bool { return !s.Covers(v.Name) }
	if len(found) == 0 && mustExist || slices.ContainsFunc(found, outside) || cat.Trash.unrecorded(which) != nil {
		return errNotInTrash(which)
	}
	return nil
}

// TargetsIn returns the names of the targets that map volumes of a scope, and no others.
func (cat *Catalog) TargetsIn(s *Scope) map[string]bool {
	out := map[string]bool{}
	for _, t := range cat.Targets.List(s) {
		out[t.IQN] = true
	}
	return out
}

// Within returns a context with which every change of the catalog keeps the invariants of Scope. The checks run in the
// change's own turn, so no other change can come between them and the commit.
func (cat *Catalog) Within(ctx context.Context, s *Scope, q *Subjects) context.Context {
	vs := cat.Volumes
	return cat.w.Guarded(ctx, func(change func() error) error {
		if err := cmp.Or(cat.checkScope(s, q, false), cat.admitLimitedUser(q)); err != nil {
			return err
		}
		vs.written = map[layout.VolumeID]*VolumeRecord{}
		cat.scope = s
		defer func() {
			vs.written = nil
			cat.scope = nil
		}()
		if err := change(); err != nil {
			return err
		}
		return vs.checkWritten(s)
	})
}

// admitLimitedUser returns an error if the state of a volume forbids changes by a user with a prefix.
func (cat *Catalog) admitLimitedUser(q *Subjects) error {
	for _, name := range q.Volumes {
		v, _ := cat.Volumes.named(name) // the change itself reports a missing volume
		if v == nil {
			continue
		}
		if err := cat.Admit(v, OpLimitedUser); err != nil {
			return err
		}
	}
	return nil
}

// checkWritten checks the records that the current change is about to store.
func (vs *Volumes) checkWritten(s *Scope) error {
	var more int64
	moreText := 0
	for id, v := range vs.written {
		old := vs.any(id)
		if !s.Covers(v.Name) || old != nil && !s.Covers(old.Name) {
			return apierr.New(apierr.Denied, "this would change a volume outside the prefix %q: ask an operator without a prefix", s.Prefix)
		}
		if old != nil && old.Labels[labels.DefaultSchedule] != v.Labels[labels.DefaultSchedule] {
			return apierr.New(apierr.Denied, "user %s cannot change schedules, and so not the label %s: ask an operator without a prefix", s.User, labels.DefaultSchedule)
		}
		more += v.charge() - old.charge()
		moreText += v.labelBytes() - old.labelBytes()
	}
	if err := vs.cat.checkText(moreText); err != nil {
		return err
	}
	if more <= 0 || s.Quota == 0 {
		return nil
	}
	used := vs.provisioned(s.Prefix)
	if total := used + uint64(more); total > s.Quota {
		return apierr.New(apierr.Exhausted, "user %s has a quota of %s, of which %s are provisioned, and this needs %s more: delete a volume, "+
			"or ask an admin to raise the quota (ashlar user quota %[1]s %[5]dGiB)",
			s.User, format.RoundedSize(s.Quota), format.RoundedSize(used), format.RoundedSize(uint64(more)), (total+1<<30-1)>>30)
	}
	return nil
}

// charge returns the size that counts against a quota. A deleted volume does not count, even in the trash. A rollback
// to a larger snapshot counts from its start, because it cannot be refused later. v may be nil.
func (v *VolumeRecord) charge() int64 {
	switch {
	case v == nil || v.Deleting || v.Trash != nil:
		return 0
	case v.Clone.Work.Kind == snapshots.WorkRollback:
		return max(v.Size, v.Clone.Work.To.Size)
	}
	return v.Size
}

// Provisioned returns the size that counts against the quota of a user with this prefix, in bytes.
func (vs *Volumes) Provisioned(prefix string) uint64 {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	return vs.provisioned(prefix)
}

// NamesWith returns the sorted names of the volumes that a user with this prefix could reach, including those in the trash.
func (vs *Volumes) NamesWith(prefix string) (names []string) {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	for v := range vs.all() {
		if !v.Deleting && strings.HasPrefix(v.Name, prefix) {
			names = append(names, v.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (vs *Volumes) provisioned(prefix string) (total uint64) {
	for _, v := range vs.covered(&Scope{Prefix: prefix}) {
		total += uint64(v.charge())
	}
	return total
}

package restores

import (
	"context"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// flattenDepth is the length of the chain of bases at which a promoted volume is flattened. A shorter chain is left alone,
// because a flatten copies all data, and a promoted volume is busy.
const flattenDepth = 4

// promotable returns the snapshot that each member would have after a promotion. It is nil for a volume that has joined
// the group after the last backup that was applied. The caller holds the turn or the lock.
func (m *Manager) promotable(s *standby) ([]*snapshots.Record, error) {
	out := make([]*snapshots.Record, len(s.Members))
	some := false
	for i, b := range s.Members {
		out[i] = m.snapshot(b.Volume, b.Applied.Cut)
		v := m.volumes.Get(b.Volume)
		switch {
		case out[i] != nil || b.Adopting != 0:
			some = true
		case v == nil || b.Applied.Cut != 0 || v.Clone.Inbound.FlagNumber != 0: // not a new member, so it needs a snapshot
			return nil, apierr.New(apierr.Precondition, "standby %s has no complete copy of its volumes: wait until it has applied a backup (ashlar standby list)", m.label(s))
		}
	}
	if !some {
		return nil, apierr.New(apierr.Precondition, "standby %s has not applied its first backup yet: wait for that (ashlar standby list)", m.label(s))
	}
	return out, nil
}

// Promote turns the volumes of a standby into ordinary ones, with the last backup that it has applied. If ctx is done
// first, the promotion continues, and a retry of the call waits for it.
func (m *Manager) Promote(ctx context.Context, names []string, call string) (*metav1.PromoteStandbyReply, error) {
	var s *standby
	var out *metav1.PromoteStandbyReply
	err := m.update(ctx, func(x *metastore.Tx) (err error) {
		out = m.promoted(names, call)
		if out != nil && call != "" {
			return nil
		}

		if s, err = m.find(names, "promote"); err != nil || s.Promoting != "" {
			return err
		}
		volumes, err := m.settled(s)
		if err != nil {
			return err
		}
		if _, err := m.promotable(s); err != nil {
			return err
		}

		// The era lets repaired recognize a promotion from before a metadata restore.
		s = s.clone()
		s.Promoting, s.Call = stopping, call
		for _, v := range volumes {
			s.Era = max(s.Era, v.Access.Era())
		}
		m.o.Jobs.Cancel(x, s.Job)
		m.put(x, s)
		return nil
	})
	if err != nil {
		return nil, err
	}

	if s == nil {
		return out, nil
	}
	return m.awaitPromotion(ctx, s, names)
}

func (m *Manager) awaitPromotion(ctx context.Context, s *standby, names []string) (*metav1.PromoteStandbyReply, error) {
	defer awaited.On(ctx, func(context.Context) string {
		what := "the copysets of the volumes"
		m.noteUnlocked(s.ID, func(st *status) {
			if st.stepError != "" {
				what += " (" + st.stepError + ")"
			}
		})
		return what
	})()
	for {
		m.w.RLock()
		news := m.records.news
		now := m.records.standbys[s.ID]
		var out *metav1.PromoteStandbyReply
		if now == nil {
			out = m.promoted(names, s.Call)
		}
		m.w.RUnlock()
		switch {
		case out != nil:
			return out, nil
		case now == nil || now.Promoting == "":
			return nil, apierr.New(apierr.Precondition, "the promotion was interrupted: see ashlar standby list")
		}
		select {
		case <-news:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// promoted returns the result of the promotion that a call has started, or nil. The caller holds the turn or the lock.
func (m *Manager) promoted(names []string, call string) (out *metav1.PromoteStandbyReply) {
	for _, name := range slices.Sorted(slices.Values(m.currentNames(names))) {
		v, err := m.volumes.Named(name)
		if err != nil || v.Clone.Inbound.Kind != "" || v.Promotion.Request != call {
			continue
		}
		if out == nil {
			out = &metav1.PromoteStandbyReply{Backup: v.Promotion.Backup, TakenUnixMs: v.Promotion.TakenUnixMs}
		}
		out.Volumes = append(out.Volumes, name)
		if len(m.volumes.Mapped(v.ID)) == 0 {
			out.Unmapped = append(out.Unmapped, name)
		}
	}
	return out
}

// fenceForPromotion fences the volumes that a job has written to, and deletes those that have no backup yet.
func (m *Manager) fenceForPromotion(ctx context.Context, s *standby) error {
	return m.change(ctx, s, func(x *metastore.Tx, next *standby, volumes []*catalog.VolumeRecord) error {
		to, err := m.promotable(s)
		if err != nil { // a user has deleted the snapshot from the start of a failback
			next.Promoting = ""
			return nil //nolint:nilerr // the caller of Promote gets this error when it tries again
		}

		next.Promoting = fencing
		next.Members = nil
		for i, v := range volumes {
			if to[i] == nil {
				if err := m.volumes.Discard(x, v); err != nil {
					return err
				}
				continue
			}
			next.Members = append(next.Members, s.Members[i])
			if !s.Members[i].clean(v) {
				m.volumes.Fence(x, v)
			}
		}
		return nil
	})
}

// fencedVolumes returns the volumes of a standby once they are fenced and not being rolled back.
func (m *Manager) fencedVolumes(ctx context.Context, s *standby) (volumes []*catalog.VolumeRecord, err error) {
	if err := m.read(func() (err error) { volumes, err = m.settled(s); return err }); err != nil {
		return nil, err
	}
	for _, v := range volumes {
		if err := m.o.Catalog.Clones.AwaitRollback(ctx, v.ID); err != nil {
			return nil, err
		}
	}
	return m.fenced(ctx, volumes)
}

// rewind starts the rollback of the volumes that differ from the last backup that was applied.
func (m *Manager) rewind(ctx context.Context, s *standby) error {
	if _, err := m.fencedVolumes(ctx, s); err != nil {
		return err
	}

	return m.change(ctx, s, func(x *metastore.Tx, next *standby, volumes []*catalog.VolumeRecord) error {
		to, err := m.promotable(s)
		if err != nil {
			next.Promoting = ""
			return nil //nolint:nilerr // as in fenceForPromotion
		}

		next.Promoting, next.FlagNumber = rewinding, m.o.Catalog.Snapshots.Number(x)
		for i, v := range volumes {
			if s.Members[i].clean(v) {
				continue
			}
			rolled := *v
			rolled.Clone.Work = snapshots.Work{Kind: snapshots.WorkRollback, StartedUnixMs: time.Now().UnixMilli(), To: snapshots.OriginOf(v.Name, to[i]), Decided: true}
			rolled.Clone.Work.To.Number = m.o.Catalog.Snapshots.Number(x)
			m.volumes.Put(x, &rolled)
		}
		return nil
	})
}

// rewound reports whether all volumes of a promotion have the content of Applied. If copysets lack that snapshot, a
// reconciliation aborts the rollback, or finishes it without their data and deletes the snapshot.
func (m *Manager) rewound(s *standby, volumes []*catalog.VolumeRecord) bool {
	m.w.RLock()
	defer m.w.RUnlock()
	for i, v := range volumes {
		b := &s.Members[i]
		rolledBack := v.Clone.Origin.Base() == layout.Base{Volume: v.CopyID(), Version: b.Applied.Cut} && m.snapshot(v.ID, b.Applied.Cut) != nil
		if !b.clean(v) && !rolledBack {
			return false
		}
	}
	return true
}

// release makes the volumes of a promotion usable, and removes the standby.
func (m *Manager) release(ctx context.Context, s *standby) error {
	volumes, err := m.fencedVolumes(ctx, s)
	if err != nil {
		return err
	}
	if !m.rewound(s, volumes) { // the promotion starts again
		return m.change(ctx, s, func(_ *metastore.Tx, next *standby, _ []*catalog.VolumeRecord) error {
			next.Promoting = stopping
			return nil
		})
	}

	// Once the volumes are ordinary ones, nothing would delete the standby's other snapshots.
	if err := m.collect(ctx, s); err != nil {
		return err
	}
	err = m.update(ctx, func(x *metastore.Tx) error {
		for _, b := range s.Members {
			if b.Applied.Backup.ID != "" {
				m.recordOrigin(x, s.Repository, b.Volume, b.Applied.Backup, b.Applied.Cut)
			}
		}
		return nil
	})

	// Every volume gets the number before any is flagged complete (invariant 7).
	if err == nil {
		err = m.storeFlag(ctx, volumes, snapshots.InboundFlag{Number: s.FlagNumber})
	}
	if err == nil {
		err = m.storeFlag(ctx, volumes, snapshots.InboundFlag{Number: s.FlagNumber, Complete: true})
	}
	if err != nil {
		return err
	}

	// One transaction makes all volumes usable (invariant 1), and notifies the gateways.
	last := s.oldest()
	return m.change(ctx, s, func(x *metastore.Tx, next *standby, volumes []*catalog.VolumeRecord) error {
		x.Quiet = false
		next.Members = nil
		for i, v := range volumes {
			m.volumes.Put(x, m.promotedRecord(v, &s.Members[i], catalog.Promotion{Request: s.Call, Backup: last.Backup.ID, TakenUnixMs: last.TakenUnixMs}))
		}

		names := nameList(volumes)
		content := "backup " + last.Backup.ID
		if last.Backup.ID == "" {
			content = "the data from before the failback"
		}
		x.Apply(func() { m.event("promoted", "volume "+names, "Promoted standby %s, with %s.", names, content) })
		return nil
	})
}

// promotedRecord returns the record of a volume after its promotion. The caller holds the turn.
func (m *Manager) promotedRecord(v *catalog.VolumeRecord, b *member, p catalog.Promotion) *catalog.VolumeRecord {
	next := *v
	s := &next.Clone
	s.EndInbound()
	s.Rollbacks++ // gateways notify the hosts that the content has changed

	// A salvage recognizes a replica that lacks the last backup by the number of its snapshot.
	if r := m.snapshot(v.ID, b.Applied.Cut); r != nil && b.Applied.Backup.ID != "" && r.Cut > s.Replaced.Number {
		s.Replaced = snapshots.Replacement{Number: r.Cut, Ranges: r.Ranges}
	}

	next.Promotion = p
	if len(s.Origin.Bases) >= flattenDepth {
		s.Work = snapshots.Work{Kind: snapshots.WorkFlatten, StartedUnixMs: time.Now().UnixMilli()}
	}
	return &next
}

// Delete ends a standby, and permanently deletes its volumes. Their data is in the repository, except for the snapshots
// from before a failback or a salvage, which need withSnapshots.
func (m *Manager) Delete(ctx context.Context, names []string, withSnapshots bool) error {
	return m.update(ctx, func(x *metastore.Tx) error {
		s, err := m.find(names, "delete")
		if err != nil {
			return err
		}
		volumes, err := m.settled(s)
		switch {
		case err != nil:
			return err
		case s.Promoting != "" || s.adopting():
			return apierr.New(apierr.Precondition, "standby %s is being promoted, or its failback is starting: try again in a moment", m.label(s))
		}

		for _, v := range volumes {
			if err := m.checkDeletable(s, v, withSnapshots); err != nil {
				return err
			}
			if err := m.volumes.Discard(x, v); err != nil {
				return err
			}
		}

		next := s.clone()
		label := m.label(s)
		next.Members = nil
		m.put(x, next)
		m.o.Jobs.Cancel(x, s.Job)
		x.Apply(func() { m.event("standby-deleted", "volume "+label, "Deleted standby %s and its volumes.", label) })
		return nil
	})
}

func (m *Manager) checkDeletable(s *standby, v *catalog.VolumeRecord, withSnapshots bool) error {
	if luns := m.volumes.Mapped(v.ID); len(luns) > 0 {
		iqn, lun, _ := strings.Cut(luns[0], "/")
		return apierr.New(apierr.Precondition, "volume %q is mapped as %s: unmap it first (ashlar target unmap %s --lun %s)", v.Name, luns[0], iqn, lun)
	}
	for _, r := range m.o.Catalog.Snapshots.Records(v.ID) {
		if r.State == snapshots.Ready && !v.Clone.Inbound.Owns(r) && !withSnapshots {
			return apierr.New(apierr.Precondition, "snapshot %s@%s is from before a failback or a salvage, and may have the only copy of its data: clone what you need "+
				"(ashlar volume snapshot list %[1]s), and run ashlar standby delete %[3]s --with-snapshots", v.Name, r.Name, m.label(s))
		}
	}
	return nil
}

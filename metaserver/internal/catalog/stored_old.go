package catalog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// moveListed moves access entries from the records of their targets, where feature level 1 stored them, to records of their
// own. A target's list is deleted with or after its last entry, so the next metaserver redoes an interrupted migration.
func (l *accessLists) moveListed(ctx context.Context, targets map[string]*TargetRecord) error {
	var b metastore.Batch
	moved := 0
	flushIfFull := func() error {
		if b.Len() < metastore.BatchMax && b.Bytes() < metastore.BytesMax/2 {
			return nil
		}
		err := l.store.Commit(ctx, &b)
		b = metastore.Batch{}
		return err
	}
	for _, iqn := range slices.Sorted(maps.Keys(targets)) {
		t := targets[iqn]
		if len(t.Listed) == 0 {
			continue
		}
		for _, g := range t.Listed {
			if err := flushIfFull(); err != nil {
				return err
			}
			b.Put(grantTable, grantKey(iqn, g.Name), grantRecord{iqn, g})
			moved++
		}
		if err := flushIfFull(); err != nil {
			return err
		}
		t.Listed = nil
		b.Put(targetTable, iqn, t)
	}
	if moved > 0 {
		l.log.Info("moved access list entries to separate records", zap.Int("entries", moved))
	}
	return l.store.Commit(ctx, &b)
}

// legacyRestoreFailure stands for MayHaveSwitched in the records of releases up to 0.5.0. It must never change.
const legacyRestoreFailure = "the metadata was restored"

// failSanitizes marks each SANITIZE that a release up to 0.6.0 has left running as failed. The new access generation
// stops the gateway that does the work, and the new version makes it report the failure to a host that waits.
func (rs *Reservations) failSanitizes(ctx context.Context) error {
	var running []layout.VolumeID
	rs.mu.RLock()
	for id, rec := range rs.mu.records {
		if rec.State.Sanitize.Runs() {
			running = append(running, id)
		}
	}
	rs.mu.RUnlock()

	for _, id := range running {
		err := rs.cat.w.Update(ctx, func(x *metastore.Tx) error {
			v := rs.cat.Volumes.any(id)
			if v == nil || v.Deleting {
				return nil
			}
			state := rs.of(v).State
			failed := *state.Sanitize
			failed.Failed = true
			rs.putFenced(x, v, state.WithSanitize(&failed))
			x.Apply(func() {
				rs.cat.o.Log.Warn("stopped an unfinished SANITIZE; accept or delete the volume", zap.String("volume", v.Name))
			})
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Backup holds the volumes and targets in a metadata backup. Volumes have no descriptions until the cluster has run at
// feature level 7 or higher. A later metadata backup than the restored one then takes their place.
type Backup struct {
	volumes []*Description
	targets []*TargetRecord
	grants  []grantRecord
}

// Add adds a record of the backup, unless it belongs to another table.
func (b *Backup) Add(table string, value []byte) (err error) {
	switch table {
	case volumeTable:
		d := &Description{}
		err = json.Unmarshal(value, &d.Volume)
		b.volumes = append(b.volumes, d)
	case trashTable:
		var r trashRecord
		err = json.Unmarshal(value, &r)
		b.volumes = append(b.volumes, &Description{Volume: r.Volume, InTrash: true})
	case targetTable:
		t := &TargetRecord{}
		err = json.Unmarshal(value, t)
		b.targets = append(b.targets, t)
	case grantTable:
		var g grantRecord
		err = json.Unmarshal(value, &g)
		b.grants = append(b.grants, g)
	}
	return err
}

// lunsOf returns the LUNs of a volume.
func (b *Backup) lunsOf(v *VolumeRecord) []DescribedLUN {
	var targets []*TargetRecord
	for _, t := range b.targets {
		if t.indexOf(v.ID) < 0 {
			continue
		}
		t.Grants = t.Listed
		for _, g := range b.grants {
			if g.Target == t.IQN && len(t.Listed) == 0 {
				t.Grants = append(t.Grants, g.SealedGrant)
			}
		}
		complete := *t
		complete.Grants, complete.List = t.ActiveGrants(), ListStamps{}
		targets = append(targets, &complete)
	}
	luns, _ := describeLUNs(v.ID, targets)
	return luns
}

// Supplement takes the volumes from a backup whose copies are unrecorded, and returns their number. A volume that the
// metadata has gets only the later copy. The others need confirmation, because a backup does not show later revocations.
func (d *Discovery) Supplement(ctx context.Context, b *Backup) (taken int, err error) {
	ctx = metastore.Bookkeeping(ctx)
	for _, found := range b.volumes {
		v := found.Volume
		if v == nil || v.Deleting || v.layoutMap().Validate() != nil {
			continue
		}
		added := false
		err := d.cat.w.Update(ctx, func(x *metastore.Tx) error {
			if !slices.Contains(d.mu.rec.Unrecorded, v.CopyID()) {
				return nil
			}
			switch old := d.cat.Volumes.any(v.ID); {
			case old == nil:
				added = true
				found.LUNs = b.lunsOf(v)
				next := d.newRecord(x, found)
				if len(found.LUNs) > 0 {
					next.NeedsConfirmation = ConfirmAccess
				}
				d.add(x, next, found)
			case !old.Deleting && v.CopyID() > old.CopyID():
				next := d.reconcileAgain(old)
				next.moveTo(v)
				d.cat.Reconciler.putRelocated(x, old, next)
			default:
				return nil
			}
			taken++
			return nil
		})
		if err == nil && added {
			err = d.cat.adopt(ctx, found)
		}
		if err != nil {
			return taken, err
		}
	}
	return taken, nil
}

// inferPlacement is placement for a volume without a description. It derives the ranges from the stored chunks.
func (r *reconciliation) inferPlacement(ctx context.Context) error {
	m := r.old.layoutMap()

	// Chunks below first are known to be where the record says, so they are not listed.
	first := r.lastStripe()
	switch {
	case !r.old.Restore.Unsafe:
	case m.Copy == 0:
		first = min(first, m.Ranges[0].Chunks) // the first range is the same in all backups
	default:
		first = 0
	}
	chunks, err := r.cat.o.Replicas.Chunks(ctx, m.CopyID(), slices.Collect(maps.Keys(r.states)), first)
	if err != nil {
		return err
	}

	stored := r.locate(m, chunks)

	// The placement must also list the copysets that have only versions or a base of the volume (invariant 3 of Reconciler).
	var keep []layout.CopysetID
	for c, in := range r.states {
		if len(in.Versions) > 0 || in.Rebased > 0 {
			keep = append(keep, c)
		}
	}
	slices.Sort(keep)

	// spare gets the chunks that have neither data nor a place in the record.
	spare := m.Ranges[0].Copysets
	if len(stored) > 0 {
		if list, err := r.cat.Volumes.place(r.old.Pool, stored[len(stored)-1].Chunk+1, m.ChunkSize); err == nil { // fails in a full pool
			spare = list
		}
	}

	r.next.Ranges = placement.RecoverMap(m, stored, keep, spare)
	if sizeOf(r.next.raised()) > metastore.BytesMax {
		return errors.New("the chunk map is too large for etcd")
	}
	return r.next.layoutMap().Validate()
}

// locate returns the copyset of each chunk, and sets ownEnd. A volume without a description may have stale chunks from a
// former restore, so a chunk may exist in several copysets. The record wins if it is known to be correct or names one of
// them; otherwise the copyset that hosts used last wins.
func (r *reconciliation) locate(m *layout.Map, chunks []snapshots.Chunk) (stored []placement.StoredChunk) {
	rank := func(c snapshots.Chunk) layout.AccessGeneration {
		if at, _ := m.Copyset(c.Index); at == c.Copyset {
			return layout.DeletedAccess
		}
		return r.states[c.Copyset].Access
	}
	slices.SortFunc(chunks, func(a, b snapshots.Chunk) int {
		return cmp.Or(cmp.Compare(a.Index, b.Index), cmp.Compare(rank(b), rank(a)), cmp.Compare(a.Copyset, b.Copyset))
	})

	for _, c := range slices.CompactFunc(chunks, func(a, b snapshots.Chunk) bool { return a.Index == b.Index }) {
		at, placed := m.Copyset(c.Index)
		elsewhere := placed && at != c.Copyset
		if elsewhere && !r.old.Restore.Unsafe && m.Offset(c.Index, 0) < m.Size { // the record is correct, so the chunk is stale
			continue
		}
		stored = append(stored, placement.StoredChunk{Chunk: c.Index, Copyset: c.Copyset})
		if c.End > 0 {
			r.ownEnd = max(r.ownEnd, m.Offset(c.Index, c.End-1)+1)
		}
	}
	return stored
}

package repository

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

// repairListMax is the number of slices that a plan can name.
const repairListMax = 256

// backupState is Plan.State. Workers of different releases exchange it, so fields may only be added.
type backupState struct {
	// Parent is zero for a full backup.
	Parent Ref `json:"parent,omitzero"`
	// Inherit means that the slices that were not planned are those of the parent. Otherwise they have no data.
	Inherit bool `json:"inherit,omitempty"`
	// Slices is the number of planned slices.
	Slices int `json:"slices"`
	// Repair and RepairAll select the slices in which the parent may have damaged objects.
	Repair    []uint32 `json:"repair,omitempty"`
	RepairAll bool     `json:"repair_all,omitempty"`
}

// sliceResult is the result of BackupSlice. Ref is zero if the slice has no data.
type sliceResult struct {
	Ref      sliceRef `json:"ref,omitzero"`
	Uploaded int64    `json:"uploaded"`
}

func parseBackupState(b *Backup, text []byte) (backupState, error) {
	var s backupState
	if err := json.Unmarshal(text, &s); err != nil {
		return s, fmt.Errorf("%w: the plan of the backup: %w", ErrInvalid, err)
	}
	return s, b.check()
}

func lostBlocks(offset int64) error {
	return fmt.Errorf("the snapshot has no data at offset %d, because %w; overwrite or discard those blocks, or restore the volume, and back up a new snapshot",
		offset, volumeio.ErrLost)
}

// PlanBackup is the first step of a backup. It drops a parent that cannot be used, with a warning.
func (r *Repository) PlanBackup(ctx context.Context, s BackupSpec) (Plan, error) {
	if err := s.Backup.check(); err != nil {
		return Plan{}, err
	}
	if s.Snapshot.Size() != s.Backup.Size {
		return Plan{}, fmt.Errorf("%w: the snapshot has %d bytes, not %d", ErrInvalid, s.Snapshot.Size(), s.Backup.Size)
	}
	err := r.checkNotDeleted(ctx, s.Backup.Ref)
	if errors.Is(err, ErrGone) {
		return Plan{}, fmt.Errorf("%w; it was canceled, or the repository has seen a later id: check the clock", err)
	}
	if err != nil {
		return Plan{}, err
	}
	var plan Plan
	parent, err := r.pinParent(ctx, &s.Backup)
	if errors.Is(err, ErrGone) || errors.Is(err, ErrDamaged) || errors.Is(err, ErrInvalid) || errors.Is(err, bucket.ErrDenied) {
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("the backup is full, because its parent cannot be used: %v", err))
		if errors.Is(err, ErrGone) || errors.Is(err, ErrDamaged) {
			plan.Damage.Cause = err
		}
	} else if err != nil {
		return Plan{}, err
	}
	work, inherit, err := planChanges(ctx, s, parent)
	if err != nil {
		return Plan{}, err
	}
	state := backupState{Inherit: inherit}
	if parent != nil {
		state.Parent = parent.Ref
		state.Repair, err = r.checkParent(ctx, &s.Backup, parent)
		if err != nil {
			return Plan{}, err
		}
	}
	for _, slice := range state.Repair {
		work[slice] += 0
	}
	if n := len(state.Repair); n > 0 {
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("backup %s has damaged or missing objects in %d slices; their data is uploaded again", state.Parent.ID, n))
		plan.Damage.Slices = state.Repair
		if n > repairListMax {
			state.Repair = nil
			state.RepairAll = true
		}
	}
	maps.DeleteFunc(work, func(slice uint32, _ int64) bool { return extentOffset(slice, 0) >= s.Backup.Size })
	state.Slices = len(work)
	plan.Slices, plan.State = work.list(), mustJSON(state)
	return plan, nil
}

// pinParent returns the manifest of the parent, or nil if none is proposed. The pin stays even if the parent is gone,
// because another attempt of this step may rely on it.
func (r *Repository) pinParent(ctx context.Context, b *Backup) (*manifest, error) {
	if b.Parent == (Ref{}) {
		return nil, nil
	}
	if err := b.Parent.check(); err != nil {
		return nil, err
	}
	if b.Parent.Family != b.Family || b.Parent.Cluster == b.Cluster && b.Parent.ID >= b.ID {
		return nil, fmt.Errorf("%w: %s is not an earlier backup of this volume", ErrInvalid, b.Parent.manifestName())
	}
	if err := r.putMarker(ctx, pin{b.Ref, b.Parent}.name()); err != nil {
		return nil, err
	}
	return r.existingManifest(ctx, b.Parent)
}

// putMarker writes an empty object. It does not replace one, which an append-only bucket may refuse.
func (r *Repository) putMarker(ctx context.Context, name string) error {
	if err := r.bucket.Create(ctx, name, nil); !errors.Is(err, bucket.ErrExists) {
		return err
	}
	return nil
}

// planChanges returns the slices that changed since the base. If there is no usable base, it returns those with data.
func planChanges(ctx context.Context, s BackupSpec, parent *manifest) (work slicePlan, inherit bool, err error) {
	if parent == nil || s.Base != nil && s.Base.Size() != parent.Size {
		s.Base = nil
	}
	work = slicePlan{}
	err = changes(ctx, s.Snapshot, s.Base, 0, volumeSizeMax, func(r volumeio.Range) error {
		if r.Lost {
			return lostBlocks(r.Offset)
		}
		work.add(r, parent)
		return nil
	})
	if s.Base != nil && errors.Is(err, volumeio.ErrGone) {
		s.Base = nil
		return planChanges(ctx, s, parent)
	}
	return work, s.Base != nil, err
}

// FinishBackup writes the manifest. results has the result of each planned slice.
func (r *Repository) FinishBackup(ctx context.Context, s BackupSpec, state []byte, results map[uint32][]byte) (Backup, error) {
	plan, err := parseBackupState(&s.Backup, state)
	if err != nil {
		return Backup{}, err
	}
	ref := s.Backup.Ref
	// If an earlier attempt wrote the manifest, the parent may be gone by now.
	m, err := r.readManifest(ctx, ref, stamp{})
	if isMissing(err) {
		m, err = r.writeManifest(ctx, s.Backup, plan, results)
	}
	if isUnreadable(err) { // ErrDamaged would fail the backup, and so delete all that it has uploaded
		return Backup{}, fmt.Errorf("%w: %s. If that persists, cancel the backup and start another", bucket.ErrUnreadable, err.Error())
	}
	if err != nil {
		return Backup{}, err
	}
	if err := r.checkNotDeleted(ctx, ref); err != nil {
		return Backup{}, err
	}
	if err := r.copyManifest(ctx, ref); err != nil {
		return Backup{}, err
	}
	if s.Backup.Parent.check() == nil {
		_ = r.bucket.Delete(ctx, pin{ref, s.Backup.Parent}.name()) // otherwise the next prune removes it
	}
	return m.backup(), nil
}

func (r *Repository) writeManifest(ctx context.Context, b Backup, plan backupState, results map[uint32][]byte) (*manifest, error) {
	if err := r.checkNotDeleted(ctx, b.Ref); err != nil {
		return nil, err
	}
	var parent *manifest
	if plan.Parent != (Ref{}) {
		var err error
		if parent, err = r.manifest(ctx, plan.Parent); err != nil && (plan.Inherit || !errors.Is(err, ErrDamaged)) {
			return nil, r.explain(ctx, plan.Parent, err)
		}
	}
	m, err := newManifest(b, plan, parent, results)
	if err != nil {
		return nil, err
	}
	name := b.manifestName()
	if err := r.bucket.Create(ctx, name, r.sealObject(name, mustJSON(m))); err != nil && !errors.Is(err, bucket.ErrExists) {
		return nil, err
	}
	m, err = r.readManifest(ctx, b.Ref, stamp{})
	return m, r.explain(ctx, b.Ref, err)
}

func newManifest(b Backup, plan backupState, parent *manifest, results map[uint32][]byte) (*manifest, error) {
	if len(results) != plan.Slices {
		return nil, fmt.Errorf("%w: %d slices were planned, but %d are done", ErrInvalid, plan.Slices, len(results))
	}
	b.Parent = plan.Parent
	b.UnchangedSince = Ref{}
	b.DataBytes = 0
	b.UploadedBytes = 0
	b.Taken, b.Finished = b.Taken.UTC(), time.Now().UTC().Truncate(time.Millisecond)
	refs := map[uint32]sliceRef{}
	if plan.Inherit && parent != nil {
		for _, ref := range parent.Slices {
			if extentOffset(ref.Slice, 0) < b.Size {
				refs[ref.Slice] = ref
			}
		}
	}
	for slice, text := range results {
		var result sliceResult
		if json.Unmarshal(text, &result) != nil || result.Ref != (sliceRef{}) && (result.Ref.Slice != slice || !result.Ref.valid(&b)) {
			return nil, fmt.Errorf("%w: the result of slice %d is not valid", ErrInvalid, slice)
		}
		b.UploadedBytes += result.Uploaded
		refs[slice] = result.Ref
		if result.Ref == (sliceRef{}) {
			delete(refs, slice)
		}
	}
	m := &manifest{Backup: b, Slices: []sliceRef{}}
	for _, slice := range slices.Sorted(maps.Keys(refs)) {
		m.Slices = append(m.Slices, refs[slice])
		m.DataBytes += refs[slice].DataBytes
	}
	if parent != nil && parent.Size == m.Size && slices.Equal(parent.Slices, m.Slices) {
		m.UnchangedSince = parent.UnchangedSince
		if m.UnchangedSince == (Ref{}) {
			m.UnchangedSince = parent.Ref
		}
	}
	return m, nil
}

package catalog

import (
	"cmp"
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Salvage is the part of a volume's record about the last salvage that affected it.
type Salvage struct {
	Number uint64 `json:"number,omitempty"`
	// Withheld keeps hosts from using the volume until it is accepted.
	Withheld bool `json:"withheld,omitempty"`
}

// Withheld reports whether the next Accept of the volume would confirm a salvage.
func (v *VolumeRecord) Withheld() bool {
	return v.Salvage.Withheld && !v.Deleting && v.NeedsConfirmation != ConfirmDeleted
}

// Uses reports whether the volume is placed in any copyset for which in is true.
func (v *VolumeRecord) Uses(in func(layout.CopysetID) bool) bool {
	return slices.ContainsFunc(v.Ranges, func(r layout.Range) bool { return slices.ContainsFunc(r.Copysets, in) })
}

// Select returns the records for which wanted is true, sorted by id. It includes the volumes in the trash and those that
// are being deleted. wanted runs under the lock.
func (vs *Volumes) Select(wanted func(*VolumeRecord) bool) (out []*VolumeRecord) {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	for v := range vs.all() {
		if wanted(v) {
			out = append(out, v)
		}
	}
	slices.SortFunc(out, func(a, b *VolumeRecord) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// Withhold takes the affected volumes away from their hosts, with a new access generation. It does so once for each
// volume and salvage, also in the trash.
func (vs *Volumes) Withhold(ctx context.Context, salvage uint64, affected func(*VolumeRecord) bool) error {
	due := func(v *VolumeRecord) bool {
		return v != nil && !v.Deleting && v.Salvage.Number < salvage && affected(v)
	}
	for all := vs.Select(due); len(all) > 0; vs.cat.revoker.wake() {
		err := vs.cat.w.Update(ctx, func(x *metastore.Tx) error {
			for ; len(all) > 0 && x.Len() < raiseBatch; all = all[1:] {
				old := vs.any(all[0].ID)
				if !due(old) {
					continue
				}
				next := old.raised()
				next.Rights = next.Access
				next.Salvage = Salvage{Number: salvage, Withheld: true}
				if x.Len() > 0 && x.Bytes()+sizeOf(next) > metastore.BytesMax/2 {
					break
				}
				vs.put(x, next)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Unused returns those of the copysets in which no volume is placed, not counting volumes that are permanently deleted.
// Snapshots and bases are always within the placement of a volume that needs them.
func (vs *Volumes) Unused(copysets []layout.CopysetID) []layout.CopysetID {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	used := UsedCopysets(slices.Collect(vs.all()))
	return slices.DeleteFunc(slices.Clone(copysets), func(id layout.CopysetID) bool { return used[id] })
}

// UsedCopysets returns the copysets of the volumes that are not permanently deleted.
func UsedCopysets(volumes []*VolumeRecord) map[layout.CopysetID]bool {
	used := map[layout.CopysetID]bool{}
	for _, v := range volumes {
		for _, r := range v.Ranges {
			for _, id := range r.Copysets {
				used[id] = used[id] || !v.Deleting
			}
		}
		for _, id := range v.Move.Copysets {
			used[id] = true
		}
	}
	return used
}

// WhileUnused calls f with the result of Unused, and places no volume until f returns. f must not change the catalog.
func (vs *Volumes) WhileUnused(ctx context.Context, copysets []layout.CopysetID, f func([]layout.CopysetID) error) error {
	defer vs.cat.revoker.wake() // deletions may have been waiting for these copysets
	return vs.cat.w.Update(ctx, func(*metastore.Tx) error { return f(vs.Unused(copysets)) })
}

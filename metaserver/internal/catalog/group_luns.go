package catalog

import (
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// chosenLUNMax is the highest LUN that MapVolumes chooses. Windows does not see LUN 255.
const chosenLUNMax = 254

// MapVolumes maps volumes to free LUNs of a target, in one transaction. It is idempotent.
func (ts *Targets) MapVolumes(ctx context.Context, target string, volumes []string, o MapOptions) (*TargetRecord, error) {
	if len(volumes) == 0 {
		return nil, apierr.New(apierr.Invalid, "the list of volumes is empty")
	}
	return ts.change(ctx, target, o.Consent, func(_ *metastore.Tx, t *TargetRecord) (bool, error) {
		if err := t.checkGroup(); err != nil {
			return false, err
		}
		before := slices.Clone(t.LUNs)
		for _, volume := range volumes {
			if err := ts.mapVolume(t, volume, o); err != nil {
				return false, err
			}
		}
		return !slices.Equal(before, t.LUNs), nil
	})
}

// mapVolume adds a volume to t, unless t maps it.
func (ts *Targets) mapVolume(t *TargetRecord, volume string, o MapOptions) error {
	v, err := ts.cat.Volumes.named(volume)
	if err != nil {
		return err
	}
	if i := t.indexOf(v.ID); i >= 0 {
		if l := t.LUNs[i]; l.ReadOnly != o.ReadOnly {
			return apierr.New(apierr.Exists, "volume %q is already LUN %d of %s%s: to change whether it is read-only, unmap it first "+
				"(ashlar target unmap %[3]s %[1]s)", v.Name, l.LUN, t.Name(), readOnlyNote(l.ReadOnly))
		}
		t.share(i, o.Consent)
		return nil
	}
	if err := ts.cat.Admit(v, OpMap); err != nil {
		return err
	}
	lun, ok := t.freeLUN(v.ID)
	if !ok {
		return t.errNoFreeLUN(v.Name)
	}
	t.addLUN(LUN{LUN: lun, Volume: v.ID, ReadOnly: o.ReadOnly})
	return nil
}

// errNoFreeLUN is the error for a volume for which freeLUN has failed.
func (t *TargetRecord) errNoFreeLUN(volume string) error {
	const remedy = "unmap another volume, or create a second target with the same hosts"
	if len(t.LUNs) > 0 && t.LUNs[len(t.LUNs)-1].LUN == lunMax {
		return apierr.New(apierr.Exhausted, "target %s has no free LUN for volume %q: %s", t.Name(), volume, remedy)
	}
	return apierr.New(apierr.Exhausted, "target %s has no free LUN for volume %q except %d, which Windows does not see: %s. If no host "+
		"runs Windows, choose that LUN (ashlar target map %[1]s %[2]s --lun %[3]d)", t.Name(), volume, lunMax, remedy)
}

// share marks t.LUNs[i] as shared if c says so, and reports whether that is a change.
func (t *TargetRecord) share(i int, c Consent) bool {
	changed := c.Shared && !t.LUNs[i].Shared
	t.LUNs[i].Shared = t.LUNs[i].Shared || c.Shared
	return changed
}

// indexOf returns the position of a volume in t.LUNs, or -1.
func (t *TargetRecord) indexOf(volume layout.VolumeID) int {
	return slices.IndexFunc(t.LUNs, func(l LUN) bool { return l.Volume == volume })
}

// freeLUN chooses a LUN for a volume: the one that it had before, else the lowest that was never used, else the one that
// has been free the longest. A host that has not rescanned since an unmap would take another volume for the old one.
func (t *TargetRecord) freeLUN(volume layout.VolumeID) (lun uint32, ok bool) {
	var used, freed [lunMax + 1]bool
	for _, l := range t.LUNs {
		used[l.LUN] = true
	}
	for _, l := range t.Freed {
		freed[l.LUN] = true
		if l.Volume == volume && !used[l.LUN] {
			return l.LUN, true
		}
	}
	for n := range uint32(chosenLUNMax + 1) {
		if !used[n] && !freed[n] {
			return n, true
		}
	}
	for _, l := range t.Freed {
		if !used[l.LUN] && l.LUN <= chosenLUNMax {
			return l.LUN, true
		}
	}
	return 0, false
}

// addLUN maps a LUN that is free.
func (t *TargetRecord) addLUN(l LUN) {
	t.LUNs = append(t.LUNs, l)
	slices.SortFunc(t.LUNs, func(a, b LUN) int { return int(a.LUN) - int(b.LUN) })
}

// removeLUN unmaps t.LUNs[i].
func (ts *Targets) removeLUN(t *TargetRecord, i int) {
	gone := t.LUNs[i]
	gone.Changed = Stamp{}
	for _, former := range t.Freed {
		if former.LUN == gone.LUN && former.Changed != (Stamp{}) {
			ts.keepUnmap(t, former)
		}
	}
	t.LUNs = slices.Delete(t.LUNs, i, i+1)
	t.Freed = append(slices.DeleteFunc(t.Freed, func(l LUN) bool { return l.LUN == gone.LUN }), gone)
}

// keepUnmap adds an entry of t.Freed to t.EarlierUnmaps, and drops those of purged volumes.
func (ts *Targets) keepUnmap(t *TargetRecord, unmap LUN) {
	unmap.Changed = t.unmappedAt(unmap.Volume)
	t.EarlierUnmaps = append(slices.DeleteFunc(t.EarlierUnmaps, func(l LUN) bool {
		return l.Volume == unmap.Volume || ts.cat.Volumes.any(l.Volume) == nil
	}), unmap)
}

// unmappedAt returns when a command has last unmapped a volume from t, or zero.
func (t *TargetRecord) unmappedAt(id layout.VolumeID) (at Stamp) {
	for _, l := range slices.Concat(t.Freed, t.EarlierUnmaps) {
		if l.Volume == id {
			at = newest(at, l.Changed)
		}
	}
	return at
}

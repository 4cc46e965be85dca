package catalog

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// Volumes from before level.Layouts have no descriptions. A later metadata backup than the restored one takes their place.

// Backup holds the volumes and targets in a metadata backup.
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
		targets = append(targets, t)
	}
	luns, _ := describeLUNs(v.ID, targets)
	return luns
}

// Lacking reports whether copysets are known to have volumes that the metadata lacks.
func (d *Discovery) Lacking() bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return len(d.mu.rec.Unrecorded) > 0
}

// Supplement takes the volumes from a backup whose copies are unrecorded, and returns their number. A volume that the
// metadata has gets only the later copy. The others need confirmation, because a backup does not show later revocations.
func (d *Discovery) Supplement(ctx context.Context, b *Backup) (taken int, err error) {
	ctx = metastore.WithEntry(metastore.WithRequest(ctx, ""), nil)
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

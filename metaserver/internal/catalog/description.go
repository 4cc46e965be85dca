package catalog

import (
	"encoding/json"
	"reflect"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

const (
	// descriptionFormat is the version of Description.
	descriptionFormat = 1
	// describingCopysets is the number of copysets that store the description of a copy. All copysets would cost the square
	// of their number, in each checkpoint.
	describingCopysets = 3
	// describedLUNsMax bounds the LUNs and access lists in a description, in bytes.
	describedLUNsMax = 128 << 10
)

// Description is what the copysets know about one copy of a volume, in JSON. It lets metadata that is older than the copy
// find its data.
type Description struct {
	Format int `json:"format"`
	// Stamp is the fence under which a copyset has stored the description.
	Stamp Stamp `json:"-"`
	// Volume is the volume's record with this copy, without its progress and its pending work.
	Volume *VolumeRecord `json:"volume"`
	// Partial means that a move was still building the copy. Only the seals of its predecessor say whether it is complete.
	Partial bool `json:"partial,omitempty"`
	InTrash bool `json:"in_trash,omitempty"`
	// Unconfirmed is as in TrashEntry.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
	// Reserved means that hosts had registered with the volume. The reservations are not described.
	Reserved bool           `json:"reserved,omitempty"`
	LUNs     []DescribedLUN `json:"luns,omitempty"`
	// LUNsOmitted means that some LUNs did not fit.
	LUNsOmitted bool `json:"luns_omitted,omitempty"`
	// Sanitize is the SANITIZE that an old record has as unfinished; see stored_old.go.
	Sanitize *reservation.Sanitize `json:"sanitize,omitempty"`
	// LastSalvage is the number of the cluster's last salvage when the description was stored.
	LastSalvage uint64 `json:"last_salvage,omitempty"`
}

// DescribedLUN is a LUN of a described volume, with the access list of its target or the stamp of its last revocation.
type DescribedLUN struct {
	Target   string        `json:"target"`
	LUN      uint32        `json:"lun"`
	ReadOnly bool          `json:"read_only,omitempty"`
	Grants   []SealedGrant `json:"grants,omitempty"`
	// Revoked is as in ListStamps. Unless it is zero, the list may be omitted.
	Revoked     Stamp `json:"revoked,omitzero"`
	ListOmitted bool  `json:"list_omitted,omitempty"`
}

// describe returns the descriptions of a volume's copy, and of the one that a move is building. The caller holds the turn
// or the lock.
func (cat *Catalog) describe(v *VolumeRecord) []*Description {
	plain := *v
	plain.Pending = nil
	plain.Restore = Restore{}
	plain.Move = Move{}
	plain.Stamps = VolumeStamps{}
	plain.Clone.Work.Done = 0
	if v.Clone.Filling() {
		plain.Clone.ChangeFill(func(f *snapshots.Fill) { f.Done = 0 })
	}
	own := &Description{
		Format: descriptionFormat, Volume: &plain, InTrash: v.Trash != nil, Reserved: cat.Reservations.registered(v.ID),
		Unconfirmed: v.Trash != nil && v.Trash.Unconfirmed, Sanitize: cat.Reservations.of(v).State.Sanitize,
	}
	own.LUNs, own.LUNsOmitted = describeLUNs(v.ID, cat.Targets.mapping(v.ID))
	if !v.Move.Running() {
		return []*Description{own}
	}

	moved := plain
	moved.useCopy(v.Move.ID, v.Move.Pool, v.Target().Ranges)
	return []*Description{own, {
		Format: descriptionFormat, Volume: &moved, Partial: true, Reserved: own.Reserved, LUNs: own.LUNs, LUNsOmitted: own.LUNsOmitted,
	}}
}

// describeLUNs returns a volume's LUNs in some targets, as far as they fit.
func describeLUNs(id layout.VolumeID, targets []*TargetRecord) (out []DescribedLUN, omitted bool) {
	room := describedLUNsMax
	for _, t := range targets {
		described := describeLUN(id, t)
		size := sizeOf(described)
		if size > room && described.Revoked != (Stamp{}) {
			described.Grants, described.ListOmitted = nil, true
			size = sizeOf(described)
		}
		if size > room {
			omitted = true
			continue
		}
		room -= size
		out = append(out, described)
	}
	return out, omitted
}

func describeLUN(id layout.VolumeID, t *TargetRecord) DescribedLUN {
	l := t.LUNs[t.indexOf(id)]
	described := DescribedLUN{Target: t.IQN, LUN: l.LUN, ReadOnly: l.ReadOnly, Revoked: t.List.Revoked, ListOmitted: !t.listsWith(id)}
	if described.ListOmitted {
		return described
	}
	for _, g := range t.Grants {
		g.Allowed = Stamp{}
		described.Grants = append(described.Grants, g)
	}
	return described
}

// lunIn returns the described LUN in a target, or nil.
func (d *Description) lunIn(iqn string) *DescribedLUN {
	if i := slices.IndexFunc(d.LUNs, func(l DescribedLUN) bool { return l.Target == iqn }); i >= 0 {
		return &d.LUNs[i]
	}
	return nil
}

// stampsLists reports whether a LUN has the stamp of its target's last revocation.
func (d *Description) stampsLists() bool {
	return slices.ContainsFunc(d.LUNs, func(l DescribedLUN) bool { return l.Revoked != Stamp{} })
}

// mayOmit reports whether a volume's LUN in t may be missing from its description only for lack of space. Old descriptions
// lack LUNsOmitted.
func (d *Description) mayOmit(id layout.VolumeID, t *TargetRecord) bool {
	if d.InTrash || d.lunIn(t.IQN) != nil {
		return false
	}
	return d.LUNsOmitted || sizeOf(d.LUNs)+sizeOf(describeLUN(id, t)) > describedLUNsMax
}

// describers returns the copysets that store the description of a volume's copy. A resize can add some, and removes none.
// The copy's id selects the first, because all clones of a snapshot have the same ranges.
func (v *VolumeRecord) describers() (out []layout.CopysetID) {
	for _, r := range v.Ranges {
		first := int(uint64(v.CopyID()) % uint64(len(r.Copysets)))
		for _, c := range slices.Concat(r.Copysets[first:], r.Copysets[:first]) {
			if !slices.Contains(out, c) {
				out = append(out, c)
			}
			if len(out) == describingCopysets {
				return out
			}
		}
	}
	return out
}

// newestDescription returns the newest description of a copy that its copysets have reported, or nil.
func newestDescription(states snapshots.CopysetStates) *Description {
	var newest snapshots.CopysetState
	for _, in := range states {
		if in.Described.Compare(newest.Described) > 0 {
			newest = in
		}
	}
	d := &Description{Stamp: newest.Described}
	if json.Unmarshal(newest.Description, d) != nil || d.Format != descriptionFormat || d.Volume == nil {
		return nil
	}
	if d.Volume.layoutMap().Validate() != nil {
		return nil
	}
	return d
}

// currentDescription returns the newest description of a volume's copy, or nil if there is none with at least the access
// generation of its record.
func currentDescription(v *VolumeRecord, inv snapshots.Inventory) *Description {
	d := newestDescription(inv[v.CopyID()])
	if d == nil || d.Volume.Access < v.Access {
		return nil
	}
	return d
}

// isPrefix reports whether the ranges b begin with the ranges a.
func isPrefix(a, b []layout.Range) bool { return len(a) <= len(b) && reflect.DeepEqual(a, b[:len(a)]) }

// outgrown reports whether a description, which may be nil, gives a volume a later copy, a larger size or other ranges than
// its record.
func outgrown(v *VolumeRecord, d *Description) bool {
	switch {
	case d == nil:
		return false
	case d.Volume.CopyID() != v.CopyID():
		return d.Volume.CopyID() > v.CopyID() && !d.Partial
	}
	return d.Volume.Size > v.Size || !isPrefix(d.Volume.Ranges, v.Ranges)
}

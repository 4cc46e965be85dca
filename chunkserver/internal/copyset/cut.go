package copyset

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limits of cuts, the write barriers of snapshots.
const (
	// cutVolumesMax limits the volumes in one command of a cut.
	cutVolumesMax = 64
	// versionsMax limits the versions of a volume.
	versionsMax = 512
)

// version is a version of a volume: the content at the index of the entry that took it. A lost version has index 0.
type version struct {
	number, index uint64
	// base is the content's base at that time.
	base layout.Base
	// dropped is set if the version remains only because it is a base.
	dropped bool
	// temporary is set if an OpPause took the version.
	temporary bool
}

// cuts is the state of a volume's cuts. Package storage/cut has the protocol and its proof.
type cuts struct {
	// last is the highest number taken or dropped. No number up to last is taken again.
	last uint64
	// versions is in ascending order. The newest may be held (State.holds).
	versions []version
	// base is the current content's base, and rebased the number of the last OpRebase.
	base    layout.Base
	rebased uint64
}

func (c *cuts) find(n uint64) int {
	return slices.IndexFunc(c.versions, func(v version) bool { return v.number == n })
}

// IsCutOp reports whether the op is a step of a cut. Such a command has the cut's number in Seq and the volumes in
// Payload.
func (o Op) IsCutOp() bool { return o >= OpHold && o <= OpAbandon }

// validateCut is Validate for a step of a cut.
func (c *Command) validateCut() error {
	n := len(c.Payload) / 8
	switch {
	case c.Seq == 0 || uint64(c.Seq) == ^uint64(0) || c.Chunk.Volume != 0 || len(c.CRCs) != 0:
		return errors.New("cut without a number, or of a chunk")
	case len(c.Payload)%8 != 0 || n > cutVolumesMax || (n == 0) != (c.Op == OpAbandon):
		return fmt.Errorf("cut with %d bytes of volumes", len(c.Payload))
	}
	before := layout.VolumeID(0)
	for _, id := range c.volumes() {
		if id <= before {
			return fmt.Errorf("cut with volume %d after %d", id, before)
		}
		before = id
	}
	return nil
}

// volumes returns the volumes of a cut's step.
func (c *Command) volumes() (ids []layout.VolumeID) {
	for p := c.Payload; len(p) >= 8; p = p[8:] {
		ids = append(ids, layout.VolumeID(binary.LittleEndian.Uint64(p)))
	}
	return ids
}

// cut runs a step of a cut atomically for all its volumes. index is the entry's index.
func (s *State) cut(c *Command, index uint64, d Data) (Outcome, error) {
	n, ids := uint64(c.Seq), c.volumes()
	switch c.Op {
	case OpHold:
		return s.hold(n, ids, index, d)
	case OpKeep:
		return s.keep(n, ids), nil
	case OpAbandon:
		for _, id := range slices.Sorted(maps.Keys(s.holds)) {
			if s.holds[id] == n {
				s.endHold(id, d)
			}
		}
	}
	for _, id := range ids {
		s.unseal(id, n)
		s.drop(id, n, d)
	}
	return Outcome{Code: OK}, nil
}

// hold takes version n of the volumes and blocks their writes. It ends the hold of any earlier cut, which therefore
// fails.
func (s *State) hold(n uint64, ids []layout.VolumeID, index uint64, d Data) (Outcome, error) {
	if !slices.ContainsFunc(ids, func(id layout.VolumeID) bool { return s.holds[id] != n }) {
		return Outcome{Code: OK}, nil // a retry
	}
	var last uint64
	for _, id := range ids {
		switch v := s.volumes[id]; {
		case v == nil:
		case v.deleted:
			return Outcome{Code: StaleAccess, Access: layout.DeletedAccess}, nil
		case v.sealed():
			return Outcome{Code: Held, Cut: v.seal.number}, nil
		case len(v.cuts.versions) >= versionsMax:
			return Outcome{Code: Invalid}, nil
		default:
			last = max(last, v.cuts.last)
		}
	}
	if n <= last {
		return Outcome{Code: StaleCut, Cut: last}, nil
	}
	for _, id := range ids {
		if err := d.Versions().Take(id, n); err != nil {
			return Outcome{}, err
		}
	}
	for _, id := range ids {
		s.endHold(id, d)
		v := s.volume(id)
		v.cuts.last = n
		v.cuts.versions = append(v.cuts.versions, version{number: n, index: index, base: v.cuts.base.OfVersion()})
		s.users.add(v.cuts.base)
		s.bytes += versionBytes
		s.holds[id] = n
		s.stale[id] = struct{}{}
	}
	return Outcome{Code: OK}, nil
}

// keep releases the holds of cut n. The hold of a snapshot otherwise ends only with its version, so an existing version
// proves that it lasted until the first KEEP.
func (s *State) keep(n uint64, ids []layout.VolumeID) Outcome {
	for _, id := range ids {
		if v := s.volumes[id]; v == nil || v.cuts.find(n) < 0 {
			return Outcome{Code: StaleCut}
		}
	}
	for _, id := range ids {
		s.lift(id, n)
		s.unseal(id, n)
	}
	return Outcome{Code: OK}
}

func (s *State) lift(id layout.VolumeID, n uint64) {
	if s.holds[id] == n {
		delete(s.holds, id)
		s.stale[id] = struct{}{}
	}
}

// drop removes version n of a volume and its hold. It marks n as used even if the version was never taken.
func (s *State) drop(id layout.VolumeID, n uint64, d Data) {
	v := s.volume(id)
	if v.deleted {
		return
	}
	v.cuts.last = max(v.cuts.last, n)
	s.lift(id, n)
	if i := v.cuts.find(n); i >= 0 {
		v.cuts.versions[i].dropped = true
		s.collect(layout.Base{Volume: id, Version: n}, d)
	}
}

// Versions returns each volume that was ever in a cut, with the numbers of its versions, ascending. Lost versions
// are omitted.
func (s *State) Versions() iter.Seq2[layout.VolumeID, []uint64] {
	return func(yield func(layout.VolumeID, []uint64) bool) {
		for id, v := range s.volumes {
			if v.cuts.last == 0 {
				continue
			}
			numbers := make([]uint64, 0, len(v.cuts.versions))
			for _, x := range v.cuts.versions {
				if !x.lost() {
					numbers = append(numbers, x.number)
				}
			}
			if !yield(id, numbers) {
				return
			}
		}
	}
}

// VersionAfter returns the first version of a volume taken after index, or 0 if there is none.
func (s *State) VersionAfter(id layout.VolumeID, index uint64) uint64 {
	if v := s.volumes[id]; v != nil {
		for _, x := range v.cuts.versions {
			if x.index > index {
				return x.number
			}
		}
	}
	return 0
}

// VersionIndex returns the index of the entry that took version n of a volume, or 0 if there is no such version.
func (s *State) VersionIndex(id layout.VolumeID, n uint64) uint64 {
	v := s.volumes[id]
	if v == nil {
		return 0
	}
	i := v.cuts.find(n)
	if i < 0 {
		return 0
	}
	return v.cuts.versions[i].index
}

// VersionsOf returns the Versions of an encoded state; nil for a state that has had no cut.
func VersionsOf(blob []byte) (map[layout.VolumeID][]uint64, error) {
	if len(blob) == 0 || blob[0]&^blobFlags < blobCuts {
		return nil, nil
	}
	s, err := Unmarshal(blob)
	if err != nil {
		return nil, err
	}
	return maps.Collect(s.Versions()), nil
}

func (e *encoder) cuts(c *cuts, held, bases bool) {
	e.u(c.last, uint64(len(c.versions)))
	for _, v := range c.versions {
		e.u(v.number, v.index)
		if bases {
			e.u(uint64(v.base.Volume), v.base.Version)
			e.bool(v.dropped)
		}
	}
	e.bool(held)
	if bases {
		e.u(uint64(c.base.Volume), c.base.Version, c.rebased)
	}
}

// cuts parses the cuts of a volume, and returns the number of the held version or 0.
func (d *decoder) cuts(c *cuts, bases bool) (held uint64) {
	c.last = d.u()
	for range d.count(2) {
		v := version{number: d.u(), index: d.u()}
		if bases {
			v.base, v.dropped = d.base(), d.bool()
		}
		d.bad = d.bad || v.number <= held || v.number > c.last || !v.base.Before(v.number)
		c.versions = append(c.versions, v)
		held = v.number
	}
	holds := d.bool()
	if bases {
		c.base, c.rebased = d.base(), d.u()
	}
	if !holds {
		return 0
	}
	d.bad = d.bad || held == 0
	return held
}

func (d *decoder) base() layout.Base {
	return layout.Base{Volume: layout.VolumeID(d.u()), Version: d.u()}
}

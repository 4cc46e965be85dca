package copyset

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A volume may have a base: a version from which it inherits the blocks that it has not changed.
//
//	OpRebase   replaces the content with a base's: a new volume becomes a clone, an existing one is rolled back
//	OpFill     copies inherited blocks into the volume; the content stays the same
//	OpDetach   removes the content's base, after all inherited blocks were filled
//
// Invariants:
//
//  1. A version exists as long as any content or version has it as its base, even after its DROP or the deletion of its
//     volume. It is removed with its last user, so no order of deletions can take data from a clone.
//  2. An OpRebase has a number, and does nothing unless that exceeds the previous one's. A late or duplicate OpRebase
//     therefore undoes no write.
//  3. An OpDetach names the number of its OpRebase, so a late one does not remove a later base.

// fillMax limits the range of one OpFill, in bytes.
const fillMax = 1 << 20

// baseBytes is the length of a base in a payload.
const baseBytes = 16

// IsBaseOp reports whether the op belongs to clones and rollbacks, or is OpLose or OpSupply. Such commands have no fences.
func (o Op) IsBaseOp() bool { return o >= OpRebase && o <= OpLose || o == OpSupply }

// validateBase is Validate for these ops, except OpSupply.
func (c *Command) validateBase() error {
	payload := 0
	if c.Op == OpRebase || c.Op == OpLose {
		payload = baseBytes
	}
	switch {
	case c.Chunk.Volume == 0 || len(c.Payload) != payload || len(c.CRCs) != 0:
		return fmt.Errorf("op %d without a volume, or with %d bytes", c.Op, len(c.Payload))
	case c.Op == OpFill && (c.Length > fillMax || (c.Offset|c.Length)%layout.BlockSize != 0):
		return fmt.Errorf("fill of %d bytes at %d", c.Length, c.Offset)
	case c.Op == OpFill:
		return CheckRange(c.Offset, c.Length)
	case c.Op == OpLose && !c.base().Lost():
		return errors.New("lose without a lost base")
	case c.Seq == 0 || uint64(c.Seq) == ^uint64(0) || c.Op == OpRebase && c.base().Version >= uint64(c.Seq):
		return errors.New("change of a base without a number above that of the base")
	}
	return nil
}

// base returns the base of an OpRebase or an OpLose.
func (c *Command) base() layout.Base {
	b := layout.Base{Volume: layout.VolumeID(binary.LittleEndian.Uint64(c.Payload)), Version: binary.LittleEndian.Uint64(c.Payload[8:])}
	if !b.Is() {
		return layout.Base{}
	}
	return b
}

// runBase runs one of these ops on a volume that is not deleted.
func (s *State) runBase(c *Command, d Data) (Outcome, error) {
	id := c.Chunk.Volume
	n := uint64(c.Seq)
	var now cuts
	if v := s.volumes[id]; v != nil {
		now = v.cuts
	}
	switch replaces := c.Op == OpRebase || c.Op == OpLose; {
	case c.Op == OpSupply:
		return supply(c, &now, d)
	case c.Op == OpLose && c.base().OfLostVersion():
		return s.loseVersion(id, n, c.base(), d)
	case replaces && n > now.rebased:
		base := c.base()
		if b := s.volumes[base.Volume]; c.Op == OpRebase && base.Is() && (b == nil || b.cuts.find(base.Version) < 0) {
			return Outcome{Code: StaleCut}, nil
		}
		if v := s.volumes[id]; (c.Op == OpRebase || base.Unfilled()) && v.sealed() {
			return Outcome{Code: Held, Cut: v.seal.number}, nil
		}
		if now.last >= ^uint64(0)-1 {
			return Outcome{Code: Invalid}, nil
		}
		return Outcome{Code: OK}, s.rebase(id, n, base, d)
	case replaces, !isVersion(now.base) && (c.Op == OpFill || !now.base.Unfilled()):
	case c.Op == OpFill:
		return Outcome{Code: OK}, d.Versions().Fill(c.Chunk, c.Offset, c.Length)
	case n != now.rebased:
		return Outcome{Code: StaleCut, Cut: now.rebased}, nil
	case now.base.Unfilled():
		d.Versions().Detach(id)
		s.volumes[id].cuts.base = layout.Base{}
		s.stale[id] = struct{}{}
	default:
		d.Versions().Detach(id)
		s.volumes[id].cuts.base = s.lossOf(now.base)
		s.release(now.base, d)
	}
	return Outcome{Code: OK}, nil
}

// rebase replaces a volume's content. The store needs an unused version number for the old content.
func (s *State) rebase(id layout.VolumeID, n uint64, base layout.Base, d Data) error {
	free := n
	if v := s.volumes[id]; v != nil {
		free = max(n, v.cuts.last+1)
	}
	if err := d.Versions().Rebase(id, free, base); err != nil {
		return err
	}
	v := s.volume(id)
	if held := s.holds[id]; v.temporary(held) {
		s.lift(id, held) // the content is no longer that version, so it must not be sealed
	}
	old := v.cuts.base
	v.cuts.last = free
	v.cuts.rebased = n
	v.cuts.base = base
	s.stale[id] = struct{}{}
	s.bytes -= v.bytes
	v.exchanges = nil
	v.bytes = 0 // their blocks have changed
	s.users.add(base)
	s.release(old, d)
	return nil
}

// release drops a reference to a base.
func (s *State) release(b layout.Base, d Data) {
	if !isVersion(b) {
		return
	}
	s.users[b]--
	if s.users[b] == 0 {
		delete(s.users, b)
		s.collect(b, d)
	}
}

// collect removes a version if it was dropped and has no user.
func (s *State) collect(b layout.Base, d Data) {
	c := &s.volumes[b.Volume].cuts
	i := c.find(b.Version)
	if i < 0 || !c.versions[i].dropped || s.users[b] > 0 {
		return
	}
	base := c.versions[i].base
	c.versions = slices.Delete(c.versions, i, i+1)
	s.bytes -= versionBytes
	d.Versions().Drop(b.Volume, b.Version)
	s.release(base, d)
}

// deleteData deletes the content and the versions of a volume, except the versions that other volumes need.
func (s *State) deleteData(id layout.VolumeID, d Data) error {
	v := s.volumes[id]
	if v == nil {
		return d.DeleteVolume(id)
	}
	all := slices.Clone(v.cuts.versions)
	bases := []layout.Base{v.cuts.base}
	foreign := 0 // the users of its versions, without its own
	for _, x := range all {
		bases = append(bases, x.base)
		foreign += s.users[layout.Base{Volume: id, Version: x.number}]
	}
	for _, b := range bases {
		if b.Volume == id {
			foreign--
		}
	}
	if foreign > 0 {
		if err := s.rebase(id, v.cuts.last+1, layout.Base{}, d); err != nil {
			return err
		}
		for _, x := range all {
			s.drop(id, x.number, d)
		}
		return nil
	}
	if err := d.DeleteVolume(id); err != nil {
		return err
	}
	v.cuts = cuts{}
	s.bytes -= len(all) * versionBytes
	for _, b := range bases {
		s.release(b, d)
	}
	return nil
}

// users counts the contents and versions that have each base.
type users map[layout.Base]int

// add counts a user of a base.
func (u users) add(b layout.Base) {
	if isVersion(b) {
		u[b]++
	}
}

// addAll counts the users in all volumes, after Unmarshal. It reports whether all bases exist.
func (u users) addAll(volumes map[layout.VolumeID]*volume) bool {
	for _, v := range volumes {
		u.add(v.cuts.base)
		for _, x := range v.cuts.versions {
			u.add(x.base)
		}
	}
	for b := range u {
		if v := volumes[b.Volume]; v == nil || v.cuts.find(b.Version) < 0 {
			return false
		}
	}
	return true
}

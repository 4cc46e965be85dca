package copyset

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A move copies a volume to another id, and then switches to that copy. Package storage/cut has the protocol.
//
//	OpPause   takes a temporary version, and holds the volume
//	OpSeal    makes that hold permanent, and names the successor
//
// Invariants:
//
//  1. A temporary version stays until its DROP, even if its hold is abandoned. The move may have copied a part of it, and
//     needs it to copy the rest.
//  2. A volume is sealed only while the hold of its OpPause is in force, so its content is that version. An OpRebase ends the
//     hold.
//  3. A sealed volume serves no read and takes no mutation, hold or OpRebase. Only the KEEP or DROP of its version ends the seal.
//  4. A sealed volume still returns the stored outcomes of retries. It keeps them and its successor when it is deleted.

// seal is the state of a sealed volume, and zero for any other.
type seal struct {
	number    uint64
	successor layout.VolumeID
}

func (v *volume) sealed() bool { return v != nil && v.seal.successor != 0 }

// Sealed reports whether a volume is sealed.
func (v *View) Sealed(id layout.VolumeID) bool { return v.volumes[id] != nil && v.volumes[id].sealed }

// IsMoveOp reports whether the op is a step of a move. Such a command has the number of its version in Seq.
func (o Op) IsMoveOp() bool { return o == OpPause || o == OpSeal }

// validateMove is Validate for a step of a move.
func (c *Command) validateMove() error {
	switch {
	case c.Seq == 0 || uint64(c.Seq) == ^uint64(0) || c.Chunk.Volume == 0 || len(c.CRCs) != 0:
		return errors.New("step of a move without a number or a volume")
	case c.Op == OpPause && len(c.Payload) != 0:
		return errors.New("pause with data")
	case c.Op == OpSeal && (len(c.Payload) != 8 || c.successor() <= c.Chunk.Volume):
		return errors.New("seal without a later copy")
	}
	return nil
}

// successor returns the copy that an OpSeal names.
func (c *Command) successor() layout.VolumeID {
	return layout.VolumeID(binary.LittleEndian.Uint64(c.Payload))
}

// pause runs an OpPause. index is the entry's index.
func (s *State) pause(id layout.VolumeID, n, index uint64, d Data) (Outcome, error) {
	if s.volumes[id].temporary(n) {
		return Outcome{Code: OK}, nil // a retry
	}
	out, err := s.hold(n, []layout.VolumeID{id}, index, d)
	if err != nil || out.Code != OK {
		return out, err
	}
	v := s.volumes[id]
	v.cuts.versions[v.cuts.find(n)].temporary = true
	return out, nil
}

// temporary reports whether the volume has the temporary version n. v may be nil.
func (v *volume) temporary(n uint64) bool {
	if v == nil {
		return false
	}
	i := v.cuts.find(n)
	return i >= 0 && v.cuts.versions[i].temporary
}

// seal runs an OpSeal.
func (s *State) seal(id layout.VolumeID, to seal) Outcome {
	v := s.volumes[id]
	switch {
	case v != nil && v.seal == to:
		return Outcome{Code: OK} // a retry
	case s.holds[id] != to.number || !v.temporary(to.number):
		return Outcome{Code: StaleCut}
	}
	s.lift(id, to.number)
	v.seal = to
	return Outcome{Code: OK}
}

// unseal ends the seal of version n, if the volume has it and still exists.
func (s *State) unseal(id layout.VolumeID, n uint64) {
	if v := s.volumes[id]; v.sealed() && v.seal.number == n && !v.deleted {
		v.seal = seal{}
		s.stale[id] = struct{}{}
	}
}

// endHold ends the hold of a volume before its KEEP. The version goes with it, unless it is temporary.
func (s *State) endHold(id layout.VolumeID, d Data) {
	switch n := s.holds[id]; {
	case n == 0:
	case s.volumes[id].temporary(n):
		s.lift(id, n)
	default:
		s.drop(id, n, d)
	}
}

// refuseSealed returns the outcome of a mutation of a sealed volume.
func (v *volume) refuseSealed(c *Command) Outcome {
	if ini := v.initiators[c.Initiator]; ini != nil {
		if out, done := ini.known(c); done {
			return v.withFill(out)
		}
	}
	return Outcome{Code: Sealed}
}

// moving reports whether the volume has anything that needs blobMoves.
func (v *volume) moving() bool {
	return v.sealed() || slices.ContainsFunc(v.cuts.versions, func(x version) bool { return x.temporary })
}

func (e *encoder) move(v *volume) {
	for _, x := range v.cuts.versions {
		e.bool(x.temporary)
	}
	e.u(v.seal.number, uint64(v.seal.successor))
}

func (d *decoder) move(v *volume) {
	for i := range v.cuts.versions {
		v.cuts.versions[i].temporary = d.bool()
	}
	v.seal = seal{d.u(), layout.VolumeID(d.u())}
}

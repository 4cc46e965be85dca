package copyset

import (
	"errors"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// OpLose marks what a salvage could not recover. Its payload is a lost base, which needs no users and always exists.
//
//	layout.LostBase          replaces the content, exactly as an OpRebase does
//	layout.LostVersionBase   adds the version of a snapshot that the copyset missed, with all blocks lost
//
// Invariants:
//
//  1. A lost block stays lost until a command replaces all of it. A command that needs its old content gets Lost and has
//     no effect, so no sector becomes zero by accident.
//  2. A lost version is an ordinary version to all other ops: it can be kept, dropped and used as a base.
//  3. OpDetach keeps the lost base at the end of a chain, unless it is unfilled (unfilled.go).

// ErrLost is returned by Data if a command needs the content of a lost block. All replicas get it for the same entry.
var ErrLost = errors.New("copyset: the block is lost")

// lostVersionsMax limits the versions of a volume when a lost one is added. A stale replica may still have a full set of
// deleted versions.
const lostVersionsMax = 2 * versionsMax

// loseVersion adds the lost version n. Like a HOLD, it needs an unused number, and ends an earlier hold.
func (s *State) loseVersion(id layout.VolumeID, n uint64, base layout.Base, d Data) (Outcome, error) {
	if v := s.volumes[id]; v != nil {
		switch {
		case v.cuts.find(n) >= 0:
			return Outcome{Code: OK}, nil // a retry
		case n <= v.cuts.last:
			return Outcome{Code: StaleCut, Cut: v.cuts.last}, nil
		case len(v.cuts.versions) >= lostVersionsMax-1:
			return Outcome{Code: Invalid}, nil
		}
	}
	if err := d.Versions().TakeLost(id, n, base); err != nil {
		return Outcome{}, err
	}
	s.endHold(id, d)
	c := &s.volume(id).cuts
	c.last = n
	c.versions = append(c.versions, version{number: n, base: base})
	s.bytes += versionBytes
	return Outcome{Code: OK}, nil
}

// lossOf returns the lost base at the end of the chain that starts with b, or the zero Base.
func (s *State) lossOf(b layout.Base) layout.Base {
	for isVersion(b) {
		c := &s.volumes[b.Volume].cuts
		b = c.versions[c.find(b.Version)].base
	}
	return b.Loss()
}

// isVersion reports whether a base names a version.
func isVersion(b layout.Base) bool { return b.Is() && !b.Lost() }

// lost reports whether the version is a lost one. It has no blocks in the store.
func (v version) lost() bool { return v.base.OfLostVersion() }

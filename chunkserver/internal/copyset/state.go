package copyset

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// initiatorsMax bounds the (volume, initiator) pairs whose fences a copyset keeps.
const initiatorsMax = 1 << 20

// Data is the replica's data. Every method either succeeds completely or returns an error and has no effect.
type Data interface {
	Blocks
	DeleteVolume(v layout.VolumeID) error
	Versions() Versions
}

// Versions are the versions of the replica's volumes.
type Versions interface {
	// Take makes a volume's current content its version n. It does nothing if that version exists.
	Take(v layout.VolumeID, n uint64) error
	// TakeLost adds a version n in which all blocks are lost.
	TakeLost(v layout.VolumeID, n uint64, base layout.Base) error
	// Drop removes a version. The replica frees its blocks later.
	Drop(v layout.VolumeID, n uint64)
	// Rebase replaces a volume's content with that of base, which may be zero. The old content becomes the dropped
	// version n.
	Rebase(v layout.VolumeID, n uint64, base layout.Base) error
	// Fill copies the inherited blocks of a range into the volume. After an error some may be copied.
	Fill(ch layout.ChunkID, off, length uint32) error
	// Supply writes those blocks of a range that are lost, or zeroes them if data is empty. After an error some may be done.
	Supply(ch layout.ChunkID, off, length uint32, data []byte, crcs []uint32) error
	// Detach removes the bases of a volume's content, except for a lost one that is not unfilled.
	Detach(v layout.VolumeID)
}

// Blocks are the blocks of the replica's chunks. A method that needs the content of a lost block returns ErrLost.
type Blocks interface {
	// Write writes data at offset off of the chunk. crcs has the checksums of the whole blocks; if it is nil, they are
	// computed.
	Write(ch layout.ChunkID, off uint32, data []byte, crcs []uint32) error
	// Compare compares the data at off of the chunk with both halves of a compare and write, as the function Compare
	// does.
	Compare(ch layout.ChunkID, off uint32, expect, update []byte) (Comparison, error)
	Discard(ch layout.ChunkID, off, length uint32) error
	WriteZeroes(ch layout.ChunkID, off, length uint32) error
}

// State is the replicated state of one copyset. It is owned by one goroutine.
type State struct {
	index, term uint64
	members     *Members
	salvaged    Salvaged
	volumes     map[layout.VolumeID]*volume
	holds       map[layout.VolumeID]uint64 // the volumes that a cut holds, with its number
	users       users
	pairs       int
	bytes       int // see Size

	view  *View
	stale map[layout.VolumeID]struct{} // volumes for which view is out of date
	crcs  []uint32                     // space for Decode
}

type volume struct {
	access     layout.AccessGeneration
	deleted    bool
	initiators map[layout.InitiatorID]*initiator
	exchanges  []exchange // in the order in which they took effect
	bytes      int        // of exchanges in Size
	cuts       cuts
	seal       seal

	description description
}

// add adds an initiator. Most copysets of a large, empty volume never see one, and so need no map.
func (v *volume) add(id layout.InitiatorID, ini *initiator) {
	if v.initiators == nil {
		v.initiators = map[layout.InitiatorID]*initiator{}
	}
	v.initiators[id] = ini
}

type initiator struct {
	fence layout.Fence
	win   window
	swaps []swap
	bytes int // in Size
}

// New returns the state before the first entry. index and term are those of the copyset's founding entry. A peer that
// joins starts with nil members and 0, 0.
func New(members *Members, index, term uint64) *State {
	if members == nil {
		members = &Members{Conf: raftpb.EnsureConfState(nil), Chunkservers: map[layout.PeerID]layout.ChunkserverID{}}
	}
	return &State{
		index: index, term: term, members: members,
		volumes: map[layout.VolumeID]*volume{}, holds: map[layout.VolumeID]uint64{}, stale: map[layout.VolumeID]struct{}{},
		users: users{},
	}
}

// Applied returns the index and term of the last applied entry.
func (s *State) Applied() (index, term uint64) { return s.index, s.term }

// Members returns the membership, which is immutable.
func (s *State) Members() *Members { return s.members }

// Apply applies the next normal entry. If it returns an error, either from d or ErrVersion, the entry was not applied.
func (s *State) Apply(index, term uint64, data []byte, d Data) (Result, error) {
	if index != s.index+1 {
		return Result{}, fmt.Errorf("copyset: entry %d does not follow %d", index, s.index)
	}
	var res Result
	if len(data) > 0 {
		var c Command
		switch err := c.Decode(data, s.crcs); {
		case errors.Is(err, ErrVersion):
			return Result{}, err
		case err != nil:
			res.Outcome = Outcome{Code: Invalid}
		case c.Op == OpDigest:
			res.Outcome = Outcome{Code: OK}
			res.Digest = true
		case c.Op == OpOpen:
			res.Outcome = s.open(uint64(c.Seq))
		case s.salvaged.Rejects(&c):
			res.Outcome = Outcome{Code: Closed}
		default:
			out, err := s.run(&c, index, d)
			if err != nil {
				return Result{}, err
			}
			res.Outcome = out
		}
		if c.CRCs != nil {
			s.crcs = c.CRCs
		}
		res.Proposer, res.Proposal = c.Proposer, c.Proposal
	}
	s.index, s.term = index, term
	return res, nil
}

// ApplyChange applies a configuration change. It reports whether the change took effect; only then may it be passed to
// the raft node. An error (ErrVersion) means that the entry was not applied.
func (s *State) ApplyChange(index, term uint64, cc *raftpb.ConfChangeV2) (bool, error) {
	if index != s.index+1 {
		return false, fmt.Errorf("copyset: entry %d does not follow %d", index, s.index)
	}
	accepted, err := s.change(cc, term)
	if err != nil {
		return false, err
	}
	s.index, s.term = index, term
	return accepted, nil
}

func (s *State) change(cc *raftpb.ConfChangeV2, term uint64) (bool, error) {
	if c := SalvageOf(cc); c != nil {
		s.salvage(c, term)
		return true, nil
	}
	if c := TakeoverOf(cc); c != nil {
		s.members = s.members.takenOver(c, term)
		return true, nil
	}
	if c := ConfirmationOf(cc); c != nil {
		return s.confirm(c), nil
	}
	var changes []MemberChange
	if cc.LeaveJoint() {
		if !s.members.Joint() {
			return false, nil
		}
	} else {
		c, err := decodeChange(cc.GetContext())
		if errors.Is(err, ErrVersion) {
			return false, err
		}
		if err != nil || c.Check(s.members) != nil {
			return false, nil //nolint:nilerr // every replica refuses an invalid change, and continues
		}
		changes = c.Changes
	}
	conf, err := nextConf(s.members.Conf, cc)
	if err != nil {
		return false, nil //nolint:nilerr // refused, as above
	}
	s.members = s.members.next(conf, changes)
	return true, nil
}

// run executes a command in the steps of the package comment, "Effects of an entry".
func (s *State) run(c *Command, index uint64, d Data) (Outcome, error) {
	if c.Op.IsCutOp() {
		return s.cut(c, index, d)
	}
	id := c.Chunk.Volume
	vol := s.volumes[id]
	switch {
	case vol.sealed() && c.Op.Mutates():
		return vol.refuseSealed(c), nil
	case vol != nil && vol.deleted:
		if c.Op == OpDeleteVolume || c.Op == OpRaise && vol.sealed() { // a sealed volume has nothing left to fence
			return Outcome{Code: OK}, nil
		}
		return Outcome{Code: StaleAccess, Access: layout.DeletedAccess}, nil
	case c.Op == OpDeleteVolume:
		return s.deleteVolume(id, d)
	case c.Op.IsBaseOp():
		return s.runBase(c, d)
	case c.Op == OpPause:
		return s.pause(id, uint64(c.Seq), index, d)
	case c.Op == OpSeal:
		return s.seal(id, seal{uint64(c.Seq), c.successor()}), nil
	case c.Op == OpDescribe:
		return s.storeDescription(c), nil
	case c.Op == OpRaiseAccess:
		v := s.volume(id)
		if c.Access > v.access {
			v.access = c.Access
			s.stale[id] = struct{}{}
		}
		return Outcome{Code: OK, Access: v.access}, nil
	case c.Op == OpRaise && c.Exact:
		if vol != nil && vol.initiators[c.Initiator] != nil {
			vol.acknowledge(c)
			s.count(vol, vol.initiators[c.Initiator])
		}
		return Outcome{Code: OK}, nil
	}
	var ini *initiator
	if vol != nil {
		ini = vol.initiators[c.Initiator]
		if ini != nil {
			if out, done := ini.known(c); done {
				if out.Code != StaleFence {
					s.raise(c) // the operation is an old one, its fence may be new
				}
				return vol.withFill(out), nil
			}
		}
		if c.Access < vol.access {
			return Outcome{Code: StaleAccess, Access: vol.access}, nil
		}
	}
	if ini == nil && s.pairs >= initiatorsMax {
		return Outcome{Code: Invalid}, nil
	}
	vol, ini = s.raise(c)
	if c.Op == OpRaise {
		return Outcome{Code: OK, Fence: ini.fence, Access: vol.access}, nil
	}
	defer s.count(vol, ini)
	return vol.mutate(ini, c, s.holds[id], d)
}

// known returns the outcome of a command that is fenced or already has a stored outcome.
func (ini *initiator) known(c *Command) (Outcome, bool) {
	if c.Fence.Epoch == ini.fence.Epoch && c.Seq != 0 && c.Op != OpRaise {
		if out, ok := ini.win.lookup(c.Seq); ok {
			return out, true
		}
	}
	if c.Fence.Compare(ini.fence) < 0 {
		return Outcome{Code: StaleFence, Fence: ini.fence}, true
	}
	return Outcome{}, false
}

// raise creates the records that the command needs, and raises the fence and the access generation if the command's are
// newer.
func (s *State) raise(c *Command) (*volume, *initiator) {
	id := c.Chunk.Volume
	vol := s.volume(id)
	if c.Access > vol.access {
		vol.access = c.Access
		s.stale[id] = struct{}{}
	}
	ini := vol.initiators[c.Initiator]
	if ini == nil {
		ini = &initiator{}
		vol.add(c.Initiator, ini)
		s.pairs++
		s.stale[id] = struct{}{}
	}
	if c.Fence.Compare(ini.fence) > 0 {
		if c.Fence.Epoch > ini.fence.Epoch {
			ini.swaps = inherit(ini.swaps, ini.win.low)
			ini.win = window{}
		}
		ini.fence = c.Fence
		s.stale[id] = struct{}{}
	}
	s.count(vol, ini)
	return vol, ini
}

func (s *State) volume(id layout.VolumeID) *volume {
	v := s.volumes[id]
	if v == nil {
		v = &volume{}
		s.volumes[id] = v
		s.bytes += volumeBytes
		s.stale[id] = struct{}{}
	}
	return v
}

func (s *State) deleteVolume(id layout.VolumeID, d Data) (Outcome, error) {
	if err := s.deleteData(id, d); err != nil {
		return Outcome{}, err
	}
	v := s.volume(id)
	if v.sealed() {
		s.bytes -= v.bytes
	} else {
		s.pairs -= len(v.initiators)
		s.bytes -= v.counted()
		v.initiators = nil
	}
	v.bytes = 0
	delete(s.holds, id)
	v.deleted = true
	v.access = layout.DeletedAccess
	v.exchanges = nil
	s.setDescription(v, description{})
	s.stale[id] = struct{}{}
	return Outcome{Code: OK, Access: layout.DeletedAccess}, nil
}

// mutate runs a command whose fence is the current one. held is the cut that holds the volume, 0 for none.
func (v *volume) mutate(ini *initiator, c *Command, held uint64, d Data) (Outcome, error) {
	if c.LowWater > ini.win.low {
		ini.win.raise(c.LowWater)
		v.acknowledged(c.Initiator, c.Fence.Epoch, c.LowWater)
		ini.swaps = acknowledged(ini.swaps, c.LowWater)
	}
	switch {
	case c.Seq < ini.win.low:
		return Outcome{Code: Forgotten}, nil
	case !ini.win.inside(c.Seq):
		return Outcome{Code: Invalid}, nil
	case held != 0:
		return Outcome{Code: Held, Cut: held}, nil
	}
	out := Outcome{Code: OK}
	err := error(nil)
	switch c.Op {
	case OpWrite:
		err = d.Write(c.Chunk, c.Offset, c.Payload, c.CRCs)
	case OpDiscard:
		err = d.Discard(c.Chunk, c.Offset, c.Length)
	case OpWriteZeroes:
		err = d.WriteZeroes(c.Chunk, c.Offset, c.Length)
	case OpCompareAndWrite:
		if c.Exact {
			out, err = v.exchange(c, d)
		} else {
			out, err = ini.compareAndWrite(c, d)
		}
	}
	if errors.Is(err, ErrLost) {
		out = v.missing()
	} else if err != nil {
		return Outcome{}, err
	}
	if out.Code == OK && !c.Exact {
		v.changed(c)
	}
	ini.win.store(c.Seq, out)
	return v.withFill(out), nil
}

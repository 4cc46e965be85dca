package restores

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// chunk is the chunk size of the tests. A chunk is also their unit of data.
const chunk = 1 << 20

// content maps each chunk that has data to that data.
type content map[uint32]string

// copysets models two copysets: their data, versions and fences.
type copysets struct {
	mu      sync.Mutex
	volumes map[layout.VolumeID]map[layout.CopysetID]*stored
	// down is a copyset that does not respond, or 0.
	down layout.CopysetID
	// unmarked, if set, selects the calls of RaiseEpoch that fail.
	unmarked atomic.Pointer[func(layout.VolumeID, snapshots.Grant) bool]
}

// stored is a volume in one copyset. versions[0] is its current content.
type stored struct {
	snapshots.CopysetState
	versions map[uint64]content
	epochs   map[layout.InitiatorID]layout.Epoch
}

var errFenced = errors.New("fenced")

// in calls f with a volume in a copyset.
func (cs *copysets) in(c layout.CopysetID, v layout.VolumeID, f func(*stored) error) error {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if c == cs.down {
		return errors.New("no quorum")
	}
	if cs.volumes[v] == nil {
		cs.volumes[v] = map[layout.CopysetID]*stored{}
	}
	if cs.volumes[v][c] == nil {
		cs.volumes[v][c] = &stored{
			CopysetState: snapshots.CopysetState{Versions: map[uint64]snapshots.VersionState{}},
			versions:     map[uint64]content{0: {}}, epochs: map[layout.InitiatorID]layout.Epoch{},
		}
	}
	return f(cs.volumes[v][c])
}

func (cs *copysets) setDown(c layout.CopysetID) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.down = c
}

// read returns a version of a volume, also beyond its size. It returns nil if there is no such version.
func (cs *copysets) read(v layout.VolumeID, version uint64) (out content) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if version == 0 {
		out = content{}
	}
	for _, s := range cs.volumes[v] {
		if version == 0 || s.Versions[version].Kept {
			if out == nil {
				out = content{}
			}
			maps.Copy(out, s.versions[version])
		}
	}
	return out
}

// put writes a chunk. Empty data frees it.
func (cs *copysets) put(c layout.CopysetID, v layout.VolumeID, g snapshots.Grant, index uint32, data string) error {
	return cs.in(c, v, func(s *stored) error {
		if g.Access < s.Access || g.Epoch < s.epochs[g.Initiator] {
			return errFenced
		}
		s.Access, s.epochs[g.Initiator], s.versions[0][index] = g.Access, g.Epoch, data
		if data == "" {
			delete(s.versions[0], index)
		}
		return nil
	})
}

func (cs *copysets) RaiseAccess(_ context.Context, c layout.CopysetID, v layout.VolumeID, a layout.AccessGeneration) (layout.AccessGeneration, error) {
	err := cs.in(c, v, func(s *stored) error {
		s.Access = max(s.Access, a)
		a = s.Access
		return nil
	})
	return a, err
}

func (cs *copysets) RaiseEpoch(_ context.Context, c layout.CopysetID, v layout.VolumeID, g snapshots.Grant) (layout.Epoch, error) {
	if f := cs.unmarked.Load(); f != nil && (*f)(v, g) {
		return 0, errors.New("no quorum")
	}
	err := cs.in(c, v, func(s *stored) error {
		if g.Access < s.Access && g.Epoch >= s.epochs[g.Initiator] {
			return errFenced
		}
		g.Epoch = max(g.Epoch, s.epochs[g.Initiator])
		s.epochs[g.Initiator] = g.Epoch
		return nil
	})
	return g.Epoch, err
}

func (cs *copysets) DeleteVolume(_ context.Context, c layout.CopysetID, v layout.VolumeID) error {
	return cs.in(c, v, func(s *stored) error {
		s.Access = layout.DeletedAccess
		s.versions[0] = content{}
		clear(s.Versions)
		return nil
	})
}

func (cs *copysets) Step(_ context.Context, c layout.CopysetID, step cut.Step, n uint64, volumes []layout.VolumeID) (err error) {
	for _, v := range volumes {
		err = errors.Join(err, cs.in(c, v, func(s *stored) error {
			_, has := s.Versions[n]
			switch {
			case step == cut.Wake:
				return nil
			case step == cut.Hold && n <= s.Last:
				return &snapshots.UsedError{Last: s.Last}
			case step == cut.Hold:
				s.versions[n] = maps.Clone(s.versions[0])
				s.Versions[n] = snapshots.VersionState{Base: s.Base}
			case step == cut.Keep && !has:
				return snapshots.ErrNoVersion
			case step == cut.Keep:
				s.Versions[n] = snapshots.VersionState{Base: s.Versions[n].Base, Kept: true}
			case s.Base.Version == n:
				s.Versions[n] = snapshots.VersionState{Base: s.Versions[n].Base}
			default:
				delete(s.Versions, n)
			}
			s.Last = max(s.Last, n)
			return nil
		}))
	}
	return err
}

func (cs *copysets) Rebase(_ context.Context, c layout.CopysetID, v layout.VolumeID, n uint64, base layout.Base) error {
	return cs.in(c, v, func(s *stored) error {
		if n <= s.Rebased {
			return nil
		}
		next := content{}
		from := cs.volumes[base.Volume][c]
		if base.Is() {
			if !from.Versions[base.Version].Kept {
				return snapshots.ErrNoVersion
			}
			maps.Copy(next, from.versions[base.Version])
		}
		s.versions[0] = next
		s.Rebased = n
		s.Last = max(s.Last, n)
		s.Base = base
		return nil
	})
}

func (cs *copysets) Detach(_ context.Context, c layout.CopysetID, v layout.VolumeID, _ uint64) error {
	return cs.in(c, v, func(s *stored) error { s.Base = layout.Base{}; return nil })
}

func (cs *copysets) Fill(context.Context, layout.Extent) error { return nil }

func (cs *copysets) Write(_ context.Context, w *snapshots.ChunkWrite) error {
	return cs.put(w.Copyset, w.Chunk.Volume, snapshots.Grant{Initiator: w.Initiator, Epoch: w.Epoch, Access: w.Access}, w.Chunk.Index, string(w.Data))
}

func (cs *copysets) Salvage(context.Context, layout.CopysetID, uint64, snapshots.SalvageStep) error {
	return errors.ErrUnsupported
}

func (cs *copysets) Diff(_ context.Context, from, to snapshots.Version, _ int64) (out []snapshots.Range, next int64, err error) {
	var old content
	if from.Map != nil {
		old = cs.read(from.Map.Volume, from.Cut)
	}
	var now content // version 0 has no blocks
	if to.Cut == liveVersion {
		now = cs.read(to.Map.Volume, 0)
	} else if to.Cut != 0 {
		now = cs.read(to.Map.Volume, to.Cut)
	}
	for i := range uint32(to.Map.Size / chunk) {
		if old[i] != now[i] {
			out = append(out, snapshots.Range{Offset: int64(i) * chunk, Length: layout.BlockSize, Data: now[i] != ""})
		}
	}
	return out, to.Map.Size, nil
}

func (cs *copysets) Inspect(_ context.Context, which []layout.CopysetID, inv snapshots.Inventory) map[layout.CopysetID]error {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for v, in := range cs.volumes {
		for c, s := range in {
			if !slices.Contains(which, c) {
				continue
			}
			if inv[v] == nil {
				inv[v] = snapshots.CopysetStates{}
			}
			state := s.CopysetState
			state.Versions = maps.Clone(s.Versions)
			inv[v][c] = state
		}
	}
	return nil
}

func (cs *copysets) Chunks(_ context.Context, v layout.VolumeID, _ []layout.CopysetID, first uint32) (out []snapshots.Chunk, err error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for c, s := range cs.volumes[v] {
		for index := range s.versions[0] {
			if index >= first {
				out = append(out, snapshots.Chunk{Index: index, Copyset: c, End: chunk})
			}
		}
	}
	return out, nil
}

func (cs *copysets) End(_ context.Context, v snapshots.Version, _ int64) (end int64, err error) {
	for index := range cs.read(v.Map.Volume, v.Cut) {
		end = max(end, int64(index+1)*chunk)
	}
	return end, nil
}

// space implements catalog.Space, with plenty of it.
type space struct{}

func (space) Candidates(pool string) ([]placement.Candidate, bool) {
	return []placement.Candidate{{ID: 1, Free: 1, Live: true}, {ID: 2, Free: 1, Live: true}}, pool == "default"
}
func (space) Overcommit(string) (float64, uint64)                           { return 0, 0 }
func (space) LastVolume() layout.VolumeID                                   { return 0 }
func (space) NearlyFull() map[layout.ChunkserverID]placement.NearlyFullDisk { return nil }
func (space) FullDisk([]layout.CopysetID) layout.ChunkserverID              { return 0 }
func (space) Excess(map[layout.CopysetID]uint64) placement.Shortage         { return placement.Shortage{} }

func (space) Shortage(map[layout.CopysetID]uint64) placement.Shortage      { return placement.Shortage{} }
func (space) Holding(layout.VolumeID) []layout.CopysetID                   { return nil }
func (space) Complete() bool                                               { return true }
func (space) Stored(layout.VolumeID, []layout.CopysetID) (uint64, uint64)  { return 0, 0 }
func (space) Held(layout.VolumeID, []layout.CopysetID) placement.DiskBytes { return nil }

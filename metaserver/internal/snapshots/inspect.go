package snapshots

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// CopysetState is the state of a volume in one copyset. chunkv1.VolumeInCopyset explains the fields.
type CopysetState struct {
	Access         layout.AccessGeneration
	Last, Rebased  uint64
	Base           layout.Base
	Lost, Unfilled bool
	Versions       map[uint64]VersionState
	Successor      layout.VolumeID
	// Described is the fence of Description.
	Description []byte
	Described   layout.Fence
}

// VersionState is the state of a version in one copyset. Kept is false during its cut, and after its deletion.
type VersionState struct {
	Base layout.Base
	Kept bool
	// Lost, Missed and Temporary are as in chunkv1.VersionInCopyset.
	Lost, Missed, Temporary bool
}

// CopysetStates holds the state of one volume in each copyset that knows it. Other copysets have the zero CopysetState.
type CopysetStates map[layout.CopysetID]CopysetState

// Has reports whether a copyset stores a version, even a deleted one that is still a base.
func (s CopysetStates) Has(c layout.CopysetID, version uint64) bool {
	_, ok := s[c].Versions[version]
	return ok
}

// Numbers returns the versions that any copyset stores, in ascending order.
func (s CopysetStates) Numbers() []uint64 {
	all := map[uint64]VersionState{}
	for _, in := range s {
		maps.Copy(all, in.Versions)
	}
	return slices.Sorted(maps.Keys(all))
}

// Temporary reports whether a move took a version for itself.
func (s CopysetStates) Temporary(version uint64) bool {
	for _, in := range s {
		if in.Versions[version].Temporary {
			return true
		}
	}
	return false
}

// Inventory holds the CopysetStates of all copies of volumes.
type Inventory map[layout.VolumeID]CopysetStates

// Bases returns the bases of a version, nearest first.
func (inv Inventory) Bases(of layout.Base) (out []layout.Base) {
	for {
		var next layout.Base
		for _, in := range inv[of.Volume] {
			if b := in.Versions[of.Version].Base; b.Is() && b.Version < of.Version {
				next = b
			}
		}
		if !next.Is() {
			return out
		}
		out = append(out, next)
		of = next
	}
}

// Inspect adds the state of copysets to inv. It returns an error for each copyset that did not respond.
func (r *Replicas) Inspect(ctx context.Context, copysets []layout.CopysetID, inv Inventory) map[layout.CopysetID]error {
	var mu sync.Mutex
	failed := map[layout.CopysetID]error{}
	_ = replicas.Parallel(ctx, len(copysets), func(ctx context.Context, i int) error { // one failure must not cancel the other calls
		volumes, err := r.inspect(ctx, copysets[i], false)
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			failed[copysets[i]] = err
		}
		for _, m := range volumes {
			id := layout.VolumeID(m.GetVolume())
			if inv[id] == nil {
				inv[id] = CopysetStates{}
			}
			inv[id][copysets[i]] = stateOf(m)
		}
		return nil
	})
	return failed
}

// InspectClosed returns the state of one copyset, even if a salvage has closed it.
func (r *Replicas) InspectClosed(ctx context.Context, c layout.CopysetID) (Inventory, error) {
	volumes, err := r.inspect(ctx, c, true)
	inv := Inventory{}
	for _, m := range volumes {
		inv[layout.VolumeID(m.GetVolume())] = CopysetStates{c: stateOf(m)}
	}
	return inv, err
}

func (r *Replicas) inspect(ctx context.Context, c layout.CopysetID, closed bool) (volumes []*chunkv1.VolumeInCopyset, err error) {
	for first := uint64(1); first != 0; {
		err := r.askLeader(ctx, c, func(ctx context.Context, client chunkv1.VersionsClient) error {
			a, err := client.InspectCopyset(ctx, &chunkv1.InspectCopysetRequest{Copyset: uint64(c), FirstVolume: first, Closed: closed})
			switch {
			case err != nil:
				return err
			case a.GetNextVolume() != 0 && a.GetNextVolume() <= first:
				return replicas.BadReply("the next volume is %d", a.GetNextVolume())
			}
			volumes = append(volumes, a.GetVolumes()...)
			first = a.GetNextVolume()
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return volumes, nil
}

func stateOf(m *chunkv1.VolumeInCopyset) CopysetState {
	s := CopysetState{
		Access: layout.AccessGeneration(m.GetAccessGeneration()), Last: m.GetLast(), Rebased: m.GetRebased(),
		Base: layout.Base{Volume: layout.VolumeID(m.GetBaseVolume()), Version: m.GetBaseVersion()}, Lost: m.GetLost(),
		Unfilled: m.GetUnfilled(), Successor: layout.VolumeID(m.GetSuccessor()), Description: m.GetDescription(),
		Described: layout.Fence{Epoch: layout.Epoch(m.GetDescriptionEpoch()), Generation: layout.Generation(m.GetDescriptionGeneration())},
	}
	if s.Rebased == firstNumber { // the lost base of a volume that never had a REBASE
		s.Rebased = 0
	}
	for _, v := range m.GetVersions() {
		if s.Versions == nil {
			s.Versions = map[uint64]VersionState{}
		}
		s.Versions[v.GetNumber()] = VersionState{
			Base: layout.Base{Volume: layout.VolumeID(v.GetBaseVolume()), Version: v.GetBaseVersion()}, Kept: v.GetKept(), Lost: v.GetLost(), Missed: v.GetMissed(),
			Temporary: v.GetTemporary(),
		}
	}
	return s
}

// Exchange identifies a compare and write whose response its initiator may not have received.
type Exchange struct {
	Copyset layout.CopysetID
	ID      uint64
}

// Exchanges returns the Exchanges of a volume.
func (r *Replicas) Exchanges(ctx context.Context, m *layout.Map) (map[Exchange]bool, error) {
	var mu sync.Mutex
	out := map[Exchange]bool{}
	copysets := m.Copysets()
	err := replicas.Parallel(ctx, len(copysets), func(ctx context.Context, i int) error {
		q := &chunkv1.InspectCopysetRequest{Copyset: uint64(copysets[i]), FirstVolume: uint64(m.CopyID()), Only: true}
		return r.askLeader(ctx, copysets[i], func(ctx context.Context, client chunkv1.VersionsClient) error {
			a, err := client.InspectCopyset(ctx, q)
			mu.Lock()
			defer mu.Unlock()
			for _, v := range a.GetVolumes() {
				for _, id := range v.GetExchanges() {
					out[Exchange{copysets[i], id}] = true
				}
			}
			return err
		})
	})
	return out, cmp.Or(ctx.Err(), err)
}

// Chunk is a chunk in which a volume or one of its versions has blocks of its own.
type Chunk struct {
	Index   uint32
	Copyset layout.CopysetID
	// End is the offset after the last block of the current content, in bytes, or 0 if only versions have blocks.
	End uint32
}

// Chunks returns the chunks of a volume that copysets store, starting at chunk first, in no particular order.
func (r *Replicas) Chunks(ctx context.Context, volume layout.VolumeID, copysets []layout.CopysetID, first uint32) ([]Chunk, error) {
	found := make([][]Chunk, len(copysets))
	err := replicas.Parallel(ctx, len(copysets), func(ctx context.Context, i int) error {
		for at := first; at != replicas.NoChunk; {
			err := r.askLeader(ctx, copysets[i], func(ctx context.Context, client chunkv1.VersionsClient) error {
				a, err := client.ListChunks(ctx, &chunkv1.ListChunksRequest{Copyset: uint64(copysets[i]), Volume: uint64(volume), First: at})
				switch {
				case err != nil:
					return err
				case a.GetNext() <= at:
					return replicas.BadReply("the next chunk is %d", a.GetNext())
				}
				for _, c := range a.GetChunks() {
					found[i] = append(found[i], Chunk{c.GetChunk(), copysets[i], c.GetEnd()})
				}
				at = a.GetNext()
				return nil
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	return slices.Concat(found...), err
}

package catalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// survey holds what the copysets have reported about some volumes. It stays valid while they await reconciliation.
type survey struct {
	volumes map[layout.VolumeID]bool
	inv     snapshots.Inventory
	// replied has the copysets that have responded, and failed the error of each other one that was asked.
	replied map[layout.CopysetID]bool
	failed  map[layout.CopysetID]error
	// settled has the copies whose seals can no longer be released.
	settled map[layout.VolumeID]bool

	// The rest belongs to one attempt. described has the newest description of each copy, and copies the described copies of
	// each volume.
	described map[layout.VolumeID]*Description
	copies    map[layout.VolumeID][]layout.VolumeID
	// pools has the reason why the reports of a pool are incomplete, or nil.
	pools map[string]error
	// completeFlags calls Reconciler.completeFlags at most once.
	completeFlags func() (map[uint64]bool, error)
}

func newSurvey() survey {
	return survey{
		volumes: map[layout.VolumeID]bool{}, inv: snapshots.Inventory{}, replied: map[layout.CopysetID]bool{}, settled: map[layout.VolumeID]bool{},
	}
}

// ask queries the copysets that have not responded yet. It includes all pools, because a volume may have moved.
func (rc *Reconciler) ask(ctx context.Context, s *survey, pending []*VolumeRecord) {
	pools := map[string][]layout.CopysetID{}
	var missing []layout.CopysetID
	for _, v := range pending {
		s.volumes[v.ID] = true
		for _, pool := range []string{v.Pool, cmp.Or(v.Move.Pool, v.Pool)} {
			if _, listed := pools[pool]; !listed {
				pools[pool] = rc.copysetsOf(pool)
				missing = append(missing, pools[pool]...)
			}
		}
	}
	if t := rc.cat.o.Topology; t != nil {
		missing = append(missing, t.CopysetIDs()...)
	}
	slices.Sort(missing)
	missing = slices.DeleteFunc(slices.Compact(missing), func(c layout.CopysetID) bool { return s.replied[c] })

	s.failed = rc.cat.o.Replicas.Inspect(ctx, missing, s.inv)
	for _, c := range missing {
		s.replied[c] = s.failed[c] == nil
	}
	rc.settleSeals(ctx, s)
	s.readDescriptions()

	s.pools = map[string]error{}
	for pool, copysets := range pools {
		s.pools[pool] = cmp.Or(s.awaited(copysets), rc.strays(pool))
	}
}

func (rc *Reconciler) copysetsOf(pool string) (out []layout.CopysetID) {
	candidates, _ := rc.cat.o.Space.Candidates(pool)
	for _, c := range candidates {
		out = append(out, c.ID)
	}
	return out
}

// strays returns an error if a pool is known to have copysets that the metadata lacks.
func (rc *Reconciler) strays(pool string) error {
	if t := rc.cat.o.Topology; t != nil {
		if id := t.WithStrays(pool); id != 0 {
			return fmt.Errorf("chunkserver %d has replicas of copysets that no leader has reported yet", id)
		}
	}
	return nil
}

// settleSeals inspects the copysets of sealed copies again, after each has committed an entry. A release that an earlier
// metaserver has proposed is then visible.
func (rc *Reconciler) settleSeals(ctx context.Context, s *survey) {
	for _, id := range slices.Collect(maps.Keys(s.inv)) {
		if s.settled[id] || !sealedIn(s.inv[id]) || deletedIn(s.inv[id]) {
			continue
		}
		copysets := slices.Collect(maps.Keys(s.inv[id]))
		err := replicas.Parallel(ctx, len(copysets), func(ctx context.Context, i int) error {
			ctx, cancel := context.WithTimeout(ctx, revokeTimeout)
			defer cancel()
			_, err := rc.cat.o.Raiser.RaiseAccess(ctx, copysets[i], id, 0)
			return err
		})
		s.settled[id] = err == nil && len(rc.cat.o.Replicas.Inspect(ctx, copysets, s.inv)) == 0
	}
}

// readDescriptions sets described and copies.
func (s *survey) readDescriptions() {
	s.described = map[layout.VolumeID]*Description{}
	s.copies = map[layout.VolumeID][]layout.VolumeID{}
	for id, states := range s.inv {
		if d := newestDescription(states); d != nil {
			s.described[id] = d
			s.copies[d.Volume.ID] = append(s.copies[d.Volume.ID], id)
		}
	}
}

// awaited returns an error unless all these copysets have responded.
func (s *survey) awaited(copysets []layout.CopysetID) error {
	for _, c := range copysets {
		if !s.replied[c] {
			return cmp.Or(s.failed[c], fmt.Errorf("copyset %d is not in the metadata, and no leader has reported it", c))
		}
	}
	return nil
}

// statesOf returns the state of a volume's copy in each of its copysets, or an error if some may be missing.
func (s *survey) statesOf(v *VolumeRecord) (snapshots.CopysetStates, error) {
	copysets := v.copysets()
	states := snapshots.CopysetStates{}
	maps.Copy(states, s.inv[v.CopyID()])
	d := s.described[v.CopyID()]
	if d == nil {
		pool, asked := s.pools[v.Pool]
		if !asked {
			return nil, errChanged
		}
		return states, cmp.Or(s.awaited(copysets), pool)
	}

	copysets = append(copysets, d.Volume.copysets()...)
	maps.DeleteFunc(states, func(c layout.CopysetID, _ snapshots.CopysetState) bool { return !slices.Contains(copysets, c) })
	return states, s.awaited(copysets)
}

package topology

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

// Pool is the record of a pool: its desired state.
type Pool struct {
	Name string `json:"name"`
	// Replicas is the number of voters that each copyset should have.
	Replicas int `json:"replicas"`
	// Explicit is true if an administrator chose Replicas.
	Explicit bool `json:"explicit,omitempty"`
	// Goal is the count to which the pool grows as zones are added. It is 0 for a pool that does not, and stays set when
	// Replicas has reached it.
	Goal int `json:"goal,omitempty"`
	// AcceptsOneCopy is true if an administrator allows volumes before the pool has grown. Its loss only brings back a refusal.
	AcceptsOneCopy bool `json:"accepts_one_copy,omitempty"`
	// Restored is true if older metadata was restored after Replicas was chosen. The count may have been raised since
	// the backup, so no replica is removed until an administrator sets it again.
	Restored bool `json:"restored,omitempty"`
	// OvercommitMax limits the provisioned size, as a multiple of the usable capacity. 0 means no limit.
	OvercommitMax float64 `json:"overcommit_max,omitempty"`
	// BackupShare is as backup_share_percent in metav1.Pool, or 0 for the default.
	BackupShare uint32 `json:"backup_share,omitempty"`
	// ReserveVolumes is true if new volumes and clones are reserved by default. It is set from level.ReservedSpace on.
	ReserveVolumes bool `json:"reserve_volumes,omitempty"`
}

// BackupSharePercent returns the backup share that applies.
func (p Pool) BackupSharePercent() uint32 { return cmp.Or(p.BackupShare, volumeio.ShareDefault) }

// HasTwoReplicas reports whether the pool's copysets need takeovers to survive a failure.
func (p Pool) HasTwoReplicas() bool { return p.Replicas == 2 }

// Pools holds the desired states of the pools. A pool exists if it has a record, a chunkserver or a copyset.
//
//  1. Until a pool has copysets or an explicit count, its count is the metaserver's setting or, with
//     Options.GrowReplicas, as much of it as the pool's zones allow.
//  2. After that, only an administrator lowers the count, and only a pool with a Goal raises it by itself. The record is
//     written with the pool's first copysets. For copysets that precede their pool's record, it is derived at the start
//     of the term, before any can change.
type Pools struct {
	t *Topology

	mu struct {
		*sync.RWMutex // the Writer's
		records       map[string]Pool
		// derived are the names of the records that are still to be stored.
		derived map[string]struct{}
	}
}

func newPools(t *Topology) *Pools {
	ps := &Pools{t: t}
	ps.mu.RWMutex = &t.w.RWMutex
	ps.mu.records = map[string]Pool{}
	ps.mu.derived = map[string]struct{}{}
	return ps
}

// load reads the records, after those of the copysets, and adds the missing ones. It runs before ps is shared.
func (ps *Pools) load(ctx context.Context) error {
	err := metastore.LoadAll(ctx, ps.t.o.Store, poolTable, func(_ string, v *Pool) error {
		ps.mu.records[v.Name] = *v
		return nil
	})
	if err == nil {
		ps.derive()
	}
	return err
}

// derive gives each pool that has copysets but no record the count that most of its copysets have, or the higher one of
// a tie. The caller holds the lock.
func (ps *Pools) derive() {
	votes := map[string]map[int]int{}
	for _, c := range ps.t.Copysets.all() {
		if _, ok := ps.mu.records[c.rec.Pool]; ok {
			continue
		}
		if votes[c.rec.Pool] == nil {
			votes[c.rec.Pool] = map[int]int{}
		}
		// Another even count is left by a replacement whose record a restore has dropped.
		if n := SettledVoters(c.rec); c.rec.Pair != nil {
			votes[c.rec.Pool][2]++
		} else if n%2 == 1 {
			votes[c.rec.Pool][n]++
		}
	}
	for name, copysets := range votes {
		p := Pool{Name: name, Replicas: ps.t.o.Arrange.Replicas, Goal: ps.goal()}
		most := 1
		for _, n := range slices.Sorted(maps.Keys(copysets)) {
			if copysets[n] >= most {
				p.Replicas = n
				most = copysets[n]
			}
		}
		ps.mu.records[name] = p
		ps.mu.derived[name] = struct{}{}
	}
}

// SettledVoters returns the number of voters that a copyset will have when its operation has ended.
func SettledVoters(rec *placement.Copyset) (n int) {
	var op placement.Operation
	if rec.Op != nil {
		op = *rec.Op
	}
	if op.NewPeer != 0 {
		n++
	}
	for _, p := range rec.Peers {
		if p.Role == placement.Voter && p.ID != op.OldPeer && p.ID != op.NewPeer {
			n++
		}
	}
	return n
}

// storeDerived stores the derived records. It must succeed before a copyset's number of voters changes.
func (ps *Pools) storeDerived(ctx context.Context) error {
	ps.mu.RLock()
	names := slices.Sorted(maps.Keys(ps.mu.derived))
	ps.mu.RUnlock()
	return ps.rewrite(ctx, names, func(*Pool) {})
}

// recoverAfterRestore marks the explicit counts as restored. It runs before ps is shared.
func (ps *Pools) recoverAfterRestore(ctx context.Context) error {
	return ps.rewrite(ctx, slices.Sorted(maps.Keys(ps.mu.records)), func(p *Pool) { p.Restored = p.Explicit })
}

// rewrite changes and stores the named records, unless they have been deleted.
func (ps *Pools) rewrite(ctx context.Context, names []string, change func(*Pool)) error {
	for part := range slices.Chunk(names, recordsMax) {
		err := ps.t.w.Update(ctx, func(x *metastore.Tx) error {
			for _, name := range part {
				if p, ok := ps.mu.records[name]; ok {
					change(&p)
					ps.put(x, p)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// put adds a pool's record to x.
func (ps *Pools) put(x *metastore.Tx, p Pool) {
	x.Put(poolTable, p.Name, p)
	x.Apply(func() {
		ps.mu.records[p.Name] = p
		delete(ps.mu.derived, p.Name)
	})
}

// pin adds the record of a pool to x, which creates copysets in it.
func (ps *Pools) pin(x *metastore.Tx, name string) {
	if p, ok := ps.Get(name); ok && p != ps.mu.records[name] {
		ps.put(x, p)
	}
}

// all returns the pools by name. The caller holds the lock.
func (ps *Pools) all() map[string]Pool {
	out := make(map[string]Pool, len(ps.mu.records))
	zones := map[string]map[string]bool{}
	for _, s := range ps.t.Chunkservers.mu.servers {
		if zones[s.rec.Pool] == nil {
			zones[s.rec.Pool] = map[string]bool{}
		}
		if s.up && !s.rec.Draining && s.diskError == "" {
			zones[s.rec.Pool][s.rec.Zone] = true
		}
	}
	for name, working := range zones {
		out[name] = ps.fresh(Pool{Name: name}, working)
	}
	for name, p := range ps.mu.records {
		if !p.Explicit {
			p = ps.fresh(p, zones[name])
		}
		out[name] = p
	}
	for _, c := range ps.t.Copysets.all() {
		if p, ok := ps.mu.records[c.rec.Pool]; ok {
			out[p.Name] = p
		}
	}
	return out
}

// Get returns a pool, and whether it exists.
func (ps *Pools) Get(name string) (Pool, bool) {
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	p, ok := ps.all()[name]
	return p, ok
}

// states returns the pools as package placement sees them. The caller holds the lock.
func (ps *Pools) states() map[string]placement.Pool {
	out := map[string]placement.Pool{}
	for name, p := range ps.all() {
		out[name] = placement.Pool{Replicas: p.Replicas, Explicit: p.Explicit && !p.Restored, Goal: p.Goal, AcceptsOneCopy: p.AcceptsOneCopy}
	}
	return out
}

// BackupShare returns the backup share of a pool, in percent.
func (ps *Pools) BackupShare(pool string) uint32 {
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	return ps.mu.records[pool].BackupSharePercent()
}

// AnyHasTwoReplicas reports whether there is a pool with two replicas. Such a pool always has a record.
func (ps *Pools) AnyHasTwoReplicas() bool {
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	return slices.ContainsFunc(slices.Collect(maps.Values(ps.mu.records)), Pool.HasTwoReplicas)
}

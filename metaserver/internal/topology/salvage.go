package topology

import (
	"context"
	"maps"
	"slices"
	"sync"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The tables of Salvages, and the only key of salvageTable.
const (
	salvageTable  = "salvage"
	survivorTable = "survivor"
	retiredTable  = "retired"
	salvageKey    = "state"
)

// salvageRecord is the record of all salvages.
type salvageRecord struct {
	// Lost are the chunkservers that were given up, ascending. The list never shrinks.
	Lost []layout.ChunkserverID `json:"lost,omitempty"`
	// Number is that of the last salvage.
	Number uint64      `json:"number"`
	Run    *SalvageRun `json:"run,omitempty"`
}

// SalvageRun is a salvage in progress. It is immutable.
type SalvageRun struct {
	Number uint64 `json:"number"`
	// Copysets are the copysets that are not finished, ascending. Total includes the others.
	Copysets []layout.CopysetID `json:"copysets"`
	Total    int                `json:"total"`
	// Empty are the copysets that the administrator has agreed to create again without data, ascending.
	Empty []layout.CopysetID `json:"empty,omitempty"`
	// StartedUnixMs is for display only.
	StartedUnixMs int64 `json:"started_unix_ms"`
}

// Has reports whether a copyset is being salvaged. r may be nil.
func (r *SalvageRun) Has(id layout.CopysetID) bool {
	if r == nil {
		return false
	}
	_, ok := slices.BinarySearch(r.Copysets, id)
	return ok
}

// SalvageView is the state of the salvages in a View.
type SalvageView struct {
	placement.Loss
	// Run is nil unless a salvage is in progress. Orders are the choices that it has made.
	Run    *SalvageRun
	Orders map[layout.CopysetID]*placement.SalvageOrder
	// Failure is why the last attempt to finish its copysets failed, or empty.
	Failure string
}

// Salvages holds the lost chunkservers, the salvage in progress, and the retired copysets. Package salvage has the steps
// of a salvage, and calls the methods in turn.
type Salvages struct {
	t *Topology

	mu struct {
		*sync.RWMutex // the Writer's
		rec           salvageRecord
		// orders is replaced, never modified.
		orders  map[layout.CopysetID]*placement.SalvageOrder
		retired map[layout.CopysetID]bool
		heard   map[layout.ChunkserverID]*salvageHeard
		// unlisted are the lost chunkservers that other chunkservers remember, and rec lacks.
		unlisted []layout.ChunkserverID
		failure  string
	}
}

func newSalvages(t *Topology) *Salvages {
	ss := &Salvages{t: t}
	ss.mu.RWMutex = &t.w.RWMutex
	ss.mu.orders = map[layout.CopysetID]*placement.SalvageOrder{}
	ss.mu.retired = map[layout.CopysetID]bool{}
	ss.mu.heard = map[layout.ChunkserverID]*salvageHeard{}
	return ss
}

// load reads the records, after those of the chunkservers and copysets. It runs before ss is shared.
func (ss *Salvages) load(ctx context.Context) error {
	store := ss.t.o.Store
	err := metastore.LoadAll(ctx, store, salvageTable, func(_ string, v *salvageRecord) error {
		ss.set(*v)
		return nil
	})
	if err != nil {
		return err
	}
	err = metastore.LoadAll(ctx, store, survivorTable, func(_ string, v *placement.SalvageOrder) error {
		ss.mu.orders[v.Copyset] = v
		return nil
	})
	if err != nil {
		return err
	}
	return metastore.LoadAll(ctx, store, retiredTable, func(_ string, v *retirement) error {
		ss.mu.retired[v.ID] = true
		return nil
	})
}

// put adds the record to x.
func (ss *Salvages) put(x *metastore.Tx, rec salvageRecord) {
	x.Put(salvageTable, salvageKey, rec)
	x.Apply(func() { ss.set(rec) })
}

// set replaces the record in memory, and drops the lost chunkservers. Their records may still be in etcd.
func (ss *Salvages) set(rec salvageRecord) {
	ss.mu.rec = rec
	if rec.Run == nil {
		ss.mu.failure = ""
	}
	for _, id := range rec.Lost {
		if s := ss.t.Chunkservers.get(id); s != nil {
			ss.t.Chunkservers.down(s)
			ss.t.Chunkservers.drop(s)
		}
	}
}

// lost reports whether a chunkserver was given up. The caller holds the turn or the lock.
func (ss *Salvages) lost(id layout.ChunkserverID) bool {
	_, ok := slices.BinarySearch(ss.mu.rec.Lost, id)
	return ok
}

func errLost(id layout.ChunkserverID) error {
	return apierr.New(apierr.Denied, "chunkserver %d was declared lost by a salvage, and the cluster has continued without it, so it must not "+
		"serve. Its directory may have writes that the cluster lacks, but they cannot be merged. To use the disk again, start the "+
		"chunkserver with an empty directory", id)
}

// Lost returns the chunkservers that were given up, ascending. The caller must not modify the list.
func (ss *Salvages) Lost() []layout.ChunkserverID {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	return ss.mu.rec.Lost
}

// Run returns the salvage in progress, or nil.
func (ss *Salvages) Run() *SalvageRun {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	return ss.mu.rec.Run
}

// Has reports whether a copyset is being salvaged.
func (ss *Salvages) Has(id layout.CopysetID) bool { return ss.Run().Has(id) }

// view returns the current state. The caller holds the lock.
func (ss *Salvages) view() SalvageView {
	v := SalvageView{
		Loss: placement.Loss{
			Lost: ss.mu.rec.Lost, RestoredBelow: ss.t.o.RestoredBelow, Strays: map[layout.CopysetID]map[layout.ChunkserverID]*placement.ReplicaReport{},
		},
		Run: ss.mu.rec.Run, Orders: ss.mu.orders, Failure: ss.mu.failure,
	}
	for id, h := range ss.mu.heard {
		if s := ss.t.Chunkservers.get(id); s == nil || !s.up {
			continue
		}
		for c, rep := range h.strays {
			if v.Strays[c] == nil {
				v.Strays[c] = map[layout.ChunkserverID]*placement.ReplicaReport{}
			}
			v.Strays[c][id] = rep
		}
	}
	return v
}

// union returns the elements of both lists, ascending and without duplicates.
func union[T ~uint64](a, b []T) []T {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// Begin permanently removes chunkservers and starts to salvage copysets, in one transaction. Those in empty may be
// created again without data. A salvage in progress is continued as part of the new one.
func (ss *Salvages) Begin(ctx context.Context, lost []layout.ChunkserverID, copysets, empty []layout.CopysetID) error {
	err := ss.t.w.Update(ctx, func(x *metastore.Tx) error {
		ss.mu.RLock()
		defer ss.mu.RUnlock()
		for _, id := range lost {
			if s := ss.t.Chunkservers.get(id); s != nil && s.up {
				return apierr.New(apierr.Precondition, "chunkserver %d has just come back: check the plan again", id)
			}
		}
		rec := ss.mu.rec
		rec.Number++
		run := &SalvageRun{Number: rec.Number, StartedUnixMs: ss.t.o.Now().UnixMilli()}
		if old := rec.Run; old != nil {
			run.Empty = old.Empty
			run.Total = old.Total - len(old.Copysets)
			run.Copysets = old.Copysets
		}
		run.Copysets, run.Empty = union(run.Copysets, copysets), union(run.Empty, empty)
		run.Total += len(run.Copysets)
		rec.Run = run
		ss.lose(x, rec, lost)
		return nil
	})
	ss.t.o.Changed()
	ss.t.wake()
	return err
}

// lose adds rec to x, with further lost chunkservers. The caller holds the lock.
func (ss *Salvages) lose(x *metastore.Tx, rec salvageRecord, lost []layout.ChunkserverID) {
	rec.Lost = union(rec.Lost, lost)
	if len(lost) > 0 {
		ids := ss.t.ids.In(x)
		ids.Chunkserver = max(ids.Chunkserver, slices.Max(lost)+1)
	}
	ss.put(x, rec)
	for _, id := range lost {
		if x.Len() >= recordsMax-1 {
			x = x.Then()
		}
		x.Delete(chunkserverTable, key(uint64(id)))
		tombstone := removal{ID: id, RemovedUnixMs: ss.t.o.Now().UnixMilli()}
		if s := ss.t.Chunkservers.get(id); s != nil {
			tombstone.DiskUUID = s.rec.DiskUUID
		}
		x.Put(removalTable, key(uint64(id)), tombstone)
	}
}

// learnLost stores the lost chunkservers that only other chunkservers know of, as happens after a restore.
func (ss *Salvages) learnLost(ctx context.Context) error {
	ss.mu.Lock()
	lost := slices.DeleteFunc(ss.mu.unlisted, ss.lost)
	ss.mu.unlisted = nil
	ss.mu.Unlock()
	if len(lost) == 0 {
		return nil
	}
	ss.t.o.Log.Warn("removing chunkservers that a salvage gave up after the metadata backup", zap.Uint64s("chunkservers", layout.Numbers(lost)))
	defer ss.t.o.Changed()
	return ss.t.w.Update(ctx, func(x *metastore.Tx) error {
		ss.mu.RLock()
		defer ss.mu.RUnlock()
		ss.lose(x, ss.mu.rec, lost)
		return nil
	})
}

// recoverAfterRestore cancels the salvage in progress, because its copysets may have been opened and moved since the
// backup. Those that are still closed are found by their reports. The others need a new plan.
func (ss *Salvages) recoverAfterRestore(x *metastore.Tx) {
	ss.put(x, salvageRecord{Lost: ss.mu.rec.Lost, Number: ss.mu.rec.Number + idStep})
	for part := range slices.Chunk(slices.Collect(maps.Keys(ss.mu.orders)), recordsMax) {
		x = x.Then()
		for _, id := range part {
			x.Delete(survivorTable, key(uint64(id)))
		}
	}
	x.Apply(func() { ss.mu.orders = map[layout.CopysetID]*placement.SalvageOrder{} })
}

// putOrders adds orders to x, and deletes those that are nil.
func (ss *Salvages) putOrders(x *metastore.Tx, changes map[layout.CopysetID]*placement.SalvageOrder) {
	next := maps.Clone(ss.mu.orders)
	for id, o := range changes {
		switch {
		case o != nil:
			next[id] = o
			x.Put(survivorTable, key(uint64(id)), o)
		case next[id] != nil:
			delete(next, id)
			x.Delete(survivorTable, key(uint64(id)))
		}
	}
	x.Apply(func() { ss.mu.orders = next })
}

// Diverged returns the copysets with two histories that the salvage in progress lacks, ascending.
func (ss *Salvages) Diverged() (out []layout.CopysetID) {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	for id, c := range ss.t.Copysets.all() {
		if t := c.rec.Pair; t != nil && t.TwoHistories && !ss.mu.rec.Run.Has(id) {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}

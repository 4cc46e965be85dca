package snapshots

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Only the copysets know which blocks are lost. The records name the copysets that may have some (CloneState.Lost,
// Record.Lost), and Losses removes a copyset from such a list once it has none. A list grows only by a salvage, a clone
// or a rollback.

const (
	// lostRangesMax is the number of ranges that a Loss lists, and lostRunsMax the number of runs per copyset from which
	// they are chosen.
	lostRangesMax = 64
	lostRunsMax   = 4096
	// lostEvery is the minimum pause between two counts of all volumes. It is longer if they take more than one part in
	// lostShare of the time.
	lostEvery = 2 * time.Second
	lostShare = 10
)

// Loss is the result of counting lost blocks.
type Loss struct {
	// Copysets are those that have any.
	Copysets []layout.CopysetID
	Bytes    int64
	// Ranges are some of the ranges, in order.
	Ranges []Range
	At     time.Time
}

// Lost counts the lost blocks that the given copysets have in a version. Cut 0 is the current content.
func (r *Replicas) Lost(ctx context.Context, v Version, in []layout.CopysetID) (Loss, error) {
	runs, bytes := make([][]*chunkv1.ChangedBlocks, len(in)), make([]int64, len(in))
	err := replicas.Parallel(ctx, len(in), func(ctx context.Context, i int) error {
		q := &chunkv1.ListLostRequest{Copyset: uint64(in[i]), Volume: uint64(v.Map.CopyID()), Version: v.Cut}
		for q.GetFirst() != replicas.NoChunk {
			err := r.askLeader(ctx, in[i], func(ctx context.Context, c chunkv1.VersionsClient) error {
				a, err := c.ListLost(ctx, q)
				switch {
				case err != nil:
					return err
				case a.GetNext() <= q.GetFirst():
					return replicas.BadReply("the next chunk is %d", a.GetNext())
				}
				for _, b := range a.GetLost() {
					if !v.Places(b.GetChunk(), in[i]) || v.Map.Offset(b.GetChunk(), b.GetOffset()) >= v.Map.Size {
						continue
					}
					bytes[i] += int64(b.GetLength()) - max(0, min(v.Map.Offset(b.GetChunk(), b.GetOffset()+b.GetLength()-1)+1-v.Map.Size, int64(b.GetLength())-1))
					if len(runs[i]) < lostRunsMax {
						runs[i] = append(runs[i], b)
					}
				}
				q.First = a.GetNext()
				return nil
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	out := Loss{At: time.Now()}
	for i, n := range bytes {
		if n > 0 {
			out.Copysets = append(out.Copysets, in[i])
			out.Bytes += n
		}
	}
	ranges, _ := replicas.Place(v.Map, slices.Concat(runs...), replicas.NoChunk)
	out.Ranges = slices.Clone(ranges[:min(len(ranges), lostRangesMax)])
	return out, err
}

// LossCounter counts lost blocks. *Replicas implements it.
type LossCounter interface {
	Lost(ctx context.Context, v Version, in []layout.CopysetID) (Loss, error)
}

// Losses follows the lost blocks of volumes while hosts overwrite them. It is safe for concurrent use.
type Losses struct {
	o *CloneOptions
	// checked are the snapshots that were counted in this term. Only Run uses it.
	checked map[layout.Base]bool
	// mu is taken after the Writer's lock.
	mu struct {
		sync.Mutex
		// volumes has an entry for each volume that may have lost blocks. It is replaced when they may have increased.
		volumes map[layout.VolumeID]*lossEntry
	}
}

// lossEntry holds the last count of a volume, if there is one.
type lossEntry struct {
	rollbacks uint64
	last      *Loss
}

func newLosses(o *CloneOptions) *Losses {
	l := &Losses{o: o, checked: map[layout.Base]bool{}}
	l.mu.volumes = map[layout.VolumeID]*lossEntry{}
	return l
}

// follow is Clones.Follow for lost blocks.
func (l *Losses) follow(id layout.VolumeID, s *CloneState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch e := l.mu.volumes[id]; {
	case len(s.Lost) == 0:
		delete(l.mu.volumes, id)
	case e == nil || e.rollbacks != s.Rollbacks:
		l.mu.volumes[id] = &lossEntry{rollbacks: s.Rollbacks}
	}
}

// changed invalidates the counts of a volume, including one in progress.
func (l *Losses) changed(id layout.VolumeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.mu.volumes[id]; e != nil {
		l.mu.volumes[id] = &lossEntry{rollbacks: e.rollbacks}
	}
}

// Last returns the last count of each volume that has one.
func (l *Losses) Last() map[layout.VolumeID]*Loss {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := map[layout.VolumeID]*Loss{}
	for id, e := range l.mu.volumes {
		if e.last != nil {
			out[id] = e.last
		}
	}
	return out
}

// Run counts until ctx is done. A count that fails is repeated in the next round.
func (l *Losses) Run(ctx context.Context, counter LossCounter) error {
	for ctx.Err() == nil {
		var busy time.Duration
		l.mu.Lock()
		volumes := maps.Clone(l.mu.volumes)
		l.mu.Unlock()
		for id, e := range volumes {
			began := time.Now()
			if l.countVolume(ctx, counter, id, e) == nil {
				busy += time.Since(began)
			}
		}
		l.countSnapshots(ctx, counter)
		_ = wait.Sleep(ctx, max(lostEvery, lostShare*busy))
	}
	return ctx.Err()
}

// countVolume counts the lost blocks of a volume, and shortens its list of copysets.
func (l *Losses) countVolume(ctx context.Context, counter LossCounter, id layout.VolumeID, e *lossEntry) error {
	l.o.Writer.RLock()
	v := l.o.Volumes.Get(id)
	l.o.Writer.RUnlock()
	if v == nil || v.Work.Kind == WorkClone || v.Work.Kind == WorkRollback {
		return nil
	}
	loss, err := counter.Lost(ctx, Version{Map: v.Map}, v.Lost)
	if err != nil {
		return err
	}
	l.mu.Lock()
	e.last = &loss
	l.mu.Unlock()
	if len(loss.Copysets) == len(v.Lost) {
		return nil
	}
	return l.o.Snapshots.update(ctx, func(x *metastore.Tx) error {
		l.mu.Lock()
		current := l.mu.volumes[id] == e
		l.mu.Unlock()
		if now := l.o.Volumes.Get(id); current && now != nil && now.same(&v.CloneState) {
			now.Lost = without(now.Lost, without(v.Lost, loss.Copysets...)...)
			l.o.Volumes.Put(x, id, CloneChange{State: now.CloneState})
		}
		return nil
	})
}

// countSnapshots shortens the lists of snapshots. One that was taken right after the last lost block was overwritten
// still has the volume's list. It stops at the first error.
func (l *Losses) countSnapshots(ctx context.Context, counter LossCounter) {
	s := l.o.Snapshots
	todo := map[*Record]*layout.Map{}
	checked := map[layout.Base]bool{}
	s.mu.RLock()
	for id, list := range s.mu.volumes {
		for _, r := range list.records {
			if len(r.Lost) == 0 || r.State != Ready {
				continue
			}
			v := s.o.Volumes.Get(id)
			if l.checked[r.Version()] {
				checked[r.Version()] = true
			} else if v != nil && !v.Reconciling {
				todo[r] = r.Map(v)
			}
		}
	}
	s.mu.RUnlock()
	l.checked = checked
	for r, m := range todo {
		loss, err := counter.Lost(ctx, Version{Cut: r.Cut, Map: m}, r.Lost)
		if err == nil && len(loss.Copysets) < len(r.Lost) {
			err = s.update(ctx, func(x *metastore.Tx) error {
				next := *r
				if s.numbered(r.Volume, r.Cut) == r {
					next.Lost = loss.Copysets
					s.put(x, &next)
				}
				return nil
			})
		}
		checked[r.Version()] = err == nil
		if err != nil {
			return
		}
	}
}

// numbered returns the record of a volume with the given cut, or nil. The caller holds the turn or the lock.
func (s *Snapshots) numbered(id layout.VolumeID, cut uint64) *Record {
	all := s.of(id)
	if i, ok := slices.BinarySearchFunc(all, cut, func(r *Record, cut uint64) int { return cmp.Compare(r.Cut, cut) }); ok {
		return all[i]
	}
	return nil
}

// Lost returns the copysets in which a version, or the content if version is 0, may have lost blocks.
func (s CopysetStates) Lost(version uint64) (in []layout.CopysetID) {
	for c, state := range s {
		if version == 0 && state.Lost || state.Versions[version].Lost {
			in = append(in, c)
		}
	}
	return union(in)
}

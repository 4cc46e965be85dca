package snapshots

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// deleteWait bounds how long a call waits for the copysets, and deletePoll is its polling interval.
	deleteWait = 2 * time.Second
	deletePoll = 5 * time.Millisecond
	// dropEvery is the delay before unresponsive copysets are retried, and dropMax the timeout of one attempt.
	dropEvery = time.Second
	dropMax   = 3 * time.Second
	// roundsMax is the number of cuts that are dropped at a time.
	roundsMax = 8
)

// AwaitUsers is the remedy for a snapshot that a clone, a rollback or a fill needs.
const AwaitUsers = "wait for it (ashlar cluster tasks), or purge its volume if that was deleted meanwhile (ashlar volume list --deleted)"

// Delete deletes the named snapshot of all given volumes, or of none. It waits briefly, and returns the copysets that
// have not been notified yet. It rejects a snapshot that an export holds.
func (s *Snapshots) Delete(ctx context.Context, volumes []string, name string) ([]layout.CopysetID, error) {
	return s.remove(ctx, volumes, name, false)
}

// ForceDelete is like Delete, but ignores holds.
func (s *Snapshots) ForceDelete(ctx context.Context, volumes []string, name string) ([]layout.CopysetID, error) {
	return s.remove(ctx, volumes, name, true)
}

func (s *Snapshots) remove(ctx context.Context, volumes []string, name string, force bool) ([]layout.CopysetID, error) {
	var gone []*Record
	err := s.update(ctx, func(x *metastore.Tx) error {
		all, err := s.named(volumes)
		for _, v := range all {
			r, err := s.deletable(v, name)
			if err != nil {
				return err
			}
			if s.o.Volumes.Awaited(r.Base()) {
				return apierr.New(apierr.Precondition, "a clone, rollback or fill from %s@%s is in progress: %s", v.Name, name, AwaitUsers)
			}
			if err := s.Holds.checkUnheld(v, r); err != nil && !force {
				return err
			}
			gone = append(gone, r.in(Deleting))
			s.put(x, gone[len(gone)-1])
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return s.deleter.await(ctx, gone), nil
}

// DeleteUnrecorded deletes those of a volume's versions in cuts that have no record. Copysets can have such versions
// after a metadata restore. The result is as for Delete.
func (s *Snapshots) DeleteUnrecorded(ctx context.Context, id layout.VolumeID, cuts []uint64) ([]layout.CopysetID, error) {
	var gone []*Record
	for part := range slices.Chunk(cuts, volumesMax) {
		err := s.update(ctx, func(x *metastore.Tx) error {
			v := s.o.Volumes.Get(id)
			for _, n := range part {
				if v == nil || slices.ContainsFunc(s.of(id), func(r *Record) bool { return r.Cut == n }) {
					continue
				}
				s.RaiseNextCut(x, n+1)
				gone = append(gone, &Record{Volume: id, Copy: v.Map.Copy, Cut: n, State: Deleting, Size: v.Map.Size, Ranges: len(v.Map.Ranges)})
				s.put(x, gone[len(gone)-1])
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return s.deleter.await(ctx, gone), nil
}

// deleter notifies copysets of deleted snapshots until all have acknowledged. A new term notifies all of them again.
type deleter struct {
	s    *Snapshots
	kick chan struct{}
	// interrupted holds the cuts that were in progress at the start of the term. It does not change after Open.
	interrupted map[uint64]bool
	// mu is taken after the Writer's lock.
	mu struct {
		sync.Mutex
		cuts map[uint64]*deletion
	}
}

// deletion holds the records of one cut that are being deleted.
type deletion struct {
	// acked holds, for each copy, the copysets that have acknowledged.
	acked   map[layout.VolumeID]map[layout.CopysetID]bool
	records map[layout.VolumeID]*Record
	// running is true during a round. last is when a round last ended without all acknowledgements.
	running bool
	last    time.Time
}

func newDeleter(s *Snapshots) *deleter {
	d := &deleter{s: s, kick: make(chan struct{}, 1), interrupted: map[uint64]bool{}}
	d.mu.cuts = map[uint64]*deletion{}
	return d
}

func (d *deleter) wake() {
	wait.Signal(d.kick)
}

// setLocked tracks a change to a record. The caller holds the Writer's lock.
func (d *deleter) setLocked(r *Record, there bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.mu.cuts[r.Cut]
	switch {
	case there && r.State == Deleting:
		if c == nil {
			c = &deletion{acked: map[layout.VolumeID]map[layout.CopysetID]bool{}, records: map[layout.VolumeID]*Record{}}
			d.mu.cuts[r.Cut] = c
		}
		c.records[r.Volume] = r
		c.acked[r.CopyID()] = map[layout.CopysetID]bool{}
		c.last = time.Time{}
		d.wake()
	case c != nil:
		delete(c.records, r.Volume)
		if len(c.records) == 0 {
			delete(d.mu.cuts, r.Cut)
		}
	}
}

// pendingCopysets returns the copysets that have yet to be notified of a deletion, each with its volumes, and the
// records that wait for no copyset. c may be nil.
func (d *deleter) pendingCopysets(c *deletion) (where spread, done []*Record) {
	d.s.mu.RLock()
	defer d.s.mu.RUnlock()
	d.mu.Lock()
	defer d.mu.Unlock()
	where = spread{}
	if c == nil {
		return where, nil
	}
	for _, id := range slices.Sorted(maps.Keys(c.records)) {
		r := c.records[id]
		var left []layout.CopysetID
		v := d.s.o.Volumes.Get(id)
		if v != nil && (v.Reconciling || slices.Contains(v.Pinned, r.Cut) || d.mayHaveSucceeded(v, r)) {
			c.last = time.Now() // delays the next round
			continue
		}
		if v != nil { // otherwise the volume's deletion frees the versions
			left = slices.DeleteFunc(r.Map(v).Copysets(), func(cs layout.CopysetID) bool { return c.acked[r.CopyID()][cs] })
		}
		where.add(r.CopyID(), left)
		if len(left) == 0 {
			done = append(done, r)
		}
	}
	return where, done
}

// mayHaveSucceeded reports whether an interrupted cut may have become a snapshot in a history that the metadata lacks.
func (d *deleter) mayHaveSucceeded(v *Volume, r *Record) bool {
	if !d.interrupted[r.Cut] {
		return false
	}
	unreported := d.s.o.Unreported()
	return slices.ContainsFunc(r.Map(v).Copysets(), func(id layout.CopysetID) bool { return unreported[id] })
}

// await waits briefly for records to be removed, and returns the copysets that have yet to be notified.
func (d *deleter) await(ctx context.Context, records []*Record) (left []layout.CopysetID) {
	ctx, cancel := context.WithTimeout(ctx, deleteWait)
	defer cancel()
	there := func(r *Record) bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.mu.cuts[r.Cut] != nil && d.mu.cuts[r.Cut].records[r.Volume] != nil
	}
	for ctx.Err() == nil && slices.ContainsFunc(records, there) {
		time.Sleep(deletePoll)
	}
	for _, r := range slices.CompactFunc(records, func(a, b *Record) bool { return a.Cut == b.Cut }) {
		d.mu.Lock()
		c := d.mu.cuts[r.Cut]
		d.mu.Unlock()
		where, _ := d.pendingCopysets(c)
		left = slices.AppendSeq(left, maps.Keys(where))
	}
	slices.Sort(left)
	return slices.Compact(left)
}

func (d *deleter) run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	tick := time.NewTicker(dropEvery)
	defer tick.Stop()
	slots := make(chan struct{}, roundsMax)
	for {
		for n, c := range d.due(roundsMax - len(slots)) {
			slots <- struct{}{}
			wg.Go(func() {
				d.round(ctx, n, c)
				<-slots
				d.wake()
			})
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-d.kick:
		case <-tick.C:
			d.orphans(ctx)
		}
	}
}

// due marks some cuts as running and returns them. New deletions come first, then those that have waited longest.
func (d *deleter) due(most int) map[uint64]*deletion {
	d.mu.Lock()
	defer d.mu.Unlock()
	out := map[uint64]*deletion{}
	cuts := d.mu.cuts
	for _, n := range slices.SortedFunc(maps.Keys(cuts), func(a, b uint64) int { return cmp.Or(cuts[a].last.Compare(cuts[b].last), cmp.Compare(a, b)) }) {
		if c := cuts[n]; len(out) < most && !c.running && time.Since(c.last) >= dropEvery {
			out[n] = c
			c.running = true
		}
	}
	return out
}

// round sends one DROP to each pending copyset of a cut, and removes the records that are done. It works only on c,
// because a later deletion may have created another entry for the same cut in the meantime.
func (d *deleter) round(ctx context.Context, n uint64, c *deletion) {
	attempt, cancel := context.WithTimeout(ctx, dropMax)
	defer cancel()
	where, _ := d.pendingCopysets(c)
	var wg sync.WaitGroup
	failed := false
	for cs, volumes := range where {
		wg.Go(func() {
			err := d.s.o.Copysets.Step(attempt, cs, cut.Drop, n, volumes)
			d.mu.Lock()
			defer d.mu.Unlock()
			failed = failed || err != nil
			for _, id := range volumes {
				c.acked[id][cs] = err == nil
			}
		})
	}
	wg.Wait()
	_, done := d.pendingCopysets(c)
	failed = !d.forget(ctx, done) || failed
	d.mu.Lock()
	defer d.mu.Unlock()
	c.running = false
	if failed {
		c.last = time.Now()
	}
}

// forget removes records, and reports whether it succeeded.
func (d *deleter) forget(ctx context.Context, records []*Record) bool {
	for part := range slices.Chunk(records, volumesMax) {
		err := d.s.update(ctx, func(x *metastore.Tx) error {
			for _, r := range part {
				if now := d.s.numbered(r.Volume, r.Cut); now == nil || now.Copy == r.Copy { // a new copy has to drop it too
					d.s.forget(x, r)
				}
			}
			return nil
		})
		if err != nil { // the store reports its own errors
			d.s.o.Log.Debug("cannot remove the records of deleted snapshots", zap.Error(err))
			return false
		}
	}
	return true
}

// orphans removes the records of permanently deleted volumes.
func (d *deleter) orphans(ctx context.Context) {
	var records []*Record
	d.s.mu.RLock()
	for id, l := range d.s.mu.volumes {
		if len(l.records) > 0 && d.s.o.Volumes.Get(id) == nil {
			records = append(records, l.records...)
		}
	}
	d.s.mu.RUnlock()
	d.forget(ctx, records)
}

package catalog

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// describeConcurrency is the number of volumes that are described at a time. The backlog gets half of that.
	describeConcurrency = 16
	// describeRetry is the interval at which failures are retried.
	describeRetry = time.Second
	// digestsEvery is the interval at which digests are stored. A lost one only costs a repeated request.
	digestsEvery = time.Minute
)

// Descriptions stores descriptions in copysets.
type Descriptions interface {
	// Describe returns nil when a quorum of the copyset has stored the description of a copy. It retries until ctx is done.
	Describe(ctx context.Context, c layout.CopysetID, id layout.VolumeID, fence layout.Fence, data []byte) error
}

// Describer keeps the Description of each volume current in its copysets.
//
// Invariants:
//
//  1. A volume gets a new range only after all its describing copysets have stored it (describer_plan.go).
//  2. A move seals the old copy only after the describing copysets of both copies have stored their exact layouts.
//  3. Stale metadata replaces no description. Its copyset has reported in this term. After a restore, the Discovery has also
//     searched that copyset, and the volume is reconciled.
//  4. Fences consist of the election revision and a counter, so the description with the highest one is the newest.
//
// All other changes follow their transaction, usually within milliseconds.
type Describer struct {
	cat  *Catalog
	kick chan struct{}

	// mu is taken after the Writer's lock.
	mu struct {
		sync.Mutex
		// changed has the volumes to describe first. backlog has those from before this term, and the retries, which failed
		// waits for. busy has those in progress.
		changed, backlog, failed, busy map[layout.VolumeID]bool
		// digests has the digest of each volume whose copysets all have the same descriptions. unsaved has the volumes
		// for which etcd has another one.
		digests map[layout.VolumeID]string
		unsaved map[layout.VolumeID]bool
		// moves has what the copysets have stored about each volume that is being moved.
		moves map[layout.VolumeID]describedMove
		plans map[layout.VolumeID]*rangePlan
		// unreported is the last result of Options.Unreported. Once it is empty, it stays so.
		unreported map[layout.CopysetID]bool
		// clock is the counter of the fences and the stamps.
		clock layout.Generation
		// news is closed and replaced after each attempt.
		news chan struct{}
	}
}

// describedMove identifies the layouts of both copies of a volume.
type describedMove struct {
	id     layout.VolumeID
	chunks uint32
}

// describedRecord is a record of describedTable.
type describedRecord struct {
	Volume layout.VolumeID `json:"volume"`
	Digest string          `json:"digest"`
}

func newDescriber(cat *Catalog) *Describer {
	d := &Describer{cat: cat, kick: make(chan struct{}, 1)}
	for _, set := range []*map[layout.VolumeID]bool{&d.mu.changed, &d.mu.backlog, &d.mu.failed, &d.mu.busy, &d.mu.unsaved} {
		*set = map[layout.VolumeID]bool{}
	}
	d.mu.digests = map[layout.VolumeID]string{}
	d.mu.moves = map[layout.VolumeID]describedMove{}
	d.mu.plans = map[layout.VolumeID]*rangePlan{}
	d.mu.news = make(chan struct{})
	return d
}

// load reads the digests, after all other records. Each volume is then compared with its digest once.
func (d *Describer) load(ctx context.Context) error {
	clear(d.mu.changed)
	for v := range d.cat.Volumes.all() {
		d.mu.backlog[v.ID] = true
	}
	return metastore.LoadAll(ctx, d.cat.o.Store, describedTable, func(_ string, r *describedRecord) error {
		d.mu.backlog[r.Volume] = true
		d.mu.digests[r.Volume] = r.Digest
		return nil
	})
}

// required reports whether a change of a volume's layout has to wait for its description. The caller holds the turn or the
// lock.
func (d *Describer) required(v *VolumeRecord) bool {
	purged := v.NeedsConfirmation == ConfirmDeleted // its copysets store nothing for it
	return d.cat.o.Descriptions != nil && !purged
}

// changed notes that the description of a volume may have changed.
func (d *Describer) changed(id layout.VolumeID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.changed[id] = true
	d.wake()
}

// targetChanged is changed for the volumes in some records of a target, which may be nil.
func (d *Describer) targetChanged(records ...*TargetRecord) {
	for _, t := range records {
		if t == nil {
			continue
		}
		for _, l := range t.LUNs {
			d.changed(l.Volume)
		}
	}
}

func (d *Describer) wake() { wait.Signal(d.kick) }

// describesMove reports whether a volume may switch to the copy of its move. The caller holds the turn or the lock.
func (d *Describer) describesMove(v *VolumeRecord) bool {
	if !d.required(v) {
		return true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.planOf(v) == nil && d.mu.moves[v.ID] == describedMove{v.Move.ID, v.chunks()}
}

// await waits up to RaiseWait until the changes of a volume so far have been sent to its copysets.
func (d *Describer) await(ctx context.Context, id layout.VolumeID) {
	if d.cat.o.Descriptions == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, d.cat.o.RaiseWait)
	defer cancel()
	_ = d.until(ctx, func() bool { return !d.mu.changed[id] && !d.mu.busy[id] }) // Run keeps trying
}

// awaitCurrent returns nil once the copysets have the description of a volume as it is now.
func (d *Describer) awaitCurrent(ctx context.Context, id layout.VolumeID) error {
	if d.cat.o.Descriptions == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, d.cat.o.RaiseWait)
	defer cancel()
	for {
		d.mu.Lock()
		news := d.mu.news
		d.mu.Unlock()

		j, err := d.job(id)
		digest := digestOf(j.descriptions)
		d.mu.Lock()
		current := digest != "" && d.mu.digests[id] == digest
		d.mu.Unlock()
		if current || err != nil {
			return err
		}
		select {
		case <-news:
		case <-ctx.Done():
			return errors.New("its copysets have yet to store the source, see ashlar cluster status")
		}
	}
}

// until waits until done, which is called with d.mu held, returns true.
func (d *Describer) until(ctx context.Context, done func() bool) error {
	for {
		d.mu.Lock()
		ok, news := done(), d.mu.news
		d.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-news:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Run describes volumes until ctx is done. It returns after all its goroutines have exited.
func (d *Describer) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		return metastore.Loop{
			Every: digestsEvery, Step: d.saveDigests,
			Log: d.cat.o.Log, Failure: "cannot record which volumes are described in their copysets, retrying",
		}.Run(ctx)
	})
	retry := time.NewTicker(describeRetry)
	defer retry.Stop()
	unreported := d.readUnreported()
	for {
		for _, id := range d.take() {
			g.Go(func() error {
				d.finish(id, d.update(ctx, id))
				return nil
			})
		}
		select {
		case <-ctx.Done():
			return g.Wait()
		case <-d.kick:
		case <-retry.C:
			unreported = unreported && d.readUnreported()
			d.requeue()
		}
	}
}

// readUnreported updates the unreported copysets, and reports whether there are any.
func (d *Describer) readUnreported() bool {
	all := d.cat.o.Unreported()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.unreported = all
	return len(all) > 0
}

// take returns the volumes to describe next, and marks them as busy.
func (d *Describer) take() (out []layout.VolumeID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	from := func(queue map[layout.VolumeID]bool, limit int) {
		for id := range queue {
			if len(d.mu.busy) >= limit {
				return
			}
			if !d.mu.busy[id] {
				delete(queue, id)
				d.mu.busy[id] = true
				out = append(out, id)
			}
		}
	}
	from(d.mu.changed, describeConcurrency)
	from(d.mu.backlog, describeConcurrency/2)
	return out
}

// requeue adds the failures to the backlog, and drops the plans that nobody has used.
func (d *Describer) requeue() {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.Copy(d.mu.backlog, d.mu.failed)
	clear(d.mu.failed)
	for id, p := range d.mu.plans {
		if time.Since(p.used) > planLife {
			delete(d.mu.plans, id)
			d.mu.changed[id] = true
		}
	}
}

// finish records the outcome of an attempt.
func (d *Describer) finish(id layout.VolumeID, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.mu.busy, id)
	if err != nil {
		d.mu.failed[id] = true
		d.cat.o.Log.Debug("cannot describe a volume in its copysets, retrying", zap.Uint64("volume", uint64(id)), zap.Error(err))
	}
	if p := d.mu.plans[id]; p != nil {
		p.err = err
	}
	close(d.mu.news)
	d.mu.news = make(chan struct{})
	d.wake()
}

// describeJob is what one attempt sends.
type describeJob struct {
	// descriptions is empty if the volume needs none.
	descriptions []*Description
	fence        layout.Fence
	move         describedMove
	plan         *rangePlan
}

// job returns the current descriptions of a volume, including its planned range.
func (d *Describer) job(id layout.VolumeID) (describeJob, error) {
	d.cat.w.RLock()
	defer d.cat.w.RUnlock()
	v := d.cat.Volumes.any(id)
	if v == nil || v.Deleting || v.reconciling() || !d.required(v) {
		return describeJob{}, nil
	}

	var j describeJob
	d.mu.Lock()
	j.plan = d.planOf(v)
	d.mu.clock++
	j.fence = layout.Fence{Epoch: layout.Epoch(d.cat.o.Revision), Generation: d.mu.clock}
	d.mu.Unlock()
	if j.plan != nil {
		v = new(*v)
		v.addRange(j.plan.added, j.plan.nextSnapshot)
	}
	if v.Move.Running() {
		j.move = describedMove{v.Move.ID, v.chunks()}
	}
	j.descriptions = d.cat.describe(v)
	for _, one := range j.descriptions {
		copysets := one.Volume.describers()
		if c := cmp.Or(d.cat.Discovery.unsearched(copysets), d.unreported(copysets)); c != 0 {
			return j, unsearchedError(c)
		}
	}
	return j, nil
}

// unreported returns one of the copysets that may still reveal stale metadata, or 0.
func (d *Describer) unreported(copysets []layout.CopysetID) layout.CopysetID {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range copysets {
		if d.mu.unreported[c] {
			return c
		}
	}
	return 0
}

// update sends the descriptions of a volume, unless its copysets have them.
func (d *Describer) update(ctx context.Context, id layout.VolumeID) error {
	j, err := d.job(id)
	if err != nil {
		return err
	}
	digest := digestOf(j.descriptions)

	d.mu.Lock()
	// An earlier term may have sent a planned range without storing its digest, so a move trusts only this term's requests.
	current := d.mu.digests[id] == digest && d.mu.moves[id] == j.move
	if !current {
		d.setDigest(id, "")
	}
	if d.mu.moves[id] != j.move {
		delete(d.mu.moves, id)
	}
	d.mu.Unlock()

	if !current {
		if err := d.send(ctx, j.descriptions, j.fence); err != nil {
			return err
		}
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.setDigest(id, digest)
	if j.move.id != 0 {
		d.mu.moves[id] = j.move
	}
	if j.plan != nil {
		j.plan.stored = true
	}
	return nil
}

// digestOf returns the digest of some descriptions, which is empty for none.
func digestOf(descriptions []*Description) string {
	if len(descriptions) == 0 {
		return ""
	}
	data, _ := json.Marshal(descriptions) // the store encodes the same types
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:16])
}

// setDigest changes the digest of a volume. The caller holds d.mu.
func (d *Describer) setDigest(id layout.VolumeID, digest string) {
	if d.mu.digests[id] == digest {
		return
	}
	d.mu.unsaved[id] = true
	if digest == "" {
		delete(d.mu.digests, id)
	} else {
		d.mu.digests[id] = digest
	}
}

// send stores descriptions in their copysets. One that fails does not keep the others from getting theirs.
func (d *Describer) send(ctx context.Context, descriptions []*Description, fence layout.Fence) error {
	ctx, cancel := context.WithTimeout(ctx, revokeTimeout)
	defer cancel()
	var g errgroup.Group
	for _, one := range descriptions {
		one.LastSalvage = d.cat.o.Topology.LastSalvage()
		data, _ := json.Marshal(one) // as in digestOf
		for _, c := range one.Volume.describers() {
			g.Go(func() error {
				err := d.cat.o.Descriptions.Describe(ctx, c, one.Volume.CopyID(), fence, data)
				switch {
				case err == nil:
					return nil
				case ctx.Err() != nil:
					return errNotResponding(c)
				}
				return fmt.Errorf("copyset %d: %w", c, err)
			})
		}
	}
	return g.Wait()
}

func errNotResponding(c layout.CopysetID) error {
	return fmt.Errorf("copyset %d is not responding, see ashlar copyset show %[1]d", c)
}

// saveDigests stores the digests that have changed, so that the next term need not describe all volumes again.
func (d *Describer) saveDigests(ctx context.Context) error {
	d.mu.Lock()
	unsaved := slices.Sorted(maps.Keys(d.mu.unsaved))
	d.mu.Unlock()
	for part := range slices.Chunk(unsaved, metastore.BatchMax) {
		var b metastore.Batch
		saved := map[layout.VolumeID]string{}
		d.mu.Lock()
		for _, id := range part {
			saved[id] = d.mu.digests[id]
			if saved[id] == "" {
				b.Delete(describedTable, key(uint64(id)))
			} else {
				b.Put(describedTable, key(uint64(id)), describedRecord{id, saved[id]})
			}
		}
		d.mu.Unlock()

		if err := d.cat.o.Store.Commit(ctx, &b); err != nil {
			return err
		}

		d.mu.Lock()
		for id, digest := range saved {
			if d.mu.digests[id] == digest {
				delete(d.mu.unsaved, id)
			}
		}
		d.mu.Unlock()
	}
	return nil
}

package snapshots

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Clones makes clones, rolls volumes back, flattens and imports them. Each of these takes several steps. The record of
// the volume has the work (CloneState), so the next metaserver goes on with it.
//
//	clone      record, not mappable ─► REBASE to all copysets ─► mappable
//	rollback   record, next access generation ─► all copysets refuse the old one ─► snapshot ─► decided ─► REBASE to all ─► ready
//	flatten    record ─► FILL for each range with inherited data ─► DETACH to all ─► no base
//	import     record, not mappable ─► the caller's writes ─► next access generation, mappable
//
// Invariants:
//
//  1. No host gets a volume before all its copysets have answered its REBASE. A copyset without it would answer zeroes, or the
//     content of before.
//  2. The snapshot of a REBASE, and its volume, can not be deleted until all copysets have answered. After that the copysets keep
//     a base themselves, as long as it has users.
//  3. A rollback changes nothing before the content is in a snapshot, and that is taken when no write can land any more. So each
//     answered write is in that snapshot. A rollback that is not decided can be given up.
//  4. DETACH is sent only after all inherited data were filled. It names its REBASE, so a late one ends no later base.
//  5. The REBASE of a rollback has a number above that of its snapshot, which stays until the rollback ends. So the copysets
//     alone show a rollback that is half done, which a metadata restore relies on.
//  6. A volume inherits nothing from beyond the size of its snapshot (trim).
//
// A rollback keeps the id of the volume. So its LUNs, reservations, attachments, snapshots and schedule stay as they are.

const (
	// retryPause is the pause after a step that has failed, and stepMax the time in which copysets have to answer.
	retryPause = time.Second
	stepMax    = 5 * time.Second
	// flattensMax is the number of volumes that are flattened at a time.
	flattensMax = 2
)

// CloneVolume is a volume that is not deleted for good.
type CloneVolume struct {
	*Volume
	Access layout.AccessGeneration
	CloneState
}

// CloneChange is a change of a volume's record.
type CloneChange struct {
	State CloneState
	// Size is the new size, 0 for the present one. Fence raises the access generation.
	Size  int64
	Fence bool
}

// CloneVolumes has the records of volumes. The caller holds the turn, or for reading the lock, unless a method says otherwise.
type CloneVolumes interface {
	// Named returns a volume outside the trash that hosts can get, or the refusal.
	Named(name string) (*CloneVolume, error)
	// Get returns a volume, or nil.
	Get(id layout.VolumeID) *CloneVolume
	// Add adds a volume with the form and the placement of m, which is that of a snapshot. If an earlier attempt of s.Request has
	// made the volume, it returns that one.
	Add(x *metastore.Tx, name string, m *layout.Map, s CloneState) (layout.VolumeID, error)
	Put(x *metastore.Tx, id layout.VolumeID, c CloneChange)
	// Fenced waits a short while, and tells whether all copysets know the access generation. The caller holds nothing.
	Fenced(ctx context.Context, id layout.VolumeID) (bool, error)
	// FullDisk returns a disk of the copysets that is too full, 0 if there is none. The caller holds nothing.
	FullDisk(in []layout.CopysetID) layout.ChunkserverID
	// Reconcile has a volume compared with its copysets, which contradict its record. The caller holds nothing.
	Reconcile(ctx context.Context, id layout.VolumeID)
}

// CloneCopysets sends requests to the leaders of copysets. Each method returns nil when a quorum has stored the request, and repeats
// it until ctx ends. chunk.proto has the meanings.
type CloneCopysets interface {
	Copysets
	Rebase(ctx context.Context, c layout.CopysetID, v layout.VolumeID, n uint64, base layout.Base) error
	Detach(ctx context.Context, c layout.CopysetID, v layout.VolumeID, n uint64) error
	Fill(ctx context.Context, e layout.Extent) error
	Write(ctx context.Context, w *ChunkWrite) error
}

// CloneOptions configure Clones.
type CloneOptions struct {
	Writer    *metastore.Writer
	Volumes   CloneVolumes
	Snapshots *Snapshots
	Copysets  CloneCopysets
	// Epoch is above that of each earlier term.
	Epoch layout.Epoch
	Log   *zap.Logger
	Now   func() time.Time
}

// Clones does the work of all volumes. It is safe for use by several goroutines.
type Clones struct {
	Imports  Imports
	o        CloneOptions
	flattens chan struct{}
	kick     chan struct{}
	// mu is taken after the Writer's lock.
	mu struct {
		sync.Mutex
		jobs map[layout.VolumeID]*cloneJob
		// news is closed and replaced when a record with a work has changed.
		news chan struct{}
	}
}

// cloneJob is the work of one volume in this term.
type cloneJob struct {
	state CloneState
	// cancel is set once the job runs.
	cancel context.CancelFunc
	// err is the error of its last step.
	err error
}

// NewClones returns Clones. Follow has to get each record.
func NewClones(o CloneOptions) *Clones {
	c := &Clones{o: o, flattens: make(chan struct{}, flattensMax), kick: make(chan struct{}, 1)}
	c.Imports.o = &c.o
	c.mu.jobs, c.mu.news = map[layout.VolumeID]*cloneJob{}, make(chan struct{})
	return c
}

// Follow takes the new state of a volume; a deleted volume has the zero CloneState. The caller holds the Writer's lock.
func (c *Clones) Follow(id layout.VolumeID, s CloneState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	j := c.mu.jobs[id]
	if j == nil && s.Work.Kind == "" || j != nil && j.state.same(&s) {
		return
	}
	if delete(c.mu.jobs, id); j != nil && j.cancel != nil {
		j.cancel()
	}
	if s.Work.Kind != "" && s.Work.Kind != WorkImport {
		c.mu.jobs[id] = &cloneJob{state: s}
	}
	close(c.mu.news)
	c.mu.news = make(chan struct{})
	select {
	case c.kick <- struct{}{}:
	default:
	}
}

// Run does the work until ctx ends. It returns when all its goroutines have ended.
func (c *Clones) Run(ctx context.Context, maps Differ) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		c.mu.Lock()
		for id, j := range c.mu.jobs {
			if j.cancel == nil {
				var own context.Context
				own, j.cancel = context.WithCancel(ctx)
				wg.Go(func() { c.work(own, id, j, maps) })
			}
		}
		c.mu.Unlock()
		select {
		case <-c.kick:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// work does the steps of a job. The end of the work ends ctx.
func (c *Clones) work(ctx context.Context, id layout.VolumeID, j *cloneJob, maps Differ) {
	for began := time.Now(); ctx.Err() == nil; {
		v := c.get(id)
		if v == nil || !v.same(&j.state) {
			return
		}
		var err error
		switch {
		case v.Work.Kind == WorkFlatten:
			err = c.flatten(ctx, v, maps, func() { c.note(v, j, nil) })
		case v.Work.Kind == WorkRollback && !v.Work.Decided:
			err = c.decide(ctx, v, time.Since(began))
		default:
			err = c.rebase(ctx, v)
		}
		if ctx.Err() == nil {
			c.note(v, j, err)
		}
		if errors.Is(err, ErrNoVersion) || apierr.Is(err, apierr.NotFound) {
			c.o.Volumes.Reconcile(ctx, id)
		}
		if err != nil {
			pause(ctx, retryPause)
		}
	}
}

// note keeps the error of a step. The log has the first of a row.
func (c *Clones) note(v *CloneVolume, j *cloneJob, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil && j.err == nil {
		c.o.Log.Warn("work on a volume can not go on, trying again", zap.String("volume", v.Name), zap.String("work", string(v.Work.Kind)), zap.Error(err))
	}
	j.err = err
}

// Errors returns the volumes whose work does not go on, each with the reason.
func (c *Clones) Errors() map[layout.VolumeID]string {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := map[layout.VolumeID]string{}
	for id, j := range c.mu.jobs {
		if j.err != nil {
			out[id] = j.err.Error()
		}
	}
	return out
}

func (c *Clones) get(id layout.VolumeID) *CloneVolume {
	c.o.Writer.RLock()
	defer c.o.Writer.RUnlock()
	return c.o.Volumes.Get(id)
}

// advance changes the record of a volume, if that still has the work of v.
func (c *Clones) advance(ctx context.Context, v *CloneVolume, change func(*metastore.Tx, *CloneChange)) error {
	return c.o.Writer.Update(ctx, func(x *metastore.Tx) error {
		if now := c.o.Volumes.Get(v.Map.Volume); now != nil && now.same(&v.CloneState) {
			next := CloneChange{State: now.CloneState}
			change(x, &next)
			c.o.Volumes.Put(x, v.Map.Volume, next)
		}
		return nil
	})
}

// await waits until the work that a call has begun is over.
func (c *Clones) await(ctx context.Context, id layout.VolumeID, request string) error {
	defer awaited.On(ctx, func(context.Context) string {
		if why := c.Errors()[id]; why != "" {
			return "the copysets of the volume (" + why + ")"
		}
		return "the copysets of the volume"
	})()
	for {
		c.mu.Lock()
		news := c.mu.news
		c.mu.Unlock()
		switch v := c.get(id); {
		case v == nil:
			return apierr.New(apierr.NotFound, "the volume was deleted meanwhile")
		case v.Request == request && v.Failure != "":
			return apierr.New(apierr.Precondition, "%s", v.Failure)
		case v.Request != request || v.Work.Kind == "":
			return nil
		}
		select {
		case <-news:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// CheckUsable returns the refusal of a change of a volume that is not whole, or is being rolled back; else nil.
func CheckUsable(name string, s *CloneState) error {
	switch s.Work.Kind {
	case WorkImport:
		return apierr.New(apierr.Precondition, "the import of volume %q has not ended: wait for it, or delete the volume if its command has died", name)
	case WorkClone, WorkRollback:
		return apierr.New(apierr.Precondition, "the %s of volume %q is under way: see ashlar volume show %s", s.Work.Kind, name, name)
	case WorkFlatten:
	}
	return nil
}

// askCopysets asks copysets at once, within a time. It returns at the first error.
func askCopysets(ctx context.Context, copysets []layout.CopysetID, most time.Duration, ask func(context.Context, layout.CopysetID) error) error {
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	g, ctx := errgroup.WithContext(ctx)
	for _, id := range copysets {
		g.Go(func() error { return copysetFailure(id, ask(ctx, id)) })
	}
	return g.Wait()
}

// copysetFailure names the copyset of an error.
func copysetFailure(id layout.CopysetID, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("copyset %d does not answer, see ashlar copyset show %d", id, id)
	case errors.Is(err, ErrNoVersion):
		return mismatchError(id)
	}
	return fmt.Errorf("copyset %d: %w", id, err)
}

// mismatchError is a ErrNoVersion of a copyset, long after the cut.
type mismatchError layout.CopysetID

func (e mismatchError) Error() string {
	return fmt.Sprintf("copyset %d has other snapshots than the metadata, which was restored from an older backup", uint64(e))
}

func (mismatchError) Unwrap() error { return ErrNoVersion }

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}

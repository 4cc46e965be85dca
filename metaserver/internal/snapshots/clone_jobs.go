package snapshots

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Clones runs clones, rollbacks, flattens and imports. Each operation takes several steps. Its progress is stored in
// the volume's record (CloneState.Work), so the next metaserver resumes it.
//
//	clone      record, not mappable ─► REBASE to all copysets ─► mappable
//	rollback   record, next access generation ─► all copysets reject the old one ─► snapshot ─► decided ─► REBASE to all ─► ready
//	flatten    record ─► FILL for each range with inherited data ─► DETACH to all ─► no base
//	fill       as a clone or a rollback, with the description ─► LOSE to all ─► ready ─► see package fills ─► DETACH to all ─► no origin
//	import     record, not mappable ─► the caller's writes ─► next access generation, mappable
//
// Invariants:
//
//   1. No host can use a volume before all its copysets have acknowledged its REBASE. A copyset without it would return
//     zeroes or the previous content.
//   2. Neither the snapshot of a REBASE nor its volume can be deleted until all copysets have acknowledged. After that,
//     the copysets themselves keep a base for as long as it is in use.
//   3. A rollback changes nothing until the current content is in a snapshot, which is taken once no write can land any
//     more. Every acknowledged write is therefore in that snapshot. A rollback that is not yet decided can be aborted.
//   4. DETACH is sent only after all inherited data has been filled. It names its REBASE, so a delayed DETACH cannot
//     remove a later base.
//   5. The REBASE of a rollback has a higher number than the snapshot it took, which is kept until the rollback
//     finishes. A half-done rollback can therefore be detected from the copysets alone, which a metadata restore relies
//     on.
//   6. A volume inherits nothing from beyond the size of its snapshot (trim).
//   7. The description of a volume has the source of a fill, or another volume's snapshot, before any copyset gets the LOSE or
//     the rollback's REBASE. Restored metadata could not find it otherwise.
//
// A rollback keeps the volume's id, so its LUNs, reservations, attachments, snapshots and schedule are unaffected.

const (
	// retryPause is the delay after a failed step, and stepMax the timeout for copysets to respond.
	retryPause = time.Second
	stepMax    = 5 * time.Second
	// flattensMax is the number of volumes that are flattened at a time.
	flattensMax = 2
)

// CloneVolume is a volume that has not been permanently deleted.
type CloneVolume struct {
	*Volume
	Access       layout.AccessGeneration
	LogicalBlock uint32
	CloneState
}

// CloneChange is a change of a volume's record.
type CloneChange struct {
	State CloneState
	// Size is the new size, or 0 to keep the current one. Fence raises the access generation.
	Size  int64
	Fence bool
}

// CloneVolumes provides access to volume records. Unless a method says otherwise, the caller holds the turn or, for
// reading, the lock.
type CloneVolumes interface {
	// Named returns a volume outside the trash whose state allows an operation, or an error.
	Named(name string, op Operation) (*CloneVolume, error)
	// Get returns a volume, or nil.
	Get(id layout.VolumeID) *CloneVolume
	// Admit is as in Volumes.
	Admit(id layout.VolumeID, op Operation) error
	// Add adds a volume with the geometry and placement of m, which belongs to a snapshot. If an earlier attempt of
	// s.Request created the volume, it returns that one.
	Add(x *metastore.Tx, name string, labels map[string]string, reserve *bool, m *layout.Map, s CloneState) (layout.VolumeID, error)
	Put(x *metastore.Tx, id layout.VolumeID, c CloneChange)
	// BeginRollback is Put for the start of a rollback. It raises the access generation, and makes room for a fill.
	BeginRollback(x *metastore.Tx, id layout.VolumeID, s CloneState) error
	// Described returns nil once the copysets have the volume's current description. The caller holds neither the turn nor the lock.
	Described(ctx context.Context, id layout.VolumeID) error
	// Fenced waits briefly, and reports whether all copysets have acknowledged the access generation. The caller holds
	// neither the turn nor the lock.
	Fenced(ctx context.Context, id layout.VolumeID) (bool, error)
	// AdmitFlatten refuses a flatten unless the bytes that it copies in each copyset fit beside those of other jobs.
	AdmitFlatten(id layout.VolumeID, need map[layout.CopysetID]uint64) error
	// CheckFlatten returns an error if the rest of a running flatten does not fit. The caller holds neither the turn nor the lock.
	CheckFlatten(id layout.VolumeID, need map[layout.CopysetID]uint64) error
	// Reconcile requests the reconciliation of a volume whose copysets contradict its record. The caller holds neither
	// the turn nor the lock.
	Reconcile(ctx context.Context, id layout.VolumeID)
}

// CloneCopysets sends requests to the leaders of copysets. Each method retries until ctx is done, and returns nil once
// a quorum has stored the request. chunk.proto documents the requests.
type CloneCopysets interface {
	Copysets
	Rebase(ctx context.Context, c layout.CopysetID, v layout.VolumeID, n uint64, base layout.Base) error
	Detach(ctx context.Context, c layout.CopysetID, v layout.VolumeID, n uint64) error
	Fill(ctx context.Context, e layout.Extent) error
	Write(ctx context.Context, w *ChunkWrite) error
	// Salvage sends a step of the salvage with the given number, or with 0 to a copyset that is open.
	Salvage(ctx context.Context, c layout.CopysetID, salvage uint64, step SalvageStep) error
}

// CloneOptions configure Clones.
type CloneOptions struct {
	Writer    *metastore.Writer
	Volumes   CloneVolumes
	Snapshots *Snapshots
	Copysets  CloneCopysets
	// Epoch is higher than that of any earlier term.
	Epoch layout.Epoch
	Log   *zap.Logger
	Now   func() time.Time
}

// Clones runs the clones, rollbacks, flattens and imports of all volumes. It is safe for concurrent use.
type Clones struct {
	Imports  Imports
	Losses   *Losses
	o        CloneOptions
	flattens chan struct{}
	kick     chan struct{}
	// mu is taken after the Writer's lock.
	mu struct {
		sync.Mutex
		jobs map[layout.VolumeID]*cloneJob
		// news is closed and replaced whenever a volume's operation starts or ends.
		news chan struct{}
	}
}

// cloneJob runs one volume's operation in this term.
type cloneJob struct {
	state CloneState
	// cancel is set once the job runs.
	cancel context.CancelFunc
	// err is the error of its last step.
	err error
}

// NewClones returns a Clones. The caller must pass every volume record to Follow.
func NewClones(o CloneOptions) *Clones {
	c := &Clones{o: o, flattens: make(chan struct{}, flattensMax), kick: make(chan struct{}, 1)}
	c.Imports.o, c.Losses = &c.o, newLosses(&c.o)
	c.Imports.grants.volumes = map[layout.VolumeID]grantCount{}
	c.mu.jobs = map[layout.VolumeID]*cloneJob{}
	c.mu.news = make(chan struct{})
	return c
}

// Follow updates the state of a volume. A deleted volume has the zero CloneState. The caller holds the Writer's lock.
func (c *Clones) Follow(id layout.VolumeID, s CloneState) {
	c.Losses.follow(id, &s)
	c.mu.Lock()
	defer c.mu.Unlock()
	j := c.mu.jobs[id]
	if j == nil && s.Work.Kind == "" || j != nil && j.state.same(&s) {
		return
	}
	delete(c.mu.jobs, id)
	if j != nil && j.cancel != nil {
		j.cancel()
	}
	if s.Work.Kind != "" && s.Work.Kind != WorkImport {
		c.mu.jobs[id] = &cloneJob{state: s}
	}
	close(c.mu.news)
	c.mu.news = make(chan struct{})
	wait.Signal(c.kick)
}

// Run runs the operations until ctx is done. It returns after all its goroutines have exited.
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

// work runs the steps of a job. ctx is canceled when the operation ends.
func (c *Clones) work(ctx context.Context, id layout.VolumeID, j *cloneJob, maps Differ) {
	var left uncopied
	for began := time.Now(); ctx.Err() == nil; {
		v := c.get(id)
		if v == nil || !v.same(&j.state) {
			return
		}
		var err error
		switch {
		case v.Work.Kind == WorkFlatten:
			err = c.flatten(ctx, v, maps, &left, func() { c.note(v, j, nil) })
		case v.Work.Kind == WorkEndFill:
			err = c.detach(ctx, v)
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
			_ = wait.Sleep(ctx, retryPause)
		}
	}
}

// note records the result of a step. Of consecutive errors, only the first is logged.
func (c *Clones) note(v *CloneVolume, j *cloneJob, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil && j.err == nil {
		c.o.Log.Warn("volume operation is stuck, retrying", zap.String("volume", v.Name), zap.String("work", string(v.Work.Kind)), zap.Error(err))
	}
	j.err = err
}

// Errors maps each volume whose operation is stuck to the reason.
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

// advance changes the record of a volume, unless its operation is no longer the one in v.
func (c *Clones) advance(ctx context.Context, v *CloneVolume, change func(*metastore.Tx, *CloneChange)) error {
	return c.advanceAll(ctx, []*CloneVolume{v}, change)
}

// advanceAll is like advance, and changes either all volumes or none.
func (c *Clones) advanceAll(ctx context.Context, volumes []*CloneVolume, change func(*metastore.Tx, *CloneChange)) error {
	return c.o.Writer.Update(ctx, func(x *metastore.Tx) error {
		var current []*CloneVolume
		for _, v := range volumes {
			now := c.o.Volumes.Get(v.Map.Volume)
			if now == nil || !now.same(&v.CloneState) {
				return nil
			}
			current = append(current, now)
		}
		for _, now := range current {
			next := CloneChange{State: now.CloneState}
			change(x, &next)
			c.o.Volumes.Put(x, now.Map.Volume, next)
		}
		return nil
	})
}

// await waits for the operation that a call started to end.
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
			return apierr.New(apierr.NotFound, "the volume was deleted during the operation")
		case v.Request == request && v.Failure != "":
			return apierr.New(apierr.Precondition, "%s", v.Failure)
		case v.Request != request || v.Work.Kind == "" || v.Work.Kind == WorkEndFill:
			return nil
		}
		select {
		case <-news:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// askCopysets calls ask for all copysets concurrently, with the timeout most. The first error cancels the other calls.
func askCopysets(ctx context.Context, copysets []layout.CopysetID, most time.Duration, ask func(context.Context, layout.CopysetID) error) error {
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	g, ctx := errgroup.WithContext(ctx)
	for _, id := range copysets {
		g.Go(func() error { return copysetFailure(id, ask(ctx, id)) })
	}
	return g.Wait()
}

// copysetFailure adds the copyset's id to an error.
func copysetFailure(id layout.CopysetID, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("copyset %d is not responding, see ashlar copyset show %d", id, id)
	case errors.Is(err, ErrNoVersion):
		return mismatchError(id)
	}
	return fmt.Errorf("copyset %d: %w", id, err)
}

// mismatchError is a copyset's ErrNoVersion long after the cut.
type mismatchError layout.CopysetID

func (e mismatchError) Error() string {
	return fmt.Sprintf("copyset %d has snapshots that do not match the metadata, which was restored from an older backup", uint64(e))
}

func (mismatchError) Unwrap() error { return ErrNoVersion }

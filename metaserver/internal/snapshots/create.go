package snapshots

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/cut"
)

const (
	// cutsMax is the maximum number of cuts attempted for one snapshot.
	cutsMax = 5
	// busyPause is the interval at which a snapshot checks whether another cut of its volumes has ended.
	busyPause = 10 * time.Millisecond
	// jobLife is how long the result of a job is kept for retries of its call.
	jobLife = time.Minute
)

// CreateRequest asks for a snapshot.
type CreateRequest struct {
	Volumes []string
	Name    string
	// Call identifies the call. It may be empty.
	Call string
	// Rollback is true for the snapshot that a rollback takes.
	Rollback bool
	// ForBackup is as in Record.
	ForBackup bool
	scheduled bool
}

// creator takes snapshots. A cut belongs to the term rather than to its call, because a caller that disconnects must
// not leave hosts waiting.
type creator struct {
	s     *Snapshots
	start chan func(context.Context)
	mu    struct {
		sync.Mutex
		jobs map[string]*createJob // by call id
	}
}

// createJob is a snapshot that is being taken. The other fields are valid once done is closed.
type createJob struct {
	done  chan struct{}
	taken []VolumeSnapshots
	err   error
	ended time.Time
}

func newCreator(s *Snapshots) *creator {
	c := &creator{s: s, start: make(chan func(context.Context))}
	c.mu.jobs = map[string]*createJob{}
	return c
}

func (c *creator) run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		select {
		case f := <-c.start:
			wg.Go(func() { f(ctx) })
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Create takes a snapshot of all volumes at the same instant, and returns each volume with its new record. If ctx is
// done first, the snapshot may still be taken, and a retry of the call waits for it.
func (s *Snapshots) Create(ctx context.Context, q *CreateRequest) ([]VolumeSnapshots, error) {
	c := s.creator
	defer awaited.On(ctx, awaited.Named("the copysets of the snapshot"))()
	j, isNew := c.join(q.Call)
	if isNew {
		call := context.WithoutCancel(ctx) // carries the call's id and audit log entry
		select {
		case c.start <- func(term context.Context) {
			c.end(j, func() ([]VolumeSnapshots, error) { return c.create(term, call, q) })
		}:
		case <-ctx.Done():
			c.mu.Lock()
			delete(c.mu.jobs, q.Call)
			c.mu.Unlock()
			c.end(j, func() ([]VolumeSnapshots, error) { return nil, ctx.Err() })
		}
	}
	select {
	case <-j.done:
		return j.taken, j.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// join returns the job of a call.
func (c *creator) join(call string) (j *createJob, isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.mu.jobs, func(_ string, j *createJob) bool { return !j.ended.IsZero() && time.Since(j.ended) > jobLife })
	j = c.mu.jobs[call]
	if j != nil {
		return j, false
	}
	j = (&createJob{done: make(chan struct{})})
	if call != "" {
		c.mu.jobs[call] = j
	}
	return j, true
}

// end completes a job with the result of f.
func (c *creator) end(j *createJob, f func() ([]VolumeSnapshots, error)) {
	j.taken, j.err = f()
	c.mu.Lock()
	j.ended = time.Now()
	c.mu.Unlock()
	close(j.done)
}

// errBusy means that another cut of one of the volumes is in progress.
var errBusy = errors.New("another snapshot is in progress")

// create attempts cuts until one succeeds. Only the transaction that marks the records ready belongs to the call.
func (c *creator) create(term, call context.Context, q *CreateRequest) ([]VolumeSnapshots, error) {
	var least uint64
	for cuts := 1; ; {
		all, err := c.begin(term, q, least)
		switch {
		case errors.Is(err, errBusy):
			time.Sleep(busyPause) // the next begin notices if the term has ended
			continue
		case err != nil || all[0].Records[0].State == Ready:
			return all, err
		}
		n := all[0].Records[0].Cut
		where := spread{}
		for _, v := range all {
			where.add(v.Map.CopyID(), v.Map.Copysets())
		}
		var failed *cut.Error
		if !errors.As(cut.Take(term, where.sender(c.s.o.Copysets, n)), &failed) {
			if err := c.confirmSpace(term, all); err != nil {
				return nil, cmp.Or(c.discard(term, all, true), err)
			}
			return all, c.finish(term, call, all)
		}
		c.s.o.Log.Warn("snapshot write barrier failed", zap.String("name", q.Name), zap.Uint64("cut", n), zap.Error(failed))
		if err := c.discard(term, all, failed.Step != cut.Wake); err != nil {
			return nil, err
		}
		if used := new(UsedError); errors.As(failed, &used) {
			least = used.Last + 1
		}
		cuts++
		if failed.Step == cut.Wake || cuts > cutsMax {
			return nil, barrierError(failed)
		}
	}
}

// barrierError returns the error for a failed snapshot.
func barrierError(e *cut.Error) error {
	at := new(copysetError)
	_ = errors.As(e, &at) // every error from a sender is a *copysetError
	if e.Step == cut.Wake {
		return apierr.New(apierr.Precondition, "no snapshot was taken: copyset %d has no quorum or is unreachable. See ashlar copyset show %d. Last error: %v",
			at.copyset, at.copyset, at.err)
	}
	return apierr.New(apierr.Precondition, "no snapshot was taken: the write barrier failed %d times, most recently at copyset %d. Hosts are not kept waiting for a slow copyset: "+
		"see ashlar cluster status. Last error: %v", cutsMax, at.copyset, at.err)
}

// admit checks that a snapshot may be taken, and returns its volumes. The caller holds the turn or the lock.
func (c *creator) admit(q *CreateRequest) ([]*Volume, error) {
	if err := names.Snapshot(q.Name); err != nil {
		return nil, err
	}
	volumes, err := c.s.named(q.Volumes)
	if err != nil {
		return nil, err
	}
	if n := c.s.mu.records; n+len(volumes) > clusterMax {
		return nil, apierr.New(apierr.Exhausted, "the cluster has %d snapshots, and the limit is %d: delete some (ashlar volume snapshot list)", n, clusterMax)
	}
	op := OpSnapshot
	if q.Rollback {
		op = OpRollbackSnapshot
	}
	for _, v := range volumes {
		id := v.Map.Volume
		if r := c.s.find(id, q.Name); r != nil && r.State != Cutting {
			return nil, apierr.New(apierr.Exists, "snapshot %s@%s already exists: choose another name", v.Name, q.Name)
		}
		switch n := c.s.Summary(id); {
		case n.Ready >= perVolumeMax:
			return nil, apierr.New(apierr.Exhausted, "volume %q has reached the limit of %d snapshots: delete one (ashlar volume snapshot list %s)", v.Name, n.Ready, v.Name)
		case n.Ready+n.Retained >= perVolumeMax:
			return nil, apierr.New(apierr.Exhausted, "volume %q has %d snapshots, and clones keep %d deleted ones. The limit is %d in total: delete a snapshot "+
				"without clones, or flatten or delete clones%s", v.Name, n.Ready, n.Retained, perVolumeMax, c.s.trashRemedy(id))
		}
		if err := cmp.Or(c.s.o.Volumes.Admit(id, op), c.s.checkShare(id)); err != nil {
			return nil, err
		}
	}
	return volumes, nil
}

// begin stores the records of a new cut, with a number no lower than least. If an earlier attempt of the call took the
// snapshot, it returns those records instead.
func (c *creator) begin(ctx context.Context, q *CreateRequest, least uint64) (all []VolumeSnapshots, err error) {
	err = c.s.update(ctx, func(x *metastore.Tx) error {
		all = c.takenBy(q)
		if all != nil {
			return nil
		}
		volumes, err := c.admit(q)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(volumes, func(v *Volume) bool { return c.s.Summary(v.Map.Volume).Cutting > 0 }) {
			return errBusy
		}
		if err := c.checkSpace(volumes); err != nil {
			return err
		}
		ids := c.s.ids.In(x)
		n := max(ids.Cut, least)
		ids.Cut = n + 1
		for _, v := range volumes {
			r := &Record{
				Volume: v.Map.Volume, Cut: n, Name: q.Name, State: Cutting, Size: v.Map.Size, Ranges: len(v.Map.Ranges), Bases: v.Bases,
				CreatedUnixMs: c.s.o.Now().UnixMilli(), Scheduled: q.scheduled, ForBackup: q.ForBackup, Request: q.Call, DataEnd: v.DataEnd,
				Copy: v.Map.Copy,
			}
			c.s.put(x, r)
			all = append(all, VolumeSnapshots{v, []*Record{r}})
		}
		return nil
	})
	return all, err
}

// takenBy returns the snapshots that an earlier attempt of a call has taken, or nil. The caller holds the turn.
func (c *creator) takenBy(q *CreateRequest) (all []VolumeSnapshots) {
	volumes, _ := c.s.named(q.Volumes) // admit reports the error
	for _, v := range volumes {
		if r := c.s.find(v.Map.Volume, q.Name); r != nil && r.State == Ready && q.Call != "" && r.Request == q.Call {
			all = append(all, VolumeSnapshots{v, []*Record{r}})
		}
	}
	return all
}

// finish marks the records of a cut ready, and updates all.
func (c *creator) finish(term, call context.Context, all []VolumeSnapshots) error {
	ctx, cancel := context.WithCancel(call)
	defer cancel()
	defer context.AfterFunc(term, cancel)()
	err := c.s.update(ctx, func(x *metastore.Tx) error {
		for _, v := range all {
			v.Records[0] = v.Records[0].in(Ready)
			if now := c.s.o.Volumes.Get(v.Map.Volume); now != nil { // a salvage may have ended during the cut
				v.Records[0].Lost = union(v.MayHaveLost, now.MayHaveLost...)
			}
			c.s.put(x, v.Records[0])
		}
		return nil
	})
	if err == nil || metastore.Final(err) || term.Err() != nil {
		return err // after such an error the records may be ready; the next term finds out
	}
	return errors.Join(err, c.discard(term, all, true))
}

// discard deletes the records of a failed cut. sent is true if copysets may have received it.
func (c *creator) discard(ctx context.Context, all []VolumeSnapshots, sent bool) error {
	if !sent {
		err := c.s.update(ctx, func(x *metastore.Tx) error {
			for _, v := range all {
				c.s.forget(x, v.Records[0])
			}
			return nil
		})
		if err == nil {
			return nil
		}
	}
	return c.s.update(ctx, func(x *metastore.Tx) error { // in memory only, so that this works even if etcd is full
		for _, v := range all {
			x.Apply(func() { c.s.setLocked(v.Records[0].in(Deleting), true) })
		}
		return nil
	})
}

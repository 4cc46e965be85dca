package moves

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// step completes the step in progress, or begins the next one.
func (j *job) step(ctx context.Context) error {
	m, err := j.get()
	if err != nil {
		return err
	}
	if err := cmp.Or(j.o.Moves.CheckSpace(&m.Move), j.dropDeleted(ctx, m)); err != nil {
		return err
	}
	if err := j.openWriter(ctx, m); err != nil {
		return err
	}
	if m.To != nil {
		return j.complete(ctx, m)
	}
	last := j.pace.caughtUp
	if last {
		j.pace.caughtUp = false
		if err := j.prepareSwitch(ctx, m); err != nil {
			return err
		}
	}
	if err := j.o.Moves.BeginStep(ctx, j.id, j.least); err != nil {
		return err
	}
	switch m, err = j.get(); {
	case err != nil || !m.To.Temporary:
		return err
	case last && j.writer.serves(m):
		return j.switchOver(ctx, m)
	}
	return j.take(ctx, m)
}

// take takes the temporary version Move.To. It need not be of one instant, so no copyset waits for another.
func (j *job) take(ctx context.Context, m *catalog.Moving) error {
	return j.each(ctx, m.Version(m.To).Map.Copysets(), requestMax, func(ctx context.Context, c layout.CopysetID) error {
		if err := j.o.Copysets.Pause(ctx, c, m.CopyID(), m.To.Cut); err != nil {
			return err
		}
		return j.o.Copysets.Step(ctx, c, cut.Keep, m.To.Cut, []layout.VolumeID{m.CopyID()})
	})
}

// release ends the pause and the seal that an interrupted step may have left. If a copyset has missed that step's
// version, nothing of it was copied, and it is given up.
func (j *job) release(ctx context.Context) error {
	m, err := j.get()
	if err != nil || m.To == nil || !m.To.Temporary {
		return err
	}
	err = cut.Release(ctx, j.sender(m))
	switch {
	case !errors.Is(err, snapshots.ErrNoVersion):
		return cause(err)
	case m.Move.Offset > 0:
		return fmt.Errorf("%w: a copyset has lost a version that it was copying", errFatal)
	}
	return j.o.Moves.Advance(ctx, j.id, func(m *catalog.Move) { m.To = 0 })
}

// complete copies the rest of the step in progress, and takes its snapshot in the new copy.
func (j *job) complete(ctx context.Context, m *catalog.Moving) error {
	if m.To.Temporary && j.pace.final {
		ctx = replicas.Urgent(ctx)
	}
	began := time.Now()
	bytes, err := j.copyWithProgress(ctx, m)
	if err != nil {
		return err
	}
	snapshot := m.To.State == snapshots.Ready
	if snapshot {
		if err := j.copySnapshot(ctx, m); err != nil {
			return err
		}
	}
	limit := m.Move.Limit
	if m.To.Temporary {
		took := time.Since(began)
		limit = j.pace.round(bytes.all, took, limit)
		j.o.Log.Debug("round of a move", zap.Uint64("move", uint64(j.id)), zap.Uint64("bytes", bytes.all), zap.Duration("took", took),
			zap.Any("limit", limit))
	}
	if m.To.Temporary && j.blockedLong(ctx, m) {
		limit = qos.Limit{}
	}
	return j.o.Moves.Advance(ctx, j.id, func(next *catalog.Move) {
		if snapshot {
			next.Versions = append(slices.Clone(next.Versions), m.To.Cut)
		} else {
			next.Done += bytes.unstored
		}
		if m.To.Temporary {
			next.Total = next.Done
		}
		next.From, next.To = next.To, 0
		next.Offset = 0
		next.Limit = limit
	})
}

// copySnapshot makes the content of the new copy its version Move.To. No write may follow the first HOLD, so the
// record already says that all data has been copied.
func (j *job) copySnapshot(ctx context.Context, m *catalog.Moving) error {
	volumes := []layout.VolumeID{j.id}
	err := j.each(ctx, m.Move.Copysets, requestMax, func(ctx context.Context, c layout.CopysetID) error {
		err := j.o.Copysets.Step(ctx, c, cut.Hold, m.To.Cut, volumes)
		if err != nil && !errors.As(err, new(*snapshots.UsedError)) {
			return err
		}
		return j.o.Copysets.Step(ctx, c, cut.Keep, m.To.Cut, volumes)
	})
	if errors.Is(err, snapshots.ErrNoVersion) {
		return fmt.Errorf("%w: a copyset of the new copy has lost the snapshot %s", errFatal, m.To.Name)
	}
	return err
}

// dropDeleted drops the snapshots that were deleted after they had been copied.
func (j *job) dropDeleted(ctx context.Context, m *catalog.Moving) error {
	if len(m.Deleted) == 0 {
		return nil
	}
	for _, n := range m.Deleted {
		if err := j.drop(ctx, m, n); err != nil {
			return err
		}
	}
	return j.o.Moves.Advance(ctx, j.id, func(next *catalog.Move) {
		next.Versions = slices.DeleteFunc(slices.Clone(next.Versions), func(n uint64) bool { return slices.Contains(m.Deleted, n) })
	})
}

// drop drops a version of the new copy.
func (j *job) drop(ctx context.Context, m *catalog.Moving, n uint64) error {
	return j.each(ctx, m.Move.Copysets, requestMax, func(ctx context.Context, c layout.CopysetID) error {
		return j.o.Copysets.Step(ctx, c, cut.Drop, n, []layout.VolumeID{j.id})
	})
}

// each calls f for all copysets concurrently, with the timeout most. One failure does not cancel the other calls, which
// may be the ones that let hosts continue.
func (j *job) each(ctx context.Context, copysets []layout.CopysetID, most time.Duration, f func(context.Context, layout.CopysetID) error) error {
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	errs := make([]error, len(copysets))
	var wg sync.WaitGroup
	for i, c := range copysets {
		wg.Go(func() { errs[i] = f(ctx, c) })
	}
	wg.Wait()
	for i, err := range errs {
		if used, ok := errors.AsType[*snapshots.UsedError](err); ok {
			j.least = max(j.least, used.Last+1)
		}
		switch {
		case errors.Is(err, context.DeadlineExceeded):
			errs[i] = fmt.Errorf("copyset %d has not responded in time, see ashlar copyset show %[1]d", copysets[i])
		case err != nil:
			errs[i] = fmt.Errorf("copyset %d: %w", copysets[i], err)
		}
	}
	return cmp.Or(errs...)
}

// cause removes the step of a write barrier from an error.
func cause(err error) error {
	if e, ok := errors.AsType[*cut.Error](err); ok {
		return e.Err
	}
	return err
}

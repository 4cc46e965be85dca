package moves

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// prepareSwitch returns an error if a switch would pause the hosts in vain, or leave them waiting afterwards.
func (j *job) prepareSwitch(ctx context.Context, m *catalog.Moving) error {
	if err := j.o.Moves.CheckSwitch(j.id); err != nil {
		j.unready = time.Time{}
		return err
	}
	if err := j.checkGateways(ctx, m); err != nil {
		return err
	}
	return j.awaitExchanges(ctx, m)
}

// checkGateways returns an error if a gateway keeps the move from switching, and updates j.unready.
func (j *job) checkGateways(ctx context.Context, m *catalog.Moving) error {
	err := j.o.Gateways.CheckReady(ctx, m.ID, m.Move.Copysets)
	if err != nil {
		j.unready = cmp.Or(j.unready, time.Now())
		return err
	}
	j.unready = time.Time{}
	return nil
}

// blockedLong reports whether other work or a gateway has kept the move from switching for long. Limiting the hosts is
// useless then.
func (j *job) blockedLong(ctx context.Context, m *catalog.Moving) bool {
	// Hosts without a limit may keep the move from catching up, and so from ever calling prepareSwitch again.
	if !j.unready.IsZero() && !j.pace.caughtUp {
		_ = j.checkGateways(ctx, m) // the status already says that the move waits
	}

	switch {
	case j.o.Moves.CheckSwitch(j.id) == nil:
		j.blocked = time.Time{}
	case j.blocked.IsZero():
		j.blocked = time.Now()
	}
	return lasted(j.blocked) || lasted(j.unready)
}

// switchOver takes the temporary version Move.To while hosts wait, copies it, and switches the volume to the new copy.
// It returns catalog.ErrMoveEnded if it succeeds.
func (j *job) switchOver(ctx context.Context, m *catalog.Moving) error {
	began := time.Now()
	var bytes uint64
	err := cut.Switch(ctx, j.sender(m), j.pace.pauseMax(), func(ctx context.Context) error {
		g, ctx := errgroup.WithContext(replicas.Urgent(ctx))
		g.Go(func() error { return j.awaitExchanges(ctx, m) })
		g.Go(func() error {
			c := j.newCopier(m)
			if err := c.run(ctx); err != nil {
				return err
			}
			_, bytes = c.progress()
			return j.drop(ctx, m, m.To.Cut) // shows a salvage that the replica has the whole copy
		})
		if err := g.Wait(); err != nil {
			return err
		}
		return j.o.Moves.CheckSwitch(j.id) // restored metadata would take the seals for a switch
	})
	if err == nil {
		err = j.o.Moves.Switch(j.term, j.id, j.writer.grant.Access, bytes)
	}
	if metastore.Final(err) || j.term.Err() != nil {
		return errors.Join(err, j.term.Err())
	}
	if err != nil {
		_ = cut.Release(j.term, j.sender(m)) // the next attempt repeats it, or else the deletion of the version
		return j.switchFailed(cause(err))
	}
	j.o.Log.Info("volume moved", zap.String("volume", m.Name), zap.String("pool", m.Move.Pool), zap.Uint64("move", uint64(j.id)),
		zap.Duration("switch", time.Since(began)), zap.Int("failed_switches", j.pace.switches))
	return catalog.ErrMoveEnded
}

// switchFailed counts a switch that was too slow, and returns its error.
func (j *job) switchFailed(err error) error {
	if errors.As(err, new(*catalog.MoveWaitError)) || errors.Is(err, catalog.ErrMoveEnded) {
		return err
	}
	j.pace.switches++
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, snapshots.ErrNoVersion) {
		return errors.New("the last changes could not be copied in the time for which hosts may wait")
	}
	return fmt.Errorf("cannot switch to the new copy: %w", err)
}

// sender returns the cut.Sender for the version Move.To of the old copy.
func (j *job) sender(m *catalog.Moving) cut.Sender {
	id := m.CopyID()
	n := m.To.Cut
	copysets := m.Version(m.To).Map.Copysets()
	return func(ctx context.Context, step cut.Step, most time.Duration) error {
		return j.each(ctx, copysets, most, func(ctx context.Context, c layout.CopysetID) error {
			switch step {
			case cut.Pause:
				return j.o.Copysets.Pause(ctx, c, id, n)
			case cut.Seal:
				return j.o.Copysets.SealCopy(ctx, c, id, n, j.id)
			default:
				return j.o.Copysets.Step(ctx, c, step, n, []layout.VolumeID{id})
			}
		})
	}
}

// Package salvage recovers the copysets whose quorum is permanently lost, and retires those that no volume uses.
//
// An administrator starts a salvage with topology.Salvages.Begin, which stores the lost chunkservers and the list of
// copysets. Each round of a Salvager then derives the next steps from that record and the reports, so a new active
// metaserver continues where the previous one stopped:
//
//	withhold   the volumes of the listed copysets get a new access generation, and wait for their acceptance
//	fence      the survivors confirm that they refuse the lost chunkservers
//	choose     the survivor with the most recent log gets the order to become the only voter of a closed copyset
//	adopt      the record takes the membership from the new leader, as after any change
//	repair     the copyset gets what the survivor may have missed: snapshots, bases, access generations, deletions
//	open       OP_OPEN lets hosts use the copyset
//	finish     the copyset leaves the list; its other old replicas are removed, and new ones are added
//
// metaserver/DESIGN.md has the invariants.
package salvage

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// idleEvery and busyEvery are the intervals between rounds, without and with a salvage in progress.
	idleEvery, busyEvery = time.Second, 200 * time.Millisecond
	// requestMax is the timeout of one request to a copyset.
	requestMax = 5 * time.Second
	// concurrency bounds the copysets that are repaired at a time, and the requests to each.
	concurrency = 8
	// closedMin is how long a copyset outside the salvage in progress must be closed before it is added.
	closedMin = 5 * time.Second
	// failingMin is how long rounds must fail before the status reports it. The first requests may precede the leader.
	failingMin = 10 * time.Second
	// deletionPoll is how often a waiting deletion checks for a salvage. A survivor needs several heartbeats to lead.
	deletionPoll = 20 * time.Millisecond
)

// Copysets sends requests to the leaders of closed copysets. All methods are idempotent.
type Copysets interface {
	catalog.Raiser
	// Stored returns the volumes that a copyset knows, and has not deleted.
	Stored(ctx context.Context, c topology.ClosedCopyset) ([]layout.VolumeID, error)
	// Repair makes the snapshots and bases of volumes in a copyset agree with the metadata.
	Repair(ctx context.Context, c topology.ClosedCopyset, volumes []layout.VolumeID) error
	Open(ctx context.Context, c topology.ClosedCopyset) error
}

// Options configure a Salvager.
type Options struct {
	Salvages *topology.Salvages
	Volumes  *catalog.Volumes
	Copysets Copysets
	// RestoredBelow is as in topology.Options.
	RestoredBelow uint64
	Log           *zap.Logger
	Now           func() time.Time
}

// Salvager runs the steps of salvages during one term. It is not safe for concurrent use.
type Salvager struct {
	o Options
	// unlisted records since when each copyset outside the salvage in progress has been closed.
	unlisted map[layout.CopysetID]time.Time
	// opened holds the copysets that were opened, until their reports show it.
	opened map[topology.ClosedCopyset]bool
	// failing is when rounds began to fail, or zero.
	failing time.Time
}

// New returns a Salvager.
func New(o Options) *Salvager { return &Salvager{o: o} }

// Run runs rounds until ctx is done or the store has failed permanently.
func (s *Salvager) Run(ctx context.Context) error {
	pause := func() time.Duration {
		if s.o.Salvages.Run() != nil {
			return busyEvery
		}
		return idleEvery
	}
	return metastore.Loop{
		Pause: pause, StepFirst: true, Step: s.Round,
		Log: s.o.Log, Failure: "a step of the salvage failed, retrying",
	}.Run(ctx)
}

// Round takes every step that is possible now.
func (s *Salvager) Round(ctx context.Context) error {
	err := errors.Join(s.retire(ctx), s.advance(ctx))
	switch now := s.o.Now(); {
	case err == nil:
		s.failing = time.Time{}
		s.o.Salvages.SetFailure("")
	case s.failing.IsZero():
		s.failing = now
	case now.Sub(s.failing) >= failingMin:
		s.o.Salvages.SetFailure(err.Error())
	}
	return err
}

func (s *Salvager) advance(ctx context.Context) error {
	closed, open := s.o.Salvages.Progress()
	if err := s.resume(ctx, closed); err != nil {
		return err
	}
	run := s.o.Salvages.Run()
	if run == nil {
		return nil
	}
	if err := s.withhold(ctx, run, func(v *catalog.VolumeRecord) bool { return v.Uses(run.Has) }); err != nil {
		return err
	}
	for n := topology.SalvageBatch; n == topology.SalvageBatch; {
		step := s.audited(ctx, "choose", nil)
		var err error
		if n, err = s.o.Salvages.Choose(step, func(orders []*placement.SalvageOrder) { describe(step, fields{"orders": orders}) }); err != nil {
			return err
		}
	}
	for part := range slices.Chunk(open, topology.SalvageBatch) {
		if err := s.o.Salvages.Finish(s.audited(ctx, "finish", fields{"copysets": part}), part); err != nil {
			return err
		}
	}
	return s.openAll(ctx, run, slices.DeleteFunc(closed, func(c topology.ClosedCopyset) bool { return !run.Has(c.ID) }))
}

// resume starts a salvage for the closed copysets that the metadata does not know to be closed, as after a restore.
// It also starts one for the copysets with two histories, which withholds their volumes and waits for an administrator's choice.
func (s *Salvager) resume(ctx context.Context, closed []topology.ClosedCopyset) error {
	now := s.o.Now()
	since := map[layout.CopysetID]time.Time{}
	due := s.o.Salvages.Diverged()
	for _, c := range closed {
		if s.o.Salvages.Has(c.ID) {
			continue
		}
		since[c.ID] = cmp.Or(s.unlisted[c.ID], now)
		if now.Sub(since[c.ID]) >= closedMin {
			due = append(due, c.ID)
		}
	}
	s.unlisted = since
	if len(due) == 0 {
		return nil
	}
	return s.o.Salvages.Begin(s.audited(ctx, "resume", fields{"copysets": len(due)}), nil, due, nil)
}

func (s *Salvager) withhold(ctx context.Context, run *topology.SalvageRun, affected func(*catalog.VolumeRecord) bool) error {
	if err := s.o.Volumes.FailMoves(ctx, run.Has); err != nil {
		return err
	}
	return s.o.Volumes.Withhold(s.audited(ctx, "withhold", fields{"salvage": run.Number}), run.Number, affected)
}

// openAll repairs and opens copysets. One that fails does not delay the others.
func (s *Salvager) openAll(ctx context.Context, run *topology.SalvageRun, closed []topology.ClosedCopyset) error {
	errs := make([]error, len(closed))
	var g errgroup.Group
	g.SetLimit(concurrency)
	for i, c := range closed {
		if !s.opened[c] {
			g.Go(func() error { errs[i] = s.open(ctx, run, c); return nil })
		}
	}
	_ = g.Wait() // each copyset has its own error
	s.opened = map[topology.ClosedCopyset]bool{}
	for i, c := range closed {
		s.opened[c] = errs[i] == nil
		if errs[i] != nil {
			errs[i] = fmt.Errorf("copyset %d cannot be opened: %w", c.ID, errs[i])
		}
	}
	return cmp.Or(errs...)
}

// open sends a copyset all that its survivor may have missed, and then opens it.
func (s *Salvager) open(ctx context.Context, run *topology.SalvageRun, c topology.ClosedCopyset) error {
	stored, err := s.o.Copysets.Stored(ctx, c)
	if err != nil {
		return err
	}
	unrecorded := map[layout.VolumeID]bool{}
	for _, id := range stored {
		unrecorded[id] = true
	}
	placed := func(v *catalog.VolumeRecord) bool {
		return v.Uses(func(id layout.CopysetID) bool { return id == c.ID })
	}
	// After a restore, a volume may have grown into a copyset that its record lacks.
	affected := func(v *catalog.VolumeRecord) bool { return unrecorded[v.CopyID()] || placed(v) }
	if err := s.withhold(ctx, run, affected); err != nil {
		return err
	}
	access := map[layout.VolumeID]layout.AccessGeneration{}
	var repair []layout.VolumeID
	for _, v := range s.o.Volumes.Select(affected) {
		access[v.CopyID()] = v.Access
		if placed(v) && !v.Deleting {
			repair = append(repair, v.ID)
		}
		delete(unrecorded, v.CopyID())
	}
	for id := range unrecorded {
		if uint64(id) >= s.o.RestoredBelow { // otherwise the volume may be newer than the backup
			access[id] = layout.DeletedAccess
		}
	}
	if err := s.o.Copysets.Repair(ctx, c, repair); err != nil {
		return err
	}
	if err := s.revoke(ctx, c.ID, access); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestMax)
	defer cancel()
	return s.o.Copysets.Open(ctx, c)
}

// revoke sends access generations and deletions to a copyset.
func (s *Salvager) revoke(ctx context.Context, c layout.CopysetID, access map[layout.VolumeID]layout.AccessGeneration) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(concurrency)
	for id, generation := range access {
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, requestMax)
			defer cancel()
			if generation == layout.DeletedAccess {
				return s.o.Copysets.DeleteVolume(ctx, c, id)
			}
			_, err := s.o.Copysets.RaiseAccess(ctx, c, id, generation)
			return err
		})
	}
	return g.Wait()
}

// retire deletes the abandoned copysets that no volume uses.
func (s *Salvager) retire(ctx context.Context) error {
	abandoned := s.o.Salvages.Abandoned()
	if len(abandoned) == 0 {
		return nil
	}
	for part := range slices.Chunk(s.o.Volumes.Unused(abandoned), topology.SalvageBatch) {
		err := s.o.Volumes.WhileUnused(ctx, part, func(unused []layout.CopysetID) error {
			return s.o.Salvages.Retire(s.audited(ctx, "retire", fields{"copysets": unused}), unused)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// fields describe a step in the audit log.
type fields map[string]any

// audited returns a context whose first transaction stores an audit entry for a step.
func (s *Salvager) audited(ctx context.Context, step string, f fields) context.Context {
	ctx = metastore.WithEntry(ctx, &metastore.Entry{TimeUnixMs: s.o.Now().UnixMilli(), Caller: "metaserver", Call: "Salvage: " + step})
	describe(ctx, f)
	return ctx
}

func describe(ctx context.Context, f fields) {
	text, _ := json.Marshal(f) // numbers can always be encoded
	metastore.EntryOf(ctx).Request = string(text)
}

// Raiser is the catalog's Raiser. It knows the copysets that must not, or need not, be notified of a deletion.
type Raiser struct {
	catalog.Raiser
	Salvages *topology.Salvages
}

// errSalvaging delays a deletion until after the repair, which may need a snapshot of the deleted volume as a base.
var errSalvaging = errors.New("it is being salvaged")

// DeleteVolume implements catalog.Raiser.
func (r Raiser) DeleteVolume(ctx context.Context, c layout.CopysetID, v layout.VolumeID) error {
	switch {
	case r.Salvages.Retired(c):
		return nil
	case r.Salvages.Has(c):
		return errSalvaging
	}
	// The request is retried while the copyset has no leader, so it must end if a salvage begins meanwhile.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		_ = wait.Until(ctx, deletionPoll, func() (bool, error) { return r.Salvages.Has(c), nil })
	}()
	return r.Raiser.DeleteVolume(ctx, c, v)
}

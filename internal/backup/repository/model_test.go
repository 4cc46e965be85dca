package repository

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

var modelSeeds = flag.Int("seeds", 40, "number of seeds of TestModel without -short")

// model runs two clusters that back up the same volume, as their metaservers would: each has one job at a time, and
// repeats a step that fails or stalls. The seed fixes the actions, but not the order of a step's concurrent calls.
type model struct {
	*site
	clusters [2]*modelCluster
	// stalled has the attempts whose result nobody waits for.
	stalled []*attempt
	// finished backups must exist, and deleted ones must not.
	finished, deleted map[Ref]bool
	// spoiled means that some bytes are unreadable.
	spoiled bool
}

type modelCluster struct {
	id      string
	volume  *volume
	history []*volume
	// parent is the last backup, and base is nil or the snapshot with its content.
	parent Ref
	base   *volume
	// doomed has the backups that the next prune deletes.
	doomed []Ref

	// step starts an attempt at the job's current step, and is nil without a job. next takes its success.
	step    func() (a *attempt, next func())
	current *attempt
	next    func()
	backup  Ref
}

func TestModel(t *testing.T) {
	seeds := *modelSeeds
	if testing.Short() {
		seeds = 2
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			m := &model{site: newSite(t), finished: map[Ref]bool{}, deleted: map[Ref]bool{}}
			m.rng = rand.New(rand.NewPCG(uint64(seed), 0))
			for i, id := range []string{clusterA, clusterB} {
				m.clusters[i] = &modelCluster{id: id, volume: newVolume(SliceSize + mib)}
			}
			if seed%4 != 3 {
				m.pool = layerPool()
			}
			for range 300 {
				m.act(m.clusters[m.rng.IntN(2)])
			}
			m.settle()
		})
	}
}

func (m *model) act(c *modelCluster) {
	switch n := m.rng.IntN(100); {
	case n < 12:
		m.change(c)
	case n < 15:
		m.failOver(c)
	case n < 17:
		m.restoreMetadata(c)
	case n < 19:
		m.checkBackups()
	case n < 22:
		m.mem.LandLate()
	case n < 24:
		m.dropCache()
	case n >= 95:
		m.spoil()
	case n < 34 && len(m.stalled) > 0:
		if i := m.rng.IntN(len(m.stalled)); m.stalled[i].advance(m.calls()) {
			m.stalled = slices.Delete(m.stalled, i, i+1)
		}
	case c.step == nil && n < 75:
		m.change(c)
		m.startBackup(c)
	case c.step == nil:
		m.startPrune(c)
	case n < 36:
		if c.backup != (Ref{}) {
			c.doomed = append(c.doomed, c.backup)
		}
		m.endJob(c)
	case n < 44:
		m.advance(c, m.calls())
		m.abandon(c)
	case n < 52:
		stop := m.failFrom(m.calls(), faults[m.rng.IntN(len(faults))])
		m.advance(c, 1<<30)
		stop()
	case n < 65:
		m.advance(c, m.calls())
	default:
		for i := 0; i < 3 && c.step != nil; i++ {
			m.advance(c, 1<<30)
		}
	}
}

func (m *model) calls() int { return 1 + m.rng.IntN(1<<m.rng.IntN(6)) }

// spoil makes a byte of a pack, an index or a manifest unreadable until the next check. Sometimes a scrub finds it.
func (m *model) spoil() {
	names := m.names([]string{"/data/", "/index/", "/backup/"}[m.rng.IntN(3)])
	if len(names) == 0 {
		return
	}
	name := names[m.rng.IntN(len(names))]
	m.mem.SetUnreadable(name, m.rng.Int64N(int64(len(m.mem.Object(name)))))
	m.spoiled = true
	m.dropCache()
	if m.rng.IntN(2) == 0 {
		m.scrub(nil, nil)
	}
}

// heal checks that the backups yield all but the ranges that they report as lost, and makes everything readable again.
func (m *model) heal() {
	if refs := m.existing(); m.spoiled && len(refs) > 0 {
		m.checkRescue(refs[m.rng.IntN(len(refs))])
	}
	m.mem.ClearUnreadable()
	m.spoiled = false
}

// change changes the volume near its start or near the border between its slices.
func (m *model) change(c *modelCluster) {
	v := c.volume
	offset := m.rng.Int64N(2*mib/blockSize) * blockSize
	if m.rng.IntN(3) == 0 {
		offset += SliceSize - mib
	}
	length := (1 + m.rng.Int64N(1<<m.rng.IntN(9))) * blockSize
	switch n := m.rng.IntN(20); {
	case n < 12:
		v.fill(m.rng, offset, length, []content{noise, text, text, zeroes}[m.rng.IntN(4)])
	case n < 15:
		v.unmap(offset, length*4)
	case n < 17 && len(c.history) > 0:
		c.volume = c.history[m.rng.IntN(len(c.history))].snapshot()
	case n < 18:
		v.flatten()
	default:
		v.resize([]int64{offset + 512*(1+m.rng.Int64N(8)), SliceSize, SliceSize + mib}[m.rng.IntN(3)])
	}
}

func (m *model) advance(c *modelCluster, calls int) {
	if c.current == nil {
		c.current, c.next = c.step()
	}
	if !c.current.advance(calls) {
		return
	}
	err := c.current.err
	c.current = nil
	if err == nil {
		c.next()
	} else if !errors.Is(err, errInjected) && !errors.Is(err, errRaced) && !errors.Is(err, bucket.ErrUnreadable) {
		m.t.Fatalf("a step of cluster %s failed: %v", c.id, err)
	}
}

func (m *model) abandon(c *modelCluster) {
	if c.current != nil {
		m.stalled = append(m.stalled, c.current)
		c.current = nil
	}
}

func (m *model) endJob(c *modelCluster) {
	m.abandon(c)
	c.step = nil
	c.backup = Ref{}
}

// setStep makes f the next step of the job. done gets the result of the attempt that counts.
func setStep[T any](m *model, c *modelCluster, f func(context.Context, *Repository) (T, error), done func(T)) {
	c.step = func() (*attempt, func()) {
		var result T
		return m.start(func(ctx context.Context, r *Repository) (err error) {
			result, err = f(ctx, r)
			return err
		}), func() { done(result) }
	}
}

func (m *model) startBackup(c *modelCluster) {
	spec := m.spec(c.id, c.volume, c.parent)
	spec.Base = nil
	if c.base != nil && m.rng.IntN(8) > 0 {
		spec.Base = c.base
	}
	c.backup = spec.Backup.Ref
	c.history = append(c.history, m.content[spec.Backup.Ref])
	results := map[uint32][]byte{}
	var next func(Plan)
	next = func(plan Plan) {
		if owner := spec.Backup.Parent.Cluster; owner != "" && owner != c.id && m.rng.IntN(3) == 0 {
			m.deleteAtOnce(spec.Backup.Parent)
		}
		if len(results) == len(plan.Slices) {
			setStep(m, c, func(ctx context.Context, r *Repository) (Backup, error) {
				return r.FinishBackup(ctx, spec, plan.State, results)
			},
				func(b Backup) {
					m.finished[b.Ref] = true
					c.parent = b.Ref
					c.base = m.content[b.Ref]
					m.endJob(c)
				})
			return
		}
		slice := plan.Slices[len(results)].Slice
		setStep(m, c, func(ctx context.Context, r *Repository) ([]byte, error) {
			return r.BackupSlice(ctx, spec, plan.State, slice, nil)
		},
			func(result []byte) {
				results[slice] = result
				next(plan)
			})
	}
	setStep(m, c, func(ctx context.Context, r *Repository) (Plan, error) { return r.PlanBackup(ctx, spec) }, next)
}

func (m *model) startPrune(c *modelCluster) {
	all := m.rng.IntN(3) == 0
	for _, ref := range m.existing() {
		if ref.Cluster == c.id && (all || m.rng.IntN(4) == 0) {
			c.doomed = append(c.doomed, ref)
		}
	}
	doomed, spec := c.doomed, m.pruneSpec(c.id, c.doomed...)
	spec.TombstonesOnly = m.rng.IntN(3) == 0
	for _, ref := range doomed {
		delete(m.finished, ref)
	}
	for ref := range m.finished {
		if ref.Cluster == c.id {
			spec.Keep = append(spec.Keep, ref.ID)
		}
	}
	setStep(m, c, func(ctx context.Context, r *Repository) (PruneResult, error) { return r.Prune(ctx, spec, nil) }, func(PruneResult) {
		for _, ref := range doomed {
			m.deleted[ref] = true
		}
		c.doomed = nil
		m.endJob(c)
	})
}

// deleteAtOnce makes the cluster of a backup drop its job and delete that backup.
func (m *model) deleteAtOnce(ref Ref) {
	m.endJob(m.clusters[slices.Index([]string{clusterA, clusterB}, ref.Cluster)])
	delete(m.finished, ref)
	_, err := m.Prune(m.t.Context(), m.pruneSpec(ref.Cluster, ref), nil)
	m.deleted[ref] = m.deleted[ref] || err == nil
	if !errors.Is(err, errInjected) {
		m.check(err)
	}
}

// restoreMetadata forgets the job, and takes the cluster's newest backup in the repository as the next parent.
func (m *model) restoreMetadata(c *modelCluster) {
	m.endJob(c)
	for _, ref := range m.existing() {
		if ref.Cluster == c.id {
			c.parent = ref
			c.base = nil
		}
	}
}

// failOver gives the volume the content of any backup, and continues from there.
func (m *model) failOver(c *modelCluster) {
	m.heal()
	refs := m.existing()
	if len(refs) == 0 {
		return
	}
	m.endJob(c)
	ref := refs[m.rng.IntN(len(refs))]
	current := c.volume.snapshot()
	want := m.content[ref]
	c.volume.resize(want.size + int64(m.rng.IntN(2))*mib)
	spec := RestoreSpec{Backup: ref, To: c.volume, Size: c.volume.size, Current: current}
	if c.base != nil && m.rng.IntN(4) > 0 {
		spec.Base = volumeio.Snapshot(c.base)
		spec.BaseBackup = c.parent
	}
	stop := m.failFrom(m.calls(), faults[0])
	if err := runRestore(m.t.Context(), m.Repository, spec); stop() || err != nil {
		m.check(runRestore(m.t.Context(), m.Repository, spec))
	}
	m.check(c.volume.diff(want))
	c.parent, c.base = ref, c.volume.snapshot()
}

func (m *model) checkBackups() {
	m.heal()
	for _, ref := range m.checkAll(slices.Collect(maps.Keys(m.finished))...) {
		if m.deleted[ref] {
			m.t.Fatalf("%v was deleted, and exists again", ref)
		}
	}
}

// settle ends all jobs and attempts, and checks that pruning leaves nothing.
func (m *model) settle() {
	for _, c := range m.clusters {
		m.endJob(c)
	}
	for _, a := range m.stalled {
		_ = a.finish() // any outcome is allowed
	}
	m.mem.LandLate()
	m.checkBackups()
	for _, name := range m.names("/state/damaged/") { // a report stays as long as its object
		m.mem.SetObject(name, nil)
	}
	// A cluster keeps what the other has pinned until that one has pruned.
	m.prune(clusterB)
	for _, c := range m.clusters {
		if result := m.prune(c.id); len(result.Warnings) > 0 {
			m.t.Fatal(result.Warnings)
		}
		m.checkTidy(c.id)
	}
	m.checkBackups()
	for _, c := range []*modelCluster{m.clusters[1], m.clusters[0]} {
		m.prune(c.id, slices.DeleteFunc(m.existing(), func(ref Ref) bool { return ref.Cluster != c.id })...)
	}
	m.prune(clusterB)
	if names := m.mem.Names(); len(names) != 3 {
		m.t.Fatalf("without backups, the repository has more than ashlar.json and two prune records: %q", names)
	}
}

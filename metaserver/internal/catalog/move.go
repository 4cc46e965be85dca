package catalog

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// MoveState says whether a Move is running, or how it has ended.
type MoveState string

// The states.
const (
	MoveRunning  MoveState = "running"
	MoveDone     MoveState = "done"
	MoveCanceled MoveState = "canceled"
	MoveFailed   MoveState = "failed"
)

// Move is the part of a volume's record about its last move. Package moves runs it, and has the invariants.
type Move struct {
	// ID is also the id of the new copy.
	ID    layout.VolumeID `json:"id"`
	State MoveState       `json:"state"`
	Pool  string          `json:"pool"`
	// Copysets is the list of the new copy's only range.
	Copysets      []layout.CopysetID `json:"copysets,omitempty"`
	StartedUnixMs int64              `json:"started_unix_ms"`
	EndedUnixMs   int64              `json:"ended_unix_ms,omitempty"`
	// Request identifies the call that started the move. Snapshots is the number of snapshots at that time.
	Request   string `json:"request,omitempty"`
	Snapshots int    `json:"snapshots,omitempty"`
	Failure   string `json:"failure,omitempty"`
	// MayHaveSwitched means that a metadata restore has ended the move, and the lost metadata may have had its switch.
	MayHaveSwitched bool `json:"may_have_switched,omitempty"`
	// Done and Total are the progress, in bytes per replica. Total is an estimate.
	Done  uint64 `json:"done,omitempty"`
	Total uint64 `json:"total,omitempty"`
	// The content of the new copy is version To below Offset, and a mix of To and From after it. From is 0 for a version
	// without blocks, and To is 0 between two steps.
	From   uint64 `json:"from,omitempty"`
	To     uint64 `json:"to,omitempty"`
	Offset int64  `json:"offset,omitempty"`
	// Versions are the snapshots that the new copy has, in ascending order.
	Versions []uint64 `json:"versions,omitempty"`
	// Limit slows hosts that write faster than the move copies.
	Limit qos.Limit `json:"limit,omitzero"`
}

// Running reports whether the move has started and not ended.
func (m *Move) Running() bool { return m.State == MoveRunning }

// endedWithoutSwitch reports whether the move is known to have ended before its switch.
func (m *Move) endedWithoutSwitch() bool {
	return !m.Running() && !m.MayHaveSwitched && m.Failure != legacyRestoreFailure
}

// pinned returns the versions of the old copy that the move needs.
func (m *Move) pinned() []uint64 {
	return slices.DeleteFunc([]uint64{m.From, m.To}, func(n uint64) bool { return n == 0 })
}

// Target returns the placement of the new copy.
func (v *VolumeRecord) Target() *layout.Map {
	m := v.layoutMap()
	m.Copy = v.Move.ID
	m.Ranges = []layout.Range{{Chunks: v.chunks(), Copysets: v.Move.Copysets}}
	return m
}

// HostLimit returns the limit that gateways apply to the volume.
func (v *VolumeRecord) HostLimit() qos.Limit { return v.Limit.Within(v.Move.Limit) }

// remaining returns the bytes that the move has yet to write to each of its copysets, if they are spread evenly.
func (m *Move) remaining() map[layout.CopysetID]uint64 {
	out := map[layout.CopysetID]uint64{}
	for _, c := range m.Copysets {
		out[c] = (m.Total - min(m.Done, m.Total)) / uint64(len(m.Copysets))
	}
	return out
}

// MoveTrouble is why a running move is not making progress.
type MoveTrouble struct {
	Text string
	// Stuck is false while the move waits for other work, or may get past the cause by itself.
	Stuck bool
	// Gateway is true if the move waits for a gateway.
	Gateway bool
}

// Moves starts and ends the moves of volumes, and stores their progress.
type Moves struct {
	cat *Catalog
	// changed is signaled when a move starts, ends, or is suspended or resumed.
	changed chan struct{}

	mu struct {
		*sync.RWMutex // the Writer's
		// running maps the id of each running move to its volume.
		running  map[layout.VolumeID]*VolumeRecord
		troubles map[layout.VolumeID]MoveTrouble
		// attached has the moves whose volume a host has begun to use while one of its disks was nearly full.
		attached map[layout.VolumeID]bool
	}
}

func newMoves(cat *Catalog) *Moves {
	ms := &Moves{cat: cat, changed: make(chan struct{}, 1)}
	ms.mu.RWMutex = &cat.w.RWMutex
	ms.mu.running = map[layout.VolumeID]*VolumeRecord{}
	ms.mu.troubles = map[layout.VolumeID]MoveTrouble{}
	ms.mu.attached = map[layout.VolumeID]bool{}
	return ms
}

// followLocked tracks a change of a volume's record. old may be nil.
func (ms *Moves) followLocked(old, v *VolumeRecord) {
	was := old != nil && old.Move.Running()
	if was && (!v.Move.Running() || v.Move.ID != old.Move.ID) {
		delete(ms.mu.running, old.Move.ID)
		delete(ms.mu.troubles, old.Move.ID)
		delete(ms.mu.attached, old.Move.ID)
		ms.cat.Snapshots.Unpinned(old.Move.pinned()) // hosts may need their space
	}
	if v.Move.Running() {
		ms.mu.running[v.Move.ID] = v
	}
	if was || v.Move.Running() {
		ms.signal()
	}
}

func (ms *Moves) signal() { wait.Signal(ms.changed) }

// Changed is signaled when the result of Runnable may have changed, or that of SpaceConflict. Only one goroutine may receive from it.
func (ms *Moves) Changed() <-chan struct{} { return ms.changed }

// Runnable returns the ids of the running moves that need not wait for a reconciliation, oldest first.
func (ms *Moves) Runnable() []layout.VolumeID {
	ms.mu.RLock()
	defer ms.mu.RUnlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(ms.mu.running)), func(id layout.VolumeID) bool { return ms.mu.running[id].reconciling() })
}

// SetTrouble records why a move is not making progress. The zero value means that it is.
func (ms *Moves) SetTrouble(id layout.VolumeID, t MoveTrouble) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if ms.mu.running[id] != nil {
		ms.mu.troubles[id] = t
	}
}

// MoveRequest asks for a move.
type MoveRequest struct {
	Name string
	// Pool defaults to the volume's.
	Pool string
	// Inherited is the data that the volume and its snapshots have in bases, in bytes.
	Inherited uint64
	// InUse is true if hosts are logged in to the volume.
	InUse bool
	// DryRun only returns the plan, as a Move without an id.
	DryRun  bool
	Request string
}

// Start starts a move, or finds the one that is running. It returns the volume's record with that move.
func (ms *Moves) Start(ctx context.Context, q *MoveRequest) (*VolumeRecord, error) {
	return ms.cat.Volumes.change(ctx, q.Name, func(x *metastore.Tx, old *VolumeRecord) (_ *VolumeRecord, err error) {
		switch m := &old.Move; {
		case q.Request != "" && m.Request == q.Request, m.Running() && cmp.Or(q.Pool, m.Pool) == m.Pool:
			return old, nil
		case m.Running():
			return nil, apierr.New(apierr.Precondition, "volume %q is already moving to pool %q: cancel that first (ashlar volume move %[1]s --cancel)", old.Name, m.Pool)
		}
		rec := new(*old)
		if rec.Move, err = ms.plan(old, q); err != nil || q.DryRun {
			return rec, err
		}
		rec.Move.ID = ms.cat.Volumes.newID(x)
		rec.Move.State = MoveRunning
		rec.Move.StartedUnixMs = ms.cat.o.Now().UnixMilli()
		rec.Move.Request = q.Request
		ms.cat.Volumes.put(x, rec)
		return rec, nil
	})
}

// plan checks that a volume can move, and chooses its copysets. The caller holds the turn.
func (ms *Moves) plan(v *VolumeRecord, q *MoveRequest) (m Move, err error) {
	vs := ms.cat.Volumes
	if err := cmp.Or(ms.cat.Admit(v, OpMove), ms.checkReadable(v)); err != nil {
		return m, err
	}
	m.Pool = cmp.Or(q.Pool, v.Pool)
	if m.Copysets, err = vs.place(m.Pool, v.chunks(), v.ChunkSize); err != nil {
		return m, err
	}
	if m.Pool != v.Pool {
		if err := vs.checkOvercommit(m.Pool, v.Size); err != nil {
			return m, err
		}
	}
	content, kept := ms.cat.o.Space.Stored(v.CopyID(), v.copysets())
	m.Total = content + kept + q.Inherited
	m.Snapshots = ms.cat.Snapshots.Summary(v.ID).Ready
	return m, ms.checkPlannedSpace(v, &m, q.InUse)
}

// checkReadable returns an error if a volume or one of its snapshots lacks data.
func (ms *Moves) checkReadable(v *VolumeRecord) error {
	if len(v.Clone.Lost) > 0 {
		return apierr.New(apierr.Precondition, "volume %q has blocks that were lost in a salvage: overwrite them first (see ashlar volume show %[1]s)", v.Name)
	}
	for _, r := range ms.cat.Snapshots.Records(v.ID) {
		if r.State == snapshots.Incomplete || r.State == snapshots.Ready && len(r.Lost) > 0 {
			return apierr.New(apierr.Precondition, "snapshot %s@%s lacks some of its data, and cannot be copied: "+
				"delete it first (ashlar volume snapshot delete %[1]s@%[2]s)", v.Name, r.Name)
		}
	}
	return nil
}

// Cancel ends the running move of a volume, and returns the volume's record.
func (ms *Moves) Cancel(ctx context.Context, name string) (*VolumeRecord, error) {
	return ms.cat.Volumes.change(ctx, name, func(x *metastore.Tx, old *VolumeRecord) (*VolumeRecord, error) {
		if !old.Move.Running() {
			return nil, apierr.New(apierr.Precondition, "volume %q is not being moved", old.Name)
		}
		if old.reconciling() { // the move may have finished
			return nil, errReconciling(old)
		}
		rec := new(*old)
		ms.abandon(x, rec, MoveCanceled, "")
		ms.cat.Volumes.put(x, rec)
		return rec, nil
	})
}

// GiveUp is Fail for a decision of the metaserver. It returns a *MoveWaitError until the copysets of both copies have
// reported in this term. Only they may know that the metadata is old, and that the new copy is already in use.
func (ms *Moves) GiveUp(ctx context.Context, id layout.VolumeID, why string) error {
	ms.mu.RLock()
	v := ms.mu.running[id]
	ms.mu.RUnlock()
	unreported := ms.cat.o.Unreported()
	if v != nil && v.moveUses(func(c layout.CopysetID) bool { return unreported[c] }) {
		return &MoveWaitError{"a copyset has not reported since this metaserver became active: see ashlar cluster status"}
	}
	return ms.Fail(ctx, id, why)
}

// moveUses reports whether f is true for a copyset of the old or the new copy.
func (v *VolumeRecord) moveUses(f func(layout.CopysetID) bool) bool {
	return v.Uses(f) || slices.ContainsFunc(v.Move.Copysets, f)
}

// Fail gives up a move, unless it has ended.
func (ms *Moves) Fail(ctx context.Context, id layout.VolumeID, why string) error {
	return ms.cat.w.Update(ctx, func(x *metastore.Tx) error {
		if old := ms.mu.running[id]; old != nil && !old.reconciling() {
			next := *old
			ms.abandon(x, &next, MoveFailed, why)
			ms.cat.Volumes.put(x, &next)
		}
		return nil
	})
}

// FailMoves gives up the moves from or to the copysets for which salvaged is true.
func (vs *Volumes) FailMoves(ctx context.Context, salvaged func(layout.CopysetID) bool) error {
	for _, v := range vs.Select(func(v *VolumeRecord) bool {
		return v.Move.Running() && v.moveUses(salvaged)
	}) {
		if err := vs.cat.Moves.Fail(ctx, v.Move.ID, "one of its copysets had to be salvaged"); err != nil {
			return err
		}
	}
	return nil
}

// abandon ends the running move of v, and adds the deletion of its copy to x. The caller adds v.
func (ms *Moves) abandon(x *metastore.Tx, v *VolumeRecord, state MoveState, why string) {
	ms.discard(x, v.Name+" (unused copy)", v.Move.Pool, v.Move.ID, v.Move.Copysets)
	ms.end(v, state, why)
}

// end ends the running move of v, which releases its versions and its limit.
func (ms *Moves) end(v *VolumeRecord, state MoveState, why string) {
	m := v.Move
	v.Move = Move{
		ID: m.ID, State: state, Failure: why, Pool: m.Pool, Request: m.Request, Snapshots: m.Snapshots, Done: m.Done, Total: m.Total,
		StartedUnixMs: m.StartedUnixMs, EndedUnixMs: ms.cat.o.Now().UnixMilli(),
	}
}

// endAfterRestore ends the running move in a restored record.
func (ms *Moves) endAfterRestore(v *VolumeRecord) {
	ms.end(v, MoveFailed, metadataRestored)
	v.Move.MayHaveSwitched = true
}

// discard adds the deletion of a copy to x, as a record of its own.
// Only its size of 0 tells it from a deleted volume. This is hidden state: see metaserver/DESIGN.md.
func (ms *Moves) discard(x *metastore.Tx, name, pool string, id layout.VolumeID, copysets []layout.CopysetID) {
	v := &VolumeRecord{
		ID: ms.cat.Volumes.newID(x), Copy: id, Name: name, Pool: pool, Ranges: []layout.Range{{Chunks: uint32(len(copysets)), Copysets: copysets}},
	}
	ms.cat.Volumes.put(x, ms.cat.Trash.gone(v))
	x.Apply(ms.cat.revoker.wake)
}

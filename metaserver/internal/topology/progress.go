package topology

import (
	"maps"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The kinds of tasks that copy data in many copysets.
const (
	TaskRebuild   = "rebuild"
	TaskCatchUp   = "catch-up"
	TaskReplicas  = "replicas"
	TaskDrain     = "drain"
	TaskRebalance = "rebalance"
)

// TaskKinds lists the kinds, the most urgent first.
var TaskKinds = []string{TaskRebuild, TaskCatchUp, TaskReplicas, TaskDrain, TaskRebalance}

// TaskID identifies a task. Chunkserver is set for a drain, and Pool for the other kinds.
type TaskID struct {
	Kind        string
	Pool        string
	Chunkserver layout.ChunkserverID
}

// TaskOf returns the task that repairs a violation, and false if none does: the replica may still come back, it cannot
// be rebuilt for lack of a quorum, or nobody has asked for its removal.
func TaskOf(c *placement.Cluster, v placement.Violation) (TaskID, bool) {
	switch {
	case draining(c, v.Chunkserver) && v.Rule != placement.RuleSurplus:
		return TaskID{Kind: TaskDrain, Chunkserver: v.Chunkserver}, true
	case v.Blocker == placement.Waiting || v.Blocker == placement.RecoveryOff || v.Blocker == placement.NotExplicit:
		return TaskID{}, false
	case v.Rule == placement.RuleSurplus || v.Peer == 0:
		return TaskID{Kind: TaskReplicas, Pool: v.Pool}, true
	case v.Rule == placement.RuleReplicas:
		return TaskID{Kind: TaskRebuild, Pool: v.Pool}, v.Blocker != placement.NoQuorum
	}
	return TaskID{Kind: TaskRebalance, Pool: v.Pool}, true
}

// taskOfOperation returns the task to which a copyset's operation belongs, and false for a manual replacement.
func taskOfOperation(c *placement.Cluster, rec *placement.Copyset) (TaskID, bool) {
	switch op := rec.Op; {
	case op.NewPeer == 0 || op.OldPeer == 0:
		return TaskID{Kind: TaskReplicas, Pool: rec.Pool}, true
	case draining(c, op.OldChunkserver):
		return TaskID{Kind: TaskDrain, Chunkserver: op.OldChunkserver}, true
	case op.Kind == placement.KindRecover:
		return TaskID{Kind: TaskRebuild, Pool: rec.Pool}, true
	case op.Kind == placement.KindReplace || op.Kind == placement.KindDrain:
		return TaskID{}, false
	}
	return TaskID{Kind: TaskRebalance, Pool: rec.Pool}, true
}

func draining(c *placement.Cluster, id layout.ChunkserverID) bool {
	return c.Servers[id] != nil && c.Servers[id].Draining
}

// Progress is the work that a task has done in this term.
type Progress struct {
	Started time.Time
	// Done is the number of bytes copied. It never decreases.
	Done uint64
	// Rate is the average of the last rateWindow in bytes per second, or 0 if it is not known.
	Rate uint64
	// Growth is the rate at which the writes of hosts have added to a catch-up from the log in the same time.
	Growth uint64
	// announced is the size of the raft snapshots that a catch-up has begun, and stored that of their copysets.
	announced, stored uint64
}

// rateWindow is the time over which a task's rate is averaged.
const rateWindow = time.Minute

// meter measures the progress of tasks. It counts the bytes that operations have copied, because the remaining work
// also changes when hosts write. A task starts with its first operation, and ends when it has no work left.
type meter struct {
	tasks map[TaskID]*metered
	// copies are the running operations that copy a replica.
	copies   map[layout.CopysetID]*replicaCopy
	catchUps map[replicaID]meteredCatchUp
}

// metered is a task of a meter.
type metered struct {
	Progress
	// added is the sum from which Growth is derived. Reports of different ages can make it fall.
	added int64
	// samples are the values of Done and added during the last rateWindow, oldest first and at least a second apart.
	samples []doneAt
}

type doneAt struct {
	at    time.Time
	done  uint64
	added int64
}

// replicaCopy is the copy of one replica.
type replicaCopy struct {
	task *metered
	peer layout.PeerID
	// counted are the bytes that the task's Done includes.
	counted uint64
}

// observe updates the tasks. It has to see every operation at least once.
func (m *meter) observe(c *placement.Cluster, now time.Time) {
	running := map[TaskID]bool{}
	copies := map[layout.CopysetID]*replicaCopy{}
	for _, st := range c.Copysets {
		known := m.copies[st.Record.ID]
		op := st.Record.Op
		known.count(st)
		if op == nil {
			continue
		}
		id, ok := taskOfOperation(c, st.Record)
		if !ok {
			continue
		}
		running[id] = true
		if m.tasks[id] == nil {
			m.tasks[id] = &metered{Progress: Progress{Started: now}}
		}
		if op.NewPeer == 0 {
			continue
		}
		if known == nil || known.peer != op.NewPeer || known.task != m.tasks[id] {
			known = &replicaCopy{task: m.tasks[id], peer: op.NewPeer}
			known.count(st)
		}
		copies[st.Record.ID] = known
	}
	m.copies = copies
	m.observeCatchUps(c, running, now)
	if len(running) < len(m.tasks) {
		pending := pendingTasks(c)
		maps.DeleteFunc(m.tasks, func(id TaskID, _ *metered) bool { return !running[id] && !pending[id] })
	}
	for _, t := range m.tasks {
		t.sample(now)
	}
}

// pendingTasks returns the tasks that have work left.
func pendingTasks(c *placement.Cluster) map[TaskID]bool {
	pending := map[TaskID]bool{}
	for _, v := range placement.Violations(c) {
		if id, ok := TaskOf(c, v); ok {
			pending[id] = true
		}
	}
	for pool, r := range placement.Rebalancing(c) {
		if r.Pending || c.Balancing[pool] {
			pending[TaskID{Kind: TaskRebalance, Pool: pool}] = true
		}
	}
	return pending
}

// count adds the bytes that were copied since the last call to the task. r may be nil.
func (r *replicaCopy) count(st *placement.CopysetState) {
	if r == nil {
		return
	}
	if p, ok := st.Record.Peer(r.peer); ok && p.Role == placement.Voter {
		r.advance(st.Bytes)
	} else if st.Leader != nil && st.Leader.SnapshotPeer == r.peer {
		r.advance(min(st.Leader.SnapshotDone, st.Bytes))
	}
}

// advance records that at least so many bytes have been copied.
func (r *replicaCopy) advance(copied uint64) {
	copied = max(copied, r.counted)
	r.task.Done += copied - r.counted
	r.counted = copied
}

// sample updates the rate.
func (t *metered) sample(now time.Time) {
	if n := len(t.samples); n > 0 && now.Sub(t.samples[n-1].at) < time.Second {
		return
	}
	t.samples = append(t.samples, doneAt{now, t.Done, t.added})
	for len(t.samples) > 2 && now.Sub(t.samples[0].at) > rateWindow {
		t.samples = t.samples[1:]
	}
	first := t.samples[0]
	if len(t.samples) > 1 {
		seconds := now.Sub(first.at).Seconds()
		t.Rate = uint64(float64(t.Done-first.done) / seconds)
		t.Growth = uint64(float64(max(t.added-first.added, 0)) / seconds)
	}
}

// copied returns the bytes that a copyset's running operation has copied.
func (m *meter) copied(rec *placement.Copyset) uint64 {
	if r := m.copies[rec.ID]; r != nil && rec.Op != nil && r.peer == rec.Op.NewPeer {
		return r.counted
	}
	return 0
}

// progress returns the progress of all tasks.
func (m *meter) progress() map[TaskID]Progress {
	out := make(map[TaskID]Progress, len(m.tasks))
	for id, t := range m.tasks {
		out[id] = t.Progress
	}
	return out
}

// measure updates the progress of the tasks, after the planner has started operations. It waits for the first reports
// of a term, which would otherwise count as progress.
func (t *Topology) measure() {
	now := t.o.Now()
	t.w.RLock()
	var c *placement.Cluster
	if (len(t.meter.tasks) > 0 || t.Copysets.changing()) && t.heard(now) { // only Tick modifies the meter
		c = t.state()
	}
	t.w.RUnlock()
	if c == nil {
		return
	}
	t.metering.Lock()
	defer t.metering.Unlock()
	t.meter.observe(c, now)
}

// changing reports whether any copyset has an operation, or a voter that is catching up. The caller holds the lock.
func (cs *Copysets) changing() bool {
	for _, c := range cs.mu.copysets {
		if c.rec.Op != nil || len(c.catchUps) > 0 {
			return true
		}
	}
	return false
}

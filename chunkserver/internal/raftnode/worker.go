package raftnode

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// worker drives the raft nodes of its groups.
type worker struct {
	all *Workers
	mu  struct {
		sync.Mutex
		queue  []event
		rung   bool // for an event in queue
		closed bool
	}
	bell *sched.Bell

	// Owned by Run.
	spare    []event
	groups   []*Node // by copyset
	awake    []*Node // by copyset: the groups that tick
	dirty    []*Node
	out      outbox
	lastTick time.Duration
	now      time.Duration // read once per round
	ticked   bool          // this round includes a tick
	taken    int64         // bytes of Workers.inbox that this round has passed to raft
	// proposal is the message of all proposals, and entries are its entries. Raft keeps neither.
	proposal *raftpb.Message
	entries  []*raftpb.Entry
}

func newWorker(a *Workers) *worker {
	return &worker{
		all: a, bell: a.clock.NewBell(),
		proposal: &raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(uint64)},
	}
}

// post gives the worker an event. It does not block.
func (w *worker) post(ev event) { w.enqueue(ev, true) }

// enqueue is like post. An event that is not urgent does not wake the worker, and waits for the next event or tick.
func (w *worker) enqueue(ev event, urgent bool) {
	urgent = urgent || ev.n.Quiet() // it has no ticks
	w.mu.Lock()
	if w.mu.closed {
		w.mu.Unlock()
		w.refuse(ev.n, &ev)
		return
	}
	w.mu.queue = append(w.mu.queue, ev)
	ring := urgent && !w.mu.rung
	w.mu.rung = w.mu.rung || urgent
	w.mu.Unlock()
	if ring {
		w.bell.Ring()
	}
}

// close rejects all queued and future events. Run must have returned.
func (w *worker) close() {
	w.mu.Lock()
	rest := w.mu.queue
	w.mu.queue = nil
	w.mu.closed = true
	w.mu.Unlock()
	for i := range rest {
		w.refuse(rest[i].n, &rest[i])
	}
	for _, n := range w.groups {
		for _, p := range n.props {
			n.proposals.Finish(p, n.notLeader())
		}
		if n.image != nil {
			n.image.End(ErrStopped)
		}
	}
}

// Run serves until ctx is done.
func (w *worker) Run(ctx context.Context) {
	w.lastTick = w.all.now()
	for ctx.Err() == nil {
		w.mu.Lock()
		events := w.mu.queue
		w.mu.queue = w.spare[:0]
		w.mu.rung = false
		w.mu.Unlock()
		if len(events) == 0 && w.all.now() < w.nextTick() {
			w.spare = events
			w.bell.Wait(ctx, w.all.clock.Now()+w.nextTick()-w.all.now())
			continue
		}
		w.round(events)
		clear(events)
		w.spare = events
	}
}

// idleTicks is how long a worker sleeps when all its groups are quiesced.
const idleTicks = 50

// nextTick returns the deadline for the next tick. Missed ticks are not made up, so ticks are always a full period
// apart. Otherwise a follower could forget its leader before the leader's lease expired.
func (w *worker) nextTick() time.Duration {
	ticks := 1
	if len(w.awake) == 0 {
		ticks = idleTicks
	}
	return w.lastTick + time.Duration(ticks)*w.all.cfg.Tick
}

// round runs events through raft in three stages: events and ticks; the appends, applies and messages of each changed
// group; and sending all messages, batched by destination.
func (w *worker) round(events []event) {
	w.now = w.all.now()
	for i := range events {
		ev := &events[i]
		if !w.guard(ev.n, func(n *Node) { w.handle(n, ev) }) && ev.reply != nil {
			ev.reply <- ErrStopped // not answered yet: handlers reply last
		}
	}
	w.ticked = w.now-w.lastTick >= w.all.cfg.Tick
	if w.ticked {
		w.lastTick = w.now
		for _, n := range w.awake {
			w.guard(n, w.tick)
		}
	}
	for i := 0; i < len(w.dirty); i++ { // drain may append: a group that wakes in it is drained again
		n := w.dirty[i]
		n.dirty = false
		w.dirty[i] = nil
		w.guard(n, w.drain)
		w.reviewCatchUps(n)
		n.countUnapplied()
	}
	w.dirty = w.dirty[:0]
	w.all.inbox.Add(-w.taken) // only now has Replica.Append got them
	w.taken = 0
	w.out.send(w.all.net)
}

// queue buffers a message until the end of the round.
func (w *worker) queue(to layout.ChunkserverID, m Message) { w.out.add(to, m) }

// guard runs f. If raft panics, guard stops the group and returns false. Raft panics on a broken invariant, for example
// when the leader believes that this peer has entries that it lacks.
func (w *worker) guard(n *Node, f func(*Node)) (ok bool) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case error:
			w.stop(n, fmt.Errorf("raftnode: raft panicked: %w", r))
		default:
			w.stop(n, fmt.Errorf("raftnode: raft panicked: %v", r))
		}
	}()
	f(n)
	return true
}

func (w *worker) mark(n *Node) {
	if !n.dirty {
		n.dirty = true
		w.dirty = append(w.dirty, n)
	}
}

// handle processes one event.
func (w *worker) handle(n *Node, ev *event) {
	if n.dead && ev.kind != evDetach && ev.kind != evAttach {
		w.refuse(n, ev)
		return
	}
	w.mark(n)
	n.wakeOnEvent(ev)
	switch ev.kind {
	case evMessage:
		n.noteRejection(ev.msg, ev.from)
		if !n.delay(ev) {
			w.taken += Payload(ev.msg.GetEntries())
			w.step(n, ev)
		}
	case evLocal:
		_ = n.raw.Step(ev.msg) // fails for a stale response
		if ev.msg.GetType() == raftpb.MsgStorageApplyResp {
			last := ev.msg.GetEntries()[len(ev.msg.GetEntries())-1]
			n.appliedTerm = last.GetTerm()
			n.raftApplied.Store(max(n.raftApplied.Load(), last.GetIndex()))
		}
	case evPropose:
		n.props = append(n.props, ev.prop)
	case evConf:
		w.flushCommits(n)  // while a peer that the change removes is still known
		if !n.installing { // otherwise raft has the members of a raft snapshot newer than the entry
			n.changeConf(ev.conf)
			n.storeCommit()
		}
		n.members = ev.members
		n.beat() // raft sends a new member no probe without entries until it responds
		n.notify()
	case evUnreachable:
		for p, cs := range n.members.Chunkservers {
			if cs == ev.from && n.state == raft.StateLeader {
				n.raw.ReportUnreachable(uint64(p))
			}
		}
	case evSnapStatus:
		n.retries.Ended(ev.peer, w.now, ev.err)
		if ev.err == nil { // a failure is reported after a backoff, or raft would ask for the next one immediately
			n.raw.ReportSnapshot(uint64(ev.peer), raft.SnapshotFinish)
		}
	case evImage:
		n.receive(ev)
	case evInstalled:
		n.members = ev.members
		n.salvagePending = false
		n.resumeTakeovers()
		n.installed()
	default:
		w.control(n, ev)
	}
}

// control handles the events outside the steady state.
func (w *worker) control(n *Node, ev *event) {
	switch ev.kind {
	case evAttach:
		w.groups, w.awake = insert(w.groups, n), insert(w.awake, n)
	case evSnapOffer:
		n.beat()
	case evRead:
		n.continueRead(ev.read)
	case evRouse:
		n.rouse(ev.from)
	case evChange, evSalvage, evTakeOver, evConfirm:
		ev.reply <- w.beginChange(n, ev)
	case evTransfer:
		ev.reply <- n.transfer(ev.peer)
	case evYield:
		n.yield()
		ev.reply <- nil
	case evBlocked:
		n.yield()
	case evConfirmDir:
		n.dirCheck = nil
	case evFail:
		n.resign()
		w.stop(n, ev.err)
	case evDetach:
		w.stop(n, ev.err)
		w.groups, w.awake = without(w.groups, n), without(w.awake, n)
		ev.reply <- nil
	}
}

// refuse rejects an event for a stopped group.
func (w *worker) refuse(n *Node, ev *event) {
	switch {
	case ev.kind == evMessage:
		w.all.inbox.Add(-Payload(ev.msg.GetEntries()))
	case ev.prop != nil:
		n.proposals.Finish(ev.prop, n.failed())
	case ev.image != nil:
		ev.image.End(ErrStopped)
	case ev.reply != nil:
		ev.reply <- ErrStopped
	}
}

// stop withdraws the group from raft. The group keeps its data and log until it is removed.
func (w *worker) stop(n *Node, err error) {
	if n.dead {
		return
	}
	n.dead = true
	w.mark(n) // so that it releases its shares of windows
	if n.askTerm != 0 || n.quiet || n.calling {
		w.all.liveness.Renew() // wakes the peers that quiesced with this one, which would wait for it forever
	}
	n.failure.CompareAndSwap(nil, &err)
	n.endLease()
	n.publishFollowedTerm()
	n.leading.Store(false)
	n.leader.Store(0)
	for _, p := range n.props {
		n.proposals.Finish(p, n.failed())
	}
	n.props = nil
	n.arrivals = nil
	n.stepped = nil
	w.takeDelayed(n)
	n.forgetLags()
	w.forget(n, len(n.pooled))
	n.proposals.Abandon(n.failed(), true)
	if n.image != nil {
		n.image.End(err)
		n.image = nil
	}
	n.Event("copyset stopped", err)
	n.notify()
}

// tick advances the node's timers by one.
func (w *worker) tick(n *Node) {
	if n.dead || n.lead == 0 && (n.salvagePending || n.awaitsMetaserver()) { // raft would campaign among the old members, or alone
		return
	}
	if n.state == raft.StateLeader {
		n.heard.Store(int64(w.now))
		n.updateNeeded()
		n.observeLags()
		n.queryTerm(&w.out, true)
	}
	w.mark(n)
	n.measureWait()
	n.idle()
	w.queryVoters(n)
	n.retries.Due(w.now, func(p layout.PeerID) { n.raw.ReportSnapshot(uint64(p), raft.SnapshotFailure) })
	switch {
	case n.outlastsSilence():
		if n.ticks%w.all.cfg.HeartbeatTicks == 0 {
			n.beat()
		}
	case n.lead != 0 || !n.ballot.withholdsTick(n.appending.Load() > 0, w.now):
		n.tickRaft()
	}
	n.ticks++
	if n.ticks%reportTicks == 0 {
		w.publishReport(n)
	}
	if n.transferTicks > 0 {
		n.transferTicks++
		if n.transferTicks > w.all.cfg.ElectionTicks+1 {
			n.retryTransfer()
		}
	}
}

// tickRaft advances raft's clock by one, and starts the campaigns that are due before its timeout.
func (n *Node) tickRaft() {
	n.raw.Tick()
	if n.eager > 0 && n.lead == 0 {
		n.eager--
		if n.eager%2 == 0 {
			_ = n.raw.Campaign() // retried
		}
	}
	if n.campaignIn > 0 && n.lead == 0 { // not before drain has seen that the leader is forgotten
		n.campaignIn--
		if n.campaignIn == 0 {
			_ = n.raw.Campaign() // raft's own timeout is the retry
		}
	}
}

// insert inserts a node into a list sorted by copyset.
func insert(all []*Node, n *Node) []*Node {
	at, _ := slices.BinarySearchFunc(all, n.id, func(o *Node, id layout.CopysetID) int { return cmp.Compare(o.id, id) })
	return slices.Insert(all, at, n)
}

// without removes a node from a list.
func without(all []*Node, n *Node) []*Node {
	return slices.DeleteFunc(all, func(o *Node) bool { return o == n })
}
